"""A gateway, an application with its own database, and a bank that honours idempotency keys."""

import base64
import contextlib
import hmac
import json
import os
import re
import sys
import time
from collections import defaultdict
from pathlib import Path

import sqlalchemy as sa
from hookgate_handler.sqlalchemy import guards_table

HERE = Path(__file__).resolve().parent
sys.path += [str(HERE.parents[1] / folder) for folder in ("system/guides", "long/repair")]

from gateway import Gateway  # noqa: E402
from pages import ROOT, blocks  # noqa: E402
from programs import PATIENCE, eventually, free_address, request, run, running, wait_until_listening  # noqa: E402
from web import Response, serving  # noqa: E402

HOOKGATE = Path(os.environ["HOOKGATE_BINARY"])
SECRET = "whsec_" + base64.b64encode(bytes(range(32))).decode()
CONFIGURATION = """
[source.stripe]
provider = "{provider}"
secrets = [{{ env = "APP_SECRET" }}]

{handler}
name = "app"
from = "stripe"
breaker = false
backoff_base = "200ms"
backoff_cap = "1s"
{options}
"""
PRISMA7_HEADER = """
generator client {
  provider = "prisma-client-js"
  output = "client"
}
datasource db {
  provider = "PROVIDER"
}
"""
PRISMA8_HEADER = """// use prisma-8
capabilities {
  +postgres15
  +postgresDriver
}
"""
PRISMA8_CONFIGURATION = """
import { defineConfig } from '@prisma/orm-postgres/config';
import { definePrismaConfig } from 'prisma/config';

export default definePrismaConfig({ orm: defineConfig({ contract: './schema.prisma' }) });
"""
PRISMA_OFFLINE = {
    # Only migrations need this engine, which Prisma 7 would download.
    "PRISMA_SCHEMA_ENGINE_BINARY": "/bin/false",
    "CHECKPOINT_DISABLE": "1",
    "NO_UPDATE_NOTIFIER": "1",
    "PRISMA_DISABLE_TELEMETRY": "1",
}


def documented(page: str, heading: str, language: str) -> list[str]:
    """The code blocks in this language under a `##` heading of the manual."""
    return [block.text for block in blocks(ROOT / "docs" / page, heading) if block.language == language]


def generate_prisma(folder, version, dialect):
    """Generates the client of `prisma7` or `prisma8` from the manual's model."""
    [model] = documented("reference/packages.md", "The guards table", "prisma")
    if version == "prisma7":
        header = PRISMA7_HEADER.replace("PROVIDER", dialect.replace("mariadb", "mysql"))
        command = [HERE / "node_modules/prisma7/build/index.js", "generate"]
    else:
        header = PRISMA8_HEADER
        command = [HERE / "node_modules/prisma/dist/prisma.js", "contract", "emit"]
        (folder / "prisma.config.ts").write_text(PRISMA8_CONFIGURATION)
    (folder / "schema.prisma").write_text(header + model)
    run(["node", *command], folder, os.environ | PRISMA_OFFLINE)


class Stack(contextlib.ExitStack):
    def __init__(self, server, variant, mariadb=None):
        super().__init__()
        self.store, self.dialect, self.mount = variant.split("-")
        self.gateway = self.enter_context(Gateway(HOOKGATE, server))
        self.folder, self.address = self.gateway.folder, free_address()
        self.log = self.folder / "app.log"
        # For each event: the keys of its calls, and what the bank does at the next ones.
        self.calls, self.script = defaultdict(list), defaultdict(list)
        self.command = [sys.executable, str(HERE / "apps/app.py")]
        if self.mount == "express":
            self.command = ["node", str(HERE / "apps/app.mjs")]
        self.env = self.gateway.env | {"STORE": self.store, "DIALECT": self.dialect, "MOUNT": self.mount}
        self.env |= {"APP_SECRET": SECRET, "PORT": self.address.split(":")[1], "PYTHONDONTWRITEBYTECODE": "1"}
        self.env["BANK"] = f"http://{self.enter_context(serving(self.charge))}"
        self.env["OPERATOR"] = f"http://{self.gateway.operator}"
        self.make_database(server / "hookgate-data/socket", mariadb)

    def make_database(self, socket, mariadb):
        name = f"app_{self.folder.name}"
        if self.dialect == "sqlite":
            url, own = f"file:{self.folder}/app.db", f"sqlite:///{self.folder}/app.db"
        else:
            form = mariadb or f"postgresql+psycopg://hookgate@localhost/{{}}?host={socket}"
            first = sa.create_engine(form.format("" if mariadb else "hookgate"), poolclass=sa.NullPool)
            with first.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
                connection.exec_driver_sql(f"create database {name}" + ("" if mariadb else " template template0"))
            own = form.format(name)
            url = re.sub(r"\+\w+", "", own)
        if self.store == "postgresjs":
            url = f"postgres:///{name}"
            self.env |= {"PGHOST": str(socket), "PGUSER": "hookgate"}
        self.env["DATABASE_URL"], self.database = url, sa.create_engine(own)
        self.callback(self.database.dispose)
        if self.dialect == "sqlite":
            self.sql("pragma journal_mode = wal")
        tables = sa.MetaData()
        columns = (sa.Column(name, sa.Text) for name in ("object", "event", "charge"))
        sa.Table("credits", tables, sa.Column("n", sa.Integer, primary_key=True), *columns)
        if "sqlalchemy" in self.store:
            guards_table(tables)
        elif self.store != "django":
            for statement in documented("handle/typescript-python.md", "The guards table", "sql")[0].split(";")[:-1]:
                self.sql(statement)
        tables.create_all(self.database)
        if self.store.startswith("prisma"):
            (self.folder / "node_modules").symlink_to(HERE / "node_modules")
            generate_prisma(self.folder, self.store, self.dialect)

    def charge(self, call):
        event, key = call.body.decode(), call.headers["idempotency-key"]
        act = self.script[event].pop(0) if self.script[event] else 200
        self.calls[event].append(key)
        if callable(act):
            act()
        return Response({"id": key}, 200 if callable(act) else act)

    def start(self, options="", way="forward", provider="stripe"):
        handler = f'[[forward]]\nto = "http://{self.address}/hooks"\nsecret = {{ env = "APP_SECRET" }}'
        if way == "pull":
            handler, self.env["MOUNT"] = "[[pull]]", "pull"
        elif way != "forward":
            handler += f'\nbatch = {{ format = "{way}" }}'
        self.file = CONFIGURATION.format(handler=handler, options=options, provider=provider)
        self.gateway.configure(self.file, APP_SECRET=SECRET)
        self.gateway.start()
        self.start_app()

    def change(self, old, new):
        self.gateway.process.terminate()
        self.gateway.process.wait(PATIENCE)
        self.file = self.file.replace(old, new)
        self.gateway.configure(self.file, APP_SECRET=SECRET)
        self.gateway.start()

    def start_app(self):
        self.app = self.enter_context(running(self.command, self.folder, self.env, self.log))
        self.callback(self.app.kill)
        if self.env["MOUNT"] != "pull":
            wait_until_listening(self.address, self.app, self.log)

    def send(self, event, about=None, **more):
        data = {"object": {"id": about or event}}
        body = json.dumps({"id": event, "object": "event", "type": "invoice.paid", "created": 1, "data": data} | more)
        now = int(time.time())
        mac = hmac.digest(SECRET.encode(), f"{now}.{body}".encode(), "sha256").hex()
        headers = {"stripe-signature": f"t={now},v1={mac}", "content-type": "application/json"}
        assert request(self.gateway.ingest, "/in/stripe", headers, body)

    def sql(self, statement):
        with self.database.begin() as connection:
            result = connection.execute(sa.text(statement))
            return list(result.scalars()) if result.returns_rows else None

    def in_gateway(self, statement):
        return run(["psql", "-XtAc", statement, self.env["HOOKGATE__DATABASE__URL"]], self.folder, self.env).split()

    def written(self):
        """The events of all rows, once the gateway has no more work."""
        self.gateway.drain()
        return self.sql("select event from credits order by n")

    def decide(self, action, about, *more):
        [held] = eventually("a held job", lambda: self.gateway.items("held"))
        assert about in json.dumps(held)
        self.gateway.run("held", action, str(held["id"]), "--reason", "checked", *more)
