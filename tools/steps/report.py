"""Prints the time of each step, and the slowest tests in the steps' logs.

Usage: report.py FOLDER, which has the file `times` from measure.py, and a file NAME.log for each step.
"""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

SLOWEST_TESTS = 30

# How each test runner prints a test's time, and the seconds in its unit.
TEST_TIMES = [
    (re.compile(r"^test (?P<name>\S+) .*\.\.\. \w+ <(?P<time>[\d.]+)s>", re.MULTILINE), 1.0),  # Rust
    (re.compile(r"^(?P<time>[\d.]+)s call +(?P<name>.+)", re.MULTILINE), 1.0),  # pytest
    (re.compile(r"^ *[✔✖] (?P<name>.+) \((?P<time>[\d.]+)ms\)$", re.MULTILINE), 0.001),  # Node
    (re.compile(r"^ok +(?P<name>.+?) \((?P<time>[\d.]+) s\)", re.MULTILINE), 1.0),  # our own scripts
]


def clock(seconds: float) -> str:
    minutes, rest = divmod(round(seconds), 60)
    return f"{minutes:3}:{rest:02}"


def print_steps(times: Path) -> None:
    steps = sorted(map(json.loads, times.read_text().splitlines()), key=lambda step: step["began"])
    began = steps[0]["began"]
    ended = max(step["began"] + step["wall"] for step in steps)

    print(" start    wall     CPU  step")
    for step in steps:
        print(f"{clock(step['began'] - began)}  {clock(step['wall'])}  {clock(step['cpu'])}  {step['name']}")
    print(f"        {clock(ended - began)}  {clock(sum(step['cpu'] for step in steps))}  in total")


def test_times(log: Path) -> Iterator[tuple[float, str]]:
    text = log.read_text(errors="replace")
    for pattern, unit in TEST_TIMES:
        for test in pattern.finditer(text):
            yield float(test["time"]) * unit, f"{log.stem}: {test['name']}"


def print_slowest_tests(folder: Path) -> None:
    tests = {test for log in folder.glob("*.log") for test in test_times(log)}
    if tests:
        print("\n  wall  slowest tests")
    for seconds, name in sorted(tests, reverse=True)[:SLOWEST_TESTS]:
        print(f"{clock(seconds)}  {name}")


if __name__ == "__main__":
    print_steps(Path(sys.argv[1], "times"))
    print_slowest_tests(Path(sys.argv[1]))
