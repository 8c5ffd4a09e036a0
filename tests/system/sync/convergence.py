"""Changes 1,000 objects under faults, and checks that the state table ends equal to Stripe.

A final backfill would fix every row, and so hide any bug in the ordering of events. Therefore the table is compared
three times: after the webhooks, after repair has recovered the dropped ones, and only then after a second backfill.
A trigger also records every write that replaces a newer state, even if a later write corrects it.
"""

import contextlib
import dataclasses
import random
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import mirror
from gateway import Gateway
from ledger import Application
from objects import Event, State
from postgres import WITHOUT_FSYNC, Postgres
from programs import COMMAND_TIMEOUT, Failure, eventually
from sender import play
from stripe_api import COLLECTIONS, StripeApi
from web import Json, Request, Response, serving
from workload import EVENT_PREFIXES, Change, Workload

# Old objects that change during the first backfill, old objects that change after it, and new objects.
CHANGED_DURING_BACKFILL = 400
CHANGED_AFTER_BACKFILL = 200
CREATED = 400
# Only the backfill can load these.
UNCHANGED = 300
PHASE_SECONDS = 12
CONNECTIONS = 8
MAX_CLOCK_OFFSET = 3

REPAIR_ACCESS = 'repair = {{ token = {{ env = "STRIPE_API_KEY" }}, api_url = "http://{api}", rate = "1000/s" }}'
EXTRA_CONFIGURATION = """
[[forward]]
name = "welcome"
from = "stripe"
events = ["customer.*"]
to = "http://{app}/hooks"
sign = "none"

[worker]
heartbeat = "1s"
lease = "4s"

[handler_defaults]
backoff_base = "500ms"
backoff_cap = "2s"
"""
RECORD_REGRESSIONS = """
create table regressions (id text, old_metadata jsonb, new_metadata jsonb, was_deleted boolean);

create function record_regression() returns trigger language plpgsql as $$
begin
    insert into public.regressions
    values (new.id, old.data->'metadata', new.data->'metadata', old.deleted_at is not null);
    return null;
end $$;

create trigger record_regression after update on stripe_objects for each row
when ((new.data #>> '{metadata,revision}')::int < (old.data #>> '{metadata,revision}')::int
      or (old.deleted_at is not null and new.deleted_at is null))
execute function record_regression();
"""
# Each rule decides whether an event replaces the stored one. The workload must defeat them all.
NAIVE_RULES: dict[str, Callable[[Event, Event], bool]] = {
    "the last arrival wins": lambda event, stored: True,
    "the newest wins, and the first in a tie": lambda event, stored: event.created > stored.created,
    "the newest wins, and the last in a tie": lambda event, stored: event.created >= stored.created,
}


class Scenario(contextlib.ExitStack):
    """Two gateways with one database. Leaving the context stops them."""

    def __init__(self, database: Postgres, seed: int) -> None:
        super().__init__()
        self.database = database
        self.random = random.Random(seed)
        self.workload = Workload(seed, drop_share=0.05)
        self.unchanged = self.workload.old_objects(UNCHANGED)
        self.changing = self.workload.old_objects(CHANGED_DURING_BACKFILL + CHANGED_AFTER_BACKFILL, max_transitions=1)

        clock_offset = self.random.uniform(-MAX_CLOCK_OFFSET, MAX_CLOCK_OFFSET)
        self.stripe = StripeApi(self.unchanged + self.changing, seed, clock_offset)
        self.app = Application()
        self.gateways: list[Gateway] = []
        self.kills = 0
        self.list_latency = 0.0
        self.may_list = threading.Event()
        self.may_list.set()

    def start(self, hookgate: Path, server: Path) -> None:
        access = REPAIR_ACCESS.format(api=self.enter_context(serving(self.respond)))
        extra = EXTRA_CONFIGURATION.format(app=self.enter_context(serving(self.app.respond)))
        self.gateways = [self.enter_context(Gateway(hookgate, server)) for _ in range(2)]
        for gateway in self.gateways:
            gateway.env["HOOKGATE__DATABASE__URL"] = self.gateways[0].env["HOOKGATE__DATABASE__URL"]
            mirror.configure(gateway, self.database, access, extra=extra)
            gateway.start()

        # Repair ignores events from before the source existed.
        started = time.time()
        eventually("repair's first comparison", lambda: self.gateways[0].items("completeness")[0]["compared_at"])
        eventually("Stripe's clock to pass the start", lambda: self.stripe.now() > started)

        # The first event creates the table.
        first = self.workload.new_object()
        self.play([Change(0, first, {f"{EVENT_PREFIXES[first.type]}.created": [0]})])
        eventually("the first row", lambda: mirror.count_rows(self.database))
        self.database.sql(RECORD_REGRESSIONS)

        self.stripe.max_latency = 0.1
        self.stripe.rate_limited_share = 0.03

    def respond(self, request: Request) -> Response:
        response = self.stripe.respond(request)
        if request.path.removeprefix("/v1/") in COLLECTIONS:
            time.sleep(self.list_latency)
            self.may_list.wait(COMMAND_TIMEOUT)
        return response

    def play(self, changes: Sequence[Change]) -> list[Event]:
        return play(self.stripe, changes, [gateway.ingest for gateway in self.gateways], CONNECTIONS)

    def play_in_background(self, old: Sequence[State], new_count: int) -> Future[list[Event]]:
        changes = self.workload.plan(old, new_count, PHASE_SECONDS)
        return self.enter_context(ThreadPoolExecutor(1)).submit(self.play, changes)

    def kill_and_restart(self, gateways: Sequence[Gateway]) -> None:
        for gateway in gateways:
            gateway.kill()
            self.kills += 1
        for gateway in gateways:
            gateway.start()

    def change_during_backfill(self) -> None:
        # With slow pages, webhooks overtake the listed states.
        self.list_latency = 0.7
        traffic = self.play_in_background(self.changing[:CHANGED_DURING_BACKFILL], CREATED // 4)
        number = self.gateways[0].api("backfills", {"forward": "mirror"})["id"]

        def report() -> Json:
            return mirror.get(self.gateways[0], f"backfills/{number}")

        # Either gateway may be running the backfill.
        eventually("the backfill's first pages", lambda: report()["total"]["listed"] >= 200)
        # Otherwise, on a slow machine, one gateway could finish the backfill while the other is still starting.
        self.may_list.clear()
        self.kill_and_restart(self.gateways)
        state = report()["state"]
        self.may_list.set()
        if state != "running":
            raise Failure(f"the kill did not interrupt the backfill: {report()}")

        traffic.result()
        self.list_latency = 0
        eventually("the end of the backfill", lambda: report()["finished_at"], COMMAND_TIMEOUT)
        if report()["state"] != "done":
            raise Failure(f"the backfill did not succeed: {report()}")

    def change_after_backfill(self) -> list[Event]:
        traffic = self.play_in_background(self.changing[CHANGED_DURING_BACKFILL:], CREATED - CREATED // 4)
        for gateway in self.gateways:
            time.sleep(self.random.uniform(2, 4))
            self.kill_and_restart([gateway])
        return traffic.result()

    def check_webhooks(self, sent_after_backfill: Sequence[Event]) -> None:
        """An object's row must be correct already, unless all webhooks about its last change were dropped."""
        mirror.drain(self.gateways[0])
        delivered = {event.state for event in self.stripe.events.values() if event.is_delivered}
        expected = delivered.intersection(self.stripe.objects.values())
        mirror.expect_correct("after the webhooks", self.database, [*expected, *self.unchanged])
        print(f"   {len(expected) + UNCHANGED} rows are correct after the webhooks", flush=True)

        checked_ids = {state.id for state in expected}
        for name, replaces in NAIVE_RULES.items():
            rows: dict[str, Event] = {}
            for event in sent_after_backfill:
                if event.state.id not in rows or replaces(event, rows[event.state.id]):
                    rows[event.state.id] = event

            wrong = sum(event.state not in expected for event in rows.values() if event.state.id in checked_ids)
            if not wrong:
                raise Failure(f"the workload is too easy: no row would be wrong if {name}")
            print(f"   {wrong} would be wrong if {name}", flush=True)

    def check_repair(self) -> None:
        # Repair looks for events up to the present on the gateway's clock.
        last_event = max(event.created for event in self.stripe.events.values())
        eventually("the gateway's clock to pass the last event", lambda: time.time() > last_event + 1)

        self.gateways[0].repair({"stripe": {}})
        mirror.drain(self.gateways[0])
        mirror.expect_correct("after repair", self.database, self.stripe.objects.values())

    def check_reconciliation(self) -> None:
        """Changes objects without any event. A second backfill must report and fix exactly those."""
        customers = [state for state in self.unchanged if state.type == "customer"]
        drafts = [state for state in self.unchanged if state.status == "draft"]
        deleted = customers[:3] + drafts[:3]
        updated = [state for state in self.unchanged if state not in deleted][:10]
        inserted = self.workload.old_objects(5)

        for state in deleted:
            self.stripe.change(dataclasses.replace(state, is_deleted=True))
        for state in updated + inserted:
            self.stripe.change(dataclasses.replace(state, revision=state.revision + 1))

        report = mirror.backfill(self.gateways[0])
        mirror.expect_correct("after the second backfill", self.database, self.stripe.objects.values())
        expected = {"inserted": len(inserted), "updated": len(updated), "deleted": len(deleted), "unverified": 0}
        if {name: report["total"][name] for name in expected} != expected:
            raise Failure(f"the second backfill should report {expected}, but reports {report}")

    def check_side_effects(self) -> None:
        if regressions := mirror.select(self.database, "select * from regressions"):
            raise Failure(f"{len(regressions)} writes replaced a newer state: {regressions[:5]}")
        if unknown := mirror.read_rows(self.database).keys() - self.stripe.objects.keys():
            raise Failure(f"the table has rows for objects that never existed: {unknown}")

        mirror.drain(self.gateways[0])
        expected = sorted(event.id for event in self.stripe.events.values() if event.type.startswith("customer."))
        handled = sorted(run.event for run in self.app.runs())
        if handled != expected:
            raise Failure(f"the other handler had {len(handled)} runs for {len(expected)} events, and not one each")

    def count_faults(self) -> dict[str, int]:
        faults = {
            "dropped webhooks": sum(not event.is_delivered for event in self.stripe.events.values()),
            "429 responses": self.stripe.statuses[429],
            "kills": self.kills,
        }
        if not all(faults.values()):
            raise Failure(f"a fault did not occur: {faults}")
        return faults


def check(hookgate: Path, server: Path, seed: int) -> str:
    """Returns a summary."""
    with mirror.application_database(server, WITHOUT_FSYNC) as database, Scenario(database, seed) as scenario:
        scenario.start(hookgate, server)
        scenario.change_during_backfill()
        sent = scenario.change_after_backfill()

        scenario.check_webhooks(sent)
        scenario.check_repair()
        scenario.check_reconciliation()
        scenario.check_side_effects()

    stripe = scenario.stripe
    counts = {"objects": len(stripe.objects), "events": len(stripe.events), "API calls": stripe.statuses.total()}
    return ", ".join(f"{count} {name}" for name, count in (counts | scenario.count_faults()).items())
