"""Applies planned changes to the fake Stripe in real time, and delivers the webhooks."""

import contextlib
import http.client
import itertools
import queue
import sched
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from fake_stripe import signature
from objects import Event
from programs import PATIENCE, Failure
from stripe_api import StripeApi
from workload import Change

Outbox = queue.SimpleQueue[tuple[Event, bytes] | None]


def post(connection: http.client.HTTPConnection, body: bytes) -> bool:
    """Returns whether the receiver accepted the webhook."""
    headers = {"content-type": "application/json", "stripe-signature": signature(int(time.time()), body)}
    try:
        connection.request("POST", "/in/stripe", body, headers)
        response = connection.getresponse()
        response.read()
    except (OSError, http.client.HTTPException):
        connection.close()
        return False
    return response.status // 100 == 2


def deliver(outbox: Outbox, addresses: Sequence[str]) -> None:
    """Uses the receivers in turn, as a load balancer does, and retries each webhook until one accepts it."""
    connections = [http.client.HTTPConnection(address, timeout=PATIENCE) for address in addresses]
    turns = itertools.cycle(connections)

    for event, body in iter(outbox.get, None):
        deadline = time.monotonic() + PATIENCE
        while not post(next(turns), body):
            if time.monotonic() > deadline:
                raise Failure(f"no receiver accepted {event.type} {event.id}")
            time.sleep(0.02)
        event.is_delivered = True

    for connection in connections:
        connection.close()


@contextlib.contextmanager
def sending(addresses: Sequence[str], concurrency: int) -> Iterator[Outbox]:
    """Leaving the context waits until all webhooks in the outbox are delivered."""
    outbox = Outbox()
    with ThreadPoolExecutor(concurrency) as pool:
        senders = [pool.submit(deliver, outbox, addresses) for _ in range(concurrency)]
        try:
            yield outbox
        finally:
            for _ in senders:
                outbox.put(None)

    for sender in senders:
        sender.result()


def play(stripe: StripeApi, changes: Sequence[Change], addresses: Sequence[str], concurrency: int) -> list[Event]:
    """Returns the webhooks in the order in which they were sent."""
    sent: list[Event] = []
    scheduler = sched.scheduler(stripe.now)

    def send(event: Event) -> None:
        sent.append(event)
        outbox.put((event, event.body()))

    def apply(change: Change) -> None:
        for event in stripe.change(change.state, list(change.deliveries)):
            for delay in change.deliveries[event.type]:
                scheduler.enter(delay, 0, send, [event])

    with sending(addresses, concurrency) as outbox:
        # Start on a whole second, so that a seed always puts the same changes into one second.
        start = int(stripe.now()) + 1
        for change in changes:
            scheduler.enterabs(start + change.at, 0, apply, [change])
        scheduler.run()
    return sent
