"""Checks what needs no running gateway: configuration, code, and the commands that the text mentions."""

import base64
import functools
import itertools
import re
import tomllib
from pathlib import Path

from pages import FENCE, ROOT, all_blocks, guides
from programs import Failure, at, environment, run

KEY = base64.b64encode(bytes(range(32))).decode()
# The providers of the sources that blocks refer to without defining them.
SOURCES = {"github": "github", "stripe": "stripe", "twilio": "twilio", "shop": "standard-webhooks"}


def value_of(variable: str) -> str:
    """A plausible value, chosen by how the variable's name ends."""
    values = {
        "DATABASE_URL": "postgres://hookgate@127.0.0.1/hookgate",
        "SEALING_KEY": KEY,
        "CHARGEBEE_WEBHOOK_SECRET": f"hookgate:{KEY}",
        "_URL": f"https://hooks.example.com/{variable.lower()}",
        "_SECRET": f"whsec_{KEY}",
    }
    return next((value for end, value in values.items() if variable.endswith(end)), "0123456789abcdef" * 2)


def check_toml(hookgate: Path, folder: Path) -> int:
    """`hookgate check` accepts each block without a warning, once its sources, variables and files exist."""
    certificate = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
    run([*certificate.split(), "-keyout", "key", "-out", "certificate"], folder, environment())

    def stand_in(reference: re.Match[str]) -> str:
        name = Path(reference[1]).name
        if name.endswith(".js"):
            recipe = ROOT / "examples/transforms" / name
            (folder / name).write_text(recipe.read_text() if recipe.exists() else "event => event")
            return f'file = "{name}"'
        if name == "github-app.pem":
            return f'file = "{ROOT}/providers/tests/keys/rsa_1.pem"'
        if "." in name:
            return 'file = "key"' if "key" in name else 'file = "certificate"'
        (folder / name).write_text(f"whsec_{name}_0123456789abcdef")
        return f'file = "{name}"'

    found = all_blocks("toml")
    for block in found:
        with at(block.place):
            settings = tomllib.loads(block.text)
            if "dependencies" in settings:
                check_dependencies(settings["dependencies"])
                continue
            # The files of the probe and the mock are no configuration.
            if settings.keys() & {"state", "client", "route"}:
                continue
            text = re.sub(r'file = "([^"]+)"', stand_in, block.text).replace("sha256:…", "sha256:" + "ab" * 32)
            for program in re.findall(r'command = \["(\./[^"]+)"', text):
                (folder / program).write_text("#!/bin/sh\n")
                (folder / program).chmod(0o755)
            used = {handler["from"] for handler in settings.get("forward", []) + settings.get("pull", [])}
            for name in sorted(used & SOURCES.keys() - settings.get("source", {}).keys()):
                text += f'[source.{name}]\nprovider = "{SOURCES[name]}"\nsecrets = [{{ env = "SOURCE_SECRET" }}]\n'
                text += 'public_url = "https://hooks.example.com"\n'
            (folder / "hookgate.toml").write_text(text)
            variables = {name: value_of(name) for name in re.findall(r'env = "(\w+)"', text)}
            printed = run([hookgate, "check"], folder, environment(**variables))
            if warning := re.search(r"^warning: .*", printed, re.MULTILINE):
                raise Failure(warning[0])
    return len(found)


def check_dependencies(dependencies: dict[str, str | dict[str, object]]) -> None:
    """A page's Cargo.toml names the versions that hookgate itself is built with."""
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    for name, dependency in dependencies.items():
        version = dependency if isinstance(dependency, str) else dependency.get("version")
        start = "" if version is None else f"{version}."
        if not any(package["name"] == name and package["version"].startswith(start) for package in locked):
            raise Failure(f"Cargo.lock has no {name} {version}")


def check_code(_hookgate: Path, folder: Path) -> int:
    """Scripts have valid syntax. tests/it/manual checks the Rust blocks."""
    javascript, python = all_blocks("js"), all_blocks("python")
    for block in javascript:
        (folder / "block.mjs").write_text(block.text)
        with at(block.place):
            run(["node", "--check", "block.mjs"], folder, environment())
    for block in python:
        try:
            compile(block.text, "block.py", "exec")
        except SyntaxError as error:
            raise Failure(f"{block.place}: {error}") from error
    return len(javascript) + len(python)


def check_inline_commands(hookgate: Path, folder: Path) -> int:
    """Commands such as `hookgate lanes list` in a sentence have only subcommands and flags that exist."""

    @functools.cache
    def flags_in_output(*arguments: str) -> list[str]:
        return re.findall(r"--[\w-]+", run([hookgate, *arguments], folder, environment()))

    mentions = {
        mention: page
        for page in guides()
        for mention in re.findall(r"`hookgate\s+([^`]+)`", FENCE.sub("", page.read_text()))
    }
    for mention, page in mentions.items():
        with at(f"{page.relative_to(ROOT)}: hookgate {mention}"):
            words = mention.split()
            command = list(itertools.takewhile(lambda word: re.fullmatch(r"[a-z][\w.-]*", word), words))
            if command[:1] == ["help"]:
                run([hookgate, *words], folder, environment())
                continue
            # The short help leaves out the global options.
            asking = [*command, "--help"] if command else ["help", "--all"]
            known = flags_in_output(*asking)
            if unknown := [word for word in words if word.startswith("--") and word not in known]:
                raise Failure(f"there is no flag {unknown[0]}")
    return len(mentions)
