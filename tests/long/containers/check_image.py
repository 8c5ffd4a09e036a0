"""Runs the image that build_image.py made, with the image's own user, command and ports. `image` starts this."""

import json
import os
import signal
import ssl
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import sandbox
from checks import SECRET, check_content, check_gateway
from host import ROOT, main, run
from sandbox import PATIENCE, Container, Postgres, Process, eventually, expect, is_acknowledged, request

INGEST_PORT, OPERATOR_PORT = 8080, 8081
CONFIGURATION = """
[source.github]
provider = "github"
secrets = [{ env = "GITHUB_SECRET" }]

[[forward]]
name = "app"
from = "github"
to = "https://127.0.0.1:PORT/hooks"
secret = { env = "APP_SECRET" }
attempts = 1
concurrency = 1
"""
APP_SECRET = "whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="


class Application(ThreadingHTTPServer):
    """The forward's destination. It responds with `status`, but only while `may_respond` is set."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Route)
        self.status = 204
        self.may_respond = threading.Event()
        self.may_respond.set()
        self.events: list[str] = []
        self.keys: list[str] = []


class Route(BaseHTTPRequestHandler):
    server: Application

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        self.server.keys.append(self.headers["idempotency-key"])
        self.server.events.append(json.loads(body)["after"])
        self.server.may_respond.wait(PATIENCE)
        self.send_response(self.server.status)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        """Keeps the requests out of the output."""


@contextmanager
def application(certificate: Path) -> Iterator[Application]:
    """Serves HTTPS with a new self-signed certificate."""
    key = certificate.with_suffix(".key")
    run(
        *("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", key, "-out", certificate),
        *("-subj", "/CN=app", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"),
    )
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    with Application() as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever).start()
        try:
            yield server
        finally:
            server.shutdown()


def unpack(archive: Path, work: Path) -> tuple[Path, Any]:
    """Returns the image's file system and its settings."""
    root = work / "root"
    root.mkdir()
    run("tar", "--extract", "--file", archive, "--directory", work)
    [manifest] = json.loads((work / "manifest.json").read_bytes())
    for layer in manifest["Layers"]:
        run("tar", "--extract", "--numeric-owner", "--file", work / layer, "--directory", root)
    return root, json.loads((work / manifest["Config"]).read_bytes())["config"]


def check_origin(bare: Container, settings: Any) -> None:
    commit = run("git", "-C", ROOT, "rev-parse", "HEAD")[:12]
    code, version = bare.run([*settings["Entrypoint"], "--version"])
    expect(code == 0 and f"({commit})" in version, f"`--version` names the commit {commit}", version)
    licences = (bare.root / "usr/share/doc/hookgate/THIRD-PARTY-LICENSES.txt").read_text()
    crates = ["tokio", "ring", "tikv-jemalloc-sys"]
    expect(all(f"\n{crate} " in licences for crate in crates), "the crates' licences are there")


def check_replay(gateway: Container, settings: Any, app: Application, process: Process) -> None:
    def has_push(state: str) -> bool:
        code, output = gateway.run([*settings["Entrypoint"], "deliveries", "list", f"--state={state}"])
        return code == 0 and "push" in output

    expect(not is_acknowledged(INGEST_PORT, "another secret", "forged"), "a wrong signature is rejected")
    expect(is_acknowledged(INGEST_PORT, SECRET, "first"), "a signed webhook is acknowledged", process.log())
    eventually(lambda: app.events == ["first"], "it is forwarded over HTTPS, with a mounted certificate", process.log)
    eventually(lambda: has_push("done"), "it is done", process.log)

    app.status = 500
    expect(is_acknowledged(INGEST_PORT, SECRET, "failing"), "another is acknowledged", process.log())
    eventually(lambda: has_push("dead"), "it is dead, because the application fails", process.log)
    app.status = 204
    gateway.succeeds([*settings["Entrypoint"], "replay", "failing"], "`replay` accepts it")
    eventually(lambda: app.events == ["first", "failing", "failing"], "it is forwarded again", process.log)
    expect(app.keys[0] != app.keys[1] == app.keys[2], "the replay has the same idempotency key", app.keys)


def check_stop(settings: Any, app: Application, process: Process, events: list[str]) -> None:
    """Stops the gateway while it forwards the first of `events`, and the others wait."""
    app.may_respond.clear()
    acknowledged = [event for event in events if is_acknowledged(INGEST_PORT, SECRET, event)]
    expect(acknowledged == events, f"{len(events)} more are acknowledged", process.log())
    eventually(lambda: set(app.events) & set(events), "one of them is being forwarded", process.log)

    os.kill(process.pid, signal.Signals[settings["StopSignal"]])
    eventually(lambda: request(INGEST_PORT, "/", {}) == 0, "SIGTERM closes the public port", process.log)
    expect(process.bubblewrap.poll() is None, "the gateway waits for the application's response", process.log())
    app.may_respond.set()
    expect(process.wait() == 0, "it then exits with 0", process.log())


def check_forwarding(bare: Container, settings: Any, postgres: Postgres, work: Path) -> None:
    serve, health = settings["Entrypoint"] + settings["Cmd"], settings["Healthcheck"]["Test"][1:]
    exposed = set(settings["ExposedPorts"])
    expect(exposed == {f"{INGEST_PORT}/tcp", f"{OPERATOR_PORT}/tcp"}, "the default ports are exposed", exposed)
    configuration, certificate = work / "forward.toml", work / "app.pem"
    url = postgres.create("forwarding")
    gateway = replace(
        bare,
        env=bare.env | {"GITHUB_SECRET": SECRET, "APP_SECRET": APP_SECRET, "HOOKGATE__DATABASE__URL": url},
        files={"/etc/hookgate/hookgate.toml": configuration, "/etc/ssl/certs/app.pem": certificate},
    )
    events = [f"queued-{number}" for number in range(20)]

    with application(certificate) as app:
        configuration.write_text(CONFIGURATION.replace("PORT", str(app.server_port)))
        gateway.succeeds([*settings["Entrypoint"], "migrate"], "`migrate` succeeds")
        with gateway.start(serve) as process:
            eventually(lambda: gateway.run(health)[0] == 0, "the health check passes", process.log)
            check_replay(gateway, settings, app, process)
            check_stop(settings, app, process, events)
        expect(gateway.run(health)[0] == 1, "the health check fails after the stop")
        expect(not set(events) <= set(app.events), "events are left in the queue", app.events)

        with gateway.start(serve) as process:
            eventually(lambda: set(events) <= set(app.events), "the next container forwards them", process.log)
            expect(process.terminate() == 0, "SIGTERM ends it with 0", process.log())
        expect(all(app.events.count(event) == 1 for event in events), "each was forwarded once", app.events)


def check(archive: Path) -> None:
    sandbox.prepare()
    with tempfile.TemporaryDirectory(prefix="hookgate-image-") as folder, sandbox.postgres() as postgres:
        work = Path(folder)
        root, settings = unpack(archive, work)
        check_content(root, settings)
        env = dict(variable.split("=", 1) for variable in settings["Env"])
        bare = Container(root, settings["User"], settings["WorkingDir"], env)
        check_origin(bare, settings)
        check_forwarding(bare, settings, postgres, work)
        check_gateway(bare, settings, postgres, work)


if __name__ == "__main__":
    main(check, "check_image.py ARCHIVE")
