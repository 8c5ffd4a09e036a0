"""A team's first year with default settings: each event is handled under one idempotency key, or `status` names it.

The configuration is what `hookgate init` writes, a shared database, and the manual's recipe for Shopify. A ledger keeps
what the providers sent. The seed fixes the events, the order of the mishaps, and the sources that they strike.
"""

import argparse
import random
import re
import shutil
import sqlite3
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

import histories
from default_order import DATABASE, SECRET, URL_KEY, ingest_path
from harness import Deployment, Gateway, Receiver, Request, Response, report, request, wait_until
from histories import Webhook
from shopify_catch_up import APP_CREDENTIALS, Shop

ROOT = Path(__file__).resolve().parents[3]
PROVIDERS = ("stripe", "github", "shopify")
RETRY_PERIODS = {"stripe": timedelta(days=3), "shopify": timedelta(hours=4), "github": timedelta(0)}
DAYS_BETWEEN_MISHAPS = 55


def initial_config(binary: Path) -> str:
    with tempfile.TemporaryDirectory(prefix="scenario-init-") as folder:
        for provider in PROVIDERS:
            command = [binary, "init", provider]
            subprocess.run(command, cwd=folder, env={}, stdin=subprocess.DEVNULL, capture_output=True, check=True)
        return (Path(folder) / "hookgate.toml").read_text()


def with_forwards(config: str, url: str) -> str:
    """Uncomments the forwards that `init` wrote, and names them after their sources."""
    config = re.sub(r"^#\[\[forward]]\n(#\w.*\n)+", lambda block: block[0].replace("#", ""), config, flags=re.MULTILINE)
    config, forwards = re.subn(r'"app"(\nfrom += "(\w+)")', r'"\2-app"\1', config)
    assert forwards == len(PROVIDERS), config
    return config.replace("http://127.0.0.1:3000", url)


def shopify_recipe() -> str:
    section = (ROOT / "docs/receive/reconciliation.md").read_text().split("## After downtime")[1]
    return re.findall(r"```toml\n(.*?)```", section, re.DOTALL)[0]


@dataclass
class Event:
    """An entry of the ledger. Its time is by the year's clock."""

    webhook: Webhook
    sent_at: datetime
    is_accepted: bool = False

    def __repr__(self) -> str:
        return f"{self.webhook.provider} {self.webhook.type} {self.webhook.id}"


class Clock:
    """The year's time. The database stays at the real time, and its contents become older instead."""

    def __init__(self) -> None:
        self.skipped = timedelta(0)

    def now(self) -> datetime:
        return datetime.now(UTC) + self.skipped

    def from_database(self, timestamp: str) -> datetime:
        return datetime.fromisoformat(timestamp).replace(tzinfo=UTC) + self.skipped


class Application(Receiver):
    def __init__(self) -> None:
        super().__init__()
        # The idempotency keys of all attempts, by event id. A failed attempt may have had an effect too.
        self.keys: dict[str, set[str]] = defaultdict(set)
        self.handled: set[str] = set()
        self.failing_id: str | None = None

    def respond(self, received: Request) -> Response:
        headers = received.headers
        event_id = headers.get("x-github-delivery") or headers.get("x-shopify-webhook-id") or received.json()["id"]
        is_failing = event_id == self.failing_id
        self.keys[event_id].add(headers["idempotency-key"])
        if is_failing:
            return Response(500, b'{"error": "KeyError"}')
        self.handled.add(event_id)
        return Response(200, b"{}")


class ShopifyApi(Shop):
    """Has the orders of the ledger, and returns one per page."""

    page_size = 1

    def __init__(self, ledger: list[Event], clock: Clock) -> None:
        super().__init__()
        self.ledger = ledger
        self.clock = clock

    def orders_updated_since(self, timestamp: str) -> list[dict[str, str]]:
        since = self.clock.from_database(timestamp)
        newest = {order_id(event): event for event in self.ledger if event.webhook.provider == "shopify"}
        return [
            {
                "id": order_id(event),
                "updatedAt": f"{event.sent_at - self.clock.skipped:%Y-%m-%dT%H:%M:%SZ}",
                "displayFinancialStatus": event.webhook.state["financial_status"].upper(),
            }
            for event in newest.values()
            if event.sent_at >= since
        ]


def order_id(event: Event) -> str:
    return f"gid://shopify/Order/{event.webhook.state['id']}"


class SingleHost(Deployment):
    """Runs one gateway at a time, always in the same folder."""

    def start_gateway(self) -> Gateway:
        folder = self.folder / "gateway"
        folder.mkdir(exist_ok=True)
        shutil.copy(ROOT / "examples/shopify/catch_up.py", folder)
        self.gateway = Gateway(self.binary, folder, self.config, self.env, self.preparations)
        self.gateways.append(self.gateway)
        wait_until("the gateway has started", lambda: self.api("/held"))
        return self.gateway

    def restart(self) -> None:
        self.gateway.stop()
        self.start_gateway()


class Year:
    def __init__(self, binary: Path, seed: int) -> None:
        self.rng = random.Random(seed)
        self.clock = Clock()
        self.ledger: list[Event] = []
        self.app = Application()
        self.stripe = histories.Stripe(self.rng)
        self.github = histories.GitHub(self.rng)
        self.shopify = histories.Shopify(self.rng)

        env = {f"{name.upper()}_SECRET": SECRET for name in (*PROVIDERS, "app")} | {"SHOPIFY_URL_KEY": URL_KEY}
        env |= {"SHOP_URL": ShopifyApi(self.ledger, self.clock).url} | APP_CREDENTIALS
        self.deployment = SingleHost(binary, extra_env=env)
        self.deployment.config = DATABASE + initial_config(binary) + shopify_recipe()

    def new_history(self, provider: str) -> list[Webhook]:
        if provider == "shopify":
            return list(self.shopify.order())
        return list(self.rng.choice((self.stripe if provider == "stripe" else self.github).histories()))

    def send(self, webhooks: Iterable[Webhook]) -> list[Event]:
        events = [Event(webhook, self.clock.now()) for webhook in webhooks]
        self.ledger.extend(events)
        for event in events:
            self.attempt(event)
        return events

    def send_histories(self, providers: Iterable[str] = PROVIDERS) -> list[Event]:
        """Each provider sends the events of one new object."""
        return self.send(webhook for provider in providers for webhook in self.new_history(provider))

    def attempt(self, event: Event) -> bool:
        webhook = event.webhook
        url = self.deployment.gateway.ingest_url + ingest_path(webhook.provider, webhook.provider)
        try:
            event.is_accepted = request("POST", url, webhook.signed_headers(SECRET), webhook.body).status < 300
        except ConnectionRefusedError:
            return False
        return event.is_accepted

    def let_providers_retry(self) -> None:
        for event in self.ledger:
            if not event.is_accepted and self.clock.now() - event.sent_at < RETRY_PERIODS[event.webhook.provider]:
                self.wait(f"the retry of {event} is accepted", lambda event=event: self.attempt(event))

    def send_failing_event(self, provider: str) -> Event:
        """The application fails on the last event of a new object, until `failing_id` is cleared."""
        webhooks = self.new_history(provider)
        self.app.failing_id = webhooks[-1].id
        *others, failing = self.send(webhooks)
        self.wait_until_handled(others)
        self.wait(f"{failing} has failed", lambda: failing.webhook.id in self.app.keys)
        return failing

    def skip(self, days: float, except_tables: tuple[str, ...] = ()) -> None:
        self.deployment.postgres.skip_days(days, except_tables)
        self.deployment.postgres.age_deliveries(days)
        self.clock.skipped += timedelta(days=days)

    def run_for(self, days: float) -> None:
        """Time passes while the gateway runs, so its heartbeats stay recent."""
        self.deployment.gateway.stop()
        self.skip(days, except_tables=("processes", "listened"))
        self.deployment.start_gateway()

    def configure(self, config: str) -> None:
        self.deployment.config = config
        if self.rng.random() < 0.5:
            self.deployment.restart()
        else:
            (self.deployment.gateway.folder / "hookgate.toml").write_text(config)
            self.run("reload")

    def run(self, *arguments: str) -> None:
        result = self.deployment.cli(*arguments)
        assert result.returncode == 0, f"{arguments}: {result.stdout}{result.stderr}"

    def wait(self, what: str, predicate: Callable[[], object]) -> None:
        try:
            wait_until(what, predicate)
        except AssertionError as error:
            error.add_note(self.deployment.cli("status").stdout)
            raise

    def wait_until_handled(self, events: list[Event]) -> None:
        for event in events:
            self.wait(f"{event} is handled", lambda event=event: event.webhook.id in self.app.handled)

    def wait_until_idle(self) -> None:
        self.wait("no job is left", lambda: self.deployment.postgres.sql("select count(*) from hookgate.jobs") == "0")

    def incidents(self) -> set[str]:
        return {incident["id"] for incident in self.deployment.api("/attention")["incidents"]}

    def not_named_by_status(self, events: list[Event]) -> list[Event]:
        """Hookgate never saw a lost event, so `status` names it by its source and a period."""
        status = self.deployment.cli("status")
        text = " ".join(status.stdout.split()) if status.returncode == 1 else ""
        gaps = [
            (source, self.clock.from_database(since), self.clock.from_database(until))
            for source, since, until in re.findall(r"accepted webhooks for source (\w+) from (.+?) to (.+?) UTC", text)
        ]

        def is_named(event: Event) -> bool:
            provider = event.webhook.provider
            return any(source == provider and since <= event.sent_at <= until for source, since, until in gaps)

        return [event for event in events if not is_named(event)]

    def is_caught_up(self, event: Event) -> bool:
        """Whether the recipe has stored the event's order."""
        path = self.deployment.gateway.folder / "orders.db"
        if event.webhook.provider != "shopify" or event.is_accepted or not path.exists():
            return False
        with closing(sqlite3.connect(path)) as database:
            return bool(database.execute("select 1 from orders where id = ?", [order_id(event)]).fetchone())

    def check_ledger(self) -> None:
        repeated = [event for event in self.ledger if len(self.app.keys.get(event.webhook.id, ())) > 1]
        assert not repeated, f"these events ran under several idempotency keys: {repeated}"
        keys = [key for keys in self.app.keys.values() for key in keys]
        assert len(keys) == len(set(keys)), "several events share an idempotency key"

        unhandled = [event for event in self.ledger if event.webhook.id not in self.app.handled]
        lost = self.not_named_by_status([event for event in unhandled if not self.is_caught_up(event)])
        assert not lost, f"these events were not handled, and `status` does not name them: {lost}"


def a_late_first_handler(year: Year) -> None:
    early = year.send_histories()
    year.run_for(days=1)
    year.configure(with_forwards(year.deployment.config, year.app.url))
    year.wait_until_handled(early + year.send_histories())


def a_wrong_secret(year: Year) -> None:
    """GitHub's webhooks exist only in the quarantine. The other provider also retries its own."""
    providers = ["github", year.rng.choice(["stripe", "shopify"])]
    variables = [f"{provider.upper()}_SECRET" for provider in providers]
    year.deployment.env |= dict.fromkeys(variables, f"{SECRET}-mistyped")
    year.deployment.restart()
    rejected = year.send_histories(providers)
    assert not any(event.is_accepted for event in rejected)

    year.deployment.env |= dict.fromkeys(variables, SECRET)
    year.deployment.restart()
    year.let_providers_retry()
    year.wait_until_handled(rejected)


def a_postgres_restart(year: Year) -> None:
    webhooks = [year.new_history(provider)[0] for provider in ("github", "stripe") * 3]
    year.deployment.postgres.stop()
    with ThreadPoolExecutor(len(webhooks)) as pool:
        events = [event for sent in pool.map(lambda webhook: year.send([webhook]), webhooks) for event in sent]
    year.deployment.postgres.start()
    year.let_providers_retry()
    year.wait_until_handled(events)


def a_rename_and_its_rollback(year: Year) -> None:
    provider, *others = year.rng.sample(PROVIDERS, len(PROVIDERS))
    original = year.deployment.config
    year.run("pause", "--handler", f"{provider}-app")
    waiting = year.send_histories([provider])

    year.configure(original.replace(f'"{provider}-app"', '"renamed"'))
    waiting += year.send_histories([provider])
    year.wait_until_handled(year.send_histories(others))
    assert not any(event.webhook.id in year.app.keys for event in waiting), "the rename has ended the pause"
    year.run("resume", "--handler", "renamed")
    year.wait_until_handled(waiting)

    # This event is attempted under both names.
    failing = year.send_failing_event(provider)
    year.configure(original)
    year.app.failing_id = None
    year.wait_until_handled([failing, *year.send_histories([provider])])


def a_night_without_a_gateway(year: Year) -> None:
    year.deployment.gateway.stop()
    year.skip(days=0.25)
    events = {provider: year.send_histories([provider] * 3) for provider in PROVIDERS}
    year.skip(days=0.25)
    year.deployment.start_gateway()

    year.let_providers_retry()
    year.wait_until_handled(events["stripe"])
    year.wait("`status` names the night", lambda: not year.not_named_by_status(events["github"] + events["shopify"]))

    year.wait("the recipe calls Shopify", lambda: (year.deployment.gateway.folder / "orders.db").exists())
    year.wait_until_idle()
    assert all(map(year.is_caught_up, events["shopify"])), "the recipe has missed an order"
    year.run("incidents", "ack", "missing_events:shopify")


def the_expiry_of_a_day_with_a_dead_job(year: Year) -> None:
    provider = year.rng.choice(PROVIDERS)
    incident = f"dead_jobs:{provider}-app"
    failing = year.send_failing_event(provider)
    # Other events succeed, so the failure is not an outage, which would extend the retries.
    year.wait_until_handled(year.send_histories([provider]))
    year.run_for(days=4)
    year.wait("the job is dead", lambda: incident in year.incidents())

    year.run_for(days=35)
    stored = f"/deliveries?source={provider}"
    year.wait("the handled events have expired", lambda: len(year.deployment.api(stored)["items"]) <= 1)
    status = year.deployment.cli("status")
    assert status.returncode == 1 and incident in status.stdout, status.stdout

    year.app.failing_id = None
    year.run("replay", "--source", provider, "--state", "dead")
    year.wait_until_handled([failing])


LATER_MISHAPS = [
    a_wrong_secret,
    a_postgres_restart,
    a_rename_and_its_rollback,
    a_night_without_a_gateway,
    the_expiry_of_a_day_with_a_dead_job,
]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()

    year = Year(options.binary.absolute(), options.seed)
    with year.deployment:
        # The schema is current from here on, and `serve` checks the configuration too.
        year.deployment.preparations = ()
        for mishap in [a_late_first_handler, *year.rng.sample(LATER_MISHAPS, len(LATER_MISHAPS))]:
            began = time.monotonic()
            mishap(year)
            year.wait_until_idle()
            year.run_for(DAYS_BETWEEN_MISHAPS)
            # Nobody recovers the events that GitHub sent during the night, so that incident stays open.
            year.wait("no other incident is open", lambda: year.incidents() <= {"missing_events:github"})
            year.check_ledger()
            report(mishap.__name__, began)

    handled = f"{len(year.app.handled)} of {len(year.ledger)} events handled in {year.clock.skipped.days} days"
    print(f"Seed {options.seed}: {handled}, each under one key, and the others reported")


if __name__ == "__main__":
    main()
