"""The application's database, a gateway that keeps a table in it, and the comparison of that table with Stripe."""

import contextlib
import json
from collections.abc import Iterable, Iterator
from pathlib import Path

from gateway import PUBLIC_URL, Gateway
from ledger import NUMBERS
from objects import State
from postgres import Postgres
from programs import COMMAND_TIMEOUT, Failure, eventually, free_address, request
from provider import SECRET
from stripe_api import API_KEY
from web import Json

CONFIGURATION = """
[source.stripe]
provider = "stripe"
secrets = [{{ env = "STRIPE_SECRET" }}]
public_url = "{public_url}"
{access}

[[forward]]
name = "mirror"
from = "stripe"
to = {{ env = "APP_DATABASE_URL" }}
table = "stripe_objects"
mode = "state"
objects = {objects}
"""
# The tests that use this count or time the requests for objects, so it has no reconciliation.
API_ACCESS = 'api = {{ token = {{ env = "STRIPE_API_KEY" }}, url = "http://{api}", rate = "100000/s", repair = false }}'


@contextlib.contextmanager
def application_database(server: Path, settings: str = "") -> Iterator[Postgres]:
    """A new Postgres server with default settings and these further ones, in a folder below `server`."""
    port = int(free_address().partition(":")[2])
    database = Postgres(server / f"application{next(NUMBERS)}", port)
    database.configure(settings)
    database.start()
    try:
        database.run("createdb")
        yield database
    finally:
        database.stop()


def configure(
    gateway: Gateway,
    database: Postgres,
    access: str,
    objects: Iterable[str] = ("customer", "subscription", "invoice"),
    extra: str = "",
) -> None:
    """`access` is the source's `api` or `repair` option. `extra` follows the options of the forward."""
    text = CONFIGURATION.format(public_url=PUBLIC_URL, access=access, objects=json.dumps(list(objects))) + extra
    gateway.configure(text, STRIPE_SECRET=SECRET, STRIPE_API_KEY=API_KEY, APP_DATABASE_URL=database.url)


def select(database: Postgres, query: str) -> list[Json]:
    lines = database.sql(f"select to_jsonb(result) from ({query}) result").splitlines()
    return [json.loads(line) for line in lines]


def count_rows(database: Postgres) -> int:
    if not database.sql("select to_regclass('stripe_objects')"):
        return 0
    return int(database.sql("select count(*) from stripe_objects"))


def read_rows(database: Postgres) -> dict[str, Json]:
    rows = select(database, "select * from stripe_objects")
    by_id = {row["id"]: row for row in rows}
    if len(by_id) != len(rows):
        raise Failure(f"the table has {len(rows)} rows for {len(by_id)} objects")
    return by_id


def difference(row: Json | None, state: State) -> str | None:
    """Describes how a row differs from its object. A deleted object has a tombstone or no row."""
    is_live = row is not None and row["deleted_at"] is None
    if state.is_deleted:
        return "the deletion is missing" if is_live else None
    if row is None:
        return "the row is missing"
    if not is_live:
        return "the row is marked as deleted"
    if (row["source"], row["type"]) != ("stripe", state.type):
        return f"the row has the source {row['source']} and the type {row['type']}"

    found, expected = row["data"], state.to_json(max_entries=None)
    if found == expected:
        return None
    fields = sorted(name for name in found | expected if found.get(name, ...) != expected.get(name, ...))
    return f"the row has {found.get('metadata')}, and differs in {', '.join(fields)}"


def wrong_rows(rows: dict[str, Json], states: Iterable[State]) -> dict[str, str]:
    return {state.id: problem for state in states if (problem := difference(rows.get(state.id), state))}


def expect_correct(when: str, database: Postgres, states: Iterable[State]) -> None:
    by_id = {state.id: state for state in states}
    if wrong := wrong_rows(read_rows(database), by_id.values()):
        examples = [f"  {by_id[object_id]}: {problem}" for object_id, problem in wrong.items()][:10]
        raise Failure("\n".join([f"{when}, {len(wrong)} of {len(by_id)} rows are wrong", *examples]))


def get(gateway: Gateway, path: str) -> Json:
    """Retries, because the admin API responds with 503 if a busy machine delays its database connection."""
    response = eventually(f"a response to GET {path}", lambda: request(gateway.operator, f"/api/v1/{path}"))
    return dict(json.loads(response))


def drain(gateway: Gateway) -> None:
    """Waits until all jobs have ended, and fails if one is dead and not dismissed."""
    try:
        eventually("all jobs to end", lambda: not get(gateway, "jobs?limit=1")["items"], COMMAND_TIMEOUT)
    except Failure as failure:
        raise Failure(f"{failure}: {get(gateway, 'jobs?limit=3')['items']}") from failure
    if dead := [job for job in get(gateway, "dead?limit=200")["items"] if not job["dismissed_at"]]:
        raise Failure(f"some jobs are dead: {dead[:3]}")


def backfill(gateway: Gateway) -> Json:
    """Runs a backfill to its end, and returns its report."""
    return dict(json.loads(gateway.run("backfill", "mirror", "--json")))
