"""What every image must pass, whether `build` or the whole Dockerfile made it."""

import socket
import socketserver
import ssl
import struct
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from sandbox import Container, Postgres, eventually, expect, free_port, is_acknowledged

SECRET = "0123456789abcdef0123456789abcdef"
CONFIGURATION = """
[source.github]
provider = "github"
secrets = [{ env = "GITHUB_SECRET" }]
"""
# resolv.conf can't name a port, so the name server has a loopback address of its own.
NAME_SERVER = "127.0.80.53"


def check_content(root: Path, settings: Any) -> None:
    files = {str(path.relative_to(root)): path.stat() for path in root.rglob("*")}
    programs = [name for name, file in files.items() if (root / name).is_file() and file.st_mode & 0o111]
    programs = [name for name in programs if ".so" not in name]
    expect(programs == ["usr/local/bin/hookgate"], "hookgate is the only program", programs)
    expect(settings["User"] == "10001:10001", "the user is a number", settings["User"])
    writable = [name for name, file in files.items() if file.st_uid != 0 or file.st_mode & 0o022]
    expect(writable == ["var/lib/hookgate-intake"], "the user may write only to the intake log's folder", writable)
    authorities = ssl.create_default_context(cafile=root / "etc/ssl/certs/ca-certificates.crt").get_ca_certs()
    expect(len(authorities) > 100, "there are CA certificates")
    expect({"usr/share/doc/hookgate/LICENSE", "usr/share/doc/libc6/copyright"} <= files.keys(), "there are licences")


class Loopback(socketserver.DatagramRequestHandler):
    """Gives every name the address 127.0.0.1: https://www.rfc-editor.org/rfc/rfc1035#section-4.1"""

    def handle(self) -> None:
        query = self.rfile.read()
        question = query[12 : query.index(0, 12) + 5]
        wants_ipv4 = question.endswith(struct.pack(">HH", 1, 1))
        self.wfile.write(query[:2] + struct.pack(">5H", 0x8180, 1, wants_ipv4, 0, 0) + question)
        if wants_ipv4:
            self.wfile.write(struct.pack(">HHHIH", 0xC00C, 1, 1, 60, 4) + socket.inet_aton("127.0.0.1"))


@contextmanager
def name_server() -> Iterator[None]:
    with socketserver.UDPServer((NAME_SERVER, 53), Loopback) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield
        finally:
            server.shutdown()


def check_gateway(bare: Container, settings: Any, postgres: Postgres, work: Path) -> None:
    hookgate = settings["Entrypoint"]
    serve, health = hookgate + settings["Cmd"], settings["Healthcheck"]["Test"][1:]
    port = free_port()
    bare.env["HOOKGATE__SERVER__INGEST"] = f"127.0.0.1:{port}"
    bare.env["HOOKGATE__SERVER__OPERATOR"] = f"127.0.0.1:{free_port()}"
    for command in [serve, [*hookgate, "migrate"]]:
        code, output = bare.run(command)
        expect(code != 0 and "database.url" in output, f"`{command[-1]}` without a database asks for one", output)

    (work / "hookgate.toml").write_text(CONFIGURATION)
    (work / "resolv.conf").write_text(f"nameserver {NAME_SERVER}\n")
    intake = "/var/lib/hookgate-intake"
    url = postgres.create("gateway", "postgres.test")
    gateway = replace(
        bare,
        env=bare.env | {"GITHUB_SECRET": SECRET, "HOOKGATE__DATABASE__URL": url},
        files={"/etc/hookgate/hookgate.toml": work / "hookgate.toml", "/etc/resolv.conf": work / "resolv.conf"},
        volumes={intake: bare.root / intake[1:]},
    )
    with name_server():
        gateway.succeeds([*hookgate, "migrate"], "`migrate` finds its database through DNS")
        # Heroku and OpenShift choose the user themselves.
        replace(gateway, user="23456:0").succeeds([*hookgate, "migrate"], "a user without a name can run it too")
        expect(gateway.run(health)[0] == 1, "the health check fails while no gateway runs")
        with gateway.start(serve) as process:
            eventually(lambda: gateway.run(health)[0] == 0, "the health check passes", process.log)
            expect(is_acknowledged(port, SECRET, "first"), "an event is acknowledged", process.log())
            postgres.stop()
            expect(is_acknowledged(port, SECRET, "second"), "the intake log uses its volume by default", process.log())
            postgres.start()
            eventually(lambda: postgres.pushes("gateway") == 2, "both events are stored", process.log)
            gateway.succeeds([*hookgate, "deliveries", "list"], "commands reach the gateway")
            expect(process.terminate() == 0, "SIGTERM ends it with 0", process.log())

    bare.succeeds([*hookgate, "dev", "--demo", "--exit", "--database", postgres.create("demo")], "the demo runs")
