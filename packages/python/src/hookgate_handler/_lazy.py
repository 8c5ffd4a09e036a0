"""A coroutine starts only when it is awaited, so a write without `await` would vanish with a mere warning."""

import inspect
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any


@contextmanager
def awaiting(tx: object, *methods: str) -> Iterator[None]:
    """Fails at its end if a call of one of these methods has not ended."""
    calls: list[Any] = []

    def call(method: Callable[..., object], /, *args: object, **kwargs: object) -> object:
        calls.append(made := method(*args, **kwargs))
        return made

    for name in methods:
        setattr(tx, name, partial(call, getattr(tx, name)))
    try:
        yield
    finally:
        for name in methods:
            delattr(tx, name)
    for made in filter(inspect.iscoroutine, calls):
        if inspect.getcoroutinestate(made) != inspect.CORO_CLOSED:
            raise RuntimeError(f"{made.__name__}() was not awaited, so it would write nothing")
