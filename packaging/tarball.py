"""The tarball. It is laid out like /usr/local, so that it can be unpacked there."""

from pathlib import Path

from release import ABOUT, VERSION, Files, Release
from shell import ROOT


def files(release: Release) -> Files:
    documents = release.licenses | {
        "README.md": ABOUT.encode(),
        "hookgate.default.toml": (ROOT / "crates/config/hookgate.default.toml").read_bytes(),
    }
    return {
        "bin/hookgate": release.binary.read_bytes(),
        "share/man/man1/hookgate.1": release.manual(),
        "share/bash-completion/completions/hookgate": release.completions("bash"),
        "share/zsh/site-functions/_hookgate": release.completions("zsh"),
        "share/fish/vendor_completions.d/hookgate.fish": release.completions("fish"),
    } | {f"share/doc/hookgate/{name}": content for name, content in documents.items()}


def build(release: Release, out: Path) -> None:
    name = f"hookgate-{VERSION}-{release.platform.triple}"
    release.write_tar(out / f"{name}.tar.gz", name, files(release))
