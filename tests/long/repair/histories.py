"""The seeded test: plays a history (`edits.py`), lets repair finish, and checks the ledger (`rules.py`)."""

import random
import time
from collections import Counter
from pathlib import Path

from edits import Generator
from programs import PATIENCE, Failure, eventually
from rules import Verdict
from world import World, created


def wait_for_looks(world: World) -> None:
    """Returns in a later second than the last edit, once each source has seen that edit."""
    now = time.time()
    eventually("each source to look twice", lambda: all(world.seen_until(team) > now for team in world.teams))
    time.sleep(1)


def settled(world: World, calm_since: float) -> Verdict:
    """Waits until no event is lacking. Fails at once if an event ran that must not, because waiting can't mend that."""
    deadline = time.monotonic() + PATIENCE
    while True:
        is_late = time.monotonic() > deadline
        verdict = Verdict(world, calm_since)
        if excess := verdict.faults(verdict.excess):
            raise Failure(excess)
        if not (lacks := verdict.faults(verdict.lacks)):
            return verdict
        if is_late:
            raise Failure(lacks)
        time.sleep(1)


def run_gaps(world: World, verdict: Verdict) -> int:
    """For one gap of each source: the plan runs nothing, and the command runs exactly the plan's events."""
    gateway = world.gateway
    gaps = {
        source: gap["id"]
        for source, state in verdict.states.items()
        for gap in state["gaps"]
        if gap.get("in_doubt") and gap["events"]
    }
    before = len(world.app.runs())
    plans = gateway.repair({source: {"gap": gap, "plan": True} for source, gap in gaps.items()})
    planned = Counter(
        (source, event["event_id"])
        for source, plan in plans.items()
        for event in gateway.items(f"repairs/{plan['id']}/events")
        if event["state"] == "missing"
    )
    gateway.drain()
    if early := world.app.runs()[before:]:
        raise Failure(f"events ran during the plans of gaps: {early}")
    repairs = gateway.repair({source: {"gap": gap} for source, gap in gaps.items()})
    gateway.drain()
    ran = Counter((run.place, run.event) for run in world.app.runs()[before:])
    if extra := ran - planned:
        raise Failure(f"gaps ran events that their plans did not list: {list(extra)}")
    if any(count > 1 for count in Counter(event for _, event in ran).values()):
        raise Failure(f"gaps ran one event for two sources: {list(ran)}")
    anywhere = {event for _, event in ran}
    for source, count in Counter(source for source, event in planned if event not in anywhere).items():
        # GitHub deletes a hook's deliveries with the hook.
        if not source.startswith("github") or count > repairs[source]["lost"] + repairs[source]["in_doubt"]:
            raise Failure(f"{count} events in the plan of gap {gaps[source]} did not run: {repairs[source]}")
    return len(gaps)


def check(hookgate: Path, server: Path, seed: int, seconds: int) -> str:
    dice = random.Random(seed)
    with created(hookgate, server, dice) as world:
        wait_for_looks(world)
        generator = Generator(world, dice)
        generator.play(seconds)
        wait_for_looks(world)
        calm_since = time.time()
        for team in world.teams:
            for event_type in team.provider.types:
                team.provider.happen(team.account, event_type, is_lost=True)
        sources = settled(world, calm_since).states
        # Comparing the whole history again must not run the events that were left alone or are in doubt.
        world.gateway.repair({source: {"since": "1h"} for source in sources})
        verdict = settled(world, calm_since)
        counts = dict(generator.counts.most_common()) | {
            "recovered": sum(state["recovered"] for state in verdict.states.values()),
            "in gaps": len(verdict.gap_of),
            "lost in unseen stays": len(verdict.lost_unseen),
            "gaps run": run_gaps(world, verdict),
        }
    return ", ".join(f"{name} {count}" for name, count in counts.items())
