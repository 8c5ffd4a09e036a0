"""Describes an error for the gateway, which shows the text in its dashboard and in `deliveries show`."""

import os
import sysconfig
import traceback
from dataclasses import dataclass

MAX_LINE_LENGTH = 500
MAX_CAUSES = 5
MAX_FRAMES = 10
MAX_FINISHED_STEPS = 20
PACKAGE_FOLDER = os.path.dirname(__file__) + os.sep
STDLIB_FOLDER = sysconfig.get_path("stdlib")


@dataclass(frozen=True)
class Failure:
    """Where a handler failed."""

    delivery: str | None
    """The id for `hookgate deliveries show`."""
    key: str
    """The job's idempotency key."""
    type: str
    """The event type."""
    step: str | None
    """The step or transaction that failed, unless the error came from the code between them."""
    finished_steps: tuple[str, ...]


def causes_of(error: BaseException) -> list[BaseException]:
    """The error and its causes, with the root cause first.

    An exception that was merely being handled is no cause, because it is often an expected one, such as a cache miss.
    """
    chain = [error]
    while len(chain) < MAX_CAUSES:
        outer = chain[0]
        cause = outer.exceptions[0] if isinstance(outer, BaseExceptionGroup) else outer.__cause__
        if not isinstance(cause, Exception) or cause in chain:
            break
        chain.insert(0, cause)
    return chain


def describe_failure(error: BaseException, failure: Failure | None) -> str:
    chain = causes_of(error)
    # Postgres' detail quotes the row, which would keep equal failures from being grouped.
    summary, _, detail = _summary(chain[0]).partition("\nDETAIL:")
    lines = [summary]

    if failure and failure.step is not None:
        lines.append(f"Failed step: {failure.step}")
    if failure and failure.finished_steps:
        omitted = "..., " if len(failure.finished_steps) > MAX_FINISHED_STEPS else ""
        lines.append(f"Finished steps: {omitted}{', '.join(failure.finished_steps[-MAX_FINISHED_STEPS:])}")
    if detail:
        lines.append(f"Detail: {detail}")
    lines += [f"Raised as: {_summary(wrapper)}" for wrapper in chain[1:]]

    lines = [_one_line(line) for line in lines]
    if frames := _frames(chain):
        lines += ["Stack:", *(f"  {_one_line(frame)}" for frame in frames)]
    return "\n".join(lines)


def is_library_file(file: str) -> bool:
    return f"-packages{os.sep}" in file or file.startswith(STDLIB_FOLDER)


def _summary(error: BaseException) -> str:
    return f"{type(error).__name__}: {error}"


def _one_line(text: str) -> str:
    return " ".join(text.split())[:MAX_LINE_LENGTH]


def _frames(chain: list[BaseException]) -> list[str]:
    """Innermost first. If there are too many, those of libraries make room for the application's."""
    is_library: dict[str, bool] = {}
    for error in chain:
        for frame, line in reversed(list(traceback.walk_tb(error.__traceback__))):
            file = frame.f_code.co_filename
            if not file.startswith(PACKAGE_FOLDER) and not file.endswith("contextlib.py"):
                text = f"at {frame.f_code.co_name} ({file}:{line})"
                is_library[text] = is_library_file(file)

    frames = list(is_library)
    if len(frames) > MAX_FRAMES:
        frames = frames[:3] + [frame for frame in frames[3:-1] if not is_library[frame]] + frames[-1:]
    return frames[:MAX_FRAMES]
