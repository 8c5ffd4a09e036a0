"""Checks the npm packages, and follows the README with them."""

import os
import re
import signal
from pathlib import Path

from newcomer import PATIENCE, Newcomer, expect, free_port, is_listening
from release import VERSION
from shell import ROOT

BOTH = "hookgate-*-npm-*.tgz"


def packages(user: Newcomer) -> None:
    user.runs_demo("npx", "--offline", "--yes", "--package", user.package(BOTH), "hookgate")

    install = ["npm", "install", "--offline", "--prefix", "."]
    launcher = user.folder / "node_modules/.bin/hookgate"
    user.run(*install, user.package(f"npm/hookgate-{VERSION}.tgz"))
    alone = user.attempt(launcher, "--version")
    expect(alone.returncode == 1 and "is not installed" in alone.stderr, f"the launcher alone says: {alone.stderr}")

    user.run(*install, user.package(f"npm/hookgate-*-{VERSION}.tgz"))
    user.runs_demo("npx", "--offline", "hookgate")
    gateway_stops_in_order(user, launcher)
    launcher_stands_in(user, launcher)


def gateway_stops_in_order(user: Newcomer, launcher: Path) -> None:
    """A terminal sends ctrl-C to the whole group, so the gateway gets it twice. It must not take that for two."""
    with user.running(launcher, "dev") as gateway:
        gateway.wait_until("the gateway", lambda: "operator  http" in gateway.output())
        os.killpg(gateway.process.pid, signal.SIGINT)
        expect(gateway.process.wait(PATIENCE) == 0, f"ctrl-C did not stop the gateway in order\n{gateway.output()}")


def launcher_stands_in(user: Newcomer, launcher: Path) -> None:
    """With a shell in place of the program."""
    [program] = user.folder.glob("node_modules/@hookgate/*/bin/hookgate")
    program.write_text('#!/bin/sh\neval "$1"\n')
    result = user.attempt(launcher, 'cat; echo "$2" >&2; exit 5', "a  $b", stdin="input")
    got = (result.stdout, result.stderr, result.returncode)
    expect(got == ("input", "a  $b\n", 5), f"the launcher changed input, arguments or the exit code: {got}")
    (user.folder / ".env").write_text("SECRET=read\n")
    expect(user.run(launcher, 'printf %s "$SECRET"', "--env-file", ".env") == "", "Node took --env-file for its own")
    expect(user.attempt(launcher, "kill -TERM $$").returncode == -signal.SIGTERM, "the launcher hid a signal")
    for name in ["INT", "TERM", "HUP"]:
        with user.running(launcher, f"trap 'exit 7' {name}; echo ready; while :; do sleep 0.1; done") as shell:
            shell.wait_until("the shell", shell.output)
            shell.process.send_signal(signal.Signals[f"SIG{name}"])
            expect(shell.process.wait(PATIENCE) == 7, f"the launcher did not pass SIG{name} on")


def readme(user: Newcomer) -> None:
    """A Stripe event fails, is found and is replayed. The blocks are those that the README shows."""
    port = free_port()
    page = (ROOT / "README.md").read_text(encoding="utf-8")
    section = page.split("## Receive your first webhook")[1].split("\n## ")[0].replace("3000", str(port))
    section = section.replace("127.0.0.1:8081", f"127.0.0.1:{user.operator_port}")
    blocks = re.findall(r"^```\w+\n(.*?)^```$", section, re.S | re.M)
    gateway_block, send, find, app_code, app_block, replay, output = blocks

    user.run("npm", "install", "--offline", "--global", user.package(BOTH))
    (user.folder / "app.mjs").write_text(app_code)
    # With a trap, the shell ends only after its command has.
    shell = ["bash", "-ec", 'trap : TERM; eval "$0"']
    with user.running(*shell, gateway_block) as gateway:
        gateway.wait_until("the gateway", lambda: "operator  http" in gateway.output())
        user.run(*shell, send)
        gateway.wait_until("the failure", lambda: "invoice.paid" in user.run(*shell, find))
        with user.running(*shell, app_block) as app:
            app.wait_until("the application", lambda: is_listening(port))
            user.run(*shell, replay)
            app.wait_until("the replay", lambda: output.strip() in app.output())
