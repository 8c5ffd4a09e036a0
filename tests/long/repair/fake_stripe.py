"""Stripe's endpoints, event destinations and snapshot events: https://docs.stripe.com/api/events/list."""

import hmac
import json
import math
import operator
import re
import time

from ledger import Account, Event, Webhook, stamp
from provider import SECRET, Provider
from web import Json, Request, Response

PARAMETER = re.compile(r"limit|starting_after|delivery_success|created\[[gl]te?\]|(types|include)\[\d+\]")
BOUNDS = {"gt": operator.gt, "gte": operator.ge, "lt": operator.lt, "lte": operator.le}


def signature(timestamp: int, body: bytes) -> str:
    return f"t={timestamp},v1={hmac.digest(SECRET.encode(), b'%d.%s' % (timestamp, body), 'sha256').hex()}"


class Stripe(Provider):
    name = "stripe"
    types = ("invoice.paid", "invoice.created", "invoice.voided")

    def event_id(self, number: int) -> str:
        # Stripe's ids do not sort by time.
        return f"evt_{f'{number:024}'[::-1]}"

    def message(self, event: Event) -> tuple[dict[str, str], bytes]:
        body = json.dumps(payload(event), indent=2).encode()
        return {"content-type": "application/json", "stripe-signature": signature(int(time.time()), body)}, body

    def retry(self, event: Event) -> None:
        """Repeats the failed deliveries, at the URLs that their webhooks have now."""
        for webhook in event.undelivered():
            if webhook.now.is_enabled and webhook.deleted_at == math.inf:
                self.send(event, webhook, webhook.now.place, "retry")

    def answer(self, request: Request, account: Account, source: str) -> Response:
        if unknown := [name for name in request.query if not PARAMETER.fullmatch(name)]:
            return error(400, "parameter_unknown", f"Received unknown parameter: {unknown[0]}")
        webhooks = account.existing()[::-1]
        match request.method, *request.path.split("/")[1:]:
            case "GET", "v1", "webhook_endpoints":
                return Response({"object": "list", "data": list(map(endpoint, webhooks)), "has_more": False})
            case "GET", "v2", "core", "event_destinations":
                self.looks[source].append(time.time())
                has_url = "webhook_endpoint.url" in request.query.values()
                return Response({"data": [destination(it, has_url) for it in webhooks], "next_page_url": None})
            case "GET", "v1", "events":
                return page(account, request.query, source)
            case "GET", "v1", "events", wanted if found := [it for it in account.events if it.id == wanted]:
                return Response(payload(found[0]))
        return error(404, "resource_missing", f"No such resource: {request.path}")


def error(status: int, code: str, message: str) -> Response:
    return Response({"error": {"type": "invalid_request_error", "code": code, "message": message}}, status)


def page(account: Account, query: dict[str, str], source: str) -> Response:
    limit = int(query.get("limit", 10))
    types = {value for name, value in query.items() if name.startswith("types[")}
    if limit > 100 or len(types) > 20:
        return error(400, "parameter_invalid", "At most 100 events of 20 types can be listed.")
    events = account.events[::-1]
    if cursor := query.get("starting_after"):
        events = events[[event.id for event in events].index(cursor) + 1 :]
    for name, holds in BOUNDS.items():
        if bound := query.get(f"created[{name}]"):
            events = [event for event in events if holds(int(event.at), int(bound))]
    if types:
        events = [event for event in events if event.type in types]
    if success := query.get("delivery_success"):
        events = [event for event in events if bool(event.undelivered()) == (success == "false")]
    for event in events[:limit]:
        event.listed_at.setdefault(source, time.time())
    return Response({"object": "list", "data": list(map(payload, events[:limit])), "has_more": len(events) > limit})


def payload(event: Event) -> Json:
    return {
        "id": event.id,
        "object": "event",
        "api_version": "2026-03-25.dahlia",
        "created": int(event.at),
        "data": {"object": {"id": f"in_{event.key}", "object": "invoice"}},
        "livemode": True,
        "pending_webhooks": len(event.undelivered()),
        "type": event.type,
    }


def shared_fields(webhook: Webhook) -> Json:
    status = "enabled" if webhook.now.is_enabled else "disabled"
    return {"id": f"we_{webhook.number}", "enabled_events": webhook.now.types, "livemode": True, "status": status}


def endpoint(webhook: Webhook) -> Json:
    created = int(webhook.history[0].since)
    return shared_fields(webhook) | {"object": "webhook_endpoint", "created": created, "url": webhook.now.place.url}


def destination(webhook: Webhook, has_url: bool) -> Json:
    return shared_fields(webhook) | {
        "object": "v2.core.event_destination",
        "created": stamp(webhook.history[0].since),
        "updated": stamp(webhook.now.since),
        "event_payload": "snapshot",
        "events_from": ["@self"],
        "type": "webhook_endpoint",
        "webhook_endpoint": {"url": webhook.now.place.url if has_url else None},
    }
