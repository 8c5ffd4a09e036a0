"""Plans from a seed how objects change, and what happens to their webhooks."""

import random
from collections.abc import Iterable
from dataclasses import dataclass, replace

from objects import ID_PREFIXES, State, make_id

FIRST_CREATED = 1_700_000_000
INITIAL_STATUS = {"customer": None, "subscription": "incomplete", "invoice": "draft"}
EVENT_PREFIXES = {"customer": "customer", "subscription": "customer.subscription", "invoice": "invoice"}
# For each status: the statuses that can follow it, and the events for that change.
TRANSITIONS: dict[str | None, list[tuple[str, tuple[str, ...]]]] = {
    "incomplete": [("active", ("updated",))],
    "active": [("past_due", ("updated",)), ("canceled", ("deleted",))],
    "past_due": [("active", ("updated",)), ("canceled", ("deleted",))],
    "draft": [("open", ("finalized", "updated"))],
    "open": [("paid", ("paid", "payment_succeeded", "updated")), ("void", ("voided", "updated"))],
}
FINAL_STATUSES = ("canceled", "void")

LONG_LIST_SHARE = 0.03
DELETION_SHARE = 0.1
# The share of changes that follow the object's previous change within half a second.
BURST_SHARE = 0.4
LATE_SHARE = 0.15
DUPLICATE_SHARE = 0.1


@dataclass(frozen=True)
class Change:
    # Seconds from the start of the run.
    at: float
    state: State
    # For each event type, the delay of each delivery. A dropped webhook has none, and a duplicated one has two.
    deliveries: dict[str, list[float]]


class Workload:
    def __init__(self, seed: int, drop_share: float = 0, deletes_invoices: bool = True) -> None:
        self.random = random.Random(seed)
        self.drop_share = drop_share
        self.deletes_invoices = deletes_invoices
        self.object_count = 0

    def new_object(self) -> State:
        self.object_count += 1
        object_type = self.random.choice(list(ID_PREFIXES))

        # 130 lines take two pages.
        usual, long = {"customer": (0, [0]), "subscription": (1, [12]), "invoice": (2, [12, 25, 130])}[object_type]
        entry_count = self.random.choice(long) if self.random.random() < LONG_LIST_SHARE else usual

        object_id = make_id(ID_PREFIXES[object_type], self.object_count)
        created = FIRST_CREATED + self.object_count // 10
        return State(object_type, object_id, created, INITIAL_STATUS[object_type], entry_count)

    def old_objects(self, count: int, max_transitions: int = 2) -> list[State]:
        """Objects from before the run. After two transitions, some subscriptions are cancelled."""
        objects = []
        for _ in range(count):
            state = self.new_object()
            for _ in range(self.random.randint(0, max_transitions)):
                if state.status in TRANSITIONS:
                    state = replace(state, status=self.random.choice(TRANSITIONS[state.status])[0])
            objects.append(state)
        return objects

    def plan(self, old: Iterable[State], new_count: int, seconds: float) -> list[Change]:
        """Changes each old object, and creates and changes new ones. The result is sorted by time."""
        histories = [self.history(state, False, seconds) for state in old]
        histories += [self.history(self.new_object(), True, seconds) for _ in range(new_count)]
        return sorted((change for history in histories for change in history), key=lambda change: change.at)

    def history(self, state: State, is_new: bool, seconds: float) -> list[Change]:
        changes: list[Change] = []
        at = self.random.uniform(0, 0.8 * seconds)
        for _ in range(self.random.randint(1, 4)):
            state, actions = (state, ("created",)) if is_new and not changes else self.next_state(state)
            deliveries = {f"{EVENT_PREFIXES[state.type]}.{action}": self.delays(seconds) for action in actions}
            changes.append(Change(at, state, deliveries))

            is_burst = self.random.random() < BURST_SHARE
            at += self.random.uniform(0, 0.5 if is_burst else seconds / 4)
            if at > seconds or state.is_deleted or state.status in FINAL_STATUSES:
                break
        return changes

    def next_state(self, state: State) -> tuple[State, tuple[str, ...]]:
        can_be_deleted = state.type == "customer" or (state.status == "draft" and self.deletes_invoices)
        if can_be_deleted and self.random.random() < DELETION_SHARE:
            # The event for a deletion carries the object's last state.
            return replace(state, is_deleted=True), ("deleted",)

        status, actions = self.random.choice([(state.status, ("updated",)), *TRANSITIONS.get(state.status, [])])
        return replace(state, status=status, revision=state.revision + 1), actions

    def delays(self, seconds: float) -> list[float]:
        if self.random.random() < self.drop_share:
            return []

        max_delay = seconds / 5
        is_late = self.random.random() < LATE_SHARE
        delays = [self.random.uniform(0, max_delay if is_late else 0.3)]
        if self.random.random() < DUPLICATE_SHARE:
            delays.append(self.random.uniform(0, max_delay))
        return delays
