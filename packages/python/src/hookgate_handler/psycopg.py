"""Stores for the pools of psycopg 3."""

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any

from psycopg import AsyncConnection, Connection
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row
from psycopg_pool import AsyncConnectionPool, ConnectionPool

from ._guards import ESCAPED, NO_TRANSACTION, ROLLED_BACK, Rows
from ._lazy import awaiting
from ._outcome import Permanent


def _check_open(connection: Connection[Any] | AsyncConnection[Any], if_idle: str) -> None:
    if (status := connection.info.transaction_status) != TransactionStatus.INTRANS:
        raise Permanent(if_idle) if status == TransactionStatus.IDLE else RuntimeError(ROLLED_BACK)


class PsycopgStore:
    dialect = "postgresql"

    def __init__(self, pool: ConnectionPool[Any]) -> None:
        self._pool = pool

    @contextmanager
    def transaction(self) -> Iterator[Connection[Any]]:
        with self._pool.connection() as connection, connection.transaction():
            yield connection
            _check_open(connection, ESCAPED)
            return
        # Only `psycopg.Rollback` leads here.
        raise RuntimeError(ROLLED_BACK)

    def query(self, tx: Connection[Any], statement: str, values: list[str]) -> Rows:
        if tx.autocommit:
            _check_open(tx, NO_TRANSACTION)
        return tx.cursor(row_factory=tuple_row).execute(statement.encode(), values).fetchall()


class AsyncPsycopgStore:
    dialect = "postgresql"

    def __init__(self, pool: AsyncConnectionPool[Any]) -> None:
        self._pool = pool

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[AsyncConnection[Any]]:
        if self._pool.closed:
            await self._pool.open()
        async with self._pool.connection() as connection, connection.transaction():
            try:
                with awaiting(connection, "execute"):
                    yield connection
            except Exception:
                # The other branches of a `gather` go on, and would write outside this transaction.
                async with connection.lock:
                    await connection.close()
                raise
            _check_open(connection, ESCAPED)
            return
        raise RuntimeError(ROLLED_BACK)

    async def query(self, tx: AsyncConnection[Any], statement: str, values: list[str]) -> Rows:
        if tx.autocommit:
            _check_open(tx, NO_TRANSACTION)
        return await (await tx.cursor(row_factory=tuple_row).execute(statement.encode(), values)).fetchall()
