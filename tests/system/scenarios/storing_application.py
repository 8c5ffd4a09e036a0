"""An application that stores each event's object as it comes. It checks no version, flag or idempotency key."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import unquote

from harness import Receiver, Request, Response
from histories import State

# The field that has the object, by the name of GitHub's event.
GITHUB_FIELDS = {"issues": "issue", "issue_comment": "comment", "pull_request": "pull_request", "label": "label"}
# Stripe keeps a cancelled subscription, so `customer.subscription.deleted` is an update.
DELETIONS = {
    "customer.deleted",
    "issues.deleted",
    "issue_comment.deleted",
    "label.deleted",
    "products/delete",
    "user.deleted",
    "DELETE",
}


class ResponseGate:
    """Can delay the responses of all applications, so that a gateway is killed while its attempts are running."""

    def __init__(self) -> None:
        self.is_open = threading.Event()
        self.is_open.set()
        self.has_waiting_response = threading.Event()

    @contextmanager
    def closed(self) -> Iterator[None]:
        self.has_waiting_response.clear()
        self.is_open.clear()
        try:
            yield
        finally:
            self.is_open.set()

    def wait(self) -> None:
        if not self.is_open.is_set():
            self.has_waiting_response.set()
            self.is_open.wait()


class StoringApplication(Receiver):
    def __init__(self, gate: ResponseGate) -> None:
        super().__init__()
        self.gate = gate
        self.lock = threading.Lock()
        self.rows: dict[tuple[str, Any], Any] = {}
        # The ids of the stored events, in the order in which they were stored.
        self.stored: list[str] = []
        # Only the test reads this. A flagged event is stored like any other.
        self.flagged: set[str] = set()
        self.broken_types: set[str] = set()
        self.failed_types: set[str] = set()
        # By event id, how many seconds the first request takes before it writes.
        self.delays: dict[str, float] = {}

    @contextmanager
    def deploying(self, proxy_status: int | None) -> Iterator[None]:
        """A reverse proxy responds with this status. Without a proxy, connections are refused."""
        if proxy_status:
            self.status = proxy_status
            yield
            self.status = 200
        else:
            self.stop()
            yield
            self.start()

    def respond(self, received: Request) -> Response:
        if (status := self.status) != 200:
            return Response(status)

        event_type = unquote(received.headers["hookgate-event"])
        event_id, kind, state = read_event(event_type, received)
        with self.lock:
            if event_type in self.broken_types:
                self.failed_types.add(event_type)
                return Response(500, b'{"error": "KeyError"}')
            delay = self.delays.pop(event_id, 0)

        time.sleep(delay)
        with self.lock:
            self.store(event_type, kind, state)
            self.stored.append(event_id)
            if "hookgate-out-of-order" in received.headers:
                self.flagged.add(event_id)
        self.gate.wait()
        return Response(200, b"{}")

    def store(self, event_type: str, kind: str, state: State) -> None:
        row_id = state["chat"]["id"] if kind == "chat" else state.get("id")
        if event_type in DELETIONS:
            self.rows.pop((kind, row_id), None)
        elif row_id:
            self.rows[kind, row_id] = state


def read_event(event_type: str, received: Request) -> tuple[str, str, State]:
    """Returns the event's id, and the kind and state of its object."""
    headers, payload = received.headers, received.json()
    if "/github" in received.path:
        kind = GITHUB_FIELDS[headers["x-github-event"]]
        return headers["x-github-delivery"], kind, payload[kind]
    if "/shopify" in received.path:
        return headers["x-shopify-webhook-id"], event_type.split("/")[0], payload
    if "/supabase" in received.path:
        return received.body.decode(), payload["table"], payload["record"] or payload["old_record"]
    if "/telegram" in received.path:
        return str(payload["update_id"]), "chat", payload[event_type]
    if "/standard-webhooks" in received.path:
        return payload["id"], event_type.split(".")[0], payload["data"]
    return payload["id"], payload["data"]["object"]["object"], payload["data"]["object"]
