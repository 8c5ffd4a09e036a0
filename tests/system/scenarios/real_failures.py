"""Ten real failures. Each must open exactly one incident and one page, which resolve when its advice is followed.

Each failure has its own deployment, so that their waits overlap. All but one run with shortened intervals.

Usage: real_failures.py HOOKGATE [FAILURE ...]
"""

import re
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

from harness import (
    TIMEOUT_SECONDS,
    TOKEN,
    Deployment,
    Receiver,
    Request,
    Response,
    migrated_cluster,
    report,
    request,
    wait_until,
)

MONITORING_GUIDE = Path(__file__).resolve().parents[3] / "docs/operate/monitoring.md"
ROUTING_KEY = "0123456789abcdef0123456789abcdef"
EXIT_UNAVAILABLE = 3
SPEEDUP = 5
# With its shortened intervals, a deployment takes a third of a core. More at once would overload a slow machine.
CONCURRENT_FAILURES = 2


class PagerDuty(Receiver):
    """Follows https://github.com/PagerDuty/developer-docs/blob/main/docs/events-API-v2/02-Trigger-Events.md."""

    def __init__(self) -> None:
        self.pages = 0
        self.open: dict[str, str] = {}
        super().__init__()

    def respond(self, received: Request) -> Response:
        event = received.json()
        key, action, payload = event["dedup_key"], event["event_action"], event["payload"]
        is_valid = len(payload["summary"]) <= 1024 and payload["severity"] in ("critical", "error", "warning", "info")
        if event["routing_key"] != ROUTING_KEY or len(key) > 255 or not payload["source"] or not is_valid:
            return Response(400, b'{"status": "invalid event"}')

        if action == "trigger" and key not in self.open:
            self.pages += 1
            self.open[key] = "triggered"
        elif action == "acknowledge" and key in self.open:
            self.open[key] = "acknowledged"
        elif action == "resolve":
            self.open.pop(key, None)
        return Response(202, b'{"status": "success"}')


class OnCall(Deployment):
    """A deployment with the PagerDuty forward from the monitoring guide."""

    def __init__(self, binary: str, template: Path, speedup: int) -> None:
        self.pager = PagerDuty()
        forward = re.findall(r'\[\[forward]]\nname = "pagerduty".*?\n\n', MONITORING_GUIDE.read_text(), re.DOTALL)[0]
        forward = forward.replace("https://events.pagerduty.com", self.pager.url)
        assert self.pager.url in forward
        super().__init__(binary, forward, {"PAGERDUTY_KEY": ROUTING_KEY, "HOOKGATE_TEST_SPEEDUP": str(speedup)})
        self.template = template
        self.preparations = ()

    def reload(self, config: str) -> None:
        (self.gateway.folder / "hookgate.toml").write_text(config)
        self.run("reload")

    def configure_app(self, options: str) -> None:
        self.reload(self.config.replace('name = "app"', f'name = "app"\n{options}'))

    def run(self, command: str, exit_code: int = 0) -> str:
        """Retries if the gateway asks for that, as it does when a busy machine makes its queries time out."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        result = self.cli(*command.split())
        while result.returncode == EXIT_UNAVAILABLE and time.monotonic() < deadline:
            time.sleep(2)
            result = self.cli(*command.split())
        assert result.returncode == exit_code, f"{command}: {result.stdout}{result.stderr}"
        return result.stdout

    def get(self, path: str) -> Response:
        return request("GET", self.gateway.operator_url + path, {"authorization": f"Bearer {TOKEN}"})

    def send_events(self, count: int) -> None:
        for _ in range(count):
            assert self.send().status == 202

    def expect_incident(self, expected: str) -> str:
        """Waits for the page, and returns the output of `status`."""
        wait_until("someone is paged", lambda: self.pager.open)
        incidents = wait_until("the incident is listed", lambda: self.api("/attention")["incidents"])
        status = self.run("status", exit_code=1)
        assert len(incidents) == 1 and re.fullmatch(expected, incidents[0]["id"]), status
        return status

    def follow_advice(self, status: str, command: str) -> None:
        """Runs the first command in the advice that starts with these words."""
        self.run(re.findall(f"`hookgate ({command}[^`]*)`", status)[0])

    def expect_resolution(self, delivered: int) -> None:
        wait_until("the page is resolved", lambda: not self.pager.open)
        wait_until("all jobs have run", lambda: not self.api("/jobs")["items"])
        self.run("status")

        alerts = [alert.json() for alert in self.alerts.requests]
        texts = [alert["text"] for alert in alerts]
        assert self.pager.pages == 1 and not self.pager.open, texts
        assert len({alert["id"] for alert in alerts}) == len(alerts), texts
        assert len({received.body for received in self.app.requests}) == delivered


def utc_now() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%d %H:%M:%S.%f")


def read_only_database(site: OnCall) -> None:
    def set_read_only(value: str) -> None:
        site.postgres.sql(f"alter system set default_transaction_read_only = {value}")
        site.postgres.sql("select pg_reload_conf()")

    site.postgres.sql(
        "insert into hookgate.notices (kind, about, detail) values ('database.outage', 'database', 'An earlier outage')"
    )
    site.start_gateway()  # Two gateways must still cause only one page.
    began = utc_now()
    set_read_only("on")
    site.send_events(2)
    assert "read-only" in site.expect_incident("storage:database")
    wait_until("both gateways have alerted", lambda: len(site.pager.requests) == 2)

    ended = utc_now()
    set_read_only("off")
    site.expect_resolution(delivered=2)
    status = site.run("status")
    assert "resend" not in status, f"every webhook was buffered: {status}"
    earlier, latest = re.findall("Notice: .*", status)
    assert "An earlier outage" in earlier and "Database outage from" in latest, (earlier, latest)

    # Users have senders resend the webhooks of this period, so it must include the whole outage.
    reported_start, reported_end = re.findall("from (.*?) UTC to (.*?) UTC", latest)[0]
    assert reported_start <= began and ended <= reported_end, (began, ended, latest)


def full_disk(site: OnCall) -> None:
    with_log = site.gateway
    site.config = site.config.replace('log = "local"', 'log = "off"')
    without_log = site.start_gateway()

    # This simulates a full disk, on which reads and small updates still work.
    site.postgres.sql(
        "create function no_space() returns trigger language plpgsql as 'begin raise disk_full; end';"
        "create trigger no_space before insert on hookgate.deliveries execute function no_space()"
    )
    assert site.send().status == 503
    site.gateway = with_log
    site.send_events(2)
    status = site.expect_incident("storage:database")
    assert "the intake log is buffering" in status and "get 503" not in status, status

    # Without an intake log, nothing is written between webhooks. The incident must stay open anyway.
    site.gateway = without_log
    wait_until("both gateways have alerted", lambda: site.send().status == 503 and len(site.pager.requests) > 1)
    wait_until("the failed write has expired", lambda: site.get("/readyz").status == 200)
    assert "webhooks get 503" in site.expect_incident("storage:database")

    site.postgres.sql("drop function no_space cascade")
    site.send_events(1)
    site.expect_resolution(delivered=3)


def changed_database_password(site: OnCall) -> None:
    site.env["DATABASE_URL"] = site.postgres.url.replace("postgres@", "postgres:original@")
    site.deploy()
    # In a debug build on a busy machine, SCRAM can time out before Postgres rejects the password.
    site.postgres.sql("set password_encryption = md5; alter role postgres password 'changed'")
    (site.postgres.data / "pg_hba.conf").write_text("host all all 127.0.0.1/32 md5\n")
    site.postgres.restart()
    wait_until("someone is paged", lambda: site.pager.open)
    assert "password" in site.pager.requests[0].json()["payload"]["summary"]
    status = site.cli("status")
    assert "password" in status.stderr and "restart the gateway" in status.stderr, status.stderr
    series = b'hookgate_incidents{kind="storage",about="database"} 1'
    wait_until("Prometheus can see the incident", lambda: series in site.get("/metrics").body)

    site.env["DATABASE_URL"] = site.postgres.url.replace("postgres@", "postgres:changed@")
    site.gateway.stop()
    site.start_gateway()
    site.send_events(1)
    site.expect_resolution(delivered=1)


def wrong_secret(site: OnCall) -> None:
    secret = "the-secret-that-the-provider-uses"
    site.run("pause --all")  # Maintenance must not silence the pager.
    for _ in range(10):
        assert site.send(secret).status == 401
    status = site.expect_incident("rejected:github")

    site.env["GITHUB_SECRET"] = secret
    site.deploy()
    site.follow_advice(status, "refusals release")
    wait_until("the page is resolved", lambda: not site.pager.open)
    site.run("resume --all")
    site.expect_resolution(delivered=10)


def application_down(site: OnCall) -> None:
    site.reload(f'{site.config}[[forward]]\nname = "audit"\nfrom = "github"\nto = "{site.app.url}"\nsign = "none"\n')
    site.app.stop()
    deliveries = [site.send().json()["id"] for _ in range(3)]
    site.expect_incident("handler_failing:(app|audit)")
    assert site.get("/readyz").status == 200

    site.app.start()
    # The incident would resolve without this, but only after a random backoff.
    for delivery in deliveries:
        site.cli("replay", delivery)
    for handler in ("app", "audit"):
        site.cli("breakers", "close", f"{site.app.url}#{handler}")
    site.expect_resolution(delivered=3)


def no_worker(site: OnCall) -> None:
    site.env["HOOKGATE__SERVER__ROLES"] = '["ingest", "operator"]'
    site.deploy()
    site.send_events(2)
    assert "Start a process with the `worker` role" in site.expect_incident("stalled:workers")

    del site.env["HOOKGATE__SERVER__ROLES"]
    site.start_gateway()
    site.expect_resolution(delivered=2)


def dead_jobs(site: OnCall) -> None:
    site.configure_app("attempts = 1")
    site.app.status = 500
    site.send_events(2)
    status = site.expect_incident("dead_jobs:app")
    site.run("incidents ack dead_jobs:app")
    wait_until("the page is acknowledged", lambda: "acknowledged" in site.pager.open.values())
    assert "acknowledged by on-call" in site.run("incidents list")

    site.app.status = 200
    site.app.requests.clear()
    site.follow_advice(status, "replay")
    site.expect_resolution(delivered=2)


def job_needs_approval(site: OnCall) -> None:
    site.configure_app('hold_when = "always"')
    site.send_events(1)
    status = site.expect_incident("needs_review:app")

    site.follow_advice(status.replace(" ID ", f" {site.held()[0]['id']} "), "held approve")
    site.expect_resolution(delivered=1)


def events_missed_a_handler(site: OnCall) -> None:
    site.configure_app('events = ["issues.*"]')
    site.send_events(2)
    site.reload(site.config)
    status = site.expect_incident("missing_events:app")

    site.follow_advice(status, "handlers catch-up")
    site.expect_resolution(delivered=2)


def retention_shortened(site: OnCall) -> None:
    site.send_events(1)
    site.config += '[retention]\nstandard = "8d"\n'
    site.deploy()
    status = site.expect_incident("at_risk:retention")

    site.follow_advice(status, "config confirm")
    site.expect_resolution(delivered=1)


# With a shorter delay, a slow restart of Postgres could cause the alert before the password does.
AT_REAL_SPEED = changed_database_password
FAILURES = [
    changed_database_password,
    no_worker,
    application_down,
    read_only_database,
    full_disk,
    wrong_secret,
    dead_jobs,
    job_needs_approval,
    events_missed_a_handler,
    retention_shortened,
]


def passes(failure: Callable[[OnCall], None], template: Path) -> bool:
    began = time.monotonic()
    try:
        with OnCall(sys.argv[1], template, 1 if failure is AT_REAL_SPEED else SPEEDUP) as site:
            failure(site)
    except Exception:
        print(f"FAILED {failure.__name__}\n{traceback.format_exc()}")
        return False
    report(failure.__name__, began)
    return True


if __name__ == "__main__":
    by_name = {failure.__name__: failure for failure in FAILURES}
    chosen = [by_name[name] for name in sys.argv[2:] or by_name]
    with migrated_cluster(sys.argv[1]) as template, ThreadPoolExecutor(CONCURRENT_FAILURES) as pool:
        results = list(pool.map(lambda failure: passes(failure, template), chosen))
    sys.exit(0 if all(results) else 1)
