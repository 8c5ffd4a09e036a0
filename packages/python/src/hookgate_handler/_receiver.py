"""Gives each job to its handler, from whichever framework it comes."""

import asyncio
import inspect
import json
import threading
import time
from collections.abc import Awaitable, Callable, Generator, Iterator, Mapping, Sequence
from typing import Any, Generic, TypeVar
from urllib.parse import quote
from uuid import uuid4

from ._attempt import Attempt
from ._context import AsyncContext, Context
from ._crypto import Verifier, derived
from ._guards import FOREVER, AsyncStore, Guards, Rule, Store, Tx, apply, apply_async, needed
from ._job import Job, jobs_of
from ._outcome import Answer, Permanent, answer, answer_to, check_returned, log, logging_errors
from ._pull import Worker
from ._routes import Routes

Handler = TypeVar("Handler", bound=Callable[[Any, Any], object])
Secret = str | Sequence[str | None] | None
Headers = Mapping[str, str]

UNHANDLED = "skipped: no handler takes this type"
UNNOTED = "a failure was not noted in hookgate_guards, so a replay may take its job for done"
UNSWEPT = "expired rows of hookgate_guards were not deleted"
MISMATCH = "an AsyncReceiver takes asynchronous handlers and stores, and a Receiver takes the others"


class Pending:
    """A coroutine would be true in an `if` that lacks its `await`."""

    def __init__(self, result: Awaitable[bool]) -> None:
        self._result = result

    def __await__(self) -> Generator[Any, None, bool]:
        return self._result.__await__()

    def __bool__(self) -> bool:
        raise TypeError("once() needs an `await`")


class Base:
    def __init__(self, secret: Secret, store: Store[Any] | AsyncStore[Any] | None, keep_days: float) -> None:
        if not 1 <= keep_days <= 36_500:
            raise ValueError("`keep_days` must be from 1 to 36500")
        if store and inspect.iscoroutinefunction(store.query) != isinstance(self, AsyncReceiver):
            raise TypeError(MISMATCH)
        self._verifier = Verifier([secret] if isinstance(secret, str | None) else secret)
        self._guards = Guards(store.dialect if store else "", int(keep_days * 86_400))
        self._routes = Routes()
        self._unhandled: set[str] = set()

    def on(self, kind: str, /, *more: str) -> Callable[[Handler], Handler]:
        """Registers the handler of some event types, of prefixes such as `invoice.*`, or of `*`.

        An event goes to one handler: that of its type, or else that of its longest prefix. Without any, it is
        ignored. The handler gets the Pydantic model or the `bytes` that its annotation names, or else the JSON.
        """
        if not isinstance(kind, str):
            raise TypeError('name the event types, as in @hooks.on("invoice.paid", "invoice.voided")')

        def register(handler: Handler) -> Handler:
            is_async = any(map(inspect.iscoroutinefunction, [handler, inspect.unwrap(handler)]))
            if is_async != isinstance(self, AsyncReceiver):
                raise TypeError(MISMATCH)
            self._routes.add((kind, *more), handler)
            return handler

        return register

    def _once(self, scope: str, key: str) -> Rule[bool]:
        if not key or not isinstance(key, str):
            raise TypeError(f'the key of once("{scope}") must be a string that is not empty')
        return self._guards.is_first(derived("hookgate once 1", scope, key), FOREVER)

    def _logged(self, job: Job, note: str) -> str:
        """The history of a batch or a pull job keeps no note."""
        if note and job.text("event") not in self._unhandled:
            log.warning("%r %s %s", job.text("event"), job.key, note)
        if note == UNHANDLED and len(self._unhandled) < 1000:
            self._unhandled.add(job.text("event"))
        return note

    def _made_up(self, kind: str, event: Any, id: str | None, headers: Headers | None) -> Job:
        if not self._routes.find(kind):
            raise LookupError(f'"{kind}" has no handler')
        if hasattr(event, "model_dump"):
            event = event.model_dump(mode="json", by_alias=True)
        body = event if isinstance(event, bytes) else json.dumps(event).encode()
        key = derived("hookgate test 1", id or str(uuid4()))
        headers = {"hookgate-event": quote(kind), "hookgate-attempt": "" if id else "1", **(headers or {})}
        return Job(key, headers, body, int(time.time()))


class Receiver(Base, Generic[Tx]):
    """Runs handlers that are plain functions.

    `secret` is the forward's, or several during a rotation. `store` is your database, which `tx`, `step` and `once`
    need. The rows of the first two are kept for `keep_days`, and an older event waits for a person.
    """

    def __init__(self, *, secret: Secret = None, store: Store[Tx] | None = None, keep_days: float = 100) -> None:
        super().__init__(secret, store, keep_days)
        self._store = store

    def once(self, tx: Tx, scope: str, key: str) -> bool:
        """Whether this transaction is the first ever to commit with this business key, also outside handlers."""
        return apply(needed(self._store), tx, self._once(scope, key))

    def receive(self, headers: Headers, read: Callable[[], bytes]) -> Answer:
        """Answers a forward's request in any framework. `read` gives its body."""
        try:
            headers = self._verifier.headers(headers)
            notes = [self._run(job) for job in jobs_of(headers, self._verifier.body(headers, read()))]
        except Exception as error:
            return answer_to(error)
        return answer(200, notes[0] if len(notes) == 1 else "")

    def pull(
        self,
        url: str,
        name: str,
        *,
        token: str | None = None,
        concurrency: int = 4,
        stop: threading.Event | None = None,
    ) -> None:
        """Runs the jobs of a `[[pull]]`. At `stop`, or else at SIGTERM or Ctrl-C, it finishes those that it has."""

        def run(job: Job) -> str:
            if between_jobs := getattr(self._store, "between_jobs", None):
                between_jobs()
            return self._run(job)

        Worker(url, name, token, run, stop).work(concurrency)

    def test(self, kind: str, event: object, *, id: str | None = None, headers: Headers | None = None) -> None:
        """Runs a handler in your own test, and raises what it raises. Calls with one `id` are attempts of one event."""
        self._run(self._made_up(kind, event, id, headers))

    def _run(self, job: Job) -> str:
        """Returns a note for the job's history."""
        attempt, route = Attempt(job, self._guards), self._routes.find(job.text("event"))
        try:
            if route:
                with attempt.handling():
                    if inspect.isawaitable(returned := route(job, Context(attempt, self._store))):
                        raise TypeError(MISMATCH)
                    check_returned(returned)
        except Permanent:
            with logging_errors(UNNOTED):
                self._commit_each(attempt.after_death())
            raise
        self._commit_each(attempt.after_success())
        with logging_errors(UNSWEPT):
            self._commit_each(self._guards.sweeps())
        return self._logged(job, attempt.note if route else UNHANDLED)

    def _commit_each(self, rules: Iterator[Rule[None]]) -> None:
        if self._store:
            for rule in rules:
                with self._store.transaction() as tx:
                    apply(self._store, tx, rule)


class AsyncReceiver(Base, Generic[Tx]):
    """Like `Receiver`, for handlers with `async def`."""

    def __init__(self, *, secret: Secret = None, store: AsyncStore[Tx] | None = None, keep_days: float = 100) -> None:
        super().__init__(secret, store, keep_days)
        self._store = store

    def once(self, tx: Tx, scope: str, key: str) -> Awaitable[bool]:
        return Pending(apply_async(needed(self._store), tx, self._once(scope, key)))

    async def receive(self, headers: Headers, read: Callable[[], Awaitable[bytes]]) -> Answer:
        try:
            headers = self._verifier.headers(headers)
            notes = [await self._run(job) for job in jobs_of(headers, self._verifier.body(headers, await read()))]
        except Exception as error:
            return answer_to(error)
        return answer(200, notes[0] if len(notes) == 1 else "")

    async def pull(self, url: str, name: str, *, token: str | None = None, concurrency: int = 4) -> None:
        """Runs the jobs of a `[[pull]]`. When it is cancelled, it first finishes those that it has."""
        loop, stop = asyncio.get_running_loop(), threading.Event()

        def run(job: Job) -> str:
            return asyncio.run_coroutine_threadsafe(self._run(job), loop).result()

        working = loop.run_in_executor(None, Worker(url, name, token, run, stop).work, concurrency)
        try:
            await asyncio.shield(working)
        finally:
            stop.set()
            await working

    async def test(self, kind: str, event: object, *, id: str | None = None, headers: Headers | None = None) -> None:
        await self._run(self._made_up(kind, event, id, headers))

    async def _run(self, job: Job) -> str:
        attempt, route = Attempt(job, self._guards), self._routes.find(job.text("event"))
        try:
            if route:
                with attempt.handling():
                    check_returned(await route(job, AsyncContext(attempt, self._store)))
        except Permanent:
            with logging_errors(UNNOTED):
                await self._commit_each(attempt.after_death())
            raise
        await self._commit_each(attempt.after_success())
        with logging_errors(UNSWEPT):
            await self._commit_each(self._guards.sweeps())
        return self._logged(job, attempt.note if route else UNHANDLED)

    async def _commit_each(self, rules: Iterator[Rule[None]]) -> None:
        if self._store:
            for rule in rules:
                async with self._store.transaction() as tx:
                    await apply_async(self._store, tx, rule)
