"""With default settings, every object ends in its provider's state, and no operator is needed.

The configuration is what `hookgate init` and the quickstart write. Each seed is a team with its own sources, forwards,
application, histories, duplicates, deploys and bug. All teams share two gateways, which are killed while they work.
As a control, the first seeds also run with `order = "none"`, where some objects must end in a wrong state.

A seed fixes the events and the places of the faults among them, but not the timing of the gateways' retries.
"""

import argparse
import http.client
import random
import re
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import histories
from harness import Deployment, Gateway, report, request, wait_until
from histories import PROVIDERS, Webhook
from storing_application import ResponseGate, StoringApplication

QUICKSTART = Path(__file__).resolve().parents[3] / "docs/start/quickstart.md"
SECRET = "whsec_dGhlIHNlY3JldCBvZiBhbGwgc291cmNlcw=="
URL_KEY = "the-secret-part-of-the-url"
# Two gateways need a shared database, instead of the embedded one that `init` leaves them with.
DATABASE = '[database]\nurl = { env = "DATABASE_URL" }\n'

CONTROL_SEEDS = 2
# How many gateways are killed at the start of each round. If both are, one of them certainly has a running attempt.
KILLS = [0, 1, 2, 1]
# Each is the most frequent update of its provider, and is usually followed by an event of another type.
BREAKABLE_TYPES = ["customer.subscription.updated", "issues.edited", "products/update"]
DUPLICATE_SHARE = 0.15
DEADLINE_SECONDS = 240


def ingest_path(source: str, provider: str) -> str:
    """Of the scenarios' providers, only Shopify gets a URL key from `init`."""
    return f"/in/{source}/{URL_KEY}" if provider == "shopify" else f"/in/{source}"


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
    """The providers' accounts and the application of one seed."""

    def __init__(self, seed: int, gate: ResponseGate, is_control: bool = False) -> None:
        self.name = f"{'control' if is_control else 'seed'}-{seed}"
        self.is_control = is_control
        self.rng = random.Random(seed)
        self.webhooks = histories.webhooks(self.rng)
        self.broken_type = self.rng.choice(BREAKABLE_TYPES)
        self.application = StoringApplication(gate)
        self.sent: list[Webhook] = []

    def source(self, provider: str) -> str:
        return f"{provider}-{self.name}"

    def configuration(self, binary: Path) -> str:
        with tempfile.TemporaryDirectory(prefix="scenario-init-") as folder:
            for provider in PROVIDERS:
                command = [binary, "init", provider, "--name", self.source(provider)]
                subprocess.run(command, cwd=folder, env={}, stdin=subprocess.DEVNULL, capture_output=True, check=True)
            sources = (Path(folder) / "hookgate.toml").read_text()

        opt_out = 'order = "none"\n' if self.is_control else ""
        forwards = (quickstart_forward(self.source(provider), self.application.url) + opt_out for provider in PROVIDERS)
        return "\n".join([sources, *forwards])

    def play_before_faults(self, gateways: list[Gateway]) -> None:
        """Sends the webhooks up to the first of the type that will break, so that this type has worked before."""
        first = [webhook.type for webhook in self.webhooks].index(self.broken_type)
        self.send_all(self.webhooks[: first + 1], gateways, interval=0)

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
                self.send(self.rng.choice(self.sent), gateways)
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
                    assert response.status in (202, 503), f"{self.name}: {webhook.type} got {response}"
                    if response.status == 202:
                        return True
            return False

        wait_until(f"a gateway accepts {webhook.type} of {self.name}", is_accepted, DEADLINE_SECONDS)

    def introduce_bug(self) -> None:
        self.application.broken_type = self.broken_type

    def fix_bug_after_it_has_struck(self) -> None:
        wait_until(f"the bug of {self.name} fails an event", lambda: self.application.bug_failures, DEADLINE_SECONDS)
        self.application.broken_type = None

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


def has_no_jobs(deployment: Deployment) -> bool:
    return not any(any(handler["jobs"].values()) for handler in deployment.api("/backlog")["items"])


def play(deployment: Deployment, teams: list[Team], gate: ResponseGate, rng: random.Random, interval: float) -> None:
    gateways = [deployment.gateway, deployment.start_gateway()]
    with ThreadPoolExecutor(len(teams)) as pool:
        list(pool.map(lambda team: team.play_before_faults(gateways), teams))
        wait_until("the first events have run", lambda: has_no_jobs(deployment), DEADLINE_SECONDS)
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


def wait_for_recovery(deployment: Deployment, teams: list[Team], seconds: float) -> None:
    try:
        wait_until("every event has run", lambda: not any(team.unhandled() for team in teams), seconds)
        # An attempt that a kill has interrupted runs again, and could still overwrite a newer state.
        wait_until("no job is left", lambda: has_no_jobs(deployment), seconds)
        wait_until("`status` is green", lambda: deployment.cli("status").returncode == 0, DEADLINE_SECONDS)
    except AssertionError as error:
        error.add_note(deployment.cli("status").stdout)
        for team in teams:
            if unhandled := team.unhandled():
                error.add_note(f"{team.name} lacks {[(webhook.type, webhook.id) for webhook in unhandled]}")
        raise


def check(teams: list[Team], controls: list[Team], began: float) -> None:
    events = sum(len(team.webhooks) for team in teams)
    objects = sum(len(team.newest_webhooks()) for team in teams)
    repeated = sum(len(team.application.stored) for team in teams) - events
    print(f"{len(teams)} seeds with {objects} objects and {events} events, of which {repeated} ran again after a kill")

    wrong = [line for team in teams for line in team.wrong_objects()]
    assert not wrong, "\n".join([f"{len(wrong)} objects differ from the provider's state:", *wrong])
    flagged = [line for team in teams for line in team.wrongly_flagged()]
    assert not flagged, "\n".join(["the newest event of these objects was flagged as out of order:", *flagged])
    report("every_object_ends_in_the_providers_state", began)

    wrong = [line for control in controls for line in control.wrong_objects()]
    objects = sum(len(control.newest_webhooks()) for control in controls)
    assert wrong, 'no object is wrong with order = "none", so the faults are too mild to prove anything'
    report("objects_end_in_a_wrong_state_without_order", began, f"{len(wrong)} of {objects}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--first-seed", type=int, default=1)
    parser.add_argument("--seeds", type=int, default=4, help="how many seeds run at once")
    parser.add_argument("--interval", type=float, default=0.05, help="seconds between two webhooks of one seed")
    options = parser.parse_args()

    gate = ResponseGate()
    seeds = range(options.first_seed, options.first_seed + options.seeds)
    teams = [Team(seed, gate) for seed in seeds]
    controls = [Team(seed, gate, is_control=True) for seed in seeds[:CONTROL_SEEDS]]
    everyone = teams + controls

    config = "\n".join(team.configuration(options.binary.absolute()) for team in everyone)
    secrets = dict.fromkeys(re.findall(r'env = "(\w+_SECRET)"', config), SECRET)
    secrets |= dict.fromkeys(re.findall(r'env = "(\w+_URL_KEY)"', config), URL_KEY)
    deployment = Deployment(options.binary, extra_env=secrets)
    deployment.config = DATABASE + config
    with deployment:
        # Neither the schema nor the configuration changes.
        deployment.preparations = ()
        began = time.monotonic()
        play(deployment, everyone, gate, random.Random(options.first_seed), options.interval)
        # With exponential backoff, a job's next retry can be twice as far away as its first failure.
        wait_for_recovery(deployment, everyone, DEADLINE_SECONDS + 2 * (time.monotonic() - began))
    check(teams, controls, began)


if __name__ == "__main__":
    main()
