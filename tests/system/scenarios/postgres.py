"""A Postgres server that a scenario can restart, fail over and restore."""

import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

# Postgres does not run as root.
USER = "nobody" if os.geteuid() == 0 else None
# Commits still survive a crash of Postgres. Only a crash of the machine would lose them.
WITHOUT_FSYNC = "fsync = off\nfull_page_writes = off"
AGE_DELIVERIES = Path(__file__).with_name("age_deliveries.sql")


def binaries() -> Path:
    on_path = shutil.which("initdb")
    if on_path:
        return Path(on_path).resolve().parent
    return max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent


class Postgres:
    def __init__(self, folder: Path, port: int, template: Path | None = None) -> None:
        """Creates a cluster, or copies the stopped one in the data directory `template`."""
        self.folder = folder
        self.port = port
        self.data = folder / "primary"
        self.url = f"postgres://postgres@127.0.0.1:{port}/hookgate?sslmode=disable"

        folder.mkdir()
        if USER:
            shutil.chown(folder, USER)
        if template:
            subprocess.run(["cp", "-a", template, self.data], check=True)
        else:
            self.run("initdb", "-D", self.data, "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-sync")
        self.configure(f"port = {port}\nlisten_addresses = '127.0.0.1'\nunix_socket_directories = '{folder}'")

    def configure(self, settings: str) -> None:
        """The settings take effect at the next start."""
        with (self.data / "postgresql.conf").open("a") as file:
            file.write(f"{settings}\n")

    def run(self, program: str, *arguments: str | Path) -> str:
        connection = {"PGHOST": "127.0.0.1", "PGPORT": str(self.port), "PGUSER": "postgres", "PGDATABASE": "hookgate"}
        result = subprocess.run(
            [binaries() / program, *arguments],
            env={"PATH": "/usr/bin:/bin", "LC_ALL": "C", **connection},
            user=USER,
            cwd=self.folder,
            capture_output=True,
            text=True,
            timeout=120,
        )
        if result.returncode != 0:
            raise RuntimeError(f"{program} failed: {result.stderr}")
        return result.stdout.strip()

    def sql(self, statement: str) -> str:
        return self.run("psql", "-XAtq", "-c", statement)

    def start(self) -> None:
        self.run("pg_ctl", "-D", self.data, "-l", self.folder / "log", "-w", "start")

    def stop(self, mode: str = "fast") -> None:
        if (self.data / "postmaster.pid").exists():
            self.run("pg_ctl", "-D", self.data, "-m", mode, "-w", "stop")

    def restart(self, mode: str = "fast") -> None:
        self.stop(mode)
        self.start()

    def skip_days(self, days: float, except_tables: Sequence[str] = ()) -> None:
        """Makes hookgate's state that much older, except for the deliveries, and drops the partitions for future days.

        libfaketime is no alternative: signal handlers see the real time, so Postgres' timeouts would fire early.
        """
        unchanged = ", ".join(f"'{table}'" for table in ("migrations", *except_tables))
        updates = self.sql(f"""
            select format('update %s set %s;', c.oid::regclass,
                          string_agg(format('%1$I = %1$I - interval ''{days} days''', a.attname), ', '))
              from pg_class c join pg_attribute a on a.attrelid = c.oid and a.atttypid = 'timestamptz'::regtype
             where c.relnamespace = 'hookgate'::regnamespace and c.relkind = 'r' and not c.relispartition
               and c.relname not in ({unchanged})
             group by c.oid""")
        drops = self.sql("""
            select format('drop table %s;', oid::regclass) from pg_class
             where relkind = 'r' and relispartition
               and substring(relname from '[0-9]{8}$') > to_char(now() at time zone 'UTC', 'YYYYMMDD')""")
        self.sql(f"set session_replication_role = replica; {updates} {drops}")

    def age_deliveries(self, days: float) -> None:
        """Makes the deliveries that much older too, so that they can expire. This changes their ids."""
        self.sql(f"set scenario.age = '{days} days'; {AGE_DELIVERIES.read_text()}")

    def fail_over(self) -> None:
        """Stops the primary, and promotes a standby that has all of its commits at the same address."""
        self.stop()
        (self.data / "standby.signal").touch()
        if USER:
            shutil.chown(self.data / "standby.signal", USER)
        self.start()
        self.run("pg_ctl", "-D", self.data, "-w", "promote")

    def snapshot(self) -> None:
        self.run("pg_basebackup", "-D", self.folder / "snapshot", "-c", "fast", "--no-sync")

    def restore_snapshot(self) -> None:
        self.stop("immediate")
        shutil.rmtree(self.data)
        (self.folder / "snapshot").rename(self.data)
        self.start()
