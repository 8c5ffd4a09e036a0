"""Runs programs, and waits for conditions."""

import contextlib
import http.client
import itertools
import json
import os
import random
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

Command = Sequence[str | Path]
# Only a failing test should wait this long, even on a busy machine.
PATIENCE = 120
# `hookgate probe` restarts an application many times, which takes more than a minute on a busy machine.
COMMAND_TIMEOUT = 240
# Below the range for outgoing connections, one of which could take a port between its choice and its use.
PORTS = itertools.count(random.randrange(20_000, 30_000))


class Failure(Exception):
    """A page does not work as it is written."""


def report(name: str, began: float, details: str = "") -> None:
    """Prints the line of a test that has passed. `began` is from `time.monotonic`."""
    line = f"ok {name} ({time.monotonic() - began:.0f} s)"
    # One write, because tests run in parallel.
    print(f"{line}: {details}\n" if details else f"{line}\n", end="", flush=True)


def environment(**variables: str) -> dict[str, str]:
    """An environment without the developer's own settings for hookgate, Postgres or proxies."""
    kept = ("PATH", "HOME", "LANG", "HOOKGATE_PG_BIN")
    return {name: os.environ[name] for name in kept if name in os.environ} | variables


def free_address() -> str:
    while True:
        # Bind without listening. A process that another thread is starting can briefly inherit this socket, and a
        # listening one would then block the port.
        with contextlib.suppress(OSError), socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind(("127.0.0.1", next(PORTS)))
            return f"127.0.0.1:{probe.getsockname()[1]}"


def run(command: Command, folder: Path, env: Mapping[str, str], codes: Sequence[int] = (0,)) -> str:
    """Returns the standard output. Fails if the exit code is not one of `codes`."""
    done = subprocess.run(
        command, cwd=folder, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=COMMAND_TIMEOUT
    )
    if done.returncode not in codes:
        raise Failure(f"`{' '.join(map(str, command))}` exited with {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


@contextlib.contextmanager
def running(command: Command, folder: Path, env: Mapping[str, str], log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a program in the background, with its output appended to `log`."""
    with log.open("ab") as output:
        process = subprocess.Popen(command, cwd=folder, env=env, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
    try:
        yield process
    finally:
        process.send_signal(signal.SIGTERM)
        process.wait(PATIENCE)


@contextlib.contextmanager
def at(place: str) -> Iterator[None]:
    """Adds the page and line to a failure."""
    try:
        yield
    except (Failure, subprocess.TimeoutExpired) as failure:
        raise Failure(f"{place}: {failure}") from failure


def eventually[T](what: str, look: Callable[[], T | None], seconds: int = PATIENCE, pause: float = 0) -> T:
    """Without a `pause`, this backs off, because polls take processor time from what they wait for."""
    began = time.monotonic()
    while not (found := look()):
        waited = time.monotonic() - began
        if waited > seconds:
            raise Failure(f"timed out waiting for {what}")
        time.sleep(pause or min(0.1 + waited / 8, 1))
    return found


def request(address: str, path: str, headers: Mapping[str, str] | None = None, body: str | None = None) -> bytes | None:
    """Sends a GET, or a POST if there is a body. Returns the body of a 2xx response."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=PATIENCE)) as connection:
        try:
            connection.request("GET" if body is None else "POST", path, body, dict(headers or {}))
            response = connection.getresponse()
        except ConnectionError:
            return None
        return response.read() or b"{}" if response.status // 100 == 2 else None


def listed(operator: str, path: str) -> list[dict[str, Any]]:
    """The first page of a list in the admin API."""
    page = request(operator, f"/api/v1/{path}")
    if page is None:
        raise Failure(f"GET /api/v1/{path} failed")
    return list(json.loads(page)["items"])


def wait_until_listening(address: str, process: subprocess.Popen[bytes], log: Path, seconds: int = PATIENCE) -> None:
    def listens() -> bool:
        if process.poll() is not None:
            raise Failure(f"the program exited with {process.returncode}\n{log.read_text()}")
        host, port = address.split(":")
        with socket.socket() as connection:
            return connection.connect_ex((host, int(port))) == 0

    eventually(f"a program to listen on {address}", listens, seconds)
