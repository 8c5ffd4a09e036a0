"""A gateway that can be killed and started again, with a Postgres that outlives it."""

import contextlib
import json
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from urllib.parse import quote

from ledger import NUMBERS, Place
from programs import Failure, environment, eventually, free_address, request, run, running
from web import Json

PUBLIC_URL = "https://hooks.example.com"
PROBE = "/api/v1/sources"


def listeners(ingest: str, operator: str) -> dict[str, str]:
    return environment(HOOKGATE__SERVER__INGEST=ingest, HOOKGATE__SERVER__OPERATOR=operator)


def wait_until_ready(operator: str, process: subprocess.Popen[bytes], log: Path, probe: str = PROBE) -> None:
    eventually("the gateway to start", lambda: process.poll() is not None or request(operator, probe))
    if process.returncode is not None:
        raise Failure(f"the gateway exited with {process.returncode}\n{log.read_text()[-2000:]}")


@contextlib.contextmanager
def idling(hookgate: Path, folder: Path) -> Iterator[None]:
    operator, log = free_address(), folder / "postgres.log"
    with running([hookgate, "dev"], folder, listeners(free_address(), operator), log) as process:
        wait_until_ready(operator, process, log)
        yield


@contextlib.contextmanager
def postgres(hookgate: Path, prepare: Callable[[Path], None] | None = None) -> Iterator[Path]:
    """Yields a folder in which an idle `hookgate dev` runs its Postgres. After a failure the folder is kept.

    `prepare` gets that folder before a restart, to change the server's settings.
    """
    folder = Path(tempfile.mkdtemp(prefix="repair-"))
    # Under root, the embedded Postgres runs as another user, who must reach its data.
    folder.chmod(0o755)
    (folder / "hookgate.toml").touch()
    try:
        if prepare:
            with idling(hookgate, folder):
                prepare(folder)
        with idling(hookgate, folder):
            yield folder
    except Failure as failure:
        raise Failure(f"{failure}\nThe logs and databases are in {folder}") from failure
    shutil.rmtree(folder)


class Gateway(contextlib.ExitStack):
    """Has a new database in the Postgres of the folder `server`. Leaving the context stops the gateway."""

    def __init__(self, hookgate: Path, server: Path) -> None:
        super().__init__()
        self.hookgate = hookgate
        self.folder = server / f"gateway{next(NUMBERS)}"
        self.folder.mkdir()
        self.ingest, self.operator = free_address(), free_address()
        self.env = listeners(self.ingest, self.operator)
        url = f"postgres://hookgate@localhost/{{}}?host={server}/hookgate-data/socket"
        run(["psql", "-X", url.format("hookgate"), "-c", f"create database {self.folder.name}"], server, self.env)
        self.env["HOOKGATE__DATABASE__URL"] = url.format(self.folder.name)
        self.starts: list[float] = []

    def configure(self, text: str, **variables: str) -> None:
        (self.folder / "hookgate.toml").write_text(text)
        self.env |= variables
        self.run("migrate")

    def run(self, *words: str, codes: Sequence[int] = (0,)) -> str:
        return run([self.hookgate, *words], self.folder, self.env, codes)

    def start(self, probe: str = PROBE) -> None:
        """Waits until the path `probe` answers without a login."""
        log = self.folder / "gateway.log"
        self.starts.append(time.time())
        self.process = self.enter_context(running([self.hookgate, "serve"], self.folder, self.env, log))
        wait_until_ready(self.operator, self.process, log, probe)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def place(self, source: str) -> Place:
        """For a source of the file."""
        return Place(source, f"{PUBLIC_URL}/in/{source}", self.ingest)

    def api(self, path: str, body: Json | None = None) -> Json:
        text = None if body is None else json.dumps(body)
        response = request(self.operator, f"/api/v1/{path}", {"content-type": "application/json"}, text)
        if response is None:
            raise Failure(f"the request to /api/v1/{path} failed: {text}")
        return dict(json.loads(response))

    def items(self, path: str) -> list[Json]:
        """All pages of a list."""
        pages = [self.api(f"{path}?limit=200")]
        while cursor := pages[-1]["next"]:
            pages.append(self.api(f"{path}?limit=200&cursor={quote(cursor)}"))
        return [item for page in pages for item in page["items"]]

    def repair(self, requests: dict[str, Json]) -> dict[str, Json]:
        """Repairs these sources side by side. Returns each repair once it is done or has failed."""

        def ended(number: int) -> Json:
            path = f"repairs/{number}"
            eventually(f"the end of repair {number}", lambda: self.api(path)["ended_at"])
            return self.api(path)

        numbers = {source: self.api(f"sources/{source}/repair", body)["id"] for source, body in requests.items()}
        return {source: ended(number) for source, number in numbers.items()}

    def drain(self) -> None:
        eventually("all jobs to end", lambda: not self.api("jobs")["items"])
