"""A Postgres server for many short-lived gateways."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from gateway import postgres
from programs import environment, run


@contextlib.contextmanager
def migrated_postgres(hookgate: Path) -> Iterator[Path]:
    """Like `postgres`, but without fsync and autovacuum, and each new database already has hookgate's schema.

    The schema is in `template1`, which `create database` copies. For an empty database, add `template template0`.
    """
    with postgres(hookgate) as server:
        url = f"postgres://hookgate@localhost/template1?host={server}/hookgate-data/socket"
        # Autovacuum would visit the database of every finished test each minute.
        statements = ["alter system set fsync = off", "alter system set autovacuum = off", "select pg_reload_conf()"]
        run(["psql", "-X", url, *(f"--command={statement}" for statement in statements)], server, environment())
        run([hookgate, "migrate"], server, environment(HOOKGATE__DATABASE__URL=url))
        yield server
