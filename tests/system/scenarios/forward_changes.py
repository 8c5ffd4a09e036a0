"""Changes the forwards at random under traffic, rolls the changes back, and deploys them again.

At first the forwards are only split, merged and renamed. Each destination must then get every event under one key, and
`status` must be green without any command. Then filters change too. Each destination must still get each event that the
active configuration sent it under one key, or `status` must fail and name the event.

A seed determines the changes, and whether each is deployed by reload or restart. Odd seeds have two gateways. Every
other pair of seeds raises `registry.release`, and so rolls back by stopping the newer processes.

Usage: forward_changes.py HOOKGATE [SEED ...]
"""

import hmac
import http.client
import itertools
import json
import random
import sys
import threading
import time
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass, replace

from harness import CHECKLIST, Deployment, Request, Response, report, request, wait_until

TYPES = ("push", "issues", "release", "star")
REGIONS = ("eu", "us")
DESTINATIONS = ("shop", "mail")
CHANGES_PER_PHASE = 3
# The tokens and the source, without the forwards.
BASE = '[database]\nurl = { env = "DATABASE_URL" }\n' + CHECKLIST.partition("[[forward]]")[0]


@dataclass(frozen=True)
class Forward:
    name: str
    destination: str
    types: frozenset[str] = frozenset(TYPES)
    regions: frozenset[str] = frozenset(REGIONS)

    def toml(self, url: str) -> str:
        text = f'[[forward]]\nname = "{self.name}"\nfrom = "github"\nto = "{url}/{self.destination}"\nsign = "none"\n'
        text += f"concurrency = 2\nevents = {json.dumps(sorted(self.types))}\n"
        if len(self.regions) < len(REGIONS):
            text += f'when = [{{ json = "/region", in = {json.dumps(sorted(self.regions))} }}]\n'
        return text


@dataclass(frozen=True)
class Config:
    release: int
    forwards: tuple[Forward, ...]

    def routes(self) -> list[tuple[str, str, str]]:
        return [(it.destination, kind, region) for it in self.forwards for kind in it.types for region in it.regions]


@dataclass
class Event:
    id: str
    delivery: str
    # The destinations to which every configuration sends it that may have been active when it arrived.
    destinations: set[str]


class Editor:
    """Each change returns the forwards that replace the chosen one, and any other that it has absorbed."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.names = (f"forward-{number}" for number in itertools.count())

    def edit(self, config: Config, changes_filters: bool, raises_release: bool) -> Config:
        changes = [self.narrow, self.widen, self.remove, self.split] if changes_filters else [self.rename]
        changes += [self.split, self.merge, self.merge]
        while True:
            chosen, *others = self.rng.sample(config.forwards, len(config.forwards))
            edited = Config(config.release + raises_release, tuple(self.rng.choice(changes)(chosen, others)))
            routes = edited.routes()
            if routes and len(routes) == len(set(routes)) and set(edited.forwards) != set(config.forwards):
                return edited

    def maybe_renamed(self, forward: Forward) -> Forward:
        return self.rng.choice([forward, replace(forward, name=next(self.names))])

    def halves(self, forward: Forward) -> list[Forward]:
        field = self.rng.choice(["types", "regions"])
        values = sorted(getattr(forward, field))
        self.rng.shuffle(values)
        parts = [values[: len(values) // 2], values[len(values) // 2 :]]
        return [replace(forward, **{field: frozenset(part)}) for part in parts if part]

    def rename(self, chosen: Forward, others: list[Forward]) -> list[Forward]:
        return [replace(chosen, name=next(self.names)), *others]

    def split(self, chosen: Forward, others: list[Forward]) -> list[Forward]:
        first, *rest = self.halves(chosen)
        return [self.maybe_renamed(first), *(replace(half, name=next(self.names)) for half in rest), *others]

    def merge(self, chosen: Forward, others: list[Forward]) -> list[Forward]:
        for other in others:
            is_adjacent = other.types == chosen.types or other.regions == chosen.regions
            if other.destination == chosen.destination and is_adjacent:
                merged = replace(chosen, types=chosen.types | other.types, regions=chosen.regions | other.regions)
                return [self.maybe_renamed(merged), *(it for it in others if it != other)]
        return [chosen, *others]

    def narrow(self, chosen: Forward, others: list[Forward]) -> list[Forward]:
        return [self.maybe_renamed(self.halves(chosen)[0]), *others]

    def widen(self, chosen: Forward, others: list[Forward]) -> list[Forward]:
        return [replace(chosen, types=chosen.types | {self.rng.choice(TYPES)}), *others]

    def remove(self, _: Forward, others: list[Forward]) -> list[Forward]:
        return others


def respond_slowly(_: Request) -> Response:
    """The application barely keeps up, so a deploy finds queued and running jobs."""
    time.sleep(0.12)
    return Response(200)


class Site(Deployment):
    def __init__(self, binary: str, seed: int) -> None:
        super().__init__(binary, extra_env={"HOOKGATE_TEST_SPEEDUP": "5"})
        self.app.respond = respond_slowly
        self.rng = random.Random(seed)
        self.editor = Editor(self.rng)
        self.has_two_gateways, self.raises_release = seed % 2 == 1, seed % 4 >= 2
        self.active = Config(1, tuple(Forward(next(self.editor.names), destination) for destination in DESTINATIONS))
        # The configurations that have been active so far, and `None` for each time that a deploy was complete.
        self.timeline: list[Config | None] = [self.active, None]
        self.config = self.text(self.active)
        self.events: list[Event] = []
        self.steps: list[str] = []

    def __enter__(self) -> Site:
        super().__enter__()
        self.preparations = ()
        self.running = [self.gateway, self.start_gateway()] if self.has_two_gateways else [self.gateway]
        return self

    def text(self, config: Config) -> str:
        forwards = "".join(forward.toml(self.app.url) for forward in config.forwards)
        return f"{BASE}[registry]\nrelease = {config.release}\n{forwards}"

    def activate(self, config: Config) -> None:
        by_reload = self.rng.random() < 0.6
        self.steps.append(f"{'reload' if by_reload else 'restart'}: {config}")
        self.timeline += [self.active, config]
        self.config = self.text(config)
        for slot, gateway in enumerate(self.running):
            if by_reload:
                self.gateway = gateway
                (gateway.folder / "hookgate.toml").write_text(self.config)
                # A lower release is not active yet, for which the command exits with 1.
                reloaded = self.cli("reload", "--yes")
                assert reloaded.returncode == 0 or config.release < self.active.release, reloaded
            else:
                gateway.stop()
                self.running[slot] = self.start_gateway()

        inactive = "select count(*) from hookgate.processes where differences <> '{}'"
        wait_until("the configuration is active", lambda: self.postgres.sql(inactive) == "0")
        self.active = config
        self.timeline += [config, None]
        sent = len(self.events)
        wait_until("more events have arrived", lambda: len(self.events) >= sent + 8)

    def change(self, changes_filters: bool) -> None:
        old, new = self.active, self.editor.edit(self.active, changes_filters, self.raises_release)
        for config in (new, old, new)[: self.rng.choice([1, 2, 3, 3])]:
            self.activate(config)

    def send_until(self, stop: threading.Event, records: int) -> None:
        rng = random.Random(records)
        while not stop.wait(0.06):
            event_id, kind, region = f"event-{len(self.events)}", rng.choice(TYPES), rng.choice(REGIONS)
            body = json.dumps({"id": event_id, "region": region, "repository": {"id": rng.randrange(records)}}).encode()
            signature = hmac.new(self.env["GITHUB_SECRET"].encode(), body, "sha256").hexdigest()
            headers = {"x-github-event": kind, "x-github-delivery": event_id}
            headers["x-hub-signature-256"] = f"sha256={signature}"

            start = len(self.timeline) - 2
            delivery = wait_until("a gateway accepts an event", lambda h=headers, b=body: self.try_to_send(h, b))
            configs = [config.routes() for config in self.timeline[start:] if config]
            destinations = {it for it in DESTINATIONS if all((it, kind, region) in routes for routes in configs)}
            self.events.append(Event(event_id, delivery, destinations))

    def try_to_send(self, headers: dict[str, str], body: bytes) -> str | None:
        for gateway in random.sample(self.running, len(self.running)):
            with suppress(ConnectionError, http.client.IncompleteRead):
                response = request("POST", f"{gateway.ingest_url}/in/github", headers, body)
                if response.status < 300:
                    return response.json()["id"]
        return None

    def play(self, changes_filters: bool) -> None:
        stop = threading.Event()
        # A job waits for an operator if a later event of its record overtakes it, so at first each has its own record.
        sender = threading.Thread(target=self.send_until, args=(stop, 20 if changes_filters else 10**9))
        sender.start()
        try:
            for _ in range(CHANGES_PER_PHASE):
                self.change(changes_filters)
        finally:
            stop.set()
            sender.join()

        names = ", ".join(f"'{forward.name}'" for forward in self.active.forwards)
        work = f"""select (select count(*) from hookgate.selection_gaps) + count(*)
                     from hookgate.jobs j join hookgate.subscriptions u on u.id = j.subscription
                     join hookgate.handlers h on h.id = u.handler where h.name in ({names})"""
        wait_until("the gateways are idle", lambda: self.postgres.sql(work) == "0")

    def missing_events(self) -> list[Event]:
        """Also checks that no destination has got an event under two keys."""
        keys = defaultdict(set)
        for received in self.app.requests:
            keys[received.path.strip("/"), received.json()["id"]].add(received.headers["idempotency-key"])
        repeated = [pair for pair, found in keys.items() if len(found) > 1]
        assert not repeated, f"these events arrived under several keys: {repeated}"
        return [event for event in self.events if any((to, event.id) not in keys for to in event.destinations)]


def check(site: Site) -> str:
    site.play(changes_filters=False)
    assert not (missing := site.missing_events()), f"these events are missing: {missing}"
    assert not site.api("/jobs")["items"], "a removed forward has jobs"
    status = site.cli("status")
    assert status.returncode == 0, status.stdout

    site.play(changes_filters=True)
    if missing := site.missing_events():
        wait_until("`status` fails", lambda: site.cli("status").returncode == 1)
        named = site.postgres.sql(
            "select delivery from hookgate.jobs union select delivery from hookgate.missed_jobs where closed_at is null"
        )
        assert not (lost := [it for it in missing if it.delivery not in named]), f"nothing names these events: {lost}"
    moved = site.postgres.sql("select count(*) from hookgate.dead where redriven_to is not null")
    return f"{len(site.steps)} deploys, {len(site.events)} events, {moved} jobs handed over, {len(missing)} reported"


def main() -> None:
    for seed in map(int, sys.argv[2:] or ["1"]):
        began = time.monotonic()
        with Site(sys.argv[1], seed) as site:
            try:
                report(f"forward_changes, seed {seed}", began, check(site))
            except AssertionError as error:
                error.add_note("\n".join([f"Seed {seed}:", *site.steps]))
                raise


if __name__ == "__main__":
    main()
