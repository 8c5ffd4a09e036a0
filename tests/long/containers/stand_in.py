"""A local stand-in for the image `rust:1-bookworm`: a minimal Debian with this machine's Rust.

The real image is rustup's minimal profile on top of buildpack-deps:
https://github.com/rust-lang/docker-rust/blob/master/stable/bookworm/Dockerfile
https://github.com/docker-library/buildpack-deps/tree/master/debian/bookworm
"""

import json
import os
import shutil
import ssl
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from host import Failure, run

NAME = "localhost/rust:1-bookworm"
# Add only packages that the real image has, or the Dockerfile could pass here and fail for users.
PACKAGES = ["ca-certificates", "gcc", "libc6-dev", "make"]
CARGO_HOME = "/usr/local/cargo"
# The command's processes and mounts end with it, even if it is killed.
CONTAINED = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]


def install(root: Path) -> None:
    install_debian(root)
    install_rust(root)
    configure_cargo(root)
    # The packages may come through a proxy or a mirror whose authority only this machine trusts.
    authorities = os.environ.get("CARGO_HTTP_CAINFO") or ssl.get_default_verify_paths().cafile
    if authorities:
        shutil.copyfile(authorities, root / "etc/ssl/certs/ca-certificates.crt")


def environment() -> dict[str, str]:
    """buildah itself passes on `http_proxy` and the like."""
    network = {name: value for name, value in os.environ.items() if name.startswith(("CARGO_HTTP_", "CARGO_NET_"))}
    return network | {
        "CARGO_HOME": CARGO_HOME,
        "CARGO_HTTP_CAINFO": "/etc/ssl/certs/ca-certificates.crt",
        "PATH": f"{CARGO_HOME}/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    }


def install_debian(root: Path) -> None:
    """Uses this machine's mirror and apt's network settings. Ubuntu has no Debian mirror, so debootstrap picks one."""
    mirrors = run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian").split()
    env = dict(os.environ)
    for scheme in ["http", "https"]:
        if proxy := run("apt-config", "dump", "--format", "%v", f"Acquire::{scheme}::Proxy"):
            env[f"{scheme}_proxy"] = proxy
    options = ["--variant=minbase", f"--include={','.join(PACKAGES)}"]
    run(*CONTAINED, "debootstrap", *options, "bookworm", root, *mirrors[:1], env=env)
    for package in (root / "var/cache/apt/archives").glob("*.deb"):
        package.unlink()

    settings = [f"Acquire::{name}" for name in ["http", "https", "Check-Date", "Check-Valid-Until"]]
    (root / "etc/apt/apt.conf.d/99host").write_text(run("apt-config", "dump", *settings))


def install_rust(root: Path) -> None:
    """Copies the components of the minimal profile, whose files rustup lists in the toolchain."""
    toolchain = Path(run("rustc", "--print", "sysroot").strip())
    triple = run("rustc", "--print", "host-tuple").strip()
    for component in ["rustc", "cargo", "rust-std"]:
        manifest = toolchain / f"lib/rustlib/manifest-{component}-{triple}"
        if not manifest.exists():
            raise Failure(f"{manifest} is missing: install Rust with rustup")
        for line in manifest.read_text().splitlines():
            file = line.removeprefix("file:")
            copy = root / "usr/local" / file
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(toolchain / file, copy)


def configure_cargo(root: Path) -> None:
    """Takes from this machine's configuration only where and how crates are downloaded."""
    file = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"), "config.toml")
    configuration = tomllib.loads(file.read_text()) if file.exists() else {}
    network = {name: table for name, table in configuration.items() if name in ["source", "registries", "http", "net"]}
    home = root / CARGO_HOME.lstrip("/")
    home.mkdir()
    (home / "config.toml").write_text("".join(toml_lines(network)))


def toml_lines(table: dict[str, Any], prefix: str = "") -> Iterator[str]:
    for name, value in table.items():
        key = prefix + json.dumps(name)
        if isinstance(value, dict):
            yield from toml_lines(value, f"{key}.")
        else:
            yield f"{key} = {json.dumps(value)}\n"
