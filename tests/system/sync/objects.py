"""Stripe's customers, subscriptions and invoices, and the events about them.

fixtures.json has three objects from embedded/openapi/fixtures3.json of https://github.com/stripe/stripe-mock, v0.208.0.
"""

import json
from dataclasses import dataclass
from pathlib import Path

from web import Json

FIXTURES: dict[str, Json] = json.loads(Path(__file__).with_name("fixtures.json").read_text())
API_VERSION = "2026-09-30.endive"
ID_PREFIXES = {"customer": "cus", "subscription": "sub", "invoice": "in"}
NESTED_LISTS = {"subscription": "items", "invoice": "lines"}
# An object has only the first entries of a nested list, in events as well as in the API's responses.
MAX_NESTED_ENTRIES = 10


def make_id(prefix: str, number: int) -> str:
    """The digits are reversed, because Stripe's ids do not sort by time."""
    return f"{prefix}_{f'{number:024}'[::-1]}"


@dataclass(frozen=True, slots=True)
class State:
    """One state of an object. The JSON is built on demand, so that 100,000 objects take little memory."""

    type: str
    id: str
    created: int
    status: str | None
    entry_count: int
    # Increases with each change. It is in the object's metadata, so that a test can tell which state a row has.
    revision: int = 0
    is_deleted: bool = False

    def entries(self) -> list[Json]:
        """The whole nested list."""
        template = FIXTURES[self.type][NESTED_LISTS[self.type]]["data"][0]
        prefix = template["id"].partition("_")[0]
        digits = self.id.partition("_")[2]
        return [
            template | {"id": f"{prefix}_{digits}{index}", self.type: self.id, "quantity": self.revision + 1}
            for index in range(self.entry_count)
        ]

    def to_json(self, max_entries: int | None = MAX_NESTED_ENTRIES) -> Json:
        fixture = FIXTURES[self.type]
        data = fixture | {"id": self.id, "created": self.created, "metadata": {"revision": str(self.revision)}}
        if self.status:
            data["status"] = self.status

        if field := NESTED_LISTS.get(self.type):
            entries = self.entries()[:max_entries]
            url = fixture[field]["url"].replace(fixture["id"], self.id)
            data[field] = {"object": "list", "data": entries, "has_more": len(entries) < self.entry_count, "url": url}
        return data


@dataclass(eq=False)
class Event:
    id: str
    type: str
    created: int
    state: State
    previous: State | None
    is_delivered: bool = False

    def to_json(self) -> Json:
        current = self.state.to_json()
        data = {"object": current}
        if self.previous and self.type.endswith(".updated"):
            previous = self.previous.to_json()
            data["previous_attributes"] = {name: value for name, value in previous.items() if value != current[name]}

        return {
            "id": self.id,
            "object": "event",
            "api_version": API_VERSION,
            "created": self.created,
            "data": data,
            "livemode": False,
            "pending_webhooks": int(not self.is_delivered),
            "request": {"id": None, "idempotency_key": None},
            "type": self.type,
        }

    def body(self) -> bytes:
        return json.dumps(self.to_json()).encode()
