"""Fails if there is a test that no workflow runs. It only reads the source. `run` starts this.

The workflows run `.ci/run` and every part of `.ci/long`, and `.ci/run` runs every suite of `tests/system/run`. So:

- The reason of an ignored Rust test must say who runs it: `system:`, `slow:`, `long PART:`, or `helper:` for a process
  that another test starts.
- Each folder in tests/system and tests/long must have a script or a `main.rs`, and one of those runners must call each.
"""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

LONG = ".ci/long"
SYSTEM = "tests/system/run"

IGNORE = re.compile(r"^[ \t]*#\[(?:cfg_attr\([^\]]*?,\s*)?ignore\b(?:\s*=\s*\"(?P<reason>[^\"]*))?", re.MULTILINE)
MARK = re.compile(r"(system|slow|helper|long [a-z-]+):")
FUNCTION_ON_NEXT_LINE = re.compile(r".*\n.*\bfn (\w+)\(")
# The source of the programs that `cargo test --workspace --tests` builds, and of those that `.ci/long` names.
SYSTEM_PROGRAMS = re.compile(r"(src|crates|tests/it|idempotency|providers(?!/fuzz))/")
LONG_PROGRAMS = re.compile(r"((crates/[^/]+|providers|idempotency)/)?tests/it/|tests/system/(engine|operations)/")
SUITE_FOLDER = re.compile(r"tests/(system|long)/[^/]+(?=/)|providers/fuzz(?=/)")
CASE_BRANCH = re.compile(r"^    ([a-z][a-z| -]*)\)(.*?);;", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True)
class Repository:
    """The text of the files that matter here, by their path, and which of them are executable."""

    files: dict[str, str]
    executables: set[str]

    def code(self, path: str) -> str:
        """A script or workflow without its comments and its usage text, because a mention there runs nothing."""
        text = re.sub(r"(?s)<<'TEXT'\n.*?\nTEXT\n", "\n", self.files[path])
        return re.sub(r"(?m)(^|\s)#\s.*", "", text)


@dataclass(frozen=True)
class IgnoredTest:
    path: str
    line: int
    mark: str | None
    name: str | None

    def __str__(self) -> str:
        return f"{self.path}:{self.line}"


def read_repository() -> Repository:
    """Files that are not committed yet count too."""
    names = subprocess.check_output(["git", "ls-files", "-z", "-co", "--exclude-standard"], text=True).split("\0")
    paths = [
        name
        for name in names
        if (name.endswith(".rs") or name.startswith((".ci/", ".github/", SYSTEM)) or SUITE_FOLDER.match(name))
        and Path(name).is_file()
    ]
    files = {path: Path(path).read_text(errors="replace") for path in paths}
    return Repository(files, {path for path in paths if os.access(path, os.X_OK)})


def check_workflows(repository: Repository) -> Iterator[str]:
    workflows = [repository.code(path) for path in repository.files if path.startswith(".github/workflows/")]
    if not any("pull_request:" in code and ".ci/run" in code for code in workflows):
        yield "no workflow runs .ci/run on pull requests"
    if not any("schedule:" in code and f"{LONG} --list" in code for code in workflows):
        yield f"no scheduled workflow takes its jobs from `{LONG} --list`"
    if not re.search(rf"\./x system|{SYSTEM}", repository.code(".ci/run")):
        yield ".ci/run does not run the system tests"


def branches(code: str, function: str) -> dict[str, str]:
    """The commands of each branch of the `case` in a shell function, with `$1` filled in."""
    body = code.partition(f"\n{function}() {{\n")[2].partition("\n}\n")[0]
    return {
        name: re.sub(r"\$1\b", name, commands.replace('"', ""))
        for names, commands in CASE_BRANCH.findall(body)
        for name in names.replace("|", " ").split()
    }


def check_list(repository: Repository, path: str, array: str, function: str) -> Iterator[str]:
    """A branch that is not listed never runs, and a listed name without a branch passes without running anything."""
    code = repository.code(path)
    listed = set(code.partition(f"\n{array}=(")[2].partition(")")[0].split())
    for name in sorted(listed ^ branches(code, function).keys()):
        yield f"{path}: `{name}` must be both in {array} and in the function `{function}`"


def check_suites(repository: Repository) -> Iterator[str]:
    long, system = repository.code(LONG), repository.code(SYSTEM)
    commands = "\n".join([repository.code(".ci/run"), long, system, *branches(system, "suite").values()])
    folders = {match[0] for path in repository.files if (match := SUITE_FOLDER.match(path))}
    for folder in sorted(folders):
        scripts = sorted(path for path in repository.executables if path.startswith(f"{folder}/"))
        for script in scripts:
            # `run install` only fetches what a suite needs.
            if not re.search(rf"{re.escape(script)}(?![\w./-]|\"? install\b)", commands):
                yield f"{script}: call it from {SYSTEM} or {LONG}"
        if f"{folder}/main.rs" in repository.files:
            if not re.search(rf"--test {re.escape(Path(folder).name)}(?![\w-])", commands):
                yield f"{folder}: run `cargo test --test {Path(folder).name}` from {SYSTEM} or {LONG}"
        elif not scripts:
            yield f"{folder}: add an executable script that runs these tests, and call it from {SYSTEM} or {LONG}"


def ignored_tests(repository: Repository) -> Iterator[IgnoredTest]:
    for path, text in repository.files.items():
        for attribute in IGNORE.finditer(text) if path.endswith(".rs") else []:
            mark = MARK.match(attribute["reason"] or "")
            function = FUNCTION_ON_NEXT_LINE.match(text, attribute.end())
            line = text.count("\n", 0, attribute.start()) + 1
            yield IgnoredTest(path, line, mark[1] if mark else None, function[1] if function else None)


def check_ignored_tests(repository: Repository) -> Iterator[str]:
    tests = list(ignored_tests(repository))
    selected = re.findall(r"marked '?(slow|long [a-z-]+)", repository.code(LONG))
    # The suite `rust` runs all ignored tests, except those whose names begin with one of these.
    skipped = tuple(test.name for test in tests if test.name and test.mark != "system")
    for test in tests:
        if test.mark is None:
            yield f"{test}: begin the reason with `system:`, `slow:`, `long PART:` or `helper:`"
        elif test.mark == "system":
            if not SYSTEM_PROGRAMS.match(test.path):
                yield f"{test}: {SYSTEM} does not run the ignored tests of this program"
            elif test.name and test.name.startswith(skipped):
                yield f"{test}: rename it, because {SYSTEM} skips it together with a test of a similar name"
        elif test.name is None:
            yield f"{test}: put the attribute directly above the function, where the runners look for its name"
        elif test.mark == "helper":
            if repository.files[test.path].count(test.name) < 2:
                yield f"{test}: no test in this file starts this helper"
        elif test.mark not in selected:
            yield f"{test}: no part of {LONG} selects the tests that are marked `{test.mark}:`"
        elif not LONG_PROGRAMS.match(test.path):
            yield f"{test}: {LONG} does not run the ignored tests of this program"


def problems(repository: Repository) -> list[str]:
    return [
        *check_workflows(repository),
        *check_list(repository, LONG, "PARTS", "run"),
        *check_list(repository, SYSTEM, "SUITES", "suite"),
        *check_suites(repository),
        *check_ignored_tests(repository),
    ]


if __name__ == "__main__":
    if found := problems(read_repository()):
        sys.exit("\n".join(["No workflow would run these tests:", *found]))
    print("a workflow runs every test")
