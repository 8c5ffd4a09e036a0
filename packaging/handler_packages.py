"""The packages for handlers in TypeScript and Python. They hold no program, and get the program's version."""

import re
import shutil
import tempfile
from pathlib import Path

from python_wheel import python_version
from release import VERSION
from shell import ROOT, from_pypi, run


def copy(name: str, manifest: str, version: str, scratch: str) -> Path:
    left_out = shutil.ignore_patterns("node_modules", "dist", "__pycache__")
    folder = shutil.copytree(ROOT / "packages" / name, Path(scratch, name), ignore=left_out)
    text = (folder / manifest).read_text()
    (folder / manifest).write_text(re.sub(r'(version(?:":| =) ")[^"]+', rf"\g<1>{version}", text, count=1))
    return Path(folder)


def build(out: Path) -> None:
    source = ROOT / "packages/typescript"
    run("npm", "install", "--no-save", "--no-audit", "--no-fund", "--ignore-scripts", cwd=source)
    with tempfile.TemporaryDirectory() as scratch:
        folder = copy("typescript", "package.json", VERSION, scratch)
        (folder / "node_modules").symlink_to(source / "node_modules")
        run("npm", "pack", "--pack-destination", out, cwd=folder)
        folder = copy("python", "pyproject.toml", python_version(), scratch)
        run(from_pypi("flit", "flit_core==4.2.0") / "python", "-m", "flit_core.wheel", "--outdir", out, folder)
