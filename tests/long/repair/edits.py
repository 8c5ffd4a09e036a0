"""Generates a history: events, lost webhooks, Stripe's retries, kills, and edits of webhooks and of tenants' endpoints.

The seed fixes the choices. Timing decides where the gateway's looks fall, and so which edits are left out.

Nothing at a provider shows the following, so they are left out:

- A webhook that is created and deleted between two looks.
- At Stripe, a change that is undone or overwritten between two looks, if these looks show another edit. An example is
  the URL B in a move from A to B to C. An undone change alone is generated.
- An edit in the second between a look and the request for a redelivery. `GitHub.redeliver` puts the request first.
- An event in the second in which the source or the account's first webhook was created.

`rules.py` names two more limits, which are generated and then allowed for.
"""

import random
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import replace

from fake_stripe import Stripe
from ledger import Settings, Webhook
from world import Team, World

STEPS_PER_SECOND = 10
MOST_WEBHOOKS = 4
EDITS = {"move": 6, "retype": 3, "switch": 2, "save": 1, "delete": 1, "recreate": 1, "duplicate": 2}


def hides_a_change(history: list[Settings]) -> bool:
    """Whether the first and last settings differ, and some between them have a value that neither has."""
    rows = [(it.place, it.is_enabled, *map(it.subscribes_to, Stripe.types)) for it in history]
    return history[0] != history[-1] and any(set(it) - {it[0], it[-1]} for it in zip(*rows, strict=True))


class Generator:
    def __init__(self, world: World, dice: random.Random) -> None:
        self.world = world
        self.seed = dice.random()
        self.dice = random.Random()
        self.step = 0
        self.is_up = True
        self.agenda: dict[int, list[Callable[[], object]]] = defaultdict(list)
        self.closed: dict[str, float] = {}
        self.counts: Counter[str] = Counter()

    def play(self, seconds: int) -> None:
        for self.step in range(seconds * STEPS_PER_SECOND):
            began = time.monotonic()
            # An edit that is left out must not shift the choices of later steps.
            self.dice.seed(f"{self.seed} {self.step}")
            team, other = self.dice.sample(self.world.teams, 2)
            self.event(other)
            if self.step % 120 == 40:
                self.kill()
            if self.is_up and self.dice.random() < 0.15:
                self.operate(team)
            if self.dice.random() < 0.4:
                self.event(team)
                self.change(team)
            self.event(team)
            for action in self.agenda.pop(self.step, []):
                action()
            time.sleep(max(0, began + 1 / STEPS_PER_SECOND - time.monotonic()))
        while self.agenda:
            for action in self.agenda.pop(min(self.agenda)):
                action()
        for source in list(self.closed):
            self.reopen(source)

    def later(self, least: int, most: int, action: Callable[[], object]) -> None:
        self.agenda[self.step + self.dice.randint(least, most)].append(action)

    def event(self, team: Team) -> None:
        provider = team.provider
        event = provider.happen(team.account, self.dice.choice(provider.types), is_lost=self.dice.random() < 0.4)
        self.counts["event"] += 1
        if isinstance(provider, Stripe) and self.dice.random() < 0.4:
            self.later(5, 80, lambda: provider.retry(event))

    def kill(self) -> None:
        def restart() -> None:
            self.world.gateway.start()
            self.is_up = True

        self.world.gateway.kill()
        self.is_up = False
        self.counts["kill"] += 1
        self.later(15, 45, restart)

    def operate(self, team: Team) -> None:
        source = self.dice.choice(team.sources[1:]).name
        if source in self.closed:
            return
        if "." in source and self.dice.random() < 0.3:
            self.world.gateway.api(f"endpoints/{source}/disable", {})
            self.closed[source] = time.time()
            self.counts["close"] += 1
            self.later(20, 60, lambda: self.reopen(source))
        else:
            self.world.gateway.api(f"sources/{source}/repair", self.dice.choice([{}, {"since": "1h"}]))

    def reopen(self, source: str) -> None:
        if self.is_up:
            self.world.closures.append((source, self.closed.pop(source), time.time()))
            self.world.gateway.api(f"endpoints/{source}/enable", {})

    def change(self, team: Team) -> None:
        dice, provider = self.dice, team.provider
        [kind] = dice.choices(list(EDITS), list(EDITS.values()))
        places = [self.world.own, *team.sources[1:]]
        webhooks = [it for it in team.account.existing() if it.now.place in places]
        if not webhooks:
            provider.create(team.account, Settings(dice.choice(places)))
            return
        webhook = dice.choice(webhooks)
        old = webhook.now
        types = dice.choice([("*",), *(tuple(sorted(dice.sample(provider.types, size))) for size in (1, 2))])
        edited = {
            "move": replace(old, place=dice.choice([place for place in places if place != old.place])),
            "retype": replace(old, types=types),
            "switch": replace(old, is_enabled=not old.is_enabled),
            "save": old,
        }
        if kind in edited:
            self.edit(team, webhook, edited[kind], kind)
            if dice.random() < (0.7 if kind == "switch" else 0.25):
                self.later(1, 25, lambda: self.edit(team, webhook, old, "undo"))
        elif kind == "duplicate":
            if len(webhooks) < MOST_WEBHOOKS:
                provider.create(team.account, replace(old, types=types, is_enabled=True))
                self.counts[kind] += 1
        elif webhook.history[0].since < self.world.seen_until(team):
            provider.delete(webhook)
            self.counts[kind] += 1
            if kind == "recreate":
                self.later(0, 25, lambda: provider.create(team.account, old))

    def edit(self, team: Team, webhook: Webhook, settings: Settings, kind: str) -> None:
        unseen = [*webhook.settings_from(self.world.seen_until(team)), settings]
        # A source's last look may have shown any of these settings.
        is_hidden = isinstance(team.provider, Stripe) and any(hides_a_change(unseen[at:]) for at in range(len(unseen)))
        if not is_hidden and webhook in team.account.existing():
            team.provider.edit(webhook, settings)
            self.counts[kind] += 1
