"""Follows the steps that rotate a forward's secret, with each kind of receiver. No attempt may fail."""

import contextlib
import secrets
import sys
from collections.abc import Iterator
from pathlib import Path

from pages import ROOT, blocks
from programs import Command, Failure, environment, eventually, free_address, run, running, wait_until_listening
from tutorials import installed_packages

PAGE = ROOT / "docs/handle/http.md"
FORWARD = blocks(PAGE)[0].text
STEPS = {block.language: block.text for block in blocks(PAGE, "Rotate the secret")}
SOURCE = """
[source.stripe]
provider = "stripe"
secrets = [{ env = "STRIPE_SECRET" }]
"""

NODE_APPLICATION = f"""
import {{ createServer }} from 'node:http';
import {{ receiver }} from '@hookgate/handler';

{STEPS["js"]}
hooks.on('invoice.paid', (event) => console.log('handled', event.id));
createServer(hooks.express).listen(process.env.PORT, '127.0.0.1');
"""

LIBRARY_APPLICATION = """
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { Webhook } from 'standardwebhooks';

const secrets = [process.env.APP_SECRET, process.env.OLD_APP_SECRET].filter(Boolean);

function verifies(secret, body, headers) {
  try {
    new Webhook(secret).verify(body, headers);
    return true;
  } catch {
    return false;
  }
}

createServer(async (request, response) => {
  const body = await text(request);
  if (!secrets.some((secret) => verifies(secret, body, request.headers))) return response.writeHead(401).end();
  console.log('handled', JSON.parse(body).id);
  response.end();
}).listen(process.env.PORT, '127.0.0.1');
"""

PYTHON_APPLICATION = f"""
import os
from http.server import BaseHTTPRequestHandler, HTTPServer

from hookgate_handler import Receiver

{STEPS["python"]}
hooks.on("invoice.paid")(lambda event, cx: print("handled", event["id"], flush=True))

class Application(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        self.send_response(hooks.receive(self.headers, lambda: body).status)
        self.end_headers()

HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Application).serve_forever()
"""


class Deployment:
    """A gateway with the page's forward, which reads its secret from an env file, and the application behind it."""

    def __init__(self, hookgate: Path, folder: Path, application: Command) -> None:
        self.hookgate, self.folder, self.application_command = hookgate, folder, application
        self.application_address, self.operator = free_address(), free_address()
        self.application_log = folder / "application.log"
        self.env = environment(
            STRIPE_SECRET="whsec_example",
            HOOKGATE__SERVER__INGEST=free_address(),
            HOOKGATE__SERVER__OPERATOR=self.operator,
        )
        (folder / "hookgate.toml").write_text(FORWARD.replace("127.0.0.1:3000", self.application_address) + SOURCE)

    def write_forward_secret(self, secret: str) -> None:
        (self.folder / ".env").write_text(f"APP_SECRET={secret}\n")

    @contextlib.contextmanager
    def gateway(self) -> Iterator[None]:
        # `hookgate dev` would reload by itself when the file changes.
        command = [self.hookgate, "serve", "--env-file", ".env"]
        log = self.folder / "gateway.log"
        with running(command, self.folder, self.env, log) as process:
            wait_until_listening(self.operator, process, log)
            yield

    @contextlib.contextmanager
    def application(self, **variables: str) -> Iterator[None]:
        port = self.application_address.split(":")[1]
        env = environment(PORT=port, PYTHONPATH=f"{ROOT}/packages/python/src", PYTHONDONTWRITEBYTECODE="1", **variables)
        with running(self.application_command, self.folder, env, self.application_log) as process:
            wait_until_listening(self.application_address, process, self.application_log)
            yield

    def run(self, *words: str) -> str:
        return run([self.hookgate, *words], self.folder, self.env)

    def send(self, event_id: str) -> None:
        """Fails if the first attempt does."""
        self.run("send", "stripe", "invoice.paid", "--id", event_id, "--wait")

    def handled(self) -> list[str]:
        lines = self.application_log.read_text().splitlines()
        return [line.removeprefix("handled ") for line in lines if line.startswith("handled ")]


def rotate(deployment: Deployment) -> int:
    old, new = (f"whsec_{secrets.token_hex(24)}" for _ in range(2))
    deployment.write_forward_secret(old)
    with deployment.gateway():
        with deployment.application(APP_SECRET=new, OLD_APP_SECRET=old):
            deployment.send("evt_before_the_reload")
            deployment.run("pause", "--handler", "app")
            deployment.run("send", "stripe", "invoice.paid", "--id", "evt_queued")

            deployment.write_forward_secret(new)
            deployment.run(*STEPS["sh"].split()[1:])

        with deployment.application(APP_SECRET=new):
            deployment.run("resume", "--handler", "app")
            eventually("the queued event", lambda: "evt_queued" in deployment.handled())
            deployment.send("evt_after_the_reload")
            deployment.run("replay", "evt_before_the_reload", "--force")
            eventually("the replay", lambda: deployment.handled().count("evt_before_the_reload") == 2)

        rejected = deployment.run("deliveries", "list", "--status", "401")
        if "invoice.paid" in rejected:
            raise Failure(f"the application rejected a signature\n{rejected}")
    return len(deployment.handled())


def with_node(hookgate: Path, folder: Path) -> int:
    (folder / "node_modules").symlink_to(installed_packages("handlers"))
    (folder / "app.mjs").write_text(NODE_APPLICATION)
    return rotate(Deployment(hookgate, folder, ["node", "app.mjs"]))


def with_python(hookgate: Path, folder: Path) -> int:
    (folder / "app.py").write_text(PYTHON_APPLICATION)
    return rotate(Deployment(hookgate, folder, [sys.executable, "app.py"]))


def with_another_library(hookgate: Path, folder: Path) -> int:
    (folder / "node_modules").symlink_to(installed_packages())
    (folder / "app.mjs").write_text(LIBRARY_APPLICATION)
    return rotate(Deployment(hookgate, folder, ["node", "app.mjs"]))
