"""Checks that the gateway's memory does not grow with the size of a backfill."""

import time
from pathlib import Path

import mirror
from gateway import Gateway
from programs import Failure, eventually
from stripe_api import StripeApi
from web import Json, serving
from workload import Workload

SIZES = (10_000, 100_000)
# This allows for the allocator's variation. It is less than 100 bytes for each additional object.
MAX_GROWTH_MIB = 8
BACKFILL_TIMEOUT = 1800


def peak_memory_mib(pid: int) -> float:
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return int(status["VmHWM"].split()[0]) / 1024


def backfill(gateway: Gateway) -> Json:
    path = f"backfills/{gateway.api('backfills', {'forward': 'mirror'})['id']}"
    eventually("the end of the backfill", lambda: gateway.api(path)["finished_at"], BACKFILL_TIMEOUT)
    return gateway.api(path)


def measure(hookgate: Path, server: Path, size: int) -> float:
    """Loads and then reconciles `size` objects in a new gateway, and returns its peak resident memory."""
    stripe = StripeApi(Workload(seed=1).old_objects(size))
    with (
        serving(stripe.respond) as api,
        mirror.application_database(server) as database,
        Gateway(hookgate, server) as gateway,
    ):
        mirror.configure(gateway, database, mirror.API_ACCESS.format(api=api))
        gateway.start()

        for action, inserted in (("loaded", size), ("reconciled", 0)):
            stripe.statuses.clear()
            began = time.monotonic()
            report = backfill(gateway)
            seconds = time.monotonic() - began

            expected = {"listed": size, "inserted": inserted, "updated": 0, "deleted": 0, "unverified": 0}
            if report["state"] != "done" or report["total"] != expected or mirror.count_rows(database) != size:
                raise Failure(f"expected {expected}, but there are {mirror.count_rows(database)} rows after {report}")

            peak, calls = peak_memory_mib(gateway.process.pid), stripe.statuses.total()
            print(f"   {action} {size} objects: {seconds:.1f} s, {calls} API calls, peak {peak:.1f} MiB", flush=True)
    return peak


def check(hookgate: Path, server: Path) -> None:
    small, large = (measure(hookgate, server, size) for size in SIZES)
    if large - small > MAX_GROWTH_MIB:
        raise Failure(f"the peak memory grew from {small:.1f} MiB to {large:.1f} MiB")
