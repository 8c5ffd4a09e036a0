"""Upgrades two gateways one at a time, rolls them back, and upgrades them again, all under traffic.

During each rollout, the configuration changes while both releases are running. Payloads are encrypted, and
each release delivers some that the other has stored.
"""

import base64
import os
import re
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

from harness import Deployment, Gateway, Receiver, wait_until
from traffic import SECRET, Traffic

INVOICES = [f"in_{number}" for number in range(6)]
EVENTS_PER_STAGE = 200

CONFIG = """
[secrets]
sealing_key = { env = "SEALING_KEY" }
seal_payloads = true

[source.stripe]
provider = "stripe"
secrets = [{ env = "STRIPE_SECRET" }]

[[forward]]
name = "billing"
from = "stripe"
to = { env = "BILLING_URL" }
sign = "none"
order = "lane"
retry = ["500ms"]
attempts = 1000

[proxy.bank]
listen = "PROXY_ADDRESS"
to = "BANK_URL"
"""

AUDIT_FORWARD = """
[[forward]]
name = "audit"
from = ["stripe", "github"]
events = ["{events}"]
to = "{url}"
sign = "none"
"""

# `migrate` and maintenance give up on a busy lock, and try again.
EXPECTED_ERROR = re.compile("lock timeout|could not obtain lock|canceling autovacuum")


class Rollouts:
    def __init__(self, deployment: Deployment, traffic: Traffic) -> None:
        self.deployment = deployment
        self.traffic = traffic
        self.base_config = deployment.config
        self.audit = Receiver()
        self.sent_before_audit: Counter[str] | None = None

    def wait_for_traffic(self) -> None:
        def handled() -> int:
            return sum(len(self.traffic.app.handled[invoice]) for invoice in INVOICES)

        target = handled() + EVENTS_PER_STAGE
        wait_until("more events are handled", lambda: handled() >= target, 120)

    def replace(self, old: Gateway) -> None:
        """Starting a gateway also runs `check` and `migrate` with its binary."""
        new = self.deployment.start_gateway()
        self.traffic.gateways = [new if gateway is old else gateway for gateway in self.traffic.gateways]
        old.stop()
        assert old.process.returncode == 0, old.log.read_text()
        self.wait_for_traffic()

    def change_config(self, audited_events: str) -> None:
        self.deployment.config = self.base_config + AUDIT_FORWARD.format(events=audited_events, url=self.audit.url)
        for gateway in self.traffic.gateways:
            config = self.deployment.config.replace("PROXY_ADDRESS", urlsplit(gateway.proxy_url).netloc)
            (gateway.folder / "hookgate.toml").write_text(config)
            self.deployment.gateway = gateway
            assert self.deployment.api("/reload", {})["changes"]

        if self.sent_before_audit is None:
            self.sent_before_audit = self.traffic.acknowledged.copy()
        self.wait_for_traffic()

    def run_operator_commands(self) -> None:
        commands = [
            "legal-holds add --source stripe --reason test",
            "legal-holds list",
            "deliveries list",
            "pause --handler audit",
            "resume --handler audit",
        ]
        for command in commands:
            result = self.deployment.cli(*command.split())
            assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"

    def roll_out(self, name: str, binary: Path, audited_events: str) -> None:
        print(f"Starting the {name}.")

        # One release queues this lane and attempts its first job, and the other release must finish it.
        app = self.traffic.app
        invoice = app.blocked = "in_" + name.replace(" ", "_")
        for _ in range(5):
            self.traffic.send_next_event(invoice)
        wait_until("the blocked lane has had an attempt", lambda: f"evt_{invoice}_0" in app.attempt_keys)

        self.deployment.binary = binary.absolute()
        first, second = self.traffic.gateways
        self.replace(first)
        self.change_config(audited_events)
        self.replace(second)

        app.blocked = None
        wait_until("the blocked lane has finished", lambda: len(app.handled[invoice]) >= 5, 60)
        self.run_operator_commands()

    def verify(self) -> None:
        postgres = self.deployment.postgres
        wait_until("all jobs are done", lambda: postgres.sql("select count(*) from hookgate.jobs") == "0", 120)
        self.traffic.verify()

        audited = Counter(received.json()["id"] for received in self.audit.requests)
        assert set(audited.values()) == {1}, f"the added forward got duplicates: {audited.most_common(3)}"
        assert self.sent_before_audit is not None
        for invoice, count in self.traffic.acknowledged.items():
            # One event of each invoice may have been in flight when the forward was added.
            for number in range(self.sent_before_audit[invoice] + 1, count):
                assert f"evt_{invoice}_{number}" in audited, f"the added forward missed event {number} of {invoice}"

        assert postgres.sql("select count(*) from hookgate.dead") == "0"
        assert postgres.sql("select count(*) from hookgate.deliveries where data_key is null") == "0"
        # Retries would hide a body that only one of the releases can read.
        compressed = "select count(*) from hookgate.deliveries where hookgate.body_size(body, data_key) > length(body)"
        assert postgres.sql(compressed) == "0", "bodies were compressed, which the previous release can't read"
        assert not self.deployment.held()
        status = self.deployment.cli("status")
        assert status.returncode == 0, status.stdout + status.stderr

        # This also finds a background task whose SQL does not fit the schema.
        log = (postgres.folder / "log").read_text().splitlines()
        errors = [line for line in log if "ERROR:" in line and not EXPECTED_ERROR.search(line)]
        assert not errors, "Postgres logged errors:\n" + "\n".join(errors[:20])


def main(previous: Path, current: Path) -> None:
    traffic = Traffic()
    sealing_key = base64.b64encode(os.urandom(32)).decode()
    env = {"STRIPE_SECRET": SECRET, "BILLING_URL": traffic.app.url, "SEALING_KEY": sealing_key}
    deployment = Deployment(previous, CONFIG.replace("BANK_URL", traffic.bank.url), env)
    # A local intake log would let events overtake each other, and would hide any downtime from the senders.
    deployment.config = deployment.config.replace('log = "local"', 'log = "off"')

    with deployment, ThreadPoolExecutor(len(INVOICES) + 1) as pool:
        traffic.gateways = [deployment.gateway, deployment.start_gateway()]
        rollouts = Rollouts(deployment, traffic)
        senders = [pool.submit(traffic.run_webhooks, invoice) for invoice in INVOICES]
        senders.append(pool.submit(traffic.run_charges))
        try:
            rollouts.wait_for_traffic()
            rollouts.roll_out("upgrade", current, audited_events="*")
            rollouts.roll_out("rollback", previous, audited_events="invoice.*")
            rollouts.roll_out("second upgrade", current, audited_events="*")
        finally:
            traffic.stopping.set()
            for sender in senders:
                sender.result()
        rollouts.verify()
    print("The rolling upgrade and the rollback passed.")


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
