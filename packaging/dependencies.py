"""Finds the crates that are linked into the program, and the texts of their licences."""

import json
import re
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

from program import Platform
from shell import ROOT, Failure, run

LICENSE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)([-_.].*)?", re.IGNORECASE)
# Some crates hold a file with nothing but the path of their repository's licence.
SHORTEST_TEXT = 60


@dataclass
class Crate:
    name: str
    version: str
    license: str
    authors: list[str]
    repository: str | None
    folder: Path
    # The hash of the archive on crates.io. Our own crates have none.
    sha256: str | None
    uses: set[str] = field(default_factory=set)

    @property
    def purl(self) -> str:
        return f"pkg:cargo/{self.name}@{self.version.replace('+', '%2B')}"


def linked(platform: Platform) -> list[Crate]:
    """The first is hookgate. `cargo metadata` alone would also list what only tests or other features need."""
    features = "--features=jemalloc"
    metadata_options = ["--locked", features, "--format-version=1"]
    described = run("cargo", "metadata", *metadata_options, "--filter-platform", platform.triple)
    packages = {(package["name"], package["version"]): package for package in json.loads(described)["packages"]}
    lock = tomllib.loads((ROOT / "Cargo.lock").read_text(encoding="utf-8"))["package"]
    hashes = {(package["name"], package["version"]): package.get("checksum") for package in lock}
    options = "--locked --package hookgate --edges normal,no-proc-macro --prefix depth --color never --target"
    tree = run("cargo", "tree", features, *options.split(), platform.triple)

    crates: dict[tuple[str, str], Crate] = {}
    path: list[Crate] = []
    for depth, name, version in re.findall(r"^(\d+)(\S+) v(\S+)", tree, re.MULTILINE):
        package = packages[name, version]
        # Older crates write `MIT/Apache-2.0`, which is no SPDX expression.
        expression = re.sub(r"\s*/\s*", " OR ", package["license"] or "")
        folder, sha256 = Path(package["manifest_path"]).parent, hashes[name, version]
        found = Crate(name, version, expression, package["authors"], package["repository"], folder, sha256)
        crate = crates.setdefault((name, version), found)
        path[int(depth) :] = [crate]
        if len(path) > 1:
            path[-2].uses.add(crate.purl)
    return list(crates.values())


def own_texts(crate: Crate) -> list[str]:
    """Subfolders count, because C libraries such as jemalloc bring their licences along."""
    files = [path for path in sorted(crate.folder.rglob("*")) if LICENSE_FILE.fullmatch(path.name)]
    texts = [read(path) for path in files if path.is_file() and path.suffix != ".rs"]
    return [text for text in texts if len(text) >= SHORTEST_TEXT]


def borrowed_texts(crate: Crate, crates: list[Crate]) -> list[str]:
    """For a crate that was published without its licence: that of a crate beside it, or else the standard text."""
    for other in crates:
        is_beside = crate.repository and (other.repository, other.license) == (crate.repository, crate.license)
        if is_beside and (texts := own_texts(other)):
            return texts
    folder = Path(run("rustc", "--print", "sysroot").strip(), "share/doc/rust/licenses")
    names = [name for name in re.findall(r"[\w.-]+", crate.license) if name not in ["AND", "OR", "WITH"]]
    if not names:
        raise Failure(f"the crate {crate.name} names no licence and holds none, so it can't be given away")
    paths = {name: ROOT / "LICENSE" if name == "Apache-2.0" else folder / f"{name}.txt" for name in names}
    return [read(path) if path.is_file() else f"https://spdx.org/licenses/{name}.html" for name, path in paths.items()]


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8-sig", errors="replace").strip("\n")


def license_texts(crates: list[Crate]) -> str:
    """Each text once, below the crates to which it applies."""
    users = {read(ROOT / "LICENSE"): ["Rust's standard library (MIT OR Apache-2.0), by The Rust Project Developers"]}
    for crate in sorted(crates, key=lambda crate: crate.purl):
        if crate.sha256 is None:
            continue
        title = f"{crate.name} {crate.version} ({crate.license})"
        texts = own_texts(crate)
        if not texts:
            texts = borrowed_texts(crate, crates)
            title += f", by {', '.join(crate.authors) or 'its authors'}"
        for text in dict.fromkeys(texts):
            users.setdefault(text, []).append(title)
    rule = "=" * 80
    parts = ["\n".join([rule, *titles, rule, "", text]) for text, titles in users.items()]
    return "\n\n".join(["The hookgate program contains the following software.", *parts]) + "\n"


def license_files(crates: list[Crate]) -> dict[str, bytes]:
    return {"LICENSE": (ROOT / "LICENSE").read_bytes(), "THIRD-PARTY-LICENSES.txt": license_texts(crates).encode()}
