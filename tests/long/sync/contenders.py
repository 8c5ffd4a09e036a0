"""The programs that the benchmark compares, behind one interface."""

import contextlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import mirror
import third_party
from gateway import Gateway
from objects import ID_PREFIXES, State
from postgres import Postgres
from programs import Failure, environment, free_address, running, wait_until_listening
from provider import SECRET
from stripe_api import API_KEY
from web import Json

# The engine has a column for each field that it knows, so only the fields that the workload changes are compared.
ENGINE_ROWS = """
    select id, metadata, null as status, 0 as entry_count, deleted from stripe.customers
    union all select id, metadata, status::text, jsonb_array_length(items->'data'), false from stripe.subscriptions
    union all select id, metadata, status::text, jsonb_array_length(lines->'data'), false from stripe.invoices
"""


@dataclass
class Contender:
    address: str
    wait_until_written: Callable[[], object]
    count_wrong_rows: Callable[[Iterable[State]], int]


@contextlib.contextmanager
def hookgate(binary: Path, server: Path, database: Postgres, api: str) -> Iterator[Contender]:
    with Gateway(binary, server) as gateway:
        # The queue is in the same database as the table, so that each contender has one Postgres server.
        gateway.env["HOOKGATE__DATABASE__URL"] = database.url
        mirror.configure(gateway, database, mirror.API_ACCESS.format(api=api))
        gateway.start()
        yield Contender(
            gateway.ingest,
            lambda: mirror.drain(gateway),
            lambda states: len(mirror.wrong_rows(mirror.read_rows(database), states)),
        )


@contextlib.contextmanager
def sync_engine(revalidates: bool, server: Path, database: Postgres, api: str) -> Iterator[Contender]:
    address, log = free_address(), database.folder / "sync-engine.log"
    env = environment(
        NODE_ENV="production",
        DATABASE_URL=database.url,
        STRIPE_API_KEY=API_KEY,
        STRIPE_SECRET=SECRET,
        STRIPE_PORT=api.partition(":")[2],
        PORT=address.partition(":")[2],
        REVALIDATE=",".join(ID_PREFIXES) if revalidates else "",
    )

    def count_wrong_rows(states: Iterable[State]) -> int:
        rows = {row["id"]: row for row in mirror.select(database, ENGINE_ROWS)}
        return sum(not is_correct(rows.get(state.id), state) for state in states)

    with running(["node", third_party.sync_engine()], server, env, log) as process:
        wait_until_listening(address, process, log)
        # The engine writes before it responds, so there is nothing to wait for.
        yield Contender(address, lambda: None, count_wrong_rows)

    if "error" in log.read_text().lower():
        raise Failure(f"the sync engine had errors, so the comparison would be unfair\n{log.read_text()[:2000]}")


def is_correct(row: Json | None, state: State) -> bool:
    if row is None or row["deleted"]:
        return state.is_deleted

    found = (int(row["metadata"]["revision"]), row["status"], row["entry_count"])
    return not state.is_deleted and found == (state.revision, state.status, state.entry_count)
