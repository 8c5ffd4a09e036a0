"""Builds the Dockerfile on the stand-in for its base image, as an archive for `docker load`. `image` starts this."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import sandbox
import stand_in
from host import ROOT, Failure, from_apt, main, run

NAME = "localhost/hookgate:latest"


def add_stand_in(buildah: list[str]) -> None:
    print(f"making a stand-in for {stand_in.NAME}", flush=True)
    container = run(*buildah, "from", "scratch").strip()
    stand_in.install(Path(run(*buildah, "mount", container).strip()))
    run(*buildah, "config", *(f"--env={name}={value}" for name, value in stand_in.environment().items()), container)
    run(*buildah, "commit", "--rm", container, stand_in.NAME)


def build_dockerfile(buildah: list[str]) -> None:
    # Only Docker's format has HEALTHCHECK. With --layers, vfs would copy the whole file system at each instruction.
    options = ["--isolation=chroot", "--format=docker", "--layers=false", "--pull-never", f"--tag={NAME}"]
    # In a worktree, git's files are outside the build context.
    if not (ROOT / ".git").is_dir():
        options.append(f"--build-arg=HOOKGATE_COMMIT={run('git', '-C', ROOT, 'rev-parse', 'HEAD').strip()}")
    command = [*stand_in.CONTAINED, *buildah, "build", *options, str(ROOT)]
    if subprocess.run(command, stdin=subprocess.DEVNULL, check=False).returncode != 0:
        raise Failure("the Dockerfile does not build")


def build(archive: Path) -> None:
    # This includes the tools of check_image.py, so that a missing one is noticed before the long build.
    sandbox.prepare()
    programs = {"buildah": "buildah", "debootstrap": "debootstrap", "iproute2": "ip", "openssl": "openssl"}
    from_apt({package: shutil.which(program) for package, program in programs.items()})
    from_apt({"debian-archive-keyring": Path("/usr/share/keyrings/debian-archive-keyring.gpg").exists()})

    archive.parent.mkdir(parents=True, exist_ok=True)
    archive.unlink(missing_ok=True)
    with tempfile.TemporaryDirectory(prefix="hookgate-dockerfile-") as work:
        # buildah's own temporary files are then removed too.
        os.environ["TMPDIR"] = work
        buildah = ["buildah", "--storage-driver=vfs", f"--root={work}/root", f"--runroot={work}/run"]
        add_stand_in(buildah)
        build_dockerfile(buildah)
        run(*buildah, "push", NAME, f"docker-archive:{archive}:{NAME}")


if __name__ == "__main__":
    main(build, "build_image.py ARCHIVE")
