"""Installs the programs in the build folder. connect/pom.xml and otelcol/go.mod have the other versions."""

import hashlib
import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

from pages import ROOT
from programs import Command, Failure

KEYCLOAK = "26.4.7"
HERE = Path(__file__).resolve().parent
TOOLS = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "tools"
JVM = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx768m"


def call(command: Command, folder: Path, **variables: str) -> None:
    """Has no time limit, and keeps the developer's settings for mirrors and proxies."""
    try:
        subprocess.run(command, cwd=folder, env=os.environ | variables, stdin=subprocess.DEVNULL, check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        raise Failure(f"the installation failed: {error}") from error


def maven(goal: str, folder: Path, *options: str) -> None:
    plugin = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1"
    call(["mvn", "-B", "-q", f"{plugin}:{goal}", f"-DoutputDirectory={folder}", *options], folder, MAVEN_OPTS=JVM)


def once(name: str, fill: Callable[[Path], None]) -> Path:
    folder = TOOLS / name
    if not (folder / "installed").exists():
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        fill(folder)
        (folder / "installed").touch()
    return folder


def versioned(source: str) -> str:
    """A name that changes with the files of this folder."""
    content = b"".join(path.read_bytes() for path in sorted((HERE / source).glob("*.*")))
    return f"{source}-{hashlib.sha256(content).hexdigest()[:12]}"


def connect() -> Path:
    """Returns the folder of the jars."""
    return once(versioned("connect"), lambda folder: maven("copy-dependencies", folder, "-f", str(HERE / "connect")))


def collector() -> Path:
    def build(folder: Path) -> None:
        unoptimised = ["-buildvcs=false", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w"]
        call(["go", "build", *unoptimised, "-o", folder], HERE / "otelcol", CGO_ENABLED="0")

    return once(versioned("otelcol"), build) / "otelcol"


def keycloak() -> Path:
    def build(folder: Path) -> None:
        maven("copy", folder, f"-Dartifact=org.keycloak:keycloak-quarkus-dist:{KEYCLOAK}:tar.gz")
        (archive,) = folder.glob("*.tar.gz")
        call(["tar", "-xzf", archive, "--strip-components=1"], folder)
        archive.unlink()
        call([folder / "bin/kc.sh", "build", "--db=dev-mem"], folder, JAVA_OPTS=JVM)

    return once(f"keycloak-{KEYCLOAK}", build) / "bin/kc.sh"
