"""A deployment that follows the production guide, and the means to observe it as an on-call engineer would."""

import hashlib
import hmac
import http.client
import json
import os
import re
import socket
import subprocess
import tempfile
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Self
from urllib.parse import urlsplit

from postgres import WITHOUT_FSYNC, Postgres

PRODUCTION_GUIDE = Path(__file__).resolve().parents[3] / "docs/deploy/production.md"
TOKEN = "the-token-of-the-on-call-engineer"
# Only a failing scenario should wait this long, even on a busy machine.
TIMEOUT_SECONDS = 180
# The commands that the guide runs before each `serve`.
PREPARATIONS = ("check", "migrate")

# What the guide's checklist adds to its first example, and one source with a handler.
CHECKLIST = f"""
[intake]
log = "local"

[[operator.token]]
name = "on-call"
role = "admin"
secret = "sha256:{hashlib.sha256(TOKEN.encode()).hexdigest()}"

[source.github]
provider = "github"
secrets = [{{ env = "GITHUB_SECRET" }}]

[[forward]]
name = "app"
from = "github"
to = {{ env = "APP_URL" }}
sign = "none"

[[forward]]
name = "alerts"
from = "hookgate"
to = {{ env = "ALERTS_URL" }}
sign = "none"
"""


@dataclass
class Request:
    path: str
    headers: dict[str, str]
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)


@dataclass
class Response:
    status: int
    body: bytes = b""

    def json(self) -> Any:
        return json.loads(self.body)


def free_port() -> int:
    """Reserves a port until the process exits, so that no parallel scenario gets it while its server is stopped."""
    reservation = socket.socket()
    # Linux lets a server with this option listen on the port, because the reservation itself does not listen.
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    port = reservation.getsockname()[1]
    reservation.detach()
    return port


def request(method: str, url: str, headers: dict[str, str] | None = None, body: bytes | None = None) -> Response:
    parts = urlsplit(url)
    connection = http.client.HTTPConnection(parts.netloc, timeout=60)
    try:
        connection.request(method, f"{parts.path}?{parts.query}".rstrip("?"), body, headers or {})
        response = connection.getresponse()
        return Response(response.status, response.read())
    finally:
        connection.close()


def wait_until(what: str, predicate: Callable[[], Any], seconds: float = TIMEOUT_SECONDS) -> Any:
    """Polls until `predicate` returns a true value, and returns that. An unavailable gateway counts as false."""
    began = time.monotonic()
    last_error = None
    while (waited := time.monotonic() - began) < seconds:
        try:
            if result := predicate():
                return result
        except ConnectionError as error:
            last_error = error
        # Back off, because polls take processor time from the gateway.
        time.sleep(min(0.1 + waited / 4, 2))
    raise AssertionError(f"timed out waiting until {what}") from last_error


def report(name: str, began: float, details: str = "") -> None:
    """Prints the line of a test that has passed. `began` is from `time.monotonic`."""
    line = f"ok {name} ({time.monotonic() - began:.0f} s)"
    # One write, because scenarios run in parallel.
    print(f"{line}: {details}\n" if details else f"{line}\n", end="")


@contextmanager
def migrated_cluster(binary: str | Path) -> Iterator[Path]:
    """Yields a data directory that deployments can copy, which costs far less than `initdb` and the migrations."""
    with tempfile.TemporaryDirectory(prefix="scenario-") as name:
        folder = Path(name)
        folder.chmod(0o755)
        postgres = Postgres(folder / "postgres", free_port())
        postgres.configure(WITHOUT_FSYNC)
        (folder / "hookgate.toml").write_text('[database]\nurl = { env = "DATABASE_URL" }\n')
        try:
            postgres.start()
            postgres.run("createdb", "hookgate")
            command, env = [Path(binary).absolute(), "migrate"], {"DATABASE_URL": postgres.url}
            subprocess.run(command, cwd=folder, env=env, stdout=subprocess.DEVNULL, check=True)
        finally:
            postgres.stop()
        yield postgres.data


class Receiver:
    """An HTTP server that records requests. It responds with `status`, unless a subclass overrides `respond`."""

    def __init__(self) -> None:
        self.status = 200
        self.requests: list[Request] = []
        self.port = free_port()
        self.start()
        self.url = f"http://127.0.0.1:{self.port}"

    def respond(self, _: Request) -> Response:
        return Response(self.status, b"{}")

    def start(self) -> None:
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            def handle(self) -> None:
                # A scenario may kill the gateway in the middle of a request.
                with suppress(ConnectionError):
                    super().handle()

            def do_POST(self) -> None:
                headers = {name.lower(): value for name, value in self.headers.items()}
                length = int(headers.get("content-length", 0))
                received = Request(self.path, headers, self.rfile.read(length))
                if len(received.body) < length:
                    raise ConnectionAbortedError
                response = receiver.respond(received)
                receiver.requests.append(received)

                self.send_response(response.status)
                self.send_header("content-type", "application/json")
                self.send_header("content-length", str(len(response.body)))
                self.end_headers()
                self.wfile.write(response.body)

            do_GET = do_POST

            def log_message(self, *_: Any) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", self.port), Handler)
        # With Python's backlog of five, a burst could cause connection errors, which count as an outage.
        self.server.socket.listen(128)
        threading.Thread(target=self.server.serve_forever, args=(0.1,), daemon=True).start()

    def stop(self) -> None:
        self.server.shutdown()
        self.server.server_close()


class Gateway:
    """A `hookgate serve` process. `PROXY_ADDRESS` in its configuration stands for a free port of its own."""

    def __init__(
        self, binary: Path, folder: Path, config: str, env: dict[str, str], preparations: Sequence[str] = PREPARATIONS
    ) -> None:
        ingest, operator, proxy = (f"127.0.0.1:{free_port()}" for _ in range(3))
        self.ingest_url = f"http://{ingest}"
        self.operator_url = f"http://{operator}"
        self.proxy_url = f"http://{proxy}"
        self.folder = folder
        self.log = folder / "log"

        (folder / "hookgate.toml").write_text(config.replace("PROXY_ADDRESS", proxy))
        env = {**env, "HOOKGATE__SERVER__INGEST": ingest, "HOOKGATE__SERVER__OPERATOR": operator}
        with self.log.open("w") as log:
            options = {"cwd": folder, "env": env, "stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            for command in preparations:
                assert subprocess.run([binary, command], **options).returncode == 0, self.log.read_text()
            self.process = subprocess.Popen([binary, "serve"], **options)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(TIMEOUT_SECONDS)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class Deployment:
    """Postgres, a gateway, an application and a receiver of alerts. Use it in a `with` statement."""

    def __init__(self, binary: str | Path, extra_config: str = "", extra_env: dict[str, str] | None = None) -> None:
        self.binary = Path(binary).absolute()
        self.app = Receiver()
        self.alerts = Receiver()
        self.gateways: list[Gateway] = []
        # A result of `migrated_cluster`, if the database should start as a copy of it.
        self.template: Path | None = None
        self.preparations: Sequence[str] = PREPARATIONS

        example = re.findall(r"```toml\n(.*?)```", PRODUCTION_GUIDE.read_text(), re.DOTALL)[0]
        self.config = example + CHECKLIST + extra_config
        self.env = {
            "PATH": os.environ["PATH"],
            "GITHUB_SECRET": "the-first-secret-of-the-source",
            "APP_URL": self.app.url,
            "ALERTS_URL": self.alerts.url,
            **(extra_env or {}),
        }

    def __enter__(self) -> Self:
        with ExitStack() as cleanup:
            self.folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="scenario-")))
            self.folder.chmod(0o755)

            self.postgres = Postgres(self.folder / "postgres", free_port(), self.template)
            self.postgres.configure(WITHOUT_FSYNC)
            cleanup.callback(self.postgres.stop, "immediate")
            self.postgres.start()
            if not self.template:
                self.postgres.run("createdb", "hookgate")
            self.env["DATABASE_URL"] = self.postgres.url

            cleanup.push(self.kill_gateways)
            self.start_gateway()
            self.cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *exception: Any) -> None:
        self.cleanup.__exit__(*exception)

    def kill_gateways(self, failure: type[BaseException] | None, *_: Any) -> None:
        for gateway in self.gateways:
            gateway.kill()
        if failure and self.gateways:
            print("The end of the gateway's log:", *self.gateway.log.read_text().splitlines()[-15:], sep="\n")

    def start_gateway(self) -> Gateway:
        """Starts a gateway with the current `config` and `env`, which gets all further requests."""
        folder = Path(tempfile.mkdtemp(dir=self.folder))
        self.gateway = Gateway(self.binary, folder, self.config, self.env, self.preparations)
        self.gateways.append(self.gateway)
        wait_until("the gateway has started", lambda: self.api("/held"))
        return self.gateway

    def deploy(self) -> None:
        """Replaces the gateway without downtime."""
        previous = self.gateway
        self.start_gateway()
        previous.stop()

    def send(self, secret: str | None = None, source: str = "github", event_id: str | None = None) -> Response:
        """Sends a webhook as GitHub does."""
        event_id = event_id or str(uuid.uuid4())
        body = json.dumps({"id": event_id}).encode()
        signature = hmac.new((secret or self.env["GITHUB_SECRET"]).encode(), body, "sha256").hexdigest()
        headers = {
            "content-type": "application/json",
            "x-github-event": "push",
            "x-github-delivery": event_id,
            "x-hub-signature-256": f"sha256={signature}",
        }
        return request("POST", f"{self.gateway.ingest_url}/in/{source}", headers, body)

    def cli(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [self.binary, *arguments, "--api", self.gateway.operator_url]
        env = {"HOOKGATE_TOKEN": TOKEN}
        return subprocess.run(
            command, cwd=self.folder, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120
        )

    def api(self, path: str, body: Any = None) -> Any:
        headers = {"authorization": f"Bearer {TOKEN}", "content-type": "application/json"}
        method, data = ("GET", None) if body is None else ("POST", json.dumps(body).encode())
        response = request(method, f"{self.gateway.operator_url}/api/v1{path}", headers, data)
        if response.status >= 500:
            raise ConnectionError(f"{path}: {response}")
        assert response.status < 300, f"{path}: {response}"
        return response.json()

    def held(self) -> list[Any]:
        return self.api("/held?state=waiting")["items"]
