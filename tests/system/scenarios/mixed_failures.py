"""Bad events never stop good ones, and an outage keeps the order, when several kinds of failure are mixed.

All mixes run at once on two gateways with the default timing settings, and at real speed, because they check documented
times. Each has its own source, forward and application. To run only some of them, give their names after the binary.
"""

import json
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass

from harness import Deployment, Receiver, Request, Response, report, request, wait_until
from histories import Webhook

SECRET = "whsec_dGhlIHNlY3JldCBvZiBhbGwgc291cmNlcw=="
SHARED_CONFIG = """
[database]
url = { env = "DATABASE_URL" }

[[forward]]
name = "alerts"
from = "hookgate"
to = { env = "ALERTS_URL" }
sign = "none"
"""

# What a slow and busy machine may add to a documented time.
SLACK_SECONDS = 20
DELIVERY_SECONDS = 30 + SLACK_SECONDS
BLOCK_FOR_SECONDS = 10
TIMEOUT_SECONDS = 10
# Longer than a busy gateway takes between two attempts that belong together.
IDLE_SECONDS = 4

UPDATED = "customer.subscription.updated"
PAUSED = "customer.subscription.paused"
RESUMED = "customer.subscription.resumed"


@dataclass
class Event:
    object_id: str
    type: str
    is_bad: bool
    accepted_at: float = 0
    attempts: int = 0
    delivered_at: float | None = None
    is_flagged: bool = False


class Application(Receiver):
    """Responds to bad events with 500, and during an outage to all events with `status`."""

    def __init__(self) -> None:
        super().__init__()
        self.lock = threading.Lock()
        self.events: dict[str, Event] = {}
        self.request_times: list[float] = []
        self.response_seconds: dict[str, float] = {}
        self.running = 0
        self.most_running = 0

    def respond(self, received: Request) -> Response:
        event = self.events[received.json()["id"]]
        with self.lock:
            self.request_times.append(time.monotonic())
            self.running += 1
            self.most_running = max(self.most_running, self.running)
            event.attempts += 1
            status = 500 if event.is_bad and self.status == 200 else self.status

        time.sleep(self.response_seconds.get(event.type, 0))
        with self.lock:
            self.running -= 1
            if status == 200 and event.delivered_at is None:
                event.is_flagged = "hookgate-out-of-order" in received.headers
                event.delivered_at = time.monotonic()
        return Response(status, b"{}")

    def end_outage_if_idle(self) -> bool:
        """A fix between a failed attempt and that of the next event in its lane would let the next event overtake."""
        with self.lock:
            is_idle = time.monotonic() - self.request_times[-1] > IDLE_SECONDS
            if is_idle:
                self.status = 200
            return is_idle


class Mix:
    """A Stripe source, its forward and their application."""

    def __init__(self, deployment: Deployment, name: str, forward_options: str) -> None:
        self.deployment = deployment
        self.name = name.replace("_", "-")
        self.app = Application()
        self.first_created = int(time.time()) - 600
        deployment.config += f"""
[source.{self.name}]
provider = "stripe"
secrets = [{{ env = "STRIPE_SECRET" }}]

[[forward]]
name = "{self.name}"
from = "{self.name}"
to = "{self.app.url}"
sign = "none"
{forward_options}
"""

    def send(self, object_id: str, event_type: str = UPDATED, is_bad: bool = False) -> Event:
        """Sends to the gateways in turn. Each event has a higher version than the one before."""
        number = len(self.app.events)
        event_id = f"evt_{number}"
        event = self.app.events[event_id] = Event(object_id, event_type, is_bad)

        payload = {"id": event_id, "object": "event", "created": self.first_created + number, "type": event_type}
        body = json.dumps(payload | {"data": {"object": {"object": "subscription", "id": object_id}}}).encode()
        webhook = Webhook("stripe", event_id, event_type, {}, body, None, None)
        url = f"{self.deployment.gateways[number % 2].ingest_url}/in/{self.name}"

        def is_accepted() -> bool:
            response = request("POST", url, webhook.signed_headers(SECRET), body)
            assert response.status < 300 or response.status == 503, f"{event_id} got {response}"
            return response.status < 300

        wait_until(f"a gateway accepts {event_id}", is_accepted)
        event.accepted_at = time.monotonic()
        return event

    def unfinished_jobs(self) -> int:
        handlers = self.deployment.api("/backlog")["items"]
        return sum(sum(handler["jobs"].values()) for handler in handlers if handler["handler"] == self.name)


def ticks(seconds: float, interval: float) -> Iterator[int]:
    """Counts at a steady pace for that many seconds, however long each step takes."""
    began = time.monotonic()
    for tick in range(int(seconds / interval)):
        yield tick
        time.sleep(max(0, began + (tick + 1) * interval - time.monotonic()))


def expect_attempts(events: list[Event]) -> None:
    wait_until("each event has been tried", lambda: all(event.attempts for event in events), DELIVERY_SECONDS)


def expect_delivery(events: list[Event], not_before: float = 0) -> str:
    """Each event's time runs from its arrival, or from `not_before` if that is later."""
    starts = [max(event.accepted_at, not_before) for event in events]
    remaining = max(starts) + DELIVERY_SECONDS - time.monotonic()
    with suppress(AssertionError):
        wait_until("the events are delivered", lambda: all(event.delivered_at for event in events), remaining)

    waits = [(event.delivered_at or time.monotonic()) - start for event, start in zip(events, starts, strict=True)]
    late = sum(wait > DELIVERY_SECONDS for wait in waits)
    missing = sum(event.delivered_at is None for event in events)
    longest = f"the longest wait was {max(0, *waits):.0f} s"
    assert not late and not missing, f"{late} of {len(events)} events are late, {missing} undelivered, and {longest}"
    return longest


def expect_order(events: list[Event]) -> None:
    for object_id in {event.object_id for event in events}:
        history = [event for event in events if event.object_id == object_id]
        order = sorted(range(len(history)), key=[event.delivered_at for event in history].__getitem__)
        assert order == sorted(order), f"the events of {object_id} were delivered in the order {order}"
    flagged = sum(event.is_flagged for event in events)
    assert not flagged, f"{flagged} of {len(events)} events were flagged as out of order"


def burst_of_bad_events(mix: Mix) -> str:
    bad = [mix.send(f"sub_bad_{number}", is_bad=True) for number in range(60)]
    wait_until("the burst has begun to fail", lambda: len(mix.app.request_times) >= 10)
    result = expect_delivery([mix.send(f"sub_good_{tick}") for tick in ticks(30, interval=3)])
    wait_until("the bad events are left, and no others", lambda: mix.unfinished_jobs() == len(bad), DELIVERY_SECONDS)
    return result


def outage_after_bad_events(mix: Mix) -> str:
    # A later success shows that these events are bad, and that the application is not down.
    for group in range(4):
        expect_attempts([mix.send(f"sub_bad_{group}_{number}", is_bad=True) for number in range(5)])
        expect_delivery([mix.send(f"sub_good_{group}")])

    mix.app.status = 502
    # The objects join five seconds apart, so the breaker opens on time whatever the jitter of the retries.
    backlog = [mix.send(f"sub_{tick // 5 % 6}") for tick in ticks(70, interval=1)]
    mix.app.status = 200
    fixed_at = time.monotonic()

    # The slack is split: the count starts later, and its half minute may have as many requests as a whole one.
    counted_from = backlog[0].accepted_at + 30 + SLACK_SECONDS / 2
    requests = sum(counted_from < at < fixed_at for at in mix.app.request_times)
    restraint = f"the last {fixed_at - counted_from:.0f} s of the outage had {requests} requests"
    assert requests <= 10, restraint

    result = expect_delivery(backlog, not_before=fixed_at)
    expect_order(backlog)
    return f"{restraint}, and {result}"


def outage_then_broken_type(mix: Mix) -> str:
    keys = ["sub_0", "sub_1", "sub_2"]
    expect_delivery([mix.send(key, event_type) for key in keys for event_type in (UPDATED, PAUSED, RESUMED)])

    mix.app.status = 503
    backlog = [mix.send(keys[tick % 3], (UPDATED, RESUMED)[tick % 2]) for tick in ticks(40, interval=2)]
    wait_until("the application is fixed between two tests", mix.app.end_outage_if_idle, DELIVERY_SECONDS)
    after_outage = expect_delivery(backlog, not_before=time.monotonic())
    expect_order(backlog)

    expect_attempts([mix.send(key, PAUSED, is_bad=True) for key in keys])
    blocked_until = time.monotonic() + BLOCK_FOR_SECONDS
    others = [mix.send(key, event_type) for key in keys for event_type in (UPDATED, RESUMED)]
    return f"after the outage {after_outage}, and after `block_for` {expect_delivery(others, blocked_until)}"


def hanging_type(mix: Mix) -> str:
    mix.app.response_seconds[PAUSED] = TIMEOUT_SECONDS + SLACK_SECONDS
    others = []
    for tick in ticks(40, interval=0.5):
        mix.send(f"sub_hanging_{tick}", PAUSED, is_bad=True)
        if tick % 4 == 3:
            others.append(mix.send(f"sub_good_{tick}"))
    return expect_delivery(others)


def single_bad_event(mix: Mix) -> str:
    event = mix.send("sub_bad", is_bad=True)
    expect_attempts([event])
    # A handler is reported at most 50 seconds after its first failure, by a check that runs every ten seconds.
    time.sleep(60 + SLACK_SECONDS)

    alerts = [received.json() for received in mix.deployment.alerts.requests]
    texts = [alert["text"] for alert in alerts if alert["type"] == "handler.failing" and mix.name in alert["about"]]
    assert not texts, f"one bad event caused these alerts: {texts}"
    return f"{event.attempts} attempts and no alert"


def global_concurrency(mix: Mix) -> str:
    mix.app.response_seconds[UPDATED] = 0.2
    result = expect_delivery([mix.send(f"sub_{number}") for number in range(40)])
    assert mix.app.most_running <= 2, f"{mix.app.most_running} requests ran at once"
    return result


# Each mix, with the options of its forward.
MIXES = {
    burst_of_bad_events: "",
    outage_after_bad_events: "",
    outage_then_broken_type: f'''order = "lane"
ordering_key = "json:/data/object/id"
block_for = "{BLOCK_FOR_SECONDS}s"''',
    hanging_type: f'timeout = "{TIMEOUT_SECONDS}s"',
    single_bad_event: "",
    global_concurrency: "global_concurrency = 2",
}


def passes(play: Callable[[Mix], str], mix: Mix) -> bool:
    began = time.monotonic()
    try:
        result = play(mix)
    except Exception:
        print(f"FAILED {play.__name__}\n{traceback.format_exc()}")
        return False
    report(play.__name__, began, result)
    return True


def main() -> None:
    by_name = {play.__name__: play for play in MIXES}
    chosen = [by_name[name] for name in sys.argv[2:] or by_name]

    deployment = Deployment(sys.argv[1], extra_env={"STRIPE_SECRET": SECRET})
    deployment.config = SHARED_CONFIG
    mixes = [Mix(deployment, play.__name__, MIXES[play]) for play in chosen]
    with deployment, ThreadPoolExecutor(len(mixes)) as pool:
        deployment.start_gateway()
        results = list(pool.map(passes, chosen, mixes))
        assert all(results), f"{results.count(False)} of {len(results)} mixes failed"


if __name__ == "__main__":
    main()
