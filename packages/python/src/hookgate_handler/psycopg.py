"""Stores for the pools of psycopg 3."""

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any

from psycopg import AsyncConnection, Connection
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row
from psycopg_pool import AsyncConnectionPool, ConnectionPool

from ._guards import NO_TRANSACTION, ROLLED_BACK, Rows


def _check_open(connection: Connection[Any] | AsyncConnection[Any], otherwise: str) -> None:
    if connection.info.transaction_status != TransactionStatus.INTRANS:
        raise RuntimeError(otherwise)


class PsycopgStore:
    dialect = "postgresql"
    checks_commit = True

    def __init__(self, pool: ConnectionPool[Any]) -> None:
        self._pool = pool

    @contextmanager
    def transaction(self) -> Iterator[Connection[Any]]:
        with self._pool.connection() as connection, connection.transaction():
            yield connection
            _check_open(connection, ROLLED_BACK)
            return
        # Only `psycopg.Rollback` leads here.
        raise RuntimeError(ROLLED_BACK)

    def query(self, tx: Connection[Any], statement: str, values: list[str]) -> Rows:
        if tx.autocommit:
            _check_open(tx, NO_TRANSACTION)
        return tx.cursor(row_factory=tuple_row).execute(statement.encode(), values).fetchall()


class AsyncPsycopgStore:
    dialect = "postgresql"
    checks_commit = True

    def __init__(self, pool: AsyncConnectionPool[Any]) -> None:
        self._pool = pool

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[AsyncConnection[Any]]:
        if self._pool.closed:
            await self._pool.open()
        async with self._pool.connection() as connection, connection.transaction():
            yield connection
            _check_open(connection, ROLLED_BACK)
            return
        raise RuntimeError(ROLLED_BACK)

    async def query(self, tx: AsyncConnection[Any], statement: str, values: list[str]) -> Rows:
        if tx.autocommit:
            _check_open(tx, NO_TRANSACTION)
        return await (await tx.cursor(row_factory=tuple_row).execute(statement.encode(), values)).fetchall()
