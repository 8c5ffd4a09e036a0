"""Checks the source as cargo's users get it: from crates.io, and from a git repository."""

import json
import os
import re
import tarfile
from pathlib import Path

from newcomer import Newcomer, expect
from shell import ROOT, run

# https://doc.rust-lang.org/cargo/reference/publishing.html#packaging-a-crate
LARGEST_CRATE = 10_000_000
# Macros that compile a file or a folder in. The first three take paths from their source file,
# the others from the crate.
COMPILED_IN = re.compile(
    r'(include_str|include_bytes|sql_file|include_dir|migrate)!\(\s*"(?:\$CARGO_MANIFEST_DIR/)?([^"]+)"'
)


def needed_files(folder: Path) -> set[Path]:
    needed = {*folder.glob("src/**/*.rs"), *folder.glob("build.rs"), folder / "LICENSE"}
    for source in folder.glob("src/**/*.rs"):
        # Tests may read the rest of the repository.
        code = "" if source.name == "tests.rs" else source.read_text(encoding="utf-8").split("\nmod tests {")[0]
        for macro, name in COMPILED_IN.findall(code):
            path = Path(os.path.normpath((folder if macro in ["include_dir", "migrate"] else source.parent) / name))
            needed |= {file for file in path.rglob("*") if file.is_file()} if path.is_dir() else {path}
    return needed


def contents(user: Newcomer) -> None:
    """This compiles nothing, and asks no registry. `cargo publish` does both, before it uploads."""
    workspace = json.loads(run("cargo", "metadata", "--no-deps", "--format-version=1"))["packages"]
    crates = [crate for crate in workspace if crate["publish"] != []]
    package = ["cargo", "package", "--locked", "--allow-dirty", "--no-verify", "--exclude-lockfile"]
    run(*package, "--target-dir", user.folder, *(f"--package={crate['name']}" for crate in crates))
    for crate in crates:
        name, folder = crate["name"], Path(crate["manifest_path"]).parent
        archive = user.folder / f"package/{name}-{crate['version']}.crate"
        with tarfile.open(archive) as files:
            listed = {folder / file.partition("/")[2] for file in files.getnames()}
        missing = sorted(map(str, needed_files(folder) - listed))
        expect(not missing, f"the crate {name} lacks {', '.join(missing)}")
        size = archive.stat().st_size
        expect(size < LARGEST_CRATE, f"the crate {name} has {size} bytes, more than crates.io takes")
        # https://doc.rust-lang.org/cargo/reference/manifest.html#the-keywords-field
        expect(crate["description"] and crate["license"], f"the crate {name} needs a description and a licence")
        expect(len(crate["keywords"]) <= 5, f"the crate {name} has more than five keywords")


def install_from_git(user: Newcomer) -> None:
    """Installs the last commit, from outside the checkout, whose .cargo/config.toml would apply otherwise."""
    install = ["cargo", "install", "--locked", "--root", str(user.prefix), "--git", ROOT.as_uri(), "hookgate"]
    run(*install, cwd=user.folder, show=True)
    commit = run("git", "rev-parse", "HEAD")[:7]
    expect(commit in user.run("hookgate", "--version"), f"--version does not name the commit {commit}")
    user.runs_demo("hookgate")
