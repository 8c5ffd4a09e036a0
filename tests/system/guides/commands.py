"""Runs each `hookgate` command in the `sh` blocks outside the tutorials against a gateway. Each must succeed."""

import re
import shlex
import tempfile
from collections.abc import Callable
from pathlib import Path

import seeded
from pages import all_blocks
from programs import PATIENCE, Failure, at, eventually, free_address, request, run, running, wait_until_listening
from seeded import Gateway
from tutorials import FOLLOWED

# Makes what a word in capitals stands for. The first entry whose words all occur in the command applies.
PLACEHOLDERS: dict[str, Callable[[Gateway], str]] = {
    "held confirm ID": Gateway.held_call,
    "held ID": Gateway.held_job,
    "refusals ID": Gateway.refusal,
    "legal-holds ID": Gateway.legal_hold,
    "jobs ID": Gateway.pending_delivery,
    "ID": Gateway.dead_delivery,
    "pause LANE": Gateway.waiting_lane,
    "LANE": Gateway.halted_lane,
    "OLD": Gateway.removed_handler,
    "NEW": lambda _: "analytics",
    "GAP": lambda _: "1",
    "CODE": Gateway.announcement,
    "SHOPIFY_SECRET": lambda _: "SECRET",
    "STRIPE_SECRET": lambda _: "SECRET",
    "APP_SECRET": lambda _: "SECRET",
}


def filled_in(word: str, words: list[str], gateway: Gateway) -> str:
    if word.isupper() and word[0].isalpha():
        for pattern, make in PLACEHOLDERS.items():
            if pattern.split()[-1] == word and set(pattern.split()) <= set(words):
                return make(gateway)
        raise Failure(f"add {word} to PLACEHOLDERS in tests/system/guides/commands.py")
    # Whatever host a page names, the command goes to the test's own servers.
    host = gateway.operator if words[words.index(word) - 1] == "--api" else gateway.app
    return re.sub(r"^https?://[^/]+", f"http://{host}", word)


def run_one(words: list[str], gateway: Gateway) -> None:
    command = [str(gateway.hookgate), *(filled_in(word, words, gateway) for word in words)]
    folder = gateway.folder
    log = folder / "command.log"
    log.write_text("")
    # A command that opens the database uses the running gateway's, as a second machine would.
    operator = free_address()
    second_machine = gateway.env | {
        "HOOKGATE__DATABASE__URL": f"postgres://hookgate@localhost/hookgate?host={folder}/hookgate-data/socket",
        "HOOKGATE__SERVER__INGEST": free_address(),
        "HOOKGATE__SERVER__OPERATOR": operator,
    }
    match words:
        case ["serve" | "dev", *_]:
            with running(command, folder, second_machine, log) as process:
                wait_until_listening(operator, process, log)
        case ["init", *_] if "--register" in words:
            # The gateway's API takes the provider's place, and refuses. A wrong command line would exit with 2.
            tokens = gateway.env | {"STRIPE_API_KEY": "sk_test_example", "GITHUB_TOKEN": "example"}
            command += ["--api-url", f"http://{gateway.operator}"]
            run(command, Path(tempfile.mkdtemp(dir=folder)), tokens, codes=[1])
        case ["init", *_]:
            run(command, Path(tempfile.mkdtemp(dir=folder)), gateway.env)
        case ["restore", *flags, file]:
            empty = Path(tempfile.mkdtemp(dir=folder))
            empty.chmod(0o755)
            run([str(gateway.hookgate), "restore", *flags, str(folder / file)], empty, gateway.env)
        case ["migrate" | "rewrap", *_]:
            run(command, folder, second_machine)
        case ["listen", *_] if "--id" in words:
            run(command, folder, gateway.env)
        case ["send", *_] if "--wait" in words:
            # One of this gateway's handlers for Stripe always fails.
            if len(run(command, folder, gateway.env, codes=[0, 1]).splitlines()) < 2:
                raise Failure("`hookgate send --wait` printed no result")
        case ["erase", "--key", *_] if "--plan" not in words:
            # The key remains in a delivery whose job is unfinished, and the command must then say so.
            if "Erasure" not in run(command, folder, gateway.env, codes=[0, 1]):
                raise Failure("`hookgate erase` printed no result")
        case ["tail" | "listen", *_]:
            with running(command, folder, gateway.env, log) as process:
                eventually(
                    "it to print an event",
                    lambda: process.poll() is not None or (gateway.send("stripe") and "invoice" in log.read_text()),
                )
                if process.poll() is not None:
                    raise Failure(f"`hookgate {words[0]}` ended\n{log.read_text()}")
        case ["sources", "pair", source, "--wait"]:
            with running(command, folder, gateway.env, log) as process:
                handshake = {"x-hook-secret": "a" * 32}
                eventually("the pairing", lambda: request(gateway.ingest, f"/in/{source}", handshake, ""))
                if process.wait(PATIENCE) != 0:
                    raise Failure(log.read_text())
        case ["explain", *_]:
            (folder / "captured.http").write_text("POST /in/stripe HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}")
            if "would be rejected" not in run(command, folder, gateway.env, codes=[1]):
                raise Failure("`hookgate explain` gave no verdict")
        case ["archive", "restore" | "adopt", *_] | ["intake", "retry" | "discard", *_]:
            # This gateway has no bucket, and refuses. A wrong command line would exit with 2.
            run(command, folder, gateway.env, codes=[1])
        case ["backfill", *_]:
            # This gateway has no such forward. A wrong command line would exit with 2.
            run(command, folder, gateway.env, codes=[5])
        case ["repair", "missing", *_]:
            run(command, folder, gateway.env, codes=[5])
        case ["repair", source, *_] if source not in ("list", "dismiss"):
            # This gateway has no provider to ask, and refuses. A wrong command line would exit with 2.
            run(command, folder, gateway.env, codes=[1])
        case ["breakers", "close", name]:
            # A breaker is stored only once it has been used.
            gateway.run("breakers", "open", name, "--for", "30m")
            run(command, folder, gateway.env)
        case ["breakers", "open", name, *_]:
            run(command, folder, gateway.env)
            # Later commands need this handler's jobs to run.
            gateway.run("breakers", "close", name)
        case ["incidents", "test"]:
            if "No handler subscribes to alerts" not in run(command, folder, gateway.env, codes=[1]):
                raise Failure("`hookgate incidents test` did not say that this gateway has no alert forward")
        case ["status", *_]:
            if "dead" not in run(command, folder, gateway.env, codes=[1]):
                raise Failure("`hookgate status` did not report the dead jobs")
        case _:
            run(command, folder, gateway.env)


def expanded(line: str, gateway: Gateway) -> str:
    """Replaces `$(hookgate held list …)` with what it prints, after giving it two commands to list."""

    def output(found: re.Match[str]) -> str:
        for _ in range(2):
            gateway.held_command()
        return gateway.run(*shlex.split(found[1]))

    return re.sub(r"\$\(hookgate (held list [^)]*)\)", output, line)


def run_all(hookgate: Path, folder: Path) -> int:
    lines = [
        (block.place, line)
        for block in all_blocks("sh")
        for line in block.text.splitlines()
        if line.startswith("hookgate ") and block not in FOLLOWED
    ]
    with seeded.gateway(hookgate, folder) as gateway:
        for place, line in lines:
            with at(f"{place}: {line}"):
                run_one(shlex.split(expanded(line, gateway), comments=True)[1:], gateway)
    return len(lines)
