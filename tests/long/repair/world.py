"""Sets up the seeded test: one gateway, and several teams that each have an account, sources and webhooks."""

import contextlib
import itertools
import random
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from fake_github import GitHub
from fake_stripe import Stripe
from gateway import PUBLIC_URL, Gateway
from ledger import DAY, OWN, Account, Application, Place, Settings
from provider import SECRET, Provider
from snippets import KEY
from web import serving

ACCOUNTS_PER_PROVIDER = 3
CONFIGURATION = """
server.public_url = "{public_url}"
secrets.sealing_key = {{ env = "SEALING_KEY" }}
worker = {{ heartbeat = "1s", lease = "4s" }}

[[forward]]
name = "app"
from = "*"
to = "http://{app}/hooks"
sign = "none"
"""
SOURCE = """
[source.{name}]
provider = "{provider}"
{kind}

[source.{name}.repair]
api_url = "http://{api}"
every = "2s"
overlap = "{overlap}"
rate = "1000/s"
"""


@dataclass
class Team:
    provider: Provider
    account: Account
    # The first source has one webhook, and the test never touches either.
    sources: list[Place] = field(default_factory=list)


@dataclass
class World:
    gateway: Gateway
    app: Application
    own: Place
    teams: list[Team]
    # The source, beginning and end of each time in which a tenant's endpoint was disabled in the gateway.
    closures: list[tuple[str, float, float]] = field(default_factory=list)

    def stored_looks(self, team: Team, source: str) -> list[float]:
        """A kill or a disabled endpoint may lose a look. So a look counts once another has followed without either."""
        breaks = self.gateway.starts + [until for name, _, until in self.closures if name == source]
        pairs = itertools.pairwise(team.provider.looks[source])
        return [look for look, later in pairs if not any(look < at < later for at in breaks)]

    def seen_until(self, team: Team) -> float:
        """Each of the team's sources has seen the webhooks at this time or later."""
        return min(max(self.stored_looks(team, source.name), default=0) for source in team.sources)


def source_table(name: str, provider: Provider, api: str, kind: str, dice: random.Random) -> str:
    return SOURCE.format(name=name, provider=provider.name, api=api, kind=kind, overlap=dice.choice(["10s", "1h"]))


def file_source(gateway: Gateway, team: Team, name: str, api: str, dice: random.Random) -> str:
    gateway.env[name.upper()] = team.provider.token(team.account, name)
    team.sources.append(gateway.place(name))
    text = source_table(name, team.provider, api, 'secrets = [{ env = "SECRET" }]', dice)
    text += f'token = {{ env = "{name.upper()}" }}\n'
    if isinstance(team.provider, GitHub):
        text += f'repository = "acme/{team.account.name}"\nmethod = "{dice.choice(["auto", "fetch"])}"\n'
    return text


def add_endpoint(gateway: Gateway, team: Team, tenant: str) -> None:
    name = f"{team.provider.name}.{tenant}"
    repair = {"token": team.provider.token(team.account, name)}
    if isinstance(team.provider, GitHub):
        repair["repository"] = f"acme/{team.account.name}"
    endpoint = gateway.api("endpoints", {"name": name, "secret": SECRET, "repair": repair})
    team.sources.append(Place(name, endpoint["url"], gateway.ingest))


@contextlib.contextmanager
def created(hookgate: Path, server: Path, dice: random.Random) -> Iterator[World]:
    with contextlib.ExitStack() as stack:
        app = Application()
        own = Place(OWN, "https://app.example.com/hooks", stack.enter_context(serving(app.respond)))
        providers: list[Provider] = [Stripe(latency=0.1), GitHub(latency=0.1)]
        apis = {it: stack.enter_context(serving(it.respond)) for it in providers}
        teams = [Team(it, Account(f"{it.name}{number}")) for it in apis for number in range(ACCOUNTS_PER_PROVIDER)]
        gateway = stack.enter_context(Gateway(hookgate, server))
        text = CONFIGURATION.format(public_url=PUBLIC_URL, app=own.address)
        text += "".join(source_table(it.name, it, api, "template = true", dice) for it, api in apis.items())
        for team, letter in itertools.product(teams, "ab"):
            text += file_source(gateway, team, team.account.name + letter, apis[team.provider], dice)
        gateway.configure(text, SECRET=SECRET, SEALING_KEY=KEY)
        for team in teams:
            team.provider.create(team.account, Settings(own), age=30 * DAY)
            team.provider.happen(team.account, age=600)
        gateway.start()
        for team in teams:
            for letter in "cd":
                add_endpoint(gateway, team, team.account.name + letter)
            dice.shuffle(team.sources)
            for source in team.sources[:2]:
                team.provider.create(team.account, Settings(source))
        yield World(gateway, app, own, teams)
