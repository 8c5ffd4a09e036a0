"""What each store must hold."""

import time
from collections import Counter

import pytest
from programs import PATIENCE, eventually

pytestmark = pytest.mark.each_store
QUICK_RESCUE = '[worker]\nheartbeat = "500ms"\nlease = "3s"'
GATEWAY_TURNS = {3, 8}
PLAN = [{"tx": "order"}, {"step": "charge"}, {"tx": "paid"}]


@pytest.mark.parametrize(("count", "kills"), [(100, 4), pytest.param(500, 12, marks=pytest.mark.long)])
def test_kills_lose_and_repeat_nothing(stack, count, kills):
    events = [f"evt_{n}" for n in range(count)]
    # The others go to a handler with an unnamed transaction.
    planned = [event for n, event in enumerate(events) if n % 5 < 3]
    stack.start(f"attempts = 1000\n{QUICK_RESCUE}")
    for turn in range(kills):
        some = events[turn::kills]
        victim = stack.gateway.process if turn in GATEWAY_TURNS else stack.app
        # The bank kills in the middle of one call, while other jobs are anywhere.
        stack.script[some[len(some) // 2]].append(victim.kill)
        stack.gateway.api("pause", {"all": True})
        for event in some:
            stack.send(event, **({"type": "plan", "plan": PLAN} if event in planned else {}))
        stack.gateway.api("resume", {"all": True})
        victim.wait(PATIENCE)
        stack.start_app() if victim is stack.app else stack.gateway.start()
    assert Counter(stack.written()) == Counter(events + planned)
    calls = [key for keys in stack.calls.values() for key in keys]
    # Each kill of the application interrupts a call.
    assert len(calls) >= count + len(set(range(kills)) - GATEWAY_TURNS)
    assert sorted(set(calls)) == sorted(stack.sql("select charge from credits where charge <> ''"))


def test_a_job_is_done_only_if_its_writes_are(stack):
    stack.start("attempts = 2")
    stack.sql(f"insert into hookgate_guards values ('old', '1', 5), ('young', '1', {int(time.time()) + 999})")
    stack.script["evt_swallow"] += [500, 500]
    # Only in Postgres does a failed statement end the transaction.
    faults = ["throw", "swallow", "branch", "unawaited"] + ["catch", "rollback"] * (stack.dialect == "postgresql")
    faults += ["lazy"] * (stack.mount == "express" or "async" in stack.store)
    for fault in faults:
        stack.send(f"evt_{fault}", do=fault)
    assert stack.written() == []
    assert len(stack.gateway.items("dead")) == len(faults)

    stack.gateway.api("pause", {"all": True})
    for n in range(4):
        stack.send(f"evt_{n}", "one order", do="once")
    stack.gateway.api("resume", {"all": True})
    assert len(stack.written()) == 1
    assert len(stack.gateway.items("dead")) == len(faults)
    left = "select id from hookgate_guards where id in ('old', 'young')"
    eventually("old rows to go", lambda: stack.sql(left) == ["young"])

    # The store for pg refuses a commit.
    if stack.dialect == "postgresql" and stack.store != "pg":
        stack.send("evt_commit", do="commit")
        stack.decide("confirm", "committed or rolled back")
        assert stack.written()[1:] == ["evt_commit"]
