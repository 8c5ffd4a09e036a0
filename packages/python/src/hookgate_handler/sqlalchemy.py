"""Stores for the engines of SQLAlchemy 2."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import TYPE_CHECKING

from sqlalchemy import BigInteger, Column, Connection, Engine, MetaData, String, Table, Text, TextClause, text
from sqlalchemy.dialects.mysql import LONGTEXT
from sqlalchemy.orm import Session

from ._guards import ROLLED_BACK, Rows
from ._lazy import awaiting

if TYPE_CHECKING:
    from sqlalchemy.ext.asyncio import AsyncEngine, AsyncSession


def guards_table(metadata: MetaData) -> Table:
    """Adds the table to your metadata, so that Alembic writes its migration."""
    return Table(
        "hookgate_guards",
        metadata,
        Column("id", String(36), primary_key=True),
        Column("value", Text().with_variant(LONGTEXT(), "mysql", "mariadb"), nullable=False),
        Column("expires_at", BigInteger, nullable=False, index=True),
    )


def _bound(statement: str, values: list[str]) -> TextClause:
    named = {f"v{n}": value for n, value in enumerate(values)}
    return text(statement % tuple(f":{name}" for name in named)).bindparams(**named)


def _check_transactional(connection: Connection) -> None:
    driver = connection.connection.dbapi_connection
    if driver and connection.dialect.name != "sqlite" and connection.dialect.detect_autocommit_setting(driver):
        raise RuntimeError("the store needs an engine without AUTOCOMMIT")


class SQLAlchemyStore:
    """The session joins the store's transaction, so its `commit()` only flushes."""

    def __init__(self, engine: Engine) -> None:
        self._engine, self.dialect = engine, engine.dialect.name

    @contextmanager
    def transaction(self) -> Iterator[Session]:
        with self._engine.begin() as connection, Session(connection, expire_on_commit=False) as session:
            _check_transactional(connection)
            yield session
            session.commit()
            if not connection.in_transaction():
                raise RuntimeError(ROLLED_BACK)

    def query(self, tx: Session, statement: str, values: list[str]) -> Rows:
        return tx.execute(_bound(statement, values)).all()


class AsyncSQLAlchemyStore:
    def __init__(self, engine: AsyncEngine) -> None:
        self._engine, self.dialect = engine, engine.dialect.name

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[AsyncSession]:
        # This import needs greenlet, which synchronous applications may lack.
        from sqlalchemy.ext.asyncio import AsyncSession

        async with self._engine.begin() as connection, AsyncSession(connection, expire_on_commit=False) as session:
            await connection.run_sync(_check_transactional)
            with awaiting(session, "execute", "delete", "merge", "scalar", "scalars", "run_sync"):
                yield session
            await session.commit()
            if not connection.in_transaction():
                raise RuntimeError(ROLLED_BACK)

    async def query(self, tx: AsyncSession, statement: str, values: list[str]) -> Rows:
        return (await tx.execute(_bound(statement, values))).all()
