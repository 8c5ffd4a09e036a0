"""Compares the ledger with the application's runs, and with the gaps that the gateway reports.

An event is meant for each place to which the provider tried to send it by its own accord. Each webhook that subscribed
to the event accounts for one run.

Stripe goes on retrying an event that the gateway has fetched, or has recorded without responding. If the webhook then
moves, the retry runs at the new place too. That repeat is a fault only if the gateway knew of the move.

A webhook may come to a source and leave between two of its looks. An event that was missed in such a stay needs no gap
if GitHub has deleted the record with the webhook. These events are counted.
"""

import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator

from ledger import OWN, Event, Run, Webhook, seconds, stamp
from web import Json
from world import Team, World


def routes(event: Event) -> list[set[str]]:
    """For each webhook, the places for which the event was meant."""
    return [{it.place.name for it in attempts if it.cause != "resend"} for attempts in event.attempts.values()]


def was_sent(event: Event, place: str) -> bool:
    """Whether the event reached the place without repair."""
    attempts = itertools.chain(*event.attempts.values())
    return any(it.place.name == place and it.cause != "resend" and it.succeeded for it in attempts)


def ran_before_a_move(team: Team, event: Event, run: Run) -> bool:
    """Whether Stripe retried elsewhere after a move that the gateway had not seen when it got the event."""
    listed_at = event.listed_at.get(run.place, math.inf)
    look = max((at for at in team.provider.looks[run.place] if at < listed_at), default=0)
    return any(
        attempts[0].place.name == run.place
        and any(it.cause == "retry" and it.place.name != run.place for it in attempts)
        and (not run.is_fetched or webhook.settings_from(look)[0].place.name == run.place)
        for webhook, attempts in event.attempts.items()
    )


class Verdict:
    def __init__(self, world: World, calm_since: float) -> None:
        """By `calm_since`, the gateway had seen the last edit."""
        self.world = world
        self.calm_since = calm_since
        self.lost_unseen: set[Event] = set()
        gateway = world.gateway
        self.states = {state["source"]: state for state in gateway.items("completeness")}
        self.gap_of = {
            (source, missing["event_id"]): missing["gap"]
            for source in self.states
            for missing in gateway.items(f"sources/{source}/missing")
        }
        # An event that is no longer listed as missing may still have a job in the queue.
        gateway.drain()
        self.runs: dict[str, list[Run]] = defaultdict(list)
        for run in world.app.runs():
            self.runs[run.event].append(run)

    def gaps(self, source: str, event: Event) -> list[Json]:
        # Both providers date an event by its whole second.
        return [
            gap
            for gap in self.states[source]["gaps"]
            if gap["id"] == self.gap_of.get((source, event.id))
            or (gap["events"] is None and seconds(gap["since"]) <= event.at and int(event.at) <= seconds(gap["until"]))
        ]

    def was_unseen(self, team: Team, webhook: Webhook, event: Event) -> bool:
        """Whether the webhook came to the event's place and left it between two of that source's looks."""
        place = event.attempts[webhook][0].place
        looks = self.world.stored_looks(team, place.name)
        around = [at for at in looks if at < event.at][-1:] + [at for at in looks if at >= event.at][:1]
        return not any(
            webhook.history[0].since < at < webhook.deleted_at and webhook.settings_from(at)[0].place == place
            for at in around
        )

    def excess(self, team: Team, event: Event) -> Iterator[tuple[str, str]]:
        runs, meant = self.runs[event.id], routes(event)
        for run in runs:
            if not any(run.place in route for route in meant):
                yield "ran where it was not meant", run.place
                return
            if run.tenant != (run.place.partition(".")[2] or None):
                yield "ran for another tenant", run.place
            closures = [(since, until) for source, since, until in self.world.closures if source == run.place]
            # A change of an endpoint takes up to a second, and the event's time lacks the fraction.
            if not was_sent(event, run.place) and any(since + 2 < event.at < until - 1 for since, until in closures):
                yield "was recovered from a time in which the endpoint was disabled", run.place
        for place, count in Counter(run.place for run in runs).items():
            if count > (sum(OWN in route for route in meant) if place == OWN else 1):
                yield "ran twice", place
        places = sorted({run.place for run in runs if not ran_before_a_move(team, event, run)})
        choices = itertools.permutations(meant, len(places))
        if not any(all(place in route for place, route in zip(places, it, strict=True)) for it in choices):
            yield "ran at two places for one webhook", " ".join(places)

    def lacks(self, team: Team, event: Event) -> Iterator[tuple[str, str]]:
        ran = {run.place for run in self.runs[event.id]}
        for webhook, route in zip(event.attempts, routes(event), strict=True):
            sources = sorted(route - {OWN})
            if route & ran or not sources:
                continue
            if team.sources[0].name in route:
                yield "was not recovered, though its webhook was never touched", sources[0]
            elif event.at >= self.calm_since:
                yield "was not recovered, though the edits had ended", sources[0]
            elif not any(self.gaps(source, event) for source in sources):
                is_deleted = team.provider.name == "github" and webhook.deleted_at < math.inf
                if is_deleted and self.was_unseen(team, webhook, event):
                    self.lost_unseen.add(event)
                else:
                    yield "neither ran nor lies in a gap", " ".join(sources)
            for source in sources:
                complete = self.states[source]["complete_up_to"]
                is_in_doubt = any(gap.get("in_doubt") for gap in self.gaps(source, event))
                if is_in_doubt and complete and seconds(complete) >= event.at:
                    yield "is in doubt, but its time is called complete", source

    def faults(self, rule: Callable[[Team, Event], Iterator[tuple[str, str]]]) -> str:
        """Counts the faults of each kind, and shows the first. Empty if there is none."""
        found = defaultdict(list)
        for team in self.world.teams:
            for event in team.account.events:
                for fault, places in rule(team, event):
                    found[f"a {team.provider.name} event {fault}"].append((team, event, places))
        return "\n".join(f"{len(cases)} times, {fault}: {self.story(*cases[0])}" for fault, cases in found.items())

    def story(self, team: Team, event: Event, places: str) -> str:
        lines = [(event.at, f"THE EVENT, {event.type}")]
        for webhook in team.account.webhooks:
            name = f"webhook {webhook.number}"
            for it in webhook.history:
                state = "enabled" if it.is_enabled else "disabled"
                lines.append((it.since, f"{name}: {it.place.name}, {' '.join(it.types)}, {state}"))
            lines.append((webhook.deleted_at, f"{name}: deleted"))
            for attempt in event.attempts.get(webhook, []):
                lines.append((attempt.at, f"  {attempt.cause} by {name} to {attempt.place.name}: {attempt.status}"))
        lines += [(run.at, f"  runs at {run.place}{', fetched' * run.is_fetched}") for run in self.runs[event.id]]
        lines += [(at, "the gateway starts") for at in self.world.gateway.starts]
        for source in self.states.keys() & places.split():
            lines += [(at, f"{source} looks") for at in team.provider.looks[source] if abs(at - event.at) < 12]
            lines += [(seconds(gap["since"]), f"{source} has a gap: {gap}") for gap in self.states[source]["gaps"]]
        for source, since, until in self.world.closures:
            if source in places.split():
                lines += [(since, f"{source} is disabled"), (until, f"{source} is enabled")]
        lines.sort(key=lambda line: line[0])
        return f"{event.id} at {places}" + "".join(f"\n  {stamp(at)} {text}" for at, text in lines if at < math.inf)
