"""A running gateway that can make the things that commands refer to, such as a halted lane."""

import contextlib
import itertools
import json
import re
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from programs import environment, eventually, free_address, listed, request, run, running, wait_until_listening
from snippets import KEY

SECRET = "whsec_0123456789abcdef0123456789abcdef"


class App(BaseHTTPRequestHandler):
    """Answers `/422` with 422, and paths that name no status with 204."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(int(self.path[1:]) if self.path[1:].isdigit() else 204)
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        pass


class Gateway:
    def __init__(self, hookgate: Path, folder: Path, app: str) -> None:
        self.hookgate = hookgate
        self.folder = folder
        self.app = app
        self.ingest = free_address()
        self.operator = free_address()
        self.env = environment(
            SECRET=SECRET,
            SEALING_KEY=KEY,
            HOOKGATE__SERVER__INGEST=self.ingest,
            HOOKGATE__SERVER__OPERATOR=self.operator,
        )
        self.numbers = itertools.count(1)
        self.configure()

    def configure(self, extra: str = "") -> None:
        text = Path(__file__).with_name("gateway.toml").read_text() + extra
        (self.folder / "hookgate.toml").write_text(text.replace("APP", self.app))

    def run(self, *words: str) -> str:
        return run([self.hookgate, *words], self.folder, self.env)

    def send(self, source: str) -> str:
        """Sends an event with a new id and ordering key (`cus_1`, `cus_2`, …), and returns the id."""
        number = next(self.numbers)
        event = {"id": f"evt_{number}", "type": "invoice.paid", "data": {"object": {"id": f"cus_{number}"}}}
        (self.folder / "event.json").write_text(json.dumps(event))
        self.run("send", "stripe", "invoice.paid", "--source", source, "--data", "event.json", "--id", f"evt_{number}")
        return f"evt_{number}"

    @contextlib.contextmanager
    def new_in(self, path: str) -> Iterator[list[str]]:
        """After the body has run, waits for a new item in the API's list `path`. The yielded list then has its id."""

        def ids() -> set[str]:
            return {str(item["id"]) for item in listed(self.operator, path)}

        before = ids()
        found: list[str] = []
        yield found
        found.extend(eventually(f"a new item in /api/v1/{path}", lambda: ids() - before))

    def dead_delivery(self) -> str:
        with self.new_in("deliveries?source=stripe&state=dead") as found:
            self.send("stripe")
        return found[0]

    def pending_delivery(self) -> str:
        with self.new_in("held"):
            return self.send("payouts")

    def halted_lane(self) -> str:
        with self.new_in("lanes?state=halted") as found:
            self.send("shop")
        return found[0]

    def waiting_lane(self) -> str:
        with self.new_in("lanes?handler=payout") as found:
            self.pending_delivery()
        return found[0]

    def held_job(self) -> str:
        with self.new_in("held") as found:
            self.send("payouts")
        return found[0]

    def held_call(self, operation: str = "charge") -> str:
        headers = {"authorization": f"Bearer {SECRET}", "idempotency-key": f"order-{next(self.numbers)}"}
        with self.new_in("held") as found:
            request(self.ingest, f"/in/payments/{operation}", headers, "{}")
        return found[0]

    def held_command(self) -> str:
        return self.held_call("refund")

    def refusal(self) -> str:
        """A request that no secret verifies, so the gateway never releases it."""
        with self.new_in("refusals/kept") as found:
            self.run("send", "shop", "invoice.paid", "--tamper")
        return found[0]

    def legal_hold(self) -> str:
        with self.new_in("legal-holds") as found:
            self.run("legal-holds", "add", "--source", "payouts", "--reason", "a case")
        return found[0]

    def removed_handler(self) -> str:
        """A handler with a dead job, which no worker has any longer."""
        self.configure('[[forward]]\nname = "old"\nfrom = "stripe"\nto = "http://APP/422"\n')
        self.run("reload")
        self.dead_delivery()
        self.configure()
        self.run("reload")

        def is_unserved() -> bool:
            handlers = json.loads(self.run("handlers", "list", "--json"))["items"]
            return not any(handler["name"] == "old" and handler["live_workers"] for handler in handlers)

        # The worker may still list the handler for a moment after the reload.
        eventually("the worker to drop the handler", is_unserved)
        return "old"

    def announcement(self) -> str:
        self.configure('[retention]\nshort = "6d"\n')
        return str(re.findall(r"config confirm (\w+)", self.run("reload"))[0])


@contextlib.contextmanager
def gateway(hookgate: Path, folder: Path) -> Iterator[Gateway]:
    log = folder / "gateway.log"
    (folder / ".env").touch()
    with ThreadingHTTPServer(("127.0.0.1", 0), App) as app:
        threading.Thread(target=app.serve_forever, daemon=True).start()
        seeded = Gateway(hookgate, folder, f"127.0.0.1:{app.server_port}")
        with running([hookgate, "dev"], folder, seeded.env, log) as process:
            wait_until_listening(seeded.operator, process, log)
            seeded.dead_delivery()
            seeded.run("endpoints", "put", "shopify.acme", "--secret-env", "SECRET")
            yield seeded
        app.shutdown()
