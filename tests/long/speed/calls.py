"""Makes the calls that `reads.txt` and `changes.txt` list, and finds the routes and commands that they leave out."""

import contextlib
import json
import re
import shlex
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from string import Template

from deployment import HERE, Deployment, call
from programs import Failure, environment, run

DEAD = """
select delivery from hookgate.dead
 where dismissed_at is null and reason = 'permanent'
   and subscription = (select u.id from hookgate.subscriptions u join hookgate.handlers h on h.id = u.handler
                        where h.name = 'app2')
 order by delivery limit 1
"""
# The query for each `$name` in a call. It runs before the clock starts.
VALUES = {
    "done": "select delivery from hookgate.attempts where outcome = 'ok' order by delivery limit 1",
    "dead": DEAD,
    "waiting": "select delivery from hookgate.jobs where state = 'ready' order by delivery limit 1",
    "lane": "select encode(lane, 'hex') from hookgate.jobs where failing_since is not null order by lane limit 1",
    "held": "select min(id) from hookgate.holds where decision is null",
    "refusal": "select id from hookgate.refusals limit 1",
    "replay": "select max(id) from hookgate.bulk_replays",
    "erasure": "select max(id) from hookgate.erasures",
    "legal_hold": "select max(id) from hookgate.legal_holds",
    "token": "select max(id) from hookgate.tenant_tokens",
    "yesterday": """select to_char(now() at time zone 'UTC' - interval '1 day', 'YYYY-MM-DD"T"HH24:00:00Z')""",
    "last_month": """select to_char(now() at time zone 'UTC' - interval '30 days', 'YYYY-MM-DD"T"00:00:00Z')""",
}


def listed(file: str) -> list[str]:
    return [line for line in (HERE / file).read_text().splitlines() if line and not line.startswith("#")]


@contextlib.contextmanager
def browser(deployment: Deployment) -> Iterator[Callable[[str], None]]:
    """Yields a function that opens a page of the dashboard, and returns once that is shown."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(["node", HERE / "browser.mjs"], **pipes, text=True) as process:

        def open_page(page: str) -> None:
            print(f"http://{deployment.operator}/#{page}", file=process.stdin, flush=True)
            if (failures := process.stdout.readline()) != "\n":
                raise Failure(failures or "the browser has exited")

        open_page("/audit")
        yield open_page


def prepare(line: str, deployment: Deployment, open_page: Callable[[str], None]) -> Callable[[], object]:
    """Returns a function that makes the call."""
    template = Template(line)
    values = {name: deployment.value(VALUES[name]) for name in template.get_identifiers() if name in VALUES}
    kind, _, rest = template.substitute(deployment.addresses | values).partition(" ")
    match kind:
        case "hookgate":
            return partial(deployment.run, *shlex.split(rest))
        case "page":
            return partial(open_page, rest)
        case method:
            path, _, body = rest.partition(" ")
            return partial(call, deployment.operator, method, path, body or ("{}" if method == "POST" else None))


def untimed_routes(hookgate: Path, lines: list[str]) -> list[str]:
    paths = json.loads(run([hookgate, "openapi"], HERE, environment()))["paths"]
    routes = [f"{method.upper()} {path}" for path, methods in paths.items() for method in methods]
    requests = [" ".join(line.partition("?")[0].split()[:2]) for line in lines]
    return [route for route in routes if not any(map(re.compile(re.sub(r"{\w+}", "[^/]+", route)).fullmatch, requests))]


def commands(hookgate: Path) -> Iterator[str]:
    """Every command and subcommand, except those that only group others."""

    def names(text: str) -> list[str]:
        return [name for name in re.findall(r"^  ([a-z][a-z-]*) +[A-Z]", text, re.MULTILINE) if name != "help"]

    for name in names(run([hookgate, "help", "--all"], HERE, environment()).partition("\nOptions:")[0]):
        text = run([hookgate, name, "--help"], HERE, environment())
        if f"{name} [OPTIONS] <COMMAND>" not in text:
            yield name
        yield from (f"{name} {inner}" for inner in names(text.partition("\nCommands:")[2].partition("\n\n")[0]))


def untimed_commands(hookgate: Path, lines: list[str]) -> list[str]:
    known = list(commands(hookgate))
    timed = set()
    for words in (line.split()[1:] for line in lines if line.startswith("hookgate ")):
        subcommand = " ".join(words[:2])
        timed.add(subcommand if subcommand in known else words[0])
    return [f"hookgate {command}" for command in known if command not in timed]
