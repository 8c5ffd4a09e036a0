"""Sends webhooks and proxied charges to a changing set of gateways, and checks that each takes effect exactly once."""

import hmac
import http.client
import json
import random
import threading
import time
import uuid
from collections import Counter, defaultdict
from collections.abc import Callable

from harness import Gateway, Receiver, Request, Response, request, wait_until

SECRET = "whsec_the-secret-of-the-stripe-source"
# Makes each body worth compressing.
LINES = [{"object": "line_item", "description": "One seat"}] * 50


class Application(Receiver):
    """Fails the first attempt of every tenth event, and every attempt for the invoice `blocked`."""

    def __init__(self) -> None:
        super().__init__()
        self.blocked: str | None = None
        self.handled: dict[str, list[int]] = defaultdict(list)
        self.attempt_keys: dict[str, list[str]] = defaultdict(list)

    def respond(self, received: Request) -> Response:
        event = received.json()
        invoice = event["data"]["object"]["id"]
        keys = self.attempt_keys[event["id"]]
        keys.append(received.headers["idempotency-key"])

        if invoice == self.blocked or (event["number"] % 10 == 9 and len(keys) == 1):
            return Response(500)
        self.handled[invoice].append(event["number"])
        return Response(200)


class Bank(Receiver):
    """An API without idempotency: every request is a new charge, with a different response."""

    def respond(self, _: Request) -> Response:
        return Response(201, json.dumps({"charge": uuid.uuid4().hex}).encode())


class Traffic:
    def __init__(self) -> None:
        self.gateways: list[Gateway] = []
        self.app = Application()
        self.bank = Bank()
        self.acknowledged: Counter[str] = Counter()
        self.charges: dict[str, bytes] = {}
        self.client_retries: list[str] = []
        self.stopping = threading.Event()

    def post(self, url: Callable[[Gateway], str], headers: dict[str, str], body: str) -> Response:
        """Posts to a random gateway, as a load balancer would, and retries if that gateway is unavailable."""
        headers = {"content-type": "application/json", **headers}

        def attempt() -> Response | None:
            try:
                response = request("POST", url(random.choice(self.gateways)), headers, body.encode())
            except (ConnectionError, http.client.HTTPException) as error:
                self.client_retries.append(type(error).__name__)
                return None
            if response.status == 503:
                self.client_retries.append("503")
                return None
            assert response.status < 300, response
            return response

        return wait_until("a gateway accepts the request", attempt)

    def send_event(self, invoice: str, number: int) -> None:
        data = {"object": {"id": invoice, "object": "invoice", "lines": LINES}}
        event = {"id": f"evt_{invoice}_{number}", "type": "invoice.updated", "created": 1_700_000_000 + number}
        body = json.dumps({**event, "number": number, "data": data})
        now = int(time.time())
        signature = hmac.new(SECRET.encode(), f"{now}.{body}".encode(), "sha256").hexdigest()
        headers = {"stripe-signature": f"t={now},v1={signature}"}
        self.post(lambda gateway: f"{gateway.ingest_url}/in/stripe", headers, body)

    def send_next_event(self, invoice: str) -> None:
        """Sends a new event, and a duplicate of a random one that another release may have recorded."""
        self.send_event(invoice, self.acknowledged[invoice])
        self.acknowledged[invoice] += 1
        self.send_event(invoice, random.randrange(self.acknowledged[invoice]))

    def charge(self, key: str) -> None:
        headers = {"authorization": "Bearer a-customer", "idempotency-key": key}
        response = self.post(lambda gateway: f"{gateway.proxy_url}/charges", headers, json.dumps({"id": key}))
        first_response = self.charges.setdefault(key, response.body)
        assert response.body == first_response, f"the key {key} got two different responses"

    def run_webhooks(self, invoice: str) -> None:
        while not self.stopping.wait(0.2):
            self.send_next_event(invoice)

    def run_charges(self) -> None:
        while not self.stopping.wait(0.1):
            self.charge(str(uuid.uuid4()))
            self.charge(random.choice(list(self.charges)))

    def verify(self) -> None:
        for invoice, count in self.acknowledged.items():
            handled = self.app.handled[invoice]
            assert handled == list(range(count)), f"{invoice}: sent {count} events, but handled {handled}"

        attempt_keys = self.app.attempt_keys
        for event, keys in attempt_keys.items():
            assert len(set(keys)) == 1, f"the downstream key of {event} changed: {keys}"
        assert len({keys[0] for keys in attempt_keys.values()}) == len(attempt_keys), "events share a downstream key"

        for key in self.charges:
            self.charge(key)
        charged = [received.json()["id"] for received in self.bank.requests]
        assert sorted(charged) == sorted(self.charges), "a charge was lost or doubled"

        retried = sum(len(keys) > 1 for keys in attempt_keys.values())
        print(f"{self.acknowledged.total()} events ran once and in order, {retried} of them after a retry.")
        print(f"{len(charged)} charges were made once. Client retries: {dict(Counter(self.client_retries))}")
