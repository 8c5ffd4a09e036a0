"""The statements for the table `hookgate_guards`.

A rule is a generator that yields statements and is sent their rows, so it is written once for both kinds of store.
"""

import json
import time
from collections.abc import Generator, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any, Protocol, TypeAlias, TypeVar
from uuid import uuid4

T = TypeVar("T")
Tx = TypeVar("Tx")
Rows: TypeAlias = Sequence[Sequence[Any]]
Rule: TypeAlias = Generator[tuple[str, list[str]], Rows, T]

FOREVER = 253_402_300_799
NO_TRANSACTION = "call once() in a transaction, so that it commits together with your writes"
ROLLED_BACK = "the transaction was rolled back: catch errors only around a savepoint"
ESCAPED = "the transaction was committed or rolled back within cx.tx()"
SWEPT = 1000


class Store(Protocol[Tx]):
    """What connects a receiver to your database."""

    dialect: str
    """`postgresql`, `sqlite`, or for MariaDB `mariadb` or `mysql`."""

    def transaction(self) -> AbstractContextManager[Tx]: ...

    def query(self, tx: Tx, statement: str, values: list[str], /) -> Rows:
        """Runs a statement, which has `%s` for each value."""
        ...


class AsyncStore(Protocol[Tx]):
    """Like `Store`, for an `AsyncReceiver`."""

    dialect: str

    def transaction(self) -> AbstractAsyncContextManager[Tx]: ...

    async def query(self, tx: Tx, statement: str, values: list[str], /) -> Rows: ...


def needed(store: T | None) -> T:
    if store is None:
        raise RuntimeError("tx, step and once need a database: give the receiver a `store`")
    return store


def apply(store: Store[Tx], tx: Tx, rule: Rule[T]) -> T:
    try:
        statement = next(rule)
        while True:
            statement = rule.send(store.query(tx, *statement))
    except StopIteration as end:
        result: T = end.value
        return result


async def apply_async(store: AsyncStore[Tx], tx: Tx, rule: Rule[T]) -> T:
    try:
        statement = next(rule)
        while True:
            statement = rule.send(await store.query(tx, *statement))
    except StopIteration as end:
        result: T = end.value
        return result


class Guards:
    def __init__(self, dialect: str, keep: int) -> None:
        self.keep = keep
        self._is_mariadb = dialect in ("mariadb", "mysql")
        self._next_sweep = 0.0

    def take(self, key: str, value: object, expires_at: int | None = None) -> Rule[Any]:
        """Locks the row and returns its value. If there is none, it gets `value`."""
        return self._upsert(self._from_new("expires_at"), key, value, expires_at)

    def put(self, key: str, value: object) -> Rule[Any]:
        """Changes a row that was taken."""
        return self._upsert(self._from_new("value"), key, value, None)

    def is_first(self, key: str, expires_at: int | None = None) -> Rule[bool]:
        """Whether this call made the row. A rival waits until the first transaction has ended."""
        own = str(uuid4())
        return bool((yield from self.take(key, own, expires_at)) == own)

    def close(self, key: str, otherwise: object) -> Rule[bool]:
        """Sets the row to `true` and returns true. If a rollback has removed it, it gets `otherwise`."""
        return (yield from self._upsert("value = 'true'", key, otherwise, None)) is True

    def read(self, key: str) -> Rule[Any]:
        rows = yield "select value from hookgate_guards where id = %s", [key]
        return json.loads(rows[0][0]) if rows else None

    def sweeps(self) -> Iterator[Rule[None]]:
        if time.time() >= self._next_sweep:
            self._next_sweep = time.time() + 60
            yield self._sweep()

    def _sweep(self) -> Rule[None]:
        """Deletes some expired rows. It runs within jobs, because a serverless function has no time between them."""
        expired = f"from hookgate_guards where expires_at < {int(time.time())}"
        some = f"limit {SWEPT}" if self._is_mariadb else f"and id in (select id {expired} limit {SWEPT})"
        if len((yield f"delete {expired} {some} returning id", [])) == SWEPT:
            self._next_sweep = 0

    def _from_new(self, column: str) -> str:
        return f"{column} = values({column})" if self._is_mariadb else f"{column} = excluded.{column}"

    def _upsert(self, assignment: str, key: str, value: object, expires_at: int | None) -> Rule[Any]:
        otherwise = ("on duplicate key update " if self._is_mariadb else "on conflict (id) do update set ") + assignment
        row = f"(id, value, expires_at) values (%s, %s, {expires_at or int(time.time()) + self.keep})"
        rows = yield f"insert into hookgate_guards {row} {otherwise} returning value", [key, json.dumps(value)]
        return json.loads(rows[0][0])
