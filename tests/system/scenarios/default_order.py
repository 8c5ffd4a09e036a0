"""With default settings, every record ends in its provider's state, in an application that reads no flags.

The configuration is what `hookgate init` and the quickstart write. Each seed is a team with its own sources, forwards,
application, histories, duplicates, deploys and bug. All teams share two gateways, which are killed while they work.
No operator is needed. As a control, the first seeds also run with `order = "none"`, where some records must end in a
wrong state.

After the last kill, three more teams each have one mishap: slow requests, or a bug in a type that has never succeeded,
which is fixed in time or too late. To save time, the forwards of the first have a shorter `timeout`, and the failures
of the last are backdated in the database.

A seed fixes the events and the places of the faults among them, but not the timing of the gateways' retries.
"""

import argparse
import http.client
import random
import re
import shlex
import subprocess
import tempfile
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

import histories
from harness import Deployment, Gateway, report, request, wait_until
from histories import ACCOUNTS, Webhook
from storing_application import ResponseGate, StoringApplication

QUICKSTART = Path(__file__).resolve().parents[3] / "docs/start/quickstart.md"
SECRET = "whsec_dGhlIHNlY3JldCBvZiBhbGwgc291cmNlcw=="
URL_KEY = "the-secret-part-of-the-url"
# Two gateways need a shared database, instead of the embedded one that `init` leaves them with.
DATABASE = '[database]\nurl = { env = "DATABASE_URL" }\n'

CONTROL_SEEDS = 2
# How many gateways are killed at the start of each round. If both are, one of them certainly has a running attempt.
KILLS = [0, 1, 2, 1]
# The types that a seed's bug breaks. Each is its provider's most frequent update, and another type usually follows it.
BUGS = [
    {"customer.subscription.updated", "user.updated"},
    {"issues.edited", "UPDATE"},
    {"products/update", "edited_message"},
]
DUPLICATE_SHARE = 0.15
DEADLINE_SECONDS = 240
SHORT_TIMEOUT_SECONDS = 10
EXIT_UNAVAILABLE = 3


def ingest_path(source: str, provider: str) -> str:
    """Of the scenarios' providers, only Shopify and Telegram get a URL key from `init`."""
    return f"/in/{source}/{URL_KEY}" if provider in ("shopify", "telegram") else f"/in/{source}"


def quickstart_forward(source: str, url: str) -> str:
    """The quickstart's forward, without the `attempts = 1` that its last step removes."""
    forward = re.findall(r"```toml\n(.*?)```", QUICKSTART.read_text(), re.DOTALL)[0]
    replacements = {
        "attempts = 1\n": "",
        'name = "app"': f'name = "{source}-app"',
        'from = "stripe"': f'from = "{source}"',
        "http://127.0.0.1:3000/hooks/stripe": f"{url}/hooks/{source}",
    }
    for shown, used in replacements.items():
        assert shown in forward, f"the quickstart's forward no longer has {shown!r}"
        forward = forward.replace(shown, used)
    return forward


class Team:
    """The providers' accounts and the application of one team."""

    def __init__(self, name: str, seed: int, gate: ResponseGate, forward_options: str = "") -> None:
        self.name = name
        self.forward_options = forward_options
        self.rng = random.Random(seed)
        self.webhooks = histories.webhooks(self.rng)
        self.broken_types = BUGS[seed % len(BUGS)]
        self.application = StoringApplication(gate)
        self.sent: list[Webhook] = []

    def source(self, provider: str) -> str:
        return f"{provider}-{self.name}"

    def handlers(self) -> list[str]:
        return [f"{self.source(provider)}-app" for provider in ACCOUNTS]

    def configuration(self, binary: Path) -> str:
        with tempfile.TemporaryDirectory(prefix="scenario-init-") as folder:
            for provider in ACCOUNTS:
                command = [binary, "init", provider, "--name", self.source(provider)]
                subprocess.run(command, cwd=folder, env={}, stdin=subprocess.DEVNULL, capture_output=True, check=True)
            sources = (Path(folder) / "hookgate.toml").read_text()

        forwards = (quickstart_forward(self.source(provider), self.application.url) for provider in ACCOUNTS)
        return "\n".join([sources, *(f"{forward}{self.forward_options}\n" for forward in forwards)])

    def play_before_faults(self, gateways: list[Gateway]) -> None:
        """Sends the webhooks up to the first of each type that will break, so that these have worked before."""
        types = [webhook.type for webhook in self.webhooks]
        last = max(map(types.index, self.broken_types))
        self.send_all(self.webhooks[: last + 1], gateways, interval=0)

    def play_round(self, number: int, gateways: list[Gateway], interval: float) -> None:
        """Sends this round's share of the webhooks. The application is deployed during some of them."""
        unsent = self.webhooks[len(self.sent) :]
        webhooks = unsent[: len(unsent) // (len(KILLS) - number)]
        start = self.rng.randrange(len(webhooks) // 3, len(webhooks) * 2 // 3)
        end = start + self.rng.randint(2, 8)

        self.send_all(webhooks[:start], gateways, interval)
        with self.application.deploying(self.rng.choice([None, None, 502, 503])):
            self.send_all(webhooks[start:end], gateways, interval)
        self.send_all(webhooks[end:], gateways, interval)

    def send_all(self, webhooks: list[Webhook], gateways: list[Gateway], interval: float) -> None:
        for webhook in webhooks:
            self.send(webhook, gateways)
            self.sent.append(webhook)
            if self.rng.random() < DUPLICATE_SHARE:
                duplicate = self.rng.choice(self.sent)
                # Supabase never repeats a database webhook.
                if duplicate.provider != "supabase":
                    self.send(duplicate, gateways)
            # The provider's pace, which gives deploys and the bug their length.
            time.sleep(interval)

    def send(self, webhook: Webhook, gateways: list[Gateway]) -> None:
        """Tries the gateways in a random order, as a load balancer would, until one has accepted the webhook."""
        slots = self.rng.sample(range(len(gateways)), len(gateways))

        def is_accepted() -> bool:
            for slot in slots:
                url = gateways[slot].ingest_url + ingest_path(self.source(webhook.provider), webhook.provider)
                with suppress(ConnectionError, http.client.IncompleteRead):
                    response = request("POST", url, webhook.signed_headers(SECRET), webhook.body)
                    assert response.status in (200, 202, 503), f"{self.name}: {webhook.type} got {response}"
                    if response.status != 503:
                        return True
            return False

        wait_until(f"a gateway accepts {webhook.type} of {self.name}", is_accepted, DEADLINE_SECONDS)

    def introduce_bug(self) -> None:
        self.application.broken_types = self.broken_types

    def fix_bug_after_it_has_struck(self) -> None:
        wait_until(f"the bug of {self.name} fails an event", lambda: self.application.failed_types, DEADLINE_SECONDS)
        self.application.broken_types = set()

    def unhandled(self) -> list[Webhook]:
        stored = set(self.application.stored)
        return [webhook for webhook in self.webhooks if webhook.id not in stored]

    def newest_webhooks(self) -> list[Webhook]:
        return list({webhook.object: webhook for webhook in self.webhooks if webhook.object}.values())

    def wrong_objects(self) -> list[str]:
        rows = self.application.rows
        return [self.describe(newest) for newest in self.newest_webhooks() if rows.get(newest.object) != newest.state]

    def wrongly_flagged(self) -> list[str]:
        """An application that skips flagged events, as the guides show, would lose the newest state of these."""
        return [self.describe(newest) for newest in self.newest_webhooks() if newest.id in self.application.flagged]

    def describe(self, newest: Webhook) -> str:
        history = [webhook for webhook in self.webhooks if webhook.object == newest.object]
        positions = {webhook.id: position for position, webhook in enumerate(history)}
        stored = [positions[event_id] for event_id in self.application.stored if event_id in positions]
        return f"{self.name}: {newest.object} had {[webhook.type for webhook in history]}, stored in the order {stored}"


class SmallTeam(Team):
    """Has one record at each provider. Its mishap strikes the update between each record's first and last event."""

    def __init__(self, name: str, seed: int, forward_options: str = "") -> None:
        super().__init__(name, seed, ResponseGate(), forward_options)
        records = histories.short_histories(self.rng)
        self.webhooks = [webhook for history in records for webhook in history]
        self.updates = [update for _, update, _ in records]
        self.broken_types = {update.type for update in self.updates}


def has_no_jobs(deployment: Deployment, teams: list[Team]) -> bool:
    handlers = {handler for team in teams for handler in team.handlers()}
    backlog = deployment.api("/backlog")["items"]
    return not any(any(item["jobs"].values()) for item in backlog if item["handler"] in handlers)


def play(
    deployment: Deployment, teams: list[Team], gate: ResponseGate, rng: random.Random, interval: float
) -> list[Gateway]:
    """Returns the gateways that are running at the end."""
    gateways = [deployment.gateway, deployment.start_gateway()]
    with ThreadPoolExecutor(len(teams)) as pool:
        list(pool.map(lambda team: team.play_before_faults(gateways), teams))
        wait_until("the first events have run", lambda: has_no_jobs(deployment, teams), DEADLINE_SECONDS)
        for team in teams:
            team.introduce_bug()

        for number, kills in enumerate(KILLS):
            victims = rng.sample(range(len(gateways)), kills)
            with gate.closed():
                rounds = [pool.submit(team.play_round, number, gateways, interval) for team in teams]
                assert gate.has_waiting_response.wait(DEADLINE_SECONDS), "no event has reached an application"
                for slot in victims:
                    gateways[slot].kill()
            for slot in victims:
                gateways[slot] = deployment.start_gateway()
            for played in rounds:
                played.result()

    for team in teams:
        team.fix_bug_after_it_has_struck()
    return gateways


def slow_requests(team: SmallTeam, _: Deployment, gateways: list[Gateway]) -> None:
    """Each request writes after its timeout, but well within its lane's wait."""
    team.application.delays = {update.id: 1.7 * SHORT_TIMEOUT_SECONDS for update in team.updates}
    team.send_all(team.webhooks, gateways, interval=0)
    wait_until(
        "each slow request and its retry have written",
        lambda: all(team.application.stored.count(update.id) >= 2 for update in team.updates),
        DEADLINE_SECONDS,
    )


def new_type_fixed_in_time(team: SmallTeam, _: Deployment, gateways: list[Gateway]) -> None:
    team.introduce_bug()
    team.send_all(team.webhooks, gateways, interval=0)
    wait_until("each update has failed", lambda: team.application.failed_types == team.broken_types, DEADLINE_SECONDS)
    team.application.broken_types = set()


def new_type_fixed_too_late(team: SmallTeam, deployment: Deployment, gateways: list[Gateway]) -> None:
    of_team = f"""subscription in (
        select s.id from hookgate.subscriptions s join hookgate.handlers h on h.id = s.handler
         where h.name like '%-{team.name}-app')"""

    def are_updates_overtaken() -> bool:
        # A rejected event of a new type holds up its record for three minutes.
        deployment.postgres.sql(f"""
            update hookgate.jobs set failing_since = now() - interval '4 minutes'
             where failing_since > now() - interval '4 minutes' and {of_team}""")
        return team.unhandled() == team.updates

    def advised_commands() -> list[str]:
        status = " ".join(deployment.cli("status").stdout.split())
        commands = re.findall(rf"`hookgate (replay --handler \S+-{team.name}-app [^`]+ --plan)`", status)
        return commands if len(commands) == len(team.updates) else []

    team.introduce_bug()
    team.send_all(team.webhooks, gateways, interval=0)
    wait_until("all events but the updates have run", are_updates_overtaken, DEADLINE_SECONDS)
    team.application.broken_types = set()

    wait_until("no job is left to run last", lambda: has_no_jobs(deployment, [team]), DEADLINE_SECONDS)
    reasons = deployment.postgres.sql(f"select reason from hookgate.dead where {of_team}").split()
    assert reasons == ["overtaken"] * len(team.updates), f"the reasons of the dead jobs are {reasons}"

    for command in wait_until("`status` advises a replay for each handler", advised_commands, DEADLINE_SECONDS):
        confirmation = re.findall(r"replace --plan with (--confirmation \S+)\.", operate(deployment, command))[0]
        operate(deployment, command.replace("--plan", confirmation))


def operate(deployment: Deployment, command: str) -> str:
    """Repeats the command if the gateway asks for that, as it does when a busy machine makes its queries time out."""

    def attempt() -> subprocess.CompletedProcess[str] | None:
        result = deployment.cli(*shlex.split(command))
        return None if result.returncode == EXIT_UNAVAILABLE else result

    result = wait_until(f"the gateway accepts `{command}`", attempt, DEADLINE_SECONDS)
    assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"
    return result.stdout + result.stderr


Mishap = Callable[[SmallTeam, Deployment, list[Gateway]], None]

# Each mishap, with the options of its team's forwards.
MISHAPS: dict[Mishap, str] = {
    slow_requests: f'timeout = "{SHORT_TIMEOUT_SECONDS}s"',
    new_type_fixed_in_time: "",
    new_type_fixed_too_late: "",
}


def passes(deployment: Deployment, gateways: list[Gateway], mishap: Mishap, team: SmallTeam) -> bool:
    began = time.monotonic()
    try:
        mishap(team, deployment, gateways)
        wait_until_handled(deployment, [team], DEADLINE_SECONDS)
        check_records([team])
    except Exception:
        print(f"FAILED {mishap.__name__}\n{traceback.format_exc()}")
        return False
    report(mishap.__name__, began)
    return True


def wait_until_handled(deployment: Deployment, teams: list[Team], seconds: float) -> None:
    try:
        wait_until("every event has run", lambda: not any(team.unhandled() for team in teams), seconds)
        # An attempt that a kill has interrupted runs again, and could still overwrite a newer state.
        wait_until("no job is left", lambda: has_no_jobs(deployment, teams), seconds)
    except AssertionError as error:
        error.add_note(deployment.cli("status").stdout)
        for team in teams:
            if unhandled := team.unhandled():
                error.add_note(f"{team.name} lacks {[(webhook.type, webhook.id) for webhook in unhandled]}")
        raise


def wait_until_green(deployment: Deployment) -> None:
    try:
        wait_until("`status` is green", lambda: deployment.cli("status").returncode == 0, DEADLINE_SECONDS)
    except AssertionError as error:
        error.add_note(deployment.cli("status").stdout)
        raise


def check_records(teams: list[Team]) -> None:
    wrong = [line for team in teams for line in team.wrong_objects()]
    assert not wrong, "\n".join([f"{len(wrong)} objects differ from the provider's state:", *wrong])
    flagged = [line for team in teams for line in team.wrongly_flagged()]
    assert not flagged, "\n".join(["the newest event of these objects was flagged as out of order:", *flagged])


def check(teams: list[Team], controls: list[Team], began: float) -> None:
    events = sum(len(team.webhooks) for team in teams)
    objects = sum(len(team.newest_webhooks()) for team in teams)
    repeated = sum(len(team.application.stored) for team in teams) - events
    print(f"{len(teams)} seeds with {objects} objects and {events} events, of which {repeated} ran again after a kill")

    check_records(teams)
    report("every_record_ends_in_the_providers_state", began)

    wrong = [line for control in controls for line in control.wrong_objects()]
    objects = sum(len(control.newest_webhooks()) for control in controls)
    assert wrong, 'no object is wrong with order = "none", so the faults are too mild to prove anything'
    report("records_end_in_a_wrong_state_without_order", began, f"{len(wrong)} of {objects}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--first-seed", type=int, default=1)
    parser.add_argument("--seeds", type=int, default=4, help="how many seeds run at once")
    parser.add_argument("--interval", type=float, default=0.05, help="seconds between two webhooks of one seed")
    options = parser.parse_args()

    gate = ResponseGate()
    seeds = range(options.first_seed, options.first_seed + options.seeds)
    teams = [Team(f"seed-{seed}", seed, gate) for seed in seeds]
    controls = [Team(f"control-{seed}", seed, gate, 'order = "none"') for seed in seeds[:CONTROL_SEEDS]]
    seeded = teams + controls
    small_teams = [
        SmallTeam(mishap.__name__.replace("_", "-"), options.first_seed, forward_options)
        for mishap, forward_options in MISHAPS.items()
    ]

    config = "\n".join(team.configuration(options.binary.absolute()) for team in [*seeded, *small_teams])
    secrets = dict.fromkeys(re.findall(r'env = "(\w+_SECRET)"', config), SECRET)
    secrets |= dict.fromkeys(re.findall(r'env = "(\w+_URL_KEY)"', config), URL_KEY)
    deployment = Deployment(options.binary, extra_env=secrets)
    deployment.config = DATABASE + config
    with deployment:
        # Neither the schema nor the configuration changes.
        deployment.preparations = ()
        began = time.monotonic()
        gateways = play(deployment, seeded, gate, random.Random(options.first_seed), options.interval)
        # The seeds recover meanwhile.
        with ThreadPoolExecutor(len(MISHAPS)) as pool:
            results = list(pool.map(partial(passes, deployment, gateways), MISHAPS, small_teams))
        # With exponential backoff, a job's next retry can be twice as far away as its first failure.
        wait_until_handled(deployment, seeded, DEADLINE_SECONDS + 2 * (time.monotonic() - began))
        check(teams, controls, began)
        assert all(results), f"{results.count(False)} of {len(results)} mishaps failed"
        wait_until_green(deployment)


if __name__ == "__main__":
    main()
