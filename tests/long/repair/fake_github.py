"""A GitHub repository's hooks and their deliveries: https://docs.github.com/rest/repos/webhooks."""

import hmac
import json
import threading
import time
import uuid

from ledger import Account, Attempt, Event, Webhook, stamp
from provider import SECRET, Provider
from web import Json, Request, Response

NOT_FOUND = Response({"message": "Not Found"}, 404)
# The gateway relies on a look for a second. The rest allows for a slow machine.
FRESH_LOOK = 3


class GitHub(Provider):
    name = "github"
    types = ("issues", "pull_request", "milestone")

    def event_id(self, number: int) -> str:
        return str(uuid.uuid5(uuid.NAMESPACE_OID, str(number)))

    def message(self, event: Event) -> tuple[dict[str, str], bytes]:
        subject = {event.type.removesuffix("s"): {"id": event.key, "node_id": event.id}}
        body = json.dumps({"action": "opened", **subject, "repository": {"id": 1}, "sender": {"id": 1}}).encode()
        return {
            "Content-Type": "application/json",
            "X-GitHub-Delivery": event.id,
            "X-GitHub-Event": event.type,
            "X-Hub-Signature-256": f"sha256={hmac.digest(SECRET.encode(), body, 'sha256').hex()}",
        }, body

    def answer(self, request: Request, account: Account, source: str) -> Response:
        webhooks = {str(webhook.number): webhook for webhook in account.existing()}
        match request.path.removeprefix(f"/repos/acme/{account.name}/").split("/"):
            case ["hooks"]:
                self.looks[source].append(time.time())
                return Response(list(map(hook, webhooks.values())))
            case ["hooks", number, "deliveries"] if number in webhooks:
                return page(webhooks[number], request)
            case ["hooks", number, "deliveries", delivery, *rest] if number in webhooks:
                attempt = next((it for it in webhooks[number].attempts if str(it.number) == delivery), None)
                if attempt and (request.method, rest) == ("GET", []):
                    return self.detail(attempt)
                if attempt and (request.method, rest) == ("POST", ["attempts"]):
                    return self.redeliver(attempt.event, webhooks[number], source)
        return NOT_FOUND

    def detail(self, attempt: Attempt) -> Response:
        headers, body = self.message(attempt.event)
        sent = {"headers": headers, "payload": json.loads(body)}
        received = {"headers": None, "payload": None}
        return Response(summary(attempt) | {"url": attempt.place.url, "request": sent, "response": received})

    def redeliver(self, event: Event, webhook: Webhook, source: str) -> Response:
        """Sends to the hook's current URL. An edit since a fresh look counts as made after this request."""
        look = max(self.looks[source], default=0)
        settings = webhook.settings_from(look)[0] if time.time() - look < FRESH_LOOK else webhook.now
        threading.Thread(target=self.send, args=(event, webhook, settings.place, "resend"), daemon=True).start()
        return Response({}, 202)


def hook(webhook: Webhook) -> Json:
    return {
        "id": webhook.number,
        "name": "web",
        "active": webhook.now.is_enabled,
        "events": webhook.now.types,
        "config": {"url": webhook.now.place.url, "content_type": "json", "secret": "********"},
        "created_at": stamp(webhook.history[0].since, "seconds"),
        "updated_at": stamp(webhook.now.since, "seconds"),
    }


def page(webhook: Webhook, request: Request) -> Response:
    size = min(int(request.query.get("per_page", 30)), 100)
    end = int(request.query.get("cursor", len(webhook.attempts)))
    start = max(end - size, 0)
    link = f'<http://{request.headers["host"]}{request.path}?per_page={size}&cursor={start}>; rel="next"'
    return Response(list(map(summary, webhook.attempts[start:end]))[::-1], headers={"link": link} if start else {})


def summary(attempt: Attempt) -> Json:
    failure = f"Invalid HTTP Response: {attempt.status}" if attempt.status else "failed to connect to host"
    return {
        "id": attempt.number,
        "guid": attempt.event.id,
        "delivered_at": stamp(attempt.at, "seconds"),
        "redelivery": attempt.cause == "resend",
        "status": "OK" if attempt.succeeded else failure,
        "status_code": attempt.status or 502,
        "event": attempt.event.type,
        "action": "opened",
    }
