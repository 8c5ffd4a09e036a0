"""Compiles the program, and reads from a binary on which systems it runs."""

import os
import re
from dataclasses import dataclass
from pathlib import Path

from shell import ROOT, TARGET, Failure, from_pypi, run

Version = tuple[int, ...]

# The oldest systems that Rust supports on both processors: https://doc.rust-lang.org/rustc/platform-support.html
GLIBC: Version = (2, 17)
MACOS: Version = (11, 0)


@dataclass(frozen=True)
class Platform:
    """One platform, as Rust, Node and Debian call it."""

    triple: str
    os: str
    cpu: str
    debian: str | None = None


PLATFORMS = [
    Platform("x86_64-unknown-linux-gnu", "linux", "x64", "amd64"),
    Platform("aarch64-unknown-linux-gnu", "linux", "arm64", "arm64"),
    Platform("x86_64-apple-darwin", "darwin", "x64"),
    Platform("aarch64-apple-darwin", "darwin", "arm64"),
]


def dotted(version: Version) -> str:
    return ".".join(map(str, version))


def host() -> Platform:
    triple = run("rustc", "--print", "host-tuple").strip()
    for platform in PLATFORMS:
        if platform.triple == triple:
            return platform
    raise Failure(f"there are no packages for {triple}: use `cargo install --locked --path .`")


def oldest_system(binary: Path, platform: Platform) -> Version:
    """The version of glibc or macOS that the binary needs."""
    if platform.os == "linux":
        found = re.findall(r"Name: GLIBC_([\d.]+)", run("readelf", "--version-info", "--wide", binary))
    else:
        found = re.findall(r"minos ([\d.]+)", run("otool", "-l", binary))
    if not found:
        raise Failure(f"{binary} is not a program for {platform.triple}: build it with packaging/binary")
    return max(tuple(map(int, version.split("."))) for version in found)


def build() -> Path:
    platform = host()
    cargo_home = os.environ.get("CARGO_HOME", Path.home() / ".cargo")
    env = os.environ | {
        # Replaces the flags in .cargo/config.toml, so that jemalloc is compiled with all its inlining.
        "EXTRA_CFLAGS": "-g0",
        # Messages of panics name source files. They should not name the folders of this machine.
        "CARGO_ENCODED_RUSTFLAGS": f"--remap-path-prefix={cargo_home}=/cargo",
    }
    if platform.cpu == "arm64":
        # jemalloc aborts if the system's pages are larger than those it was built for, and Arm kernels use 4, 16 or
        # 64 KB: https://github.com/jemalloc/jemalloc/blob/dev/src/pages.c (pages_boot)
        env["JEMALLOC_SYS_WITH_LG_PAGE"] = "16" if platform.os == "linux" else "14"
    if platform.os == "linux":
        # zig links against the symbols of any glibc: https://github.com/rust-cross/cargo-zigbuild#specify-glibc-version
        tools = from_pypi("zig", "cargo-zigbuild==0.24.0", "ziglang==0.15.2")
        env["PATH"] = f"{tools}{os.pathsep}{env['PATH']}"
        command, oldest = ["zigbuild", "--target", f"{platform.triple}.{dotted(GLIBC)}"], GLIBC
    else:
        env["MACOSX_DEPLOYMENT_TARGET"] = dotted(MACOS)
        command, oldest = ["build", "--target", platform.triple], MACOS
    options = ["--profile", "dist", "--locked", "--bin", "hookgate", "--features", "jemalloc"]
    run("cargo", *command, *options, cwd=ROOT, env=env, show=True)

    binary = TARGET / platform.triple / "dist" / "hookgate"
    if (needed := oldest_system(binary, platform)) > oldest:
        raise Failure(f"{binary} needs version {dotted(needed)} of its system, but must run on {dotted(oldest)}")
    return binary
