"""A healthy year: routine events open no incident, send no alert and hold no job, and all work is done once.

The suite ends with a real restore, to show that the same deployment still detects one. It runs at real speed,
because the real thresholds are what keeps a routine event from becoming an incident.
"""

import hmac
import json
import sys
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any
from urllib.parse import urlsplit

from harness import Deployment, Receiver, Request, Response, report, request, wait_until

SECRET = "whsec_the-secret-of-all-other-sources"

CONFIG = """
[registry]
release = 1

[source.releases]
provider = "github"
secrets = [{ env = "SECRET" }]

[source.payments]
provider = "api"
secrets = [{ name = "billing", env = "SECRET" }]

[[forward]]
name = "changelog"
from = "releases"
to = { env = "APP_URL" }
sign = "none"

[[forward]]
name = "charges"
from = "payments"
to = "BANK_URL"
sign = "none"
permanent = "4xx"
hold = true
hold_when = { json = "/amount", above = 500 }

[proxy.shop]
listen = "PROXY_ADDRESS"
to = "BANK_URL"
idempotent = true
"""

RECONCILIATION = """
[source.github.repair]
api_url = "PROVIDERS_URL"
token = { env = "SECRET" }
repository = "acme/shop"

[source.stripe]
provider = "stripe"
secrets = [{ env = "SECRET" }]
repair = { api_url = "PROVIDERS_URL", token = { env = "STRIPE_KEY" } }

[[forward]]
name = "invoices"
from = "stripe"
to = { env = "APP_URL" }
sign = "none"
"""


def timestamp() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def is_about_approval(alert: Any) -> bool:
    if alert["incident"]:
        return alert["incident"]["id"] == "needs_review:charges"
    return (alert["type"], alert["about"]) == ("approval.needed", "charges")


class Providers(Receiver):
    """The parts of Stripe's and GitHub's APIs that reconciliation reads."""

    def __init__(self) -> None:
        super().__init__()
        self.stripe_events: list[Any] = []
        self.stripe_endpoint = {
            "id": "we_1",
            "url": "https://hooks.example.com/in/stripe",
            "status": "enabled",
            "enabled_events": ["*"],
            "created": int(time.time()),
        }
        self.github_hook = {
            "id": 1,
            "active": True,
            "events": ["*"],
            "config": {"url": "https://hooks.example.com/in/github", "content_type": "json", "secret": "********"},
            "created_at": timestamp(),
            "updated_at": timestamp(),
        }

    def respond(self, received: Request) -> Response:
        pages = {
            "/v1/webhook_endpoints": {"data": [self.stripe_endpoint], "has_more": False},
            "/v1/events": {"data": self.stripe_events, "has_more": False},
            "/v2/core/event_destinations": {"data": [], "next_page_url": None},
            "/repos/acme/shop/hooks": [self.github_hook],
            "/repos/acme/shop/hooks/1/deliveries": [],
        }
        page = pages.get(urlsplit(received.path).path)
        return Response(404 if page is None else 200, json.dumps(page).encode())


class Bank(Receiver):
    """Keeps the ids of the charges that it has made."""

    def __init__(self) -> None:
        super().__init__()
        self.charged: list[str] = []

    def respond(self, received: Request) -> Response:
        if self.status != 200:
            return Response(self.status, b'{"error": "not charged"}')
        self.charged.append(received.json()["id"])
        return Response(200, received.body)


class Year:
    def __init__(self, deployment: Deployment, bank: Bank) -> None:
        self.deployment = deployment
        self.postgres = deployment.postgres
        self.bank = bank
        self.providers = Providers()
        self.expected: list[str] = []

    def new_id(self) -> str:
        """The id of an event or a charge that must take effect exactly once."""
        self.expected.append(f"evt_{uuid.uuid4().hex}")
        return self.expected[-1]

    def charge(self, url: str, charge_id: str, amount: int = 10, wait: int = 0) -> Response:
        headers = {
            "authorization": f"Bearer {SECRET}",
            "content-type": "application/json",
            "idempotency-key": charge_id,
            "prefer": f"wait={wait}",
        }
        return request("POST", url, headers, json.dumps({"id": charge_id, "amount": amount}).encode())

    def command(self, charge_id: str, amount: int = 10, wait: int = 0) -> Response:
        return self.charge(f"{self.deployment.gateway.ingest_url}/in/payments/charge", charge_id, amount, wait)

    def proxied(self, charge_id: str) -> Response:
        return self.charge(f"{self.deployment.gateway.proxy_url}/charges", charge_id)

    def effects(self) -> Counter[str]:
        return Counter(self.bank.charged + [received.json()["id"] for received in self.deployment.app.requests])

    def assert_no_incident(self) -> None:
        attention = wait_until("the API responds", lambda: self.deployment.api("/attention"))
        assert attention["ok"] and not attention["incidents"], attention["findings"]

        # These are only notices, but would become alerts at the next poll.
        false_alarms = {"proxy.restored", "database.went_back", "repair.recovered", "source.silent"}
        assert not false_alarms & {finding["kind"] for finding in attention["findings"]}, attention["findings"]

    def assert_healthy(self) -> None:
        deployment = self.deployment
        assert deployment.send(event_id=self.new_id()).status == 202
        wait_until("all work is done", lambda: deployment.held() or set(self.expected) <= set(self.effects()))
        assert not deployment.held(), deployment.held()
        wait_until("the results are stored", lambda: self.postgres.sql("select count(*) from hookgate.jobs") == "0")

        assert self.effects() == Counter(self.expected), self.effects() - Counter(self.expected)
        self.assert_no_incident()
        assert not self.alerts(), self.alerts()

    def alerts(self) -> list[Any]:
        """Leaves out the requests for approval, which the configuration asks for."""
        alerts = [received.json() for received in self.deployment.alerts.requests]
        return [alert for alert in alerts if not is_about_approval(alert)]

    @contextmanager
    def work_waiting(self) -> Iterator[None]:
        """Keeps an approved command and an ordinary one in the queue. After a restore, both would be held."""
        deployment = self.deployment
        assert self.command(self.new_id(), amount=900).status == 202
        (hold,) = wait_until("the command needs approval", deployment.held)
        deployment.api("/pause", {"handler": "charges"})
        deployment.api(f"/held/{hold['id']}/approve", {"reason": "checked"})
        assert self.command(self.new_id()).status == 202
        proxied_id = self.new_id()
        wait_until("the proxy has forwarded a charge", lambda: self.proxied(proxied_id).status == 200)

        yield

        wait_until("the handler is resumed", lambda: deployment.api("/resume", {"handler": "charges"}))

    def wait_for_reconciliation(self) -> None:
        query = "select count(*) from hookgate.repair_sources where not is_started and compared_at > start_at"
        wait_until("both sources are reconciled", lambda: self.postgres.sql(query) == "2")


def a_rare_source_and_a_quiet_weekend(year: Year) -> None:
    deployment = year.deployment
    assert deployment.send(SECRET, "releases", year.new_id()).status == 202
    year.assert_healthy()
    deployment.gateway.stop()

    # The history so far: a month with an event every ten minutes, and a single release eight days ago.
    year.postgres.sql("""
        delete from hookgate.arrivals;
        insert into hookgate.arrivals (source, first_at, last_at, gap)
        select id, now() - first::interval, now() - last::interval, gap
          from (values ('github', '30 days', '0', 600), ('releases', '8 days', '8 days', 0)) v (name, first, last, gap)
          join hookgate.sources using (name)""")
    year.postgres.skip_days(3, ("processes", "listened"))
    year.postgres.restart()

    deployment.start_gateway()
    year.assert_no_incident()


def browsers_and_scanners(year: Year) -> None:
    for source in ("github", "releases", "payments"):
        url = f"{year.deployment.gateway.ingest_url}/in/{source}"
        assert request("GET", url).status >= 400
        assert request("GET", f"{url}/.env").status >= 400
        for body in [b"", b"{}", b"user=admin"] * 4:
            assert request("POST", url, body=body).status >= 400


def a_test_with_curl(year: Year) -> None:
    url = f"{year.deployment.gateway.ingest_url}/in/stripe"
    assert request("POST", url, body=b'{"id": "evt_1", "type": "invoice.paid"}').status == 401


def an_application_deploy(year: Year) -> None:
    deployment = year.deployment
    deployment.app.stop()
    for _ in range(3):
        assert deployment.send(event_id=year.new_id()).status == 202

    failed = "select count(*) from hookgate.jobs where failing_since is not null"
    wait_until("all three have failed", lambda: year.postgres.sql(failed) == "3")
    year.assert_no_incident()
    deployment.app.start()


def a_rate_limit(year: Year) -> None:
    year.bank.status = 429
    assert year.command(year.new_id()).status == 202

    limited = "select count(*) from hookgate.attempts where status = 429"
    wait_until("the command is rate limited", lambda: year.postgres.sql(limited) != "0")
    assert request("GET", f"{year.deployment.gateway.ingest_url}/readyz").status == 200
    year.assert_no_incident()
    year.bank.status = 200


def declined_payments(year: Year) -> None:
    year.bank.status = 402
    for number in range(3):
        assert year.command(f"declined-{number}", wait=20).json()["state"] == "failed"
        assert year.proxied(f"declined-{number}").status == 402
    assert year.command("declined-0", amount=20).status == 422
    year.bank.status = 200


def an_api_restart_behind_a_reverse_proxy(year: Year) -> None:
    charges = [year.new_id() for _ in range(8)]
    year.bank.status = 502
    assert {year.proxied(charge).status for charge in charges} == {502}
    assert "job.held" not in [finding["kind"] for finding in year.deployment.api("/attention")["findings"]]

    year.bank.status = 200
    assert {year.proxied(charge).status for charge in charges} == {200}


def a_deploy_that_adds_reconciliation(year: Year) -> None:
    year.deployment.config += RECONCILIATION.replace("PROVIDERS_URL", year.providers.url)
    year.deployment.config = year.deployment.config.replace("release = 1", "release = 2")
    year.deployment.deploy()
    year.wait_for_reconciliation()


def vacuum_full(year: Year) -> None:
    with year.work_waiting():
        tables = "select string_agg('hookgate.' || tablename, ', ') from pg_tables where schemaname = 'hookgate'"
        year.postgres.sql(f"vacuum full {year.postgres.sql(tables)}")


def a_postgres_restart(year: Year) -> None:
    with year.work_waiting():
        year.postgres.stop()
        assert year.deployment.send(event_id=year.new_id()).status == 202
        year.postgres.start()


def a_webhook_in_flight_during_a_deploy(year: Year) -> None:
    deployment = year.deployment
    reported = "select count(*) from hookgate.processes where seen_at > now() - interval '3 seconds'"
    wait_until("the gateway has reported since the restart", lambda: year.postgres.sql(reported) == "1")

    now = int(time.time())
    event = {"id": year.new_id(), "object": "event", "type": "invoice.paid", "created": now, "pending_webhooks": 1}
    year.providers.stripe_events.append(event)
    previous = deployment.gateway
    deployment.start_gateway()
    year.wait_for_reconciliation()
    previous.stop()
    year.assert_no_incident()
    assert all(source["missing"] + source["recovered"] == 0 for source in deployment.api("/completeness")["items"])

    body = json.dumps(event)
    signature = hmac.new(SECRET.encode(), f"{now}.{body}".encode(), "sha256").hexdigest()
    headers = {"stripe-signature": f"t={now},v1={signature}"}
    assert request("POST", f"{deployment.gateway.ingest_url}/in/stripe", headers, body.encode()).status == 202


def a_lossless_failover_with_two_gateways(year: Year) -> None:
    other = year.deployment.gateway
    year.deployment.start_gateway()
    with year.work_waiting():
        year.postgres.fail_over()
        reconnected = "select count(*) from hookgate.marks where run = hookgate.database_run()"
        wait_until("both gateways have reconnected", lambda: year.postgres.sql(reconnected) == "2")
    other.stop()


def a_rotated_secret(year: Year) -> None:
    deployment = year.deployment
    one_secret = deployment.config
    old_secret = deployment.env["GITHUB_SECRET"]
    deployment.env |= {"OLD_SECRET": old_secret, "GITHUB_SECRET": "the-second-secret-of-the-source"}
    deployment.config = one_secret.replace('"GITHUB_SECRET" }', '"GITHUB_SECRET" }, { env = "OLD_SECRET" }')
    deployment.deploy()
    assert deployment.send(old_secret, event_id=year.new_id()).status == 202

    year.providers.github_hook["updated_at"] = timestamp()
    deployment.config = one_secret
    deployment.deploy()
    year.wait_for_reconciliation()


def a_deploy_and_its_revert(year: Year) -> None:
    deployment = year.deployment
    original = deployment.config
    deployment.config = original.replace("release = 2", "release = 3").replace("above = 500", "above = 400")
    deployment.deploy()
    year.assert_healthy()

    deployment.config = original
    deployment.deploy()


EVENTS: list[Callable[[Year], None]] = [
    a_rare_source_and_a_quiet_weekend,
    browsers_and_scanners,
    an_application_deploy,
    a_rate_limit,
    declined_payments,
    an_api_restart_behind_a_reverse_proxy,
    a_deploy_that_adds_reconciliation,
    a_test_with_curl,
    vacuum_full,
    a_postgres_restart,
    a_webhook_in_flight_during_a_deploy,
    a_lossless_failover_with_two_gateways,
    a_rotated_secret,
    a_deploy_and_its_revert,
]


def a_real_restore_is_detected(year: Year) -> None:
    deployment = year.deployment
    with year.work_waiting():
        year.postgres.snapshot()
    year.assert_healthy()

    year.postgres.restore_snapshot()
    wait_until("the handler is resumed", lambda: deployment.api("/resume", {"handler": "charges"}))
    wait_until("both commands are held", lambda: len(deployment.held()) == 2)
    assert year.effects() == Counter(year.expected), year.effects() - Counter(year.expected)

    attention = deployment.api("/attention")
    assert {"database.went_back", "proxy.restored"} <= {finding["kind"] for finding in attention["findings"]}, attention
    assert "of which 2 may have taken effect" in deployment.cli("status").stdout
    wait_until("an alert is sent", lambda: "database.went_back" in [alert["type"] for alert in year.alerts()])


def main(binary: str) -> None:
    bank = Bank()
    env = {"SECRET": SECRET, "STRIPE_KEY": "rk_test_" + "0" * 24}
    with Deployment(binary, CONFIG.replace("BANK_URL", bank.url), env) as deployment:
        year = Year(deployment, bank)
        for event in EVENTS:
            began = time.monotonic()
            event(year)
            year.assert_healthy()
            report(event.__name__, began)

        status = deployment.cli("status")
        assert status.returncode == 0, status.stdout

        began = time.monotonic()
        a_real_restore_is_detected(year)
        report(a_real_restore_is_detected.__name__, began)


if __name__ == "__main__":
    main(sys.argv[1])
