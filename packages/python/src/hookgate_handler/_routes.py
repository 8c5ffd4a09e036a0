"""Finds an event's handler, and decodes the event for it."""

import inspect
import json
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, get_type_hints

from ._job import Job
from ._outcome import Permanent


class Route:
    def __init__(self, handler: Callable[..., Any]) -> None:
        self._handler = handler
        first = next(iter(inspect.signature(handler).parameters.values()))
        # Only this annotation is resolved, because others may name what is imported for type checkers alone.
        event = SimpleNamespace(__annotations__={"event": first.annotation})
        self._model = get_type_hints(event, getattr(inspect.unwrap(handler), "__globals__", {}))["event"]

    def __call__(self, job: Job, cx: object) -> Any:
        event = job.body if self._model is bytes else job.payload()
        if hasattr(self._model, "model_validate_json"):
            try:
                event = self._model.model_validate_json(event if isinstance(event, bytes) else json.dumps(event))
            except ValueError as error:
                raise Permanent(f"the event does not fit its model: {error}") from error
        return self._handler(event, cx)


class Routes:
    def __init__(self) -> None:
        self._routes: dict[str, Route] = {}

    def add(self, types: tuple[str, ...], handler: Callable[..., Any]) -> None:
        for pattern in types:
            if "*" in pattern[:-1]:
                raise ValueError(f'"{pattern}" would match nothing: * can stand only at the end')
            if pattern in self._routes:
                raise ValueError(f'"{pattern}" has a handler already')
            self._routes[pattern] = Route(handler)

    def find(self, kind: str) -> Route | None:
        if not self._routes:
            raise RuntimeError("the receiver has no handlers: import the module that defines them")
        prefixes = (f"{kind[:length]}*" for length in range(len(kind), -1, -1))
        return self._routes.get(kind) or next(filter(None, map(self._routes.get, prefixes)), None)
