"""Each way to create `hookgate_guards`, in a database whose default privileges open new tables to everyone."""

import io
import os
import sys

import pytest
import sqlalchemy as sa
from alembic.migration import MigrationContext
from alembic.operations import Operations
from hookgate_handler import Receiver
from hookgate_handler.sqlalchemy import SQLAlchemyStore, guards_table
from programs import run
from stack import ROOT, documented

DJANGO = """import sys, django
from django.conf import settings
from django.core.management import call_command
database = {"ENGINE": "django.db.backends.postgresql", "USER": "migrator", "HOST": sys.argv[1], "NAME": sys.argv[2]}
settings.configure(DATABASES={"default": database}, INSTALLED_APPS=["hookgate_handler.django"])
django.setup()
call_command(*sys.argv[3:])
"""
ALL_PRIVILEGES = "select, insert, update, delete, truncate, references, trigger"


def execute(engine, script):
    with engine.begin() as connection:
        connection.exec_driver_sql(script)


def manage(engine, *command):
    database = [engine.url.query["host"], engine.url.database]
    return run([sys.executable, "-c", DJANGO, *database, *command], ROOT, os.environ)


def run_alembic_migration(context):
    """Runs what `alembic revision --autogenerate` writes, which does not call `guards_table`."""
    Operations(context).create_table(
        "hookgate_guards",
        sa.Column("id", sa.String(36), primary_key=True),
        sa.Column("value", sa.Text(), nullable=False),
        sa.Column("expires_at", sa.BigInteger(), nullable=False),
    )


def with_alembic(engine):
    with engine.begin() as connection:
        run_alembic_migration(MigrationContext.configure(connection))


def with_alembics_sql(engine):
    script = io.StringIO()
    options = {"as_sql": True, "output_buffer": script}
    run_alembic_migration(MigrationContext.configure(dialect_name="postgresql", opts=options))
    execute(engine, script.getvalue())


def with_the_guide(engine):
    execute(engine, "".join(documented("handle/typescript-python.md", "The guards table", "sql")))


def with_example(name):
    return lambda engine: execute(engine, (ROOT / "examples" / name / "schema.sql").read_text())


WAYS = {
    "guide": with_the_guide,
    "create_all": lambda engine: guards_table(sa.MetaData()).metadata.create_all(engine),
    "alembic": with_alembic,
    "alembic_sql": with_alembics_sql,
    "django": lambda engine: manage(engine, "migrate"),
    "django_sql": lambda engine: execute(engine, manage(engine, "sqlmigrate", "hookgate", "0001")),
    "billing_python": with_example("billing-python"),
    "billing_typescript": with_example("billing-typescript"),
    "consumers": with_example("consumers"),
}


@pytest.fixture(scope="module")
def connect(server):
    def connect(role, database):
        url = f"postgresql+psycopg://{role}@/{database}?host={server}/hookgate-data/socket"
        return sa.create_engine(url, poolclass=sa.NullPool)

    roles = "create role anon; create role authenticated; create role writers;"
    roles += "create role migrator login; create role runtime login in role writers"
    execute(connect("hookgate", "hookgate"), roles)
    return connect


@pytest.mark.parametrize("way", WAYS)
def test_only_the_applications_roles_can_use_the_table(connect, way):
    database = f"privileges_{way}"
    with connect("hookgate", "hookgate").execution_options(isolation_level="AUTOCOMMIT").connect() as connection:
        connection.exec_driver_sql(f"create database {database} owner migrator template template0")
    migrator = connect("migrator", database)
    execute(migrator, "alter default privileges grant all on tables to public, anon, authenticated, writers")

    WAYS[way](migrator)

    with migrator.connect() as connection:
        for role in ("public", "anon", "authenticated"):
            query = sa.select(sa.func.has_table_privilege(role, "hookgate_guards", ALL_PRIVILEGES))
            assert not connection.scalar(query), role

    hooks, calls = Receiver(store=SQLAlchemyStore(connect("runtime", database))), []
    hooks.on("paid")(lambda event, cx: cx.step("charge", calls.append))
    for _ in range(2):
        hooks.test("paid", {}, id="job")
    assert len(calls) == 1
