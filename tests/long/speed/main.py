"""Times the commands, admin routes, dashboard pages and kinds of handlers on a small and a large database.

A failed call fails the run, and a slow one does not. All servers listen on loopback.
"""

import argparse
import contextlib
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

sys.path += [str(Path(__file__).resolve().parents[2] / folder) for folder in ("system/guides", "long/repair")]

import psycopg  # noqa: E402
from calls import browser, listed, prepare, untimed_commands, untimed_routes  # noqa: E402
from deployment import Deployment  # noqa: E402
from programs import Failure  # noqa: E402
from workloads import CALLS, WORKLOADS  # noqa: E402

# A read is repeated this often, unless it has taken REPEAT_SECONDS in all. The fastest time counts.
REPEATS = 3
REPEAT_SECONDS = 0.4
BUFFERS = """
select coalesce(sum(shared_blks_hit + shared_blks_read), 0)::bigint from pg_stat_statements(false)
 where dbid = (select oid from pg_database where datname = 'hookgate')
"""
BACKUP = "hookgate backup backup.dump"
RESTORE = "hookgate restore backup.dump --replace"


class Cost(NamedTuple):
    seconds: float
    # The 8 kB pages that the statements used. `None` if Postgres was not running all the time.
    buffers: int | None = None


def seconds(action: Callable[[], object]) -> float:
    began = time.perf_counter()
    action()
    return time.perf_counter() - began


class Measurements:
    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        self.costs: dict[str, Cost] = {}

    @contextlib.contextmanager
    def continuing_after_failure(self, name: str) -> Iterator[None]:
        try:
            yield
        except (Failure, subprocess.TimeoutExpired) as failure:
            self.costs.pop(name, None)
            print(f"FAILED {name}: {failure}", file=sys.stderr, flush=True)

    def measure(self, name: str, action: Callable[[], object], repeats: int = 1) -> None:
        runs: list[Cost] = []
        while len(runs) < repeats and sum(run.seconds for run in runs) < REPEAT_SECONDS:
            self.statistics.execute("select pg_stat_statements_reset()")
            runs.append(Cost(seconds(action), *self.statistics.execute(BUFFERS).fetchone()))
        self.costs[name] = min(runs)

    def measure_running_gateway(self) -> None:
        deployment = self.deployment
        # In another database, so that the extension is no part of the backup.
        with psycopg.connect(deployment.url("postgres"), autocommit=True) as self.statistics:
            self.statistics.execute("create extension if not exists pg_stat_statements")
            with browser(deployment) as open_page:
                for file, repeats in (("reads.txt", REPEATS), ("changes.txt", 1)):
                    for line in listed(file):
                        with self.continuing_after_failure(line):
                            self.measure(line, prepare(line, deployment, open_page), repeats)
            for name, workload in WORKLOADS.items():
                with self.continuing_after_failure(name), workload(deployment) as action:
                    self.measure(name, action)

    def measure_restarts(self) -> None:
        deployment = self.deployment
        self.costs[BACKUP] = Cost(seconds(lambda: deployment.run(*BACKUP.split()[1:])))
        self.costs["stop the gateway"] = Cost(seconds(deployment.stop))
        self.costs["start the gateway"] = Cost(seconds(deployment.start))
        count = "select count(*) from hookgate.deliveries"
        deliveries = deployment.value(count)
        deployment.stop()
        self.costs[RESTORE] = Cost(seconds(lambda: deployment.run(*RESTORE.split()[1:])))
        self.costs["start the gateway after the restore"] = Cost(seconds(deployment.start))
        if deployment.value(count) != deliveries:
            raise Failure("the restored database has another number of deliveries")


def measure_all(hookgate: Path, deliveries: int) -> dict[str, Cost]:
    with tempfile.TemporaryDirectory(prefix="speed-") as folder, Deployment(hookgate, Path(folder)) as deployment:
        # Under root, the embedded Postgres runs as another user, who must reach its data.
        deployment.folder.chmod(0o755)
        print(f"filling a database with {deliveries:,} deliveries", file=sys.stderr, flush=True)
        deployment.fill(deliveries)
        measurements = Measurements(deployment)
        measurements.measure_running_gateway()
        measurements.measure_restarts()
        return measurements.costs


def print_table(small: dict[str, Cost], large: dict[str, Cost]) -> None:
    print(f"{'small, ms':>10} {'large, ms':>10} {'ratio':>7} {'small, buffers':>15} {'large, buffers':>15}  call")
    for name in sorted(small.keys() & large.keys(), key=lambda name: small[name].seconds - large[name].seconds):
        costs = small[name], large[name]
        times = (f"{cost.seconds * 1000:10,.0f}" for cost in costs)
        buffers = (" " * 15 if cost.buffers is None else f"{cost.buffers:15,}" for cost in costs)
        print(*times, f"{large[name].seconds / small[name].seconds:7.1f}", *buffers, f" {name}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("hookgate", type=lambda path: Path(path).absolute())
    parser.add_argument("--small", type=int, default=30_000, help="the deliveries in the small database")
    parser.add_argument("--large", type=int, default=1_000_000, help="the deliveries in the large database")
    options = parser.parse_args()

    small, large = measure_all(options.hookgate, options.small), measure_all(options.hookgate, options.large)
    print_table(small, large)
    expected = [*listed("reads.txt"), *listed("changes.txt"), *WORKLOADS, BACKUP, RESTORE]
    untimed = untimed_routes(options.hookgate, expected + CALLS) + untimed_commands(options.hookgate, expected + CALLS)
    print("\nNot timed:", *untimed, sep="\n  ")
    if failed := [name for name in expected if name not in small or name not in large]:
        raise Failure(", ".join(failed))


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"FAILED {failure}")
