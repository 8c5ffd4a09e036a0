"""What a handler knows about its job, and its ways to have an effect."""

import asyncio
import inspect
import json
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager, contextmanager
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Generic, cast

from ._attempt import Attempt
from ._guards import AsyncStore, Store, T, Tx, apply, apply_async, needed
from ._outcome import Uncertain, seconds

DAY = timedelta(days=1)
# How long a question waits for other steps, in seconds. It has a limit, because one of them may enclose it.
SIBLINGS_WAIT = 20


@dataclass(frozen=True)
class EventObject:
    """The object that an event describes. The id is unique for its type and account."""

    type: str
    id: str
    account: str | None


class Facts:
    def __init__(self, attempt: Attempt) -> None:
        self._attempt, job = attempt, attempt.job
        self.key = job.key
        """The downstream key, which is the same in all retries and replays."""
        self.type = job.text("event")
        self.source = job.text("source")
        self.tenant = job.text("tenant") or None
        self.lane = job.text("lane") or None
        """The ordering key, if the handler has an `order`."""
        described = EventObject(job.text("object-type"), job.text("object-id"), job.text("object-account") or None)
        self.object = described if described.id else None
        """The object that the event describes, if its provider defines one."""
        self.run = attempt.run
        """The number of a forced replay, and otherwise 0."""
        self.ambiguous = job.text("ambiguous") == "true"
        """This event can't be ordered against another of its object, so fetch the object."""
        self.headers = job.headers
        """Names are in lower case. Only those that begin with `hookgate-` are signed."""
        self.around: Any = json.loads(job.headers.get("hookgate-around", "null"))
        """If the provider sent a list of events: that JSON with an empty list."""

    @property
    def out_of_order(self) -> bool:
        """A newer event of the key may have run. Within `tx`, this also reflects what your database has seen."""
        return self._attempt.out_of_order


class Context(Facts, Generic[Tx]):
    def __init__(self, attempt: Attempt, store: Store[Tx] | None) -> None:
        super().__init__(attempt)
        self._store = store
        # Steps begin in turn, because they write one row, and would fail each other under snapshot isolation.
        self._turn = threading.Lock()

    def step(self, name: str, call: Callable[[str], T], *, key_ttl: float | timedelta = DAY) -> T:
        """Calls another system, which must get the argument of `call` as its idempotency key.

        The result is kept as JSON, and retries and replays get it without a call. `key_ttl` is how long that system
        remembers a key, or 0 if it ignores keys. A call that has no result by then waits for a person.
        """
        self._attempt.announce()
        with self._attempt.watched(name):
            store = needed(self._store)
            with self._turn, store.transaction() as tx:
                key, step = apply(store, tx, self._attempt.begin_step(name, seconds(key_ttl)))
            if "attempt" in step:
                result = call(key)
                with store.transaction() as tx:
                    step = apply(store, tx, self._attempt.end_step(name, key, result))
            return cast(T, step.get("result"))

    def tx(self) -> AbstractContextManager[Tx]:
        """A transaction that completes the event, and so is the handler's last act.

        The handler ends here if that has committed already, or under `order = "latest"` if a newer event's has.
        """
        self._attempt.announce()
        return self._tx(needed(self._store))

    @contextmanager
    def _tx(self, store: Store[Tx]) -> Iterator[Tx]:
        with self._attempt.watched(), store.transaction() as tx:
            row = apply(store, tx, self._attempt.begin_tx())
            yield tx
            apply(store, tx, self._attempt.end_tx(row))


class AsyncContext(Facts, Generic[Tx]):
    def __init__(self, attempt: Attempt, store: AsyncStore[Tx] | None) -> None:
        super().__init__(attempt)
        self._store = store
        self._turn = asyncio.Lock()
        self._steps: list[asyncio.Future[None]] = []

    def step(
        self, name: str, call: Callable[[str], Awaitable[T]], *, key_ttl: float | timedelta = DAY
    ) -> Coroutine[Any, Any, T]:
        """Like `Context.step`."""
        self._attempt.announce()
        return self._among_others(self._step(needed(self._store), name, call, seconds(key_ttl)))

    def tx(self) -> AbstractAsyncContextManager[Tx]:
        """Like `Context.tx`."""
        self._attempt.announce()
        return self._tx(needed(self._store))

    async def _among_others(self, step: Awaitable[T]) -> T:
        """At a question, a `TaskGroup` would cancel the other calls, and make their effects unknown too."""
        self._steps.append(ended := asyncio.get_running_loop().create_future())
        try:
            try:
                return await step
            finally:
                ended.set_result(None)
        except Uncertain:
            await asyncio.wait(self._steps, timeout=SIBLINGS_WAIT)
            raise

    async def _step(self, store: AsyncStore[Tx], name: str, call: Callable[[str], Awaitable[T]], key_ttl: float) -> T:
        with self._attempt.watched(name):
            async with self._turn, store.transaction() as tx:
                key, step = await apply_async(store, tx, self._attempt.begin_step(name, key_ttl))
            if "attempt" in step:
                result = await made if inspect.isawaitable(made := call(key)) else made
                async with store.transaction() as tx:
                    step = await apply_async(store, tx, self._attempt.end_step(name, key, result))
            return cast(T, step.get("result"))

    @asynccontextmanager
    async def _tx(self, store: AsyncStore[Tx]) -> AsyncIterator[Tx]:
        with self._attempt.watched():
            async with store.transaction() as tx:
                row = await apply_async(store, tx, self._attempt.begin_tx())
                yield tx
                await apply_async(store, tx, self._attempt.end_tx(row))
