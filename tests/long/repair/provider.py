"""The part that the fake providers share: editing webhooks, sending events, and noting who looked when."""

import contextlib
import dataclasses
import http.client
import random
import threading
import time
from abc import ABC, abstractmethod
from collections import defaultdict
from urllib.parse import urlsplit

from ledger import NUMBERS, Account, Attempt, Cause, Event, Place, Settings, Webhook
from programs import PATIENCE
from web import Request, Response

# All webhooks share it, so that no signature check hides an event that went to the wrong source.
SECRET = "whsec_0123456789abcdef0123456789abcdef"


def post(place: Place, headers: dict[str, str], body: bytes) -> int:
    """Returns the status, or 0 if there was no response."""
    with contextlib.closing(http.client.HTTPConnection(place.address, timeout=PATIENCE)) as connection:
        try:
            connection.request("POST", urlsplit(place.url).path, body, headers)
            return connection.getresponse().status
        except (OSError, http.client.HTTPException):
            return 0


class Provider(ABC):
    name: str
    types: tuple[str, ...]

    def __init__(self, latency: float = 0) -> None:
        """An answer of the API takes up to `latency` seconds, and so may be out of date when it arrives."""
        self.latency = latency
        self.lock = threading.Lock()
        self.tokens: dict[str, tuple[Account, str]] = {}
        # When each source listed its account's webhooks.
        self.looks: dict[str, list[float]] = defaultdict(list)

    @abstractmethod
    def event_id(self, number: int) -> str: ...

    @abstractmethod
    def message(self, event: Event) -> tuple[dict[str, str], bytes]:
        """The signed headers and the body."""

    @abstractmethod
    def answer(self, request: Request, account: Account, source: str) -> Response:
        """Runs with the lock held."""

    def token(self, account: Account, source: str) -> str:
        token = f"token_{next(NUMBERS):024}"
        self.tokens[f"Bearer {token}"] = (account, source)
        return token

    def respond(self, request: Request) -> Response:
        if not (caller := self.tokens.get(request.headers.get("authorization", ""))):
            return Response({"message": "Bad credentials"}, 401)
        with self.lock:
            response = self.answer(request, *caller)
        time.sleep(random.uniform(0, self.latency))
        return response

    def create(self, account: Account, settings: Settings, age: float = 0) -> Webhook:
        with self.lock:
            account.webhooks.append(Webhook([dataclasses.replace(settings, since=time.time() - age)]))
            return account.webhooks[-1]

    def edit(self, webhook: Webhook, settings: Settings) -> None:
        with self.lock:
            webhook.history.append(dataclasses.replace(settings, since=time.time()))

    def delete(self, webhook: Webhook) -> None:
        with self.lock:
            webhook.deleted_at = time.time()

    def happen(
        self, account: Account, event_type: str = "", *, is_lost: bool = False, key: str = "", age: float = 0
    ) -> Event:
        """Creates an event, and sends it to each webhook that subscribes to it."""
        event_type = event_type or self.types[0]
        with self.lock:
            number = next(NUMBERS)
            takers = [it for it in account.existing() if it.now.is_enabled and it.now.subscribes_to(event_type)]
            places = {webhook: webhook.now.place for webhook in takers}
            at = time.time() - age
            event = Event(self.event_id(number), event_type, key or str(number), at, {it: [] for it in takers})
            account.events.append(event)
        for webhook, place in places.items():
            self.send(event, webhook, place, "first", is_lost)
        return event

    def send(self, event: Event, webhook: Webhook, place: Place, cause: Cause, is_lost: bool = False) -> None:
        at = event.at if cause == "first" else time.time()
        status = 0 if is_lost else post(place, *self.message(event))
        with self.lock:
            attempt = Attempt(event, place, cause, at, status)
            event.attempts[webhook].append(attempt)
            webhook.attempts.append(attempt)
