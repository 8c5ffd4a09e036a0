"""A gateway that uses the cluster's database and bucket."""

import os
from pathlib import Path

import processes
from processes import Command
from server import Server, filled, free_port, quoted, request, write_private

# The gateways' configuration files share a folder, so by default their local logs would too.
INTAKE_LOGS = {
    "s3": 'log = "s3"\nurl = "s3://hooks/intake"',
    "local": 'log = "local"\nfolder = {folder}',
    "off": 'log = "off"',
}

# With these variables, a gateway could reach the user's own database or bucket.
STRAY = ("HOOKGATE__", "HOOKGATE_CONFIG", "HOOKGATE_TOML", "HOOKGATE_PLATFORM", "AWS_", "PG", "DATABASE_URL")


class Gateway(Server):
    # The program may be in the user's home.
    is_run_by_server_account = False

    def __init__(self, name: str, cluster_folder: Path, program: Command) -> None:
        super().__init__(name, cluster_folder)
        self.program = program
        self.ingest_port, self.operator_port = free_port(), free_port()
        self.config = cluster_folder / f"{name}.toml"

    def configure(self, log: str, url_file: Path, sealing_key_file: Path, more: str) -> None:
        settings = filled(
            "gateway.toml",
            ingest_port=self.ingest_port,
            operator_port=self.operator_port,
            url_file=url_file,
            sealing_key_file=sealing_key_file,
            intake=INTAKE_LOGS[log].format(folder=quoted(self.folder / "hookgate-intake")),
        )
        write_private(self.config, f"{settings}\n{more}")

    def address(self) -> str:
        return f"http://127.0.0.1:{self.ingest_port}, dashboard http://127.0.0.1:{self.operator_port}"

    def environment(self) -> dict[str, str]:
        """The user's own, because their sources may take secrets from it."""
        kept = {name: value for name, value in os.environ.items() if not name.startswith(STRAY)}
        return {name: value for name, value in kept.items() if not name.lower().endswith("_proxy")}

    def migrate(self) -> None:
        processes.output_of([*self.program, "migrate", "--config", self.config], self.environment(), as_server=False)

    def prepare(self) -> Command:
        return [*self.program, "serve", "--config", self.config]

    def wait_until_started(self) -> None:
        self.wait_until("listen", lambda: request(self.ingest_port, "/healthz")[0] != 0)

    def is_ready(self) -> bool:
        return self.state() == "running" and request(self.ingest_port, "/readyz")[0] == 200
