"""Measures how fast a backlog drains through `cx.tx`, beside the same insert in a plain transaction.

No speed fails it. After `run install`: HOOKGATE_BINARY=FILE .venv/bin/python bench.py
"""

import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from scene import HOOKGATE, Scene

# isort: split
from gateway import postgres

EVENTS, ROUNDS = 2000, 5


def rate(scene, kind, turn):
    scene.gateway.api("pause", {"all": True})
    scene.sql("truncate credits")
    with ThreadPoolExecutor(16) as senders:
        list(senders.map(lambda n: scene.send(f"evt_{kind}_{turn}_{n}", type=kind), range(EVENTS)))
    began = time.monotonic()
    scene.gateway.api("resume", {"all": True})
    while scene.sql("select count(*) from credits")[0] < EVENTS:
        assert time.monotonic() < began + 300, scene.log.read_text()
        time.sleep(0.03)
    return EVENTS / (time.monotonic() - began)


with postgres(HOOKGATE) as server:
    for variant in ["pg-postgresql-express", "async_psycopg-postgresql-fastapi"]:
        with Scene(server, variant) as scene:
            scene.start()
            # The first round warms up.
            rounds = [[rate(scene, kind, turn) for kind in ("guarded", "unguarded")] for turn in range(ROUNDS + 1)][1:]
        guarded, unguarded = map(statistics.median, zip(*rounds, strict=True))
        print(f"{variant}: {guarded:.0f}/s beside {unguarded:.0f}/s, a ratio of {guarded / unguarded:.2f}")
