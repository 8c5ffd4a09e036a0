"""Finds the cluster's programs, and installs those that are missing from Debian, PyPI and conda-forge.

Everything goes into one cache folder. Debian's packages are only unpacked there, which needs no root and starts no
service.
"""

import contextlib
import fcntl
import os
import re
import shlex
import shutil
import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from processes import Command, Failure, output_of

PATRONI = "patroni[etcd3,psycopg3]==4.1.6"
MICROMAMBA = "https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html"


def cache() -> Path:
    # Root's servers run as another user, who can't enter root's home.
    if os.geteuid() == 0:
        return Path("/var/cache/hookgate-cluster")
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache").absolute() / "hookgate-cluster"


def weed() -> Path:
    return provide("weed", "version", (4, 18), lambda: from_conda("seaweedfs=4.18", "weed"))


def etcd() -> Path:
    sources = (lambda: from_debian("etcd-server", "usr/bin/etcd"), lambda: from_conda("etcd", "etcd"))
    return provide("etcd", "--version", (3, 4), *sources)


def haproxy() -> Path:
    return provide("haproxy", "-v", (2, 2), lambda: from_debian("haproxy", "usr/sbin/haproxy"), also=["/usr/sbin"])


def patroni() -> Path:
    # The machine's own may lack the client for etcd.
    return provide("patroni", "--version", (4, 1), lambda: from_pypi(PATRONI, "patroni"), on_path=False)


def postgres() -> Path:
    """The folder of the server's programs."""
    debian = sorted(Path("/usr/lib/postgresql").glob("[1-9][0-9]/bin"), reverse=True)
    folders = [*debian, *Path("/usr").glob("pgsql-*/bin")]
    initdb = provide("initdb", "--version", (14, 0), lambda: from_conda("postgresql=17", "initdb"), also=folders)
    return initdb.resolve().parent


def provide(
    name: str,
    version_flag: str,
    oldest: tuple[int, int],
    *sources: Callable[[], Path],
    also: Iterable[str | Path] = (),
    on_path: bool = True,
) -> Path:
    """The machine's own program if it is new enough, or else the one from the first source that has it."""
    link = cache() / "bin" / name
    folders = [*(os.get_exec_path() if on_path else []), *also]
    for found in [*(Path(folder, name).absolute() for folder in folders), link]:
        with contextlib.suppress(Failure):
            return tried(found, version_flag, oldest)
    reasons = []
    with locked_cache():
        # Another run may have installed it while this one waited.
        with contextlib.suppress(Failure):
            return tried(link, version_flag, oldest)
        for source in sources:
            try:
                installed = tried(source(), version_flag, oldest)
            except Failure as failure:
                reasons.append(f"\n  {failure}")
                continue
            link.unlink(missing_ok=True)
            link.symlink_to(installed)
            return link
    remedy = f"Put it on the PATH, or into {link.parent}" if on_path else f"Put it into {link.parent}"
    wanted = f"{name} {oldest[0]}.{oldest[1]} or later"
    raise Failure(f"{wanted} is missing, and could not be installed:{''.join(reasons)}\n{remedy}, or mend the above.")


def tried(program: Path, version_flag: str, oldest: tuple[int, int]) -> Path:
    """Runs the program as the servers' user, who may be unable to reach it."""
    version = re.search(r"(\d+)\.(\d+)", output_of([program, version_flag], os.environ, as_server=True))
    if not version or (int(version[1]), int(version[2])) < oldest:
        raise Failure(f"{program} is too old")
    return program


@contextlib.contextmanager
def locked_cache() -> Iterator[None]:
    (cache() / "bin").mkdir(parents=True, exist_ok=True)
    with (cache() / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def emptied(package: str, registry: str) -> Path:
    """Says what is about to be installed, and returns the place for it."""
    prefix = cache() / re.split(r"[=\[]", package)[0]
    print(f"Installing {package} from {registry} into {prefix}", file=sys.stderr, flush=True)
    shutil.rmtree(prefix, ignore_errors=True)
    return prefix


def run(command: Command, folder: Path = Path("/")) -> str:
    return output_of(command, {**os.environ, "LC_ALL": "C.UTF-8"}, as_server=False, folder=folder)


def from_conda(package: str, program: str) -> Path:
    client = next(filter(None, map(shutil.which, ("micromamba", "mamba", "conda"))), None)
    if not client:
        raise Failure(f"{package} comes from conda-forge, which needs micromamba: {MICROMAMBA}")
    prefix = emptied(package, "conda-forge")
    run([client, "create", "-q", "-y", "--prefix", prefix, "--override-channels", "--channel", "conda-forge", package])
    return prefix / "bin" / program


def from_pypi(package: str, program: str) -> Path:
    python = next(filter(makes_environments, [Path(sys.executable).resolve(), Path("/usr/bin/python3")]), None)
    python = python or from_conda("python=3.12", "python3")
    prefix = emptied(package, "PyPI")
    run([python, "-m", "venv", prefix])
    run([prefix / "bin/python", "-m", "pip", "install", "--quiet", "--disable-pip-version-check", package])
    return prefix / "bin" / program


def makes_environments(python: Path) -> bool:
    try:
        output_of([python, "-c", "import ensurepip, venv"], {}, as_server=True)
    except Failure:
        return False
    return True


def from_debian(package: str, program: str) -> Path:
    """Unpacks the package and the libraries that the machine lacks. Returns a script that runs the program."""
    if not shutil.which("apt-get"):
        raise Failure(f"{package} comes from Debian, and this machine has no apt-get")
    prefix = emptied(package, "Debian")
    downloads = prefix / "downloads"
    (downloads / "lists/partial").mkdir(parents=True)
    # The machine's own lists may be outdated, and only root can renew them.
    apt = ["apt-get", "-q", "-o", f"Dir::State::Lists={downloads}/lists", "-o", f"Dir::Cache={downloads}"]
    run([*apt, "update"])
    plan = run([*apt, "install", "--simulate", "--no-install-recommends", package])
    run([*apt, "download", *{package, *re.findall(r"^Inst (lib\S+)", plan, re.MULTILINE)}], downloads)
    for archive in downloads.glob("*.deb"):
        run(["dpkg-deb", "--extract", archive, prefix])
    shutil.rmtree(downloads)
    libraries = ":".join(sorted({str(library.parent) for library in prefix.rglob("lib*.so*")}))
    script = prefix / "run"
    script.write_text(
        f'#!/bin/sh\nLD_LIBRARY_PATH={shlex.quote(libraries)} exec {shlex.quote(str(prefix / program))} "$@"\n'
    )
    script.chmod(0o755)
    return script
