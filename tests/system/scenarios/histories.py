"""Random but realistic histories of records at six providers, and the webhooks that report them."""

import base64
import hmac
import json
import random
import time
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

SAMPLES = Path(__file__).resolve().parents[3] / "providers/src/samples"

State = dict[str, Any]


@dataclass(frozen=True)
class Webhook:
    provider: str
    id: str
    type: str
    headers: dict[str, str]
    body: bytes
    # The kind and id of the object, or `None` if the event is not about one.
    object: tuple[str, Any] | None
    # The object's state at the provider after the event, or `None` if it is deleted.
    state: State | None

    def signed_headers(self, secret: str) -> dict[str, str]:
        key = secret.encode()
        now = int(time.time())
        if self.provider == "stripe":
            digest = hmac.digest(key, f"{now}.".encode() + self.body, "sha256")
            signature = {"stripe-signature": f"t={now},v1={digest.hex()}"}
        elif self.provider == "github":
            signature = {"x-hub-signature-256": f"sha256={hmac.digest(key, self.body, 'sha256').hex()}"}
        elif self.provider == "shopify":
            signature = {"x-shopify-hmac-sha256": base64.b64encode(hmac.digest(key, self.body, "sha256")).decode()}
        elif self.provider == "standard-webhooks":
            key = base64.b64decode(secret.removeprefix("whsec_"))
            digest = base64.b64encode(hmac.digest(key, f"{self.id}.{now}.".encode() + self.body, "sha256"))
            signature = {"webhook-timestamp": str(now), "webhook-signature": f"v1,{digest.decode()}"}
        elif self.provider == "supabase":
            signature = {"x-webhook-secret": secret}
        else:
            signature = {"x-telegram-bot-api-secret-token": secret}
        return {"content-type": "application/json", **self.headers, **signature}


History = Iterator[Webhook]


class Account:
    """What the providers have in common: a clock, ids, and the sample payloads that objects start from."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.now = float(int(time.time()) - 600)

    def advance_clock(self) -> None:
        """Most changes follow each other within one second, so timestamps in whole seconds often tie."""
        self.now += self.rng.choice([0.01, 0.05, 0.2, 1, 3])

    def timestamp(self, precision: str = "seconds") -> str:
        return datetime.fromtimestamp(self.now, UTC).isoformat(timespec=precision).replace("+00:00", "Z")

    def new_number(self) -> int:
        return self.rng.randrange(10**9, 10**12)

    def new_uuid(self) -> str:
        return str(uuid.UUID(int=self.rng.getrandbits(128), version=4))

    def sample(self, name: str, object_id: str | int) -> State:
        text = (SAMPLES / f"{name}.json").read_text()
        values = {
            "object": object_id,
            "number": 0,
            "now": int(self.now),
            "now_rfc3339": self.timestamp(),
            "now_zoneless": self.timestamp().removesuffix("Z"),
        }
        for placeholder, value in values.items():
            text = text.replace("{{" + placeholder + "}}", str(value))
        return json.loads(text)


class Stripe(Account):
    def histories(self) -> list[History]:
        return [self.subscription(), self.subscription(), self.subscription(), self.invoice(), self.customer()]

    def new_object(self, sample: str, prefix: str) -> State:
        return self.sample(sample, f"{prefix}_{self.new_number()}")["data"]["object"]

    def event(self, event_type: str, state: State, **changes: Any) -> Webhook:
        self.advance_clock()
        previous = {name: state.get(name) for name, value in changes.items() if state.get(name) != value}
        state.update(changes)

        event_id = f"evt_{self.new_number()}"
        data = {"object": state} | ({"previous_attributes": previous} if event_type.endswith(".updated") else {})
        event = {"id": event_id, "object": "event", "created": int(self.now), "type": event_type, "data": data}
        body = json.dumps(event | {"livemode": False, "pending_webhooks": 1}).encode()
        remaining = None if event_type == "customer.deleted" else dict(state)
        return Webhook("stripe", event_id, event_type, {}, body, (state["object"], state["id"]), remaining)

    def subscription(self) -> History:
        state = self.new_object("stripe_subscription_created", "sub")
        yield self.event("customer.subscription.created", state, status="incomplete", cancel_at_period_end=False)
        yield self.event("customer.subscription.updated", state, status="active")
        for _ in range(self.rng.randint(1, 3)):
            changes = [
                {"cancel_at_period_end": not state["cancel_at_period_end"]},
                {"status": "past_due" if state["status"] == "active" else "active"},
                {"latest_invoice": f"in_{self.new_number()}"},
            ]
            yield self.event("customer.subscription.updated", state, **self.rng.choice(changes))
        if self.rng.random() < 0.8:
            yield self.event("customer.subscription.deleted", state, status="canceled")

    def invoice(self) -> History:
        state = self.new_object("stripe_invoice_paid", "in")
        yield self.event("invoice.created", state, status="draft", amount_paid=0, attempt_count=0)
        yield self.event("invoice.updated", state, status="open")
        yield self.event("invoice.finalized", state)
        if self.rng.random() < 0.5:
            yield self.event("invoice.payment_failed", state, attempt_count=1)
        yield self.event("invoice.updated", state, status="paid", amount_paid=4900)
        yield self.event("invoice.paid", state)
        yield self.event("invoice.payment_succeeded", state)

    def customer(self) -> History:
        state = self.new_object("stripe_customer_created", "cus")
        yield self.event("customer.created", state)
        for _ in range(self.rng.randint(1, 2)):
            yield self.event("customer.updated", state, email=f"ada+{self.new_number()}@example.com")
        if self.rng.random() < 0.5:
            yield self.event("customer.deleted", state)


class GitHub(Account):
    """One repository. Its labels and comments share ordering keys with other objects, and labels have no version."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__(rng)
        sample = self.sample("github_issues_opened", 0)
        self.context = {name: sample[name] for name in ("repository", "organization", "sender")}

    def histories(self) -> list[History]:
        return [self.issue(), self.issue(), self.issue(), self.pull_request(), self.label(), self.label()]

    def event(
        self, event_type: str, field: str, state: State, extra: State | None = None, /, **changes: Any
    ) -> Webhook:
        self.advance_clock()
        name, action = event_type.split(".")
        previous = {"changes": {key: {"from": state[key]} for key in changes}} if action == "edited" else {}
        state.update(changes)
        if "updated_at" in state:
            state["updated_at"] = self.timestamp()

        delivery = self.new_uuid()
        headers = {"x-github-event": name, "x-github-delivery": delivery}
        body = json.dumps({"action": action, field: state, **previous, **(extra or {}), **self.context}).encode()
        remaining = None if action == "deleted" else dict(state)
        return Webhook("github", delivery, event_type, headers, body, (field, state["id"]), remaining)

    def issue(self) -> History:
        state = self.sample("github_issues_opened", self.new_number())["issue"]
        yield self.event("issues.opened", "issue", state)
        for _ in range(self.rng.randint(1, 2)):
            yield self.event("issues.edited", "issue", state, title=f"Error {self.new_number()}")
        if self.rng.random() < 0.5:
            yield from self.comment(state)
        yield self.event("issues.closed", "issue", state, state="closed")
        if self.rng.random() < 0.4:
            yield self.event("issues.reopened", "issue", state, state="open")
        if self.rng.random() < 0.3:
            yield self.event("issues.deleted", "issue", state)

    def comment(self, issue: State) -> History:
        state = {"id": self.new_number(), "body": "Seen it too.", "updated_at": self.timestamp()}
        yield self.event("issue_comment.created", "comment", state, {"issue": issue})
        yield self.event("issue_comment.edited", "comment", state, {"issue": issue}, body="Seen it twice.")
        if self.rng.random() < 0.5:
            yield self.event("issue_comment.deleted", "comment", state, {"issue": issue})

    def pull_request(self) -> History:
        state = self.sample("github_pull_request_opened", self.new_number())["pull_request"]
        yield self.event("pull_request.opened", "pull_request", state)
        for _ in range(self.rng.randint(1, 2)):
            head = state["head"] | {"sha": self.rng.randbytes(20).hex()}
            yield self.event("pull_request.synchronize", "pull_request", state, head=head)
        yield self.event("pull_request.closed", "pull_request", state, state="closed", merged=True)

    def label(self) -> History:
        state = {"id": self.new_number(), "name": f"area-{self.new_number()}", "color": "d73a4a"}
        yield self.event("label.created", "label", state)
        yield self.event("label.edited", "label", state, color=self.rng.randbytes(3).hex())
        if self.rng.random() < 0.5:
            yield self.event("label.deleted", "label", state)


class Shopify(Account):
    def histories(self) -> list[History]:
        return [self.product(), self.product(), self.product(), self.order(), self.data_request()]

    def webhook(self, topic: str, event_id: str, payload: State) -> Webhook:
        webhook_id = self.new_uuid()
        headers = {
            "x-shopify-topic": topic,
            "x-shopify-shop-domain": "analytical.myshopify.com",
            "x-shopify-event-id": event_id,
            "x-shopify-webhook-id": webhook_id,
            "x-shopify-triggered-at": self.timestamp("microseconds"),
        }
        kind, action = topic.split("/")
        about = (kind, payload["id"]) if "id" in payload else None
        remaining = None if action == "delete" else dict(payload)
        return Webhook("shopify", webhook_id, topic, headers, json.dumps(payload).encode(), about, remaining)

    def change(self, topics: list[str], state: State, **changes: Any) -> list[Webhook]:
        """One change can have several topics. Their webhooks have the same event id and time."""
        self.advance_clock()
        state.update(changes, updated_at=self.timestamp())
        event_id = self.new_uuid()
        return [self.webhook(topic, event_id, state) for topic in topics]

    def product(self) -> History:
        state = self.sample("shopify_products_create", self.new_number())
        yield from self.change(["products/create"], state)
        for _ in range(self.rng.randint(1, 3)):
            yield from self.change(["products/update"], state, title=f"Punch cards, batch {self.new_number()}")
        if self.rng.random() < 0.8:
            self.advance_clock()
            yield self.webhook("products/delete", self.new_uuid(), {"id": state["id"]})

    def order(self) -> History:
        state = self.sample("shopify_orders_create", self.new_number())
        yield from self.change(["orders/create"], state, financial_status="pending")
        yield from self.change(["orders/paid", "orders/updated"], state, financial_status="paid")
        if self.rng.random() < 0.5:
            yield from self.change(["orders/fulfilled", "orders/updated"], state, fulfillment_status="fulfilled")
        else:
            yield from self.change(["orders/cancelled", "orders/updated"], state, cancelled_at=self.timestamp())

    def data_request(self) -> History:
        payload = self.sample("shopify_customers_data_request", self.new_number())
        yield self.webhook("customers/data_request", self.new_uuid(), payload)


class StandardWebhooks(Account):
    def histories(self) -> list[History]:
        return [self.order(), self.user()]

    def event(self, event_type: str, state: State, **changes: Any) -> Webhook:
        self.advance_clock()
        state.update(changes)
        event_id = f"msg_{self.new_number()}"
        body = json.dumps({"id": event_id, "type": event_type, "timestamp": self.timestamp(), "data": state}).encode()
        kind, action = event_type.split(".")
        remaining = None if action == "deleted" else dict(state)
        headers = {"webhook-id": event_id}
        return Webhook("standard-webhooks", event_id, event_type, headers, body, (kind, state["id"]), remaining)

    def order(self) -> History:
        state = self.sample("standard_webhooks_order_completed", f"ord_{self.new_number()}")["data"]
        yield self.event("order.created", state, status="pending")
        yield self.event("order.completed", state, status="paid")
        yield self.event("order.refunded", state, status="refunded")

    def user(self) -> History:
        state = {"id": f"usr_{self.new_number()}", "email": "ada@example.com"}
        yield self.event("user.created", state)
        for _ in range(self.rng.randint(2, 3)):
            yield self.event("user.updated", state, email=f"ada+{self.new_number()}@example.com")
        if self.rng.random() < 0.8:
            yield self.event("user.deleted", state)


class Supabase(Account):
    """Database webhooks, which have neither an id nor a version: https://supabase.com/docs/guides/database/webhooks."""

    def histories(self) -> list[History]:
        return [self.row("carts"), self.row("drafts")]

    def row(self, table: str) -> History:
        row_id = self.new_number()
        row = None
        for revision, operation in enumerate(["INSERT", *["UPDATE"] * self.rng.randint(2, 3), "DELETE"]):
            old_row, row = row, None if operation == "DELETE" else {"id": row_id, "revision": revision}
            change = {"type": operation, "table": table, "schema": "public", "record": row, "old_record": old_row}
            # Only its body identifies a webhook.
            body = json.dumps(change)
            yield Webhook("supabase", body, operation, {}, body.encode(), (table, row_id), row)


class Telegram(Account):
    """A bot's chats. The state of a chat is the message that was last written or edited."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__(rng)
        self.update_id = self.new_number()

    def histories(self) -> list[History]:
        return [self.chat(), self.chat()]

    def update(self, update_type: str, message: State) -> Webhook:
        self.advance_clock()
        self.update_id += 1
        message["text"] = f"Order {self.new_number()}, please"
        message["date" if update_type == "message" else "edit_date"] = int(self.now)
        body = json.dumps({"update_id": self.update_id, update_type: message}).encode()
        chat = ("chat", message["chat"]["id"])
        return Webhook("telegram", str(self.update_id), update_type, {}, body, chat, dict(message))

    def chat(self) -> History:
        sample = self.sample("telegram_message", self.new_number())["message"]
        for message_id in (1, 2):
            message = sample | {"message_id": message_id}
            yield self.update("message", message)
            yield self.update("edited_message", message)
        yield self.update("message", sample | {"message_id": 3})


ACCOUNTS = {
    "stripe": Stripe,
    "github": GitHub,
    "shopify": Shopify,
    "standard-webhooks": StandardWebhooks,
    "supabase": Supabase,
    "telegram": Telegram,
}


def short_histories(rng: random.Random) -> list[tuple[Webhook, Webhook, Webhook]]:
    """One record of each provider: its creation, an update, and its last event, whose type is not the update's."""
    chosen = []
    for account in ACCOUNTS.values():
        candidates = map(list, account(rng).histories())
        history = next(history for history in candidates if history[1].type != history[-1].type)
        chosen.append((history[0], history[1], history[-1]))
    return chosen


def webhooks(rng: random.Random) -> list[Webhook]:
    """Interleaves the histories of an account at each provider. Each object's events stay in order."""
    unfinished = [history for account in ACCOUNTS.values() for history in account(rng).histories()]
    interleaved = []
    while unfinished:
        history = rng.choice(unfinished)
        if webhook := next(history, None):
            interleaved.append(webhook)
        else:
            unfinished.remove(history)
    return interleaved
