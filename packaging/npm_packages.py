"""The npm packages: https://docs.npmjs.com/cli/v11/configuring-npm/package-json

For a registry, npm/ gets this platform's package and the launcher, which depends on those of all platforms. To install
from a file, one more archive holds both. npm then asks no registry for anything.
"""

import json
from pathlib import Path

from program import PLATFORMS, Platform
from release import ABOUT, LICENSE, REPOSITORY, SUMMARY, VERSION, Files, Release
from shell import HERE


def name_of(platform: Platform) -> str:
    return f"@hookgate/{platform.os}-{platform.cpu}"


def package(name: str, fields: dict[str, object], files: Files) -> Files:
    repository = {"type": "git", "url": f"git+{REPOSITORY}.git"}
    common = {"name": name, "version": VERSION, "description": SUMMARY, "license": LICENSE, "repository": repository}
    return files | {"package.json": json.dumps(common | fields, indent=2).encode(), "README.md": ABOUT.encode()}


def build(release: Release, out: Path) -> None:
    platform, name = release.platform, name_of(release.platform)
    runs_on: dict[str, object] = {"os": [platform.os], "cpu": [platform.cpu]}
    if platform.os == "linux":
        runs_on["libc"] = ["glibc"]
    # Yarn keeps other packages in zip files, from which no program can be started.
    fields = runs_on | {"preferUnplugged": True}
    program = package(name, fields, release.licenses | {"bin/hookgate": release.binary.read_bytes()})

    def launcher(fields: dict[str, object]) -> Files:
        files = {"hookgate.mjs": (HERE / "npm/hookgate.mjs").read_bytes(), "LICENSE": release.licenses["LICENSE"]}
        return package("hookgate", {"bin": {"hookgate": "hookgate.mjs"}, "engines": {"node": ">=26"}} | fields, files)

    programs = {name_of(other): VERSION for other in PLATFORMS}
    for_registry = launcher({"os": sorted({other.os for other in PLATFORMS}), "optionalDependencies": programs})
    both = launcher(runs_on | {"dependencies": {name: VERSION}, "bundleDependencies": [name]})
    both |= {f"node_modules/{name}/{path}": content for path, content in program.items()}

    (out / "npm").mkdir(exist_ok=True)
    release.write_tar(out / f"npm/hookgate-{VERSION}.tgz", "package", for_registry)
    release.write_tar(out / f"npm/hookgate-{platform.os}-{platform.cpu}-{VERSION}.tgz", "package", program)
    release.write_tar(out / f"hookgate-{VERSION}-npm-{platform.os}-{platform.cpu}.tgz", "package", both)
