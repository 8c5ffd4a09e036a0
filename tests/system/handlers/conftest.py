import getpass
import itertools
import os
import shutil

import pytest
from stack import HOOKGATE, Stack

# isort: split
import programs
from programs import environment, free_address, run, running, wait_until_listening
from shared_server import migrated_postgres

# A port is free while its program restarts, so each process of pytest has its own.
programs.PORTS = itertools.count(12_000 + 1000 * int(os.environ.get("PYTEST_XDIST_WORKER", "gw0")[2:]))

DIALECTS = ["postgresql", "sqlite", "mariadb"]
ORMS = {"drizzle": "express", "prisma7": "express", "django": "django"}
ORMS |= {"sqlalchemy": "flask", "async_sqlalchemy": "fastapi"}
# Each names a store, a database and a framework.
FIRST = ["pg-postgresql-express", "psycopg-postgresql-fastapi"]
WAYS = [*FIRST, "async_psycopg-postgresql-fastapi", "django-postgresql-django"]
STORES = {*WAYS, "postgresjs-postgresql-express", "prisma8-postgresql-express"}
STORES |= {f"{orm}-{dialect}-{mount}" for orm, mount in ORMS.items() for dialect in DIALECTS}


def pytest_addoption(parser):
    parser.addoption("--all", action="store_true", help="test every store and framework")


def pytest_configure(config):
    config.addinivalue_line("markers", "each_store: with --all, runs with every store")
    config.addinivalue_line("markers", "long: runs only with --all")


def pytest_collection_modifyitems(config, items):
    items[:] = [item for item in items if config.getoption("--all") or not item.get_closest_marker("long")]


def pytest_generate_tests(metafunc):
    if "variant" in metafunc.fixturenames:
        more = sorted(STORES) if metafunc.definition.get_closest_marker("each_store") else WAYS
        metafunc.parametrize("variant", more if metafunc.config.getoption("--all") else FIRST, scope="module")


@pytest.fixture(scope="session")
def server():
    with migrated_postgres(HOOKGATE) as folder:
        yield folder


@pytest.fixture(scope="session")
def mariadb(tmp_path_factory):
    folder, address = tmp_path_factory.mktemp("mariadb"), free_address()
    options = ["--no-defaults", f"--datadir={folder}/data", f"--user={getpass.getuser()}"]
    run(["mariadb-install-db", *options, "--auth-root-authentication-method=normal"], folder, environment())
    options += ["--bind-address=127.0.0.1", f"--port={address.split(':')[1]}", f"--socket={folder}/socket"]
    program = shutil.which("mariadbd") or "/usr/sbin/mariadbd"
    with running([program, *options], folder, environment(), folder / "log") as process:
        wait_until_listening(address, process, folder / "log")
        yield f"mysql+pymysql://root@{address}/{{}}"


@pytest.fixture
def stack(server, variant, request):
    with Stack(server, variant, request.getfixturevalue("mariadb") if "mariadb" in variant else None) as stack:
        yield stack
        print(stack.log.read_text()[-3000:] if stack.log.exists() else "")
