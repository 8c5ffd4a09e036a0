"""Changes the configuration and the table at random, while objects change at Stripe.

After each step, and once no event is under way, a table that is called caught up must equal Stripe. To rule out a
status that is merely pessimistic, a harmless step must leave a table caught up, and so must the commands that the
status names.
"""

import json
import shlex
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import mirror
from accounts import Accounts, deliver
from gateway import Gateway
from objects import ID_PREFIXES
from postgres import Postgres
from programs import Failure, eventually
from provider import SECRET
from web import Json, serving
from workload import Workload

STEPS = 10
# Before a backfill deletes a new row, it waits until the API can't be lagging any more.
SPEEDUP = 5
# Hookgate remembers at most one write a second, so a backup must be older than that for its restore to be noticed.
MIN_BACKUP_AGE = 1.1
# The suite `convergence` covers ties and late webhooks, so a few changes are enough here.
CHANGES_PER_STEP = 3
TEST_ROW = json.dumps({"livemode": False})

CONFIGURATION = """
[source.stripe]
provider = "stripe"
secrets = [{{ env = "STRIPE_SECRET" }}]
api = {{ token = {{ file = "key" }}, url = "http://{api}", rate = "100000/s" }}

[[forward]]
name = "mirror"
from = "stripe"
to = {{ env = "APP_DATABASE_URL" }}
table = "{table}"
mode = "state"
objects = {objects}
backoff_base = "100ms"
backoff_cap = "500ms"
breaker = false
"""


class Scenario:
    def __init__(self, gateway: Gateway, database: Postgres, seed: int) -> None:
        self.gateway = gateway
        self.database = database
        workload = Workload(seed)
        self.random = workload.random
        self.accounts = Accounts(workload)
        self.api = gateway.enter_context(serving(self.accounts.respond))

        self.account = self.accounts.with_keys[0]
        self.types = list(ID_PREFIXES)
        self.schema = f"seed{seed}"
        self.tables = ["objects0"]
        self.table_count = 1
        # Whether the webhook also gets the events of connected accounts.
        self.has_connect_webhook = False
        self.history: list[str] = []
        self.counts: Counter[str] = Counter()

    @property
    def table(self) -> str:
        return f"{self.schema}.{self.tables[-1]}"

    def start(self) -> None:
        self.write_configuration()
        self.gateway.env |= {"STRIPE_SECRET": SECRET, "APP_DATABASE_URL": self.database.url}
        self.gateway.env["HOOKGATE_TEST_SPEEDUP"] = str(SPEEDUP)
        self.gateway.start()

    def write_configuration(self) -> None:
        (self.gateway.folder / "key").write_text(self.account.key)
        text = CONFIGURATION.format(api=self.api, table=self.table, objects=json.dumps(self.types))
        (self.gateway.folder / "hookgate.toml").write_text(text)

    def deploy(self) -> None:
        self.write_configuration()
        if self.random.random() < 0.75:
            self.gateway.run("reload", "--yes")
        else:
            self.gateway.process.terminate()
            self.gateway.process.wait()
            self.gateway.start()

    def change_objects(self) -> None:
        """Objects change in all accounts, but only the configured account's webhooks arrive."""
        for owner in self.accounts.with_keys:
            for account in [owner, *owner.connected]:
                is_sent = owner is self.account and (account is owner or self.has_connect_webhook)
                events = [event for _ in range(CHANGES_PER_STEP) for event in account.change_an_object()]
                self.random.shuffle(events)
                for event in events if is_sent else []:
                    deliver(self.gateway.ingest, event)

    def new_table_name(self) -> str:
        self.table_count += 1
        return f"objects{self.table_count}"

    def has_table(self) -> bool:
        return bool(self.database.sql(f"select to_regclass('{self.table}')"))

    # These steps lose nothing.

    def rotate_key(self) -> None:
        self.account.rotations += 1
        self.deploy()

    def rename_table(self) -> None:
        name = self.new_table_name()
        self.database.sql(f"alter table if exists {self.table} rename to {name}")
        self.change_objects()
        self.tables[-1] = name
        self.deploy()

    def pause(self) -> None:
        self.gateway.run("pause", "--handler", "mirror")
        self.change_objects()
        if self.status()["state"] != "paused":
            raise Failure(f"the table should be paused: {self.status()}")
        self.gateway.run("resume", "--handler", "mirror")

    def move_table(self) -> None:
        """Replaces the table with a complete copy, as a dump and restore does."""
        if self.has_table():
            self.back_up()
            self.restore()

    def remove_type(self) -> None:
        if len(self.types) > 1:
            self.types.remove(self.random.choice(self.types))
            self.deploy()

    # These steps can leave the table wrong.

    def switch_account(self) -> None:
        self.account = self.random.choice([other for other in self.accounts.with_keys if other is not self.account])
        self.deploy()

    def switch_account_and_back(self) -> None:
        first = self.account
        self.switch_account()
        self.change_objects()
        mirror.drain(self.gateway)
        self.account = first
        self.deploy()

    def add_types(self) -> None:
        self.types = list(ID_PREFIXES)
        self.deploy()

    def remove_type_and_add_it_again(self) -> None:
        self.remove_type()
        self.change_objects()
        mirror.drain(self.gateway)
        self.add_types()

    def add_connect_webhook(self) -> None:
        self.has_connect_webhook = True

    def use_other_table(self) -> None:
        """Switches to a table that was used before, or to a new one."""
        self.tables.append(self.tables.pop(0) if len(self.tables) > 1 else self.new_table_name())
        self.deploy()

    def drop_table(self) -> None:
        self.database.sql(f"drop table if exists {self.table}")

    def restore_old_backup(self) -> None:
        if not self.has_table():
            return
        self.back_up()
        time.sleep(MIN_BACKUP_AGE)
        self.change_objects()
        mirror.drain(self.gateway)
        time.sleep(MIN_BACKUP_AGE)
        self.restore()

    def dismiss_events(self) -> None:
        self.gateway.run("pause", "--handler", "mirror")
        self.change_objects()
        self.gateway.run("jobs", "cancel", "--handler", "mirror", "--yes", codes=[0, 1])
        self.gateway.run("jobs", "dismiss", "--handler", "mirror", "--yes", codes=[0, 1])
        self.gateway.run("resume", "--handler", "mirror")

    def back_up(self) -> None:
        self.database.sql(f"create table {self.schema}.backup as table {self.table}")

    def restore(self) -> None:
        self.database.sql(f"""
            drop table {self.table};
            alter table {self.schema}.backup add primary key (source, account, type, id);
            alter table {self.schema}.backup rename to {self.tables[-1]}""")

    # The checks.

    def status(self) -> Json:
        return dict(mirror.get(self.gateway, "tables")["items"][0])

    def wrong_rows(self) -> list[str]:
        """Compares the configured mode and types. A connected account counts once it has a row."""
        query = f"select account, type, id, data from {self.table} where deleted_at is null"
        rows = mirror.select(self.database, query) if self.has_table() else []
        rows = [row for row in rows if row["type"] in self.types and row["data"]["livemode"] == self.account.is_live]

        wrong = []
        for account in [self.account, *self.account.connected]:
            found = {row["id"]: row["data"] for row in rows if row["account"] == account.column}
            states = [state for state in account.existing() if state.type in self.types]
            expected = {state.id: account.in_own_mode(state.to_json(max_entries=None)) for state in states}
            if found or account is self.account:
                wrong += [name for name in found | expected if found.get(name) != expected.get(name)]
        return wrong

    def check(self) -> bool:
        """Returns whether the table is caught up."""
        mirror.drain(self.gateway)
        status, wrong = self.status(), self.wrong_rows()
        is_caught_up = bool(status["state"] == "caught_up")
        if is_caught_up and wrong:
            raise Failure(f"{len(wrong)} rows are wrong, such as {wrong[0]}, but the status is {status}")

        self.counts["caught up" if is_caught_up else "wrong and reported" if wrong else "right but in doubt"] += 1
        return is_caught_up

    def expect_caught_up(self) -> None:
        def is_caught_up() -> bool:
            status = self.status()
            # After a type is added again, a background scan lists the events that were skipped. The backfill has
            # replaced them, and running them after a change of account would bring back the former account's objects.
            if status["unapplied"]:
                self.history.append("hookgate handlers catch-up mirror --dismiss")
                self.gateway.run("handlers", "catch-up", "mirror", "--dismiss")
            return bool(status["state"] == "caught_up")

        try:
            eventually("the table to be caught up", is_caught_up)
        except Failure as failure:
            raise Failure(f"{failure}: {self.status()}") from failure
        self.check()

    def follow_advice(self) -> None:
        """Deletes the rows of other accounts, as the manual says, and runs the commands that the status names."""
        accounts = [self.account, *self.account.connected]
        own_ids = ",".join(name for account in accounts for name in account.api.objects)
        # All other accounts are sandboxes, whose rows a live backfill removes.
        if self.has_table() and not self.account.is_live:
            self.database.sql(f"delete from {self.table} where id <> all('{{{own_ids}}}')")

        eventually("the check of the key", lambda: "new API key" not in self.status()["summary"])
        for command in self.status()["backfill_commands"]:
            self.history.append(command)
            self.gateway.run(*shlex.split(command)[1:])
        self.expect_caught_up()

        if self.account.is_live:
            test_rows = mirror.select(self.database, f"select type, id from {self.table} where data @> '{TEST_ROW}'")
            if left := [row for row in test_rows if row["type"] in self.types]:
                raise Failure(f"{len(left)} test rows are left after going live, such as {left[0]}")

    def run(self) -> None:
        harmless: list[Callable[[], None]] = [
            self.rotate_key,
            self.rename_table,
            self.pause,
            self.move_table,
            self.remove_type,
        ]
        harmful: list[Callable[[], None]] = [
            self.switch_account,
            self.switch_account_and_back,
            self.add_types,
            self.remove_type_and_add_it_again,
            self.add_connect_webhook,
            self.use_other_table,
            self.drop_table,
            self.restore_old_backup,
            self.dismiss_events,
        ]

        self.follow_advice()
        is_caught_up = True
        for _ in range(STEPS):
            step = self.random.choice(harmless + harmful)
            self.history.append(step.__name__)
            step()
            if self.random.random() < 0.5:
                self.check()

            self.change_objects()
            mirror.drain(self.gateway)
            if step in harmless and is_caught_up:
                self.expect_caught_up()
            else:
                is_caught_up = self.check()

            if self.random.random() < 0.6 and not is_caught_up:
                self.follow_advice()
                is_caught_up = True


def check(hookgate: Path, server: Path, database: Postgres, seed: int) -> Counter[str]:
    """Returns how often the checks had each result."""
    with Gateway(hookgate, server) as gateway:
        scenario = Scenario(gateway, database, seed)
        try:
            scenario.start()
            scenario.run()
        except Failure as failure:
            raise Failure(f"{failure}\nThe steps in {gateway.folder.name}: {', '.join(scenario.history)}") from failure
    return scenario.counts
