"""Retries that reach a new process, whose code may have changed."""

import shutil
from pathlib import Path

from attempts import Job
from stack import HERE, Scene

OLD, NEW, BUG = {"step": "old"}, {"step": "new"}, {"fail": "a bug"}


def restart(scene: Scene) -> None:
    scene.app.kill()
    scene.app.wait()
    scene.start_app()


def test_a_new_step_is_held_after_a_helper_has_changed_but_not_after_a_restart(scene: Scene) -> None:
    apps = shutil.copytree(HERE / "apps", scene.folder / "apps")
    (apps / "node_modules").symlink_to(HERE / "node_modules")
    main = apps / Path(scene.command[1]).name
    scene.command[1] = str(main)
    scene.start_app()

    reordered, renamed = Job(scene), Job(scene)
    for job in (reordered, renamed):
        job.attempt(OLD, BUG)

    restart(scene)
    assert (reordered.attempt(NEW, OLD).outcome, len(reordered.calls)) == ("done", 2)

    with main.with_stem("plans").open("a") as helpers:
        helpers.write("\n")
    restart(scene)
    assert (renamed.attempt(NEW).outcome, len(renamed.calls)) == ("uncertain", 1)
