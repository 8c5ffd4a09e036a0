"""A gateway with its embedded Postgres, and a long history."""

import base64
import contextlib
import hmac
import http.client
import json
import time
import uuid
from pathlib import Path
from typing import Any

import psycopg
from gateway import listeners
from programs import Failure, eventually, free_address, run, running, wait_until_listening
from web import Response, serving

HERE = Path(__file__).resolve().parent
KEY = base64.b64encode(bytes(range(32))).decode()
SECRET = f"whsec_{KEY}"
SOURCES = 30
ENDPOINTS = 1000
SOURCE = """
[source.stripe{number}]
provider = "stripe"
secrets = [{{ env = "APP_SECRET" }}]

[[forward]]
name = "app{number}"
from = "stripe{number}"
to = "http://APP_ADDRESS/{number}"
"""
MAINTENANCE_SECONDS = 900
# Maintenance builds two indexes for each large partition of a past day, and sums up the past hours.
IS_MAINTAINED = """
with large as (
    select relname from pg_class
     where relname ~ '^(deliveries|attempts)_standard_[0-9]{8}$' and pg_relation_size(oid) >= 256 * 1024
       and right(relname, 8) < to_char(now() at time zone 'UTC' - interval '7 minutes', 'YYYYMMDD')
)
select (select count(*) from pg_index i join pg_class c on c.oid = i.indexrelid
         where i.indisvalid and c.relname ~ '^(deliveries|attempts)_.*_(terms|sources|statuses|errors)$')
       >= 2 * (select count(*) from large)
   and (select every(basis <> '') from hookgate.summed_hours)
"""


def call(address: str, method: str, path: str, body: str | None = None, headers: dict[str, str] | None = None) -> bytes:
    """Returns the body of the response. Fails unless its status is 2xx."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=240)) as connection:
        connection.request(method, path, body, {"content-type": "application/json"} | (headers or {}))
        response = connection.getresponse()
        content = response.read()
    if response.status // 100 != 2:
        raise Failure(f"{method} {path} got {response.status}: {content.decode()}")
    return content


class Deployment(contextlib.ExitStack):
    """Keeps its files in `folder`. Leaving the context stops all of its programs."""

    def __init__(self, hookgate: Path, folder: Path) -> None:
        super().__init__()
        self.hookgate, self.folder = hookgate, folder
        self.ingest, self.operator = free_address(), free_address()
        self.env = listeners(self.ingest, self.operator) | {"APP_SECRET": SECRET, "SEALING_KEY": KEY}
        self.addresses = {name: free_address() for name in ("proxy", "typescript", "python")}
        self.addresses["app"] = self.enter_context(serving(lambda got: Response({}, 500 if got.path == "/1" else 200)))
        self.until_stopped = self.enter_context(contextlib.ExitStack())

        text = (HERE / "gateway.toml").read_text() + "".join(SOURCE.format(number=n) for n in range(SOURCES))
        for name, address in self.addresses.items():
            text = text.replace(f"{name.upper()}_ADDRESS", address)
        (folder / "hookgate.toml").write_text(text)

    def url(self, database: str) -> str:
        return f"postgres://hookgate@localhost/{database}?host={self.folder}/hookgate-data/socket"

    def start(self) -> None:
        log = self.folder / "gateway.log"
        process = self.until_stopped.enter_context(running([self.hookgate, "serve"], self.folder, self.env, log))
        wait_until_listening(self.operator, process, log)
        eventually("the gateway to be ready", self.is_ready, pause=0.01)
        self.database = self.until_stopped.enter_context(psycopg.connect(self.url("hookgate"), autocommit=True))

    def is_ready(self) -> bool:
        with contextlib.suppress(Failure):
            return bool(call(self.operator, "GET", "/readyz"))
        return False

    def stop(self) -> None:
        self.until_stopped.close()

    def run(self, *words: str) -> str:
        # `status` exits with 1 because of the dead jobs.
        return run([self.hookgate, *words], self.folder, self.env, [0, 1] if words[0] == "status" else [0])

    def post(self, path: str, body: object) -> Any:
        return json.loads(call(self.operator, "POST", f"/api/v1/{path}", json.dumps(body)) or "null")

    def value(self, query: str) -> Any:
        """The first column of the first row, if there is one."""
        row = self.database.execute(query).fetchone()
        return row and row[0]

    def send(self, source: str, event_type: str, secret: str = SECRET) -> None:
        """Sends an event about a new invoice."""
        name, now = uuid.uuid4().hex, int(time.time())
        data = {"object": {"id": f"in_{name}", "object": "invoice"}}
        body = json.dumps({"id": f"evt_{name}", "object": "event", "type": event_type, "created": now, "data": data})
        signature = hmac.digest(secret.encode(), f"{now}.{body}".encode(), "sha256").hex()
        call(self.ingest, "POST", f"/in/{source}", body, {"stripe-signature": f"t={now},v1={signature}"})

    def fill(self, deliveries: int) -> None:
        """Creates the database. Leaves the gateway running, with its indexes and sums complete."""
        self.start()
        self.database.execute("alter system set shared_preload_libraries = pg_stat_statements")
        endpoints = [{"name": f"shop.{n}", "tenant": f"tenant{n}", "secret": SECRET} for n in range(ENDPOINTS)]
        self.post("endpoints/bulk", {"endpoints": endpoints})
        self.run("pause", "--handler", "app0")
        for _ in range(20):
            self.send("live", "approved")
            with contextlib.suppress(Failure):
                self.send("live", "plain", secret="wrong")

        options = ["-Xq", "-v", "ON_ERROR_STOP=1", "-v", f"deliveries={deliveries}"]
        run(["psql", *options, "-f", HERE / "fill.sql", self.url("hookgate")], self.folder, self.env)
        # Maintenance begins when a gateway starts, and otherwise only once a minute.
        self.stop()
        self.start()
        eventually("the indexes and sums of past days", lambda: self.value(IS_MAINTAINED), MAINTENANCE_SECONDS)
