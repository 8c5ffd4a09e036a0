"""Sends traffic through the gateway. Each workload yields the function to time, and checks its effect."""

import contextlib
import sys
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import psycopg
from deployment import HERE, Deployment, call
from programs import Failure, eventually, running, wait_until_listening

Timed = Callable[[], object]

EVENTS = 500
APPLICATIONS = HERE.parents[1] / "system/handlers/apps"
PACKAGES = {
    "typescript": (["node", APPLICATIONS / "app.mjs"], {"STORE": "pg", "MOUNT": "express"}),
    "python": ([sys.executable, "-B", APPLICATIONS / "app.py"], {"STORE": "async_psycopg", "MOUNT": "fastapi"}),
}
APPLICATION_TABLES = """
create table credits (object text, event text, charge text);
create table hookgate_guards (id varchar(36) primary key, value text not null, expires_at bigint not null);
create index on hookgate_guards (expires_at)
"""
SUCCESSES = """
select count(*) from hookgate.attempts
 where delivery >= '{first}' and outcome = 'ok'
   and subscription = (select u.id from hookgate.subscriptions u join hookgate.handlers h on h.id = u.handler
                        where h.name = '{handler}')
"""


def in_parallel(action: Callable[[int], object]) -> None:
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(action, range(EVENTS)))


def successes_from_now(deployment: Deployment, handler: str) -> Timed:
    """Returns a function that waits until the handler has processed all events that arrive after this call."""
    query = SUCCESSES.format(first=uuid.uuid7(), handler=handler)
    return partial(eventually, f"the jobs of {handler}", lambda: deployment.value(query) == EVENTS, pause=0.01)


@contextlib.contextmanager
def end_to_end(deployment: Deployment) -> Iterator[Timed]:
    wait = successes_from_now(deployment, "plain")

    def send_and_wait() -> None:
        in_parallel(lambda _: deployment.send("live", "plain"))
        wait()

    yield send_and_wait


@contextlib.contextmanager
def backlog(handler: str, source: str, event_type: str, deployment: Deployment) -> Iterator[Timed]:
    """The time runs from resuming the handler. So the speed of the sender does not count."""
    wait = successes_from_now(deployment, handler)
    deployment.post("pause", {"handler": handler})
    in_parallel(lambda _: deployment.send(source, event_type))

    def resume_and_wait() -> None:
        deployment.post("resume", {"handler": handler})
        wait()

    yield resume_and_wait


@contextlib.contextmanager
def package(language: str, deployment: Deployment) -> Iterator[Timed]:
    command, variables = PACKAGES[language]
    address, log, url = deployment.addresses[language], deployment.folder / f"{language}.log", deployment.url(language)
    env = deployment.env | variables | {"DIALECT": "postgresql", "DATABASE_URL": url, "PORT": address.split(":")[1]}
    deployment.database.execute(f"create database {language}")
    with psycopg.connect(url, autocommit=True) as database, running(command, deployment.folder, env, log) as process:
        database.execute(APPLICATION_TABLES)
        wait_until_listening(address, process, log)
        with backlog(language, language, "guarded", deployment) as timed:
            yield timed
        if database.execute("select count(*) from credits").fetchone() != (EVENTS,):
            raise Failure("the application has not written one row for each event")


@contextlib.contextmanager
def pull_worker(deployment: Deployment) -> Iterator[Timed]:
    wait = successes_from_now(deployment, "pulled")
    in_parallel(lambda _: deployment.send("live", "pulled"))

    def work() -> None:
        claim = str(uuid.uuid4())
        while jobs := deployment.post("pull/pulled/claim", {"claim": claim, "max": 10})["jobs"]:
            deployment.post("pull/pulled/extend", {"claim": claim, "for": "1m"})
            for job in jobs:
                deployment.post("pull/pulled/ack", {"claim": claim, "job": job["job"]})
            claim = str(uuid.uuid4())

    yield work
    wait()


@contextlib.contextmanager
def proxy(deployment: Deployment) -> Iterator[Timed]:
    """Each key is used twice, so half of the requests get a stored response."""
    prefix = uuid.uuid4()

    def charge_twice(number: int) -> None:
        for _ in range(2):
            call(deployment.addresses["proxy"], "POST", "/charges", "{}", {"idempotency-key": f"{prefix}-{number}"})

    yield partial(in_parallel, charge_twice)


WORKLOADS = {
    f"receive and forward {EVENTS} events": end_to_end,
    f"forward a backlog of {EVENTS}": partial(backlog, "plain", "live", "plain"),
    f"transform a backlog of {EVENTS}": partial(backlog, "transformed", "live", "transformed"),
    f"handle a backlog of {EVENTS} in TypeScript": partial(package, "typescript"),
    f"handle a backlog of {EVENTS} in Python": partial(package, "python"),
    f"pull a backlog of {EVENTS}": pull_worker,
    f"proxy {EVENTS} requests and their retries": proxy,
}
# The calls that the workloads and the deployment make.
CALLS = ["hookgate serve", *(f"POST /api/v1/pull/pulled/{action}" for action in ("claim", "extend", "ack"))]
