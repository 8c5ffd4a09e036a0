"""Retries that reach a new process, whose code may have changed."""

import shutil
from pathlib import Path

from attempts import Job
from stack import HERE, Stack

OLD, NEW, BUG = {"step": "old"}, {"step": "new"}, {"fail": "a bug"}


def restart(stack: Stack) -> None:
    stack.app.kill()
    stack.app.wait()
    stack.start_app()


def test_a_new_step_is_held_after_a_helper_has_changed_but_not_after_a_restart(stack: Stack) -> None:
    apps = shutil.copytree(HERE / "apps", stack.folder / "apps")
    (apps / "node_modules").symlink_to(HERE / "node_modules")
    main = apps / Path(stack.command[1]).name
    stack.command[1] = str(main)
    stack.start_app()

    reordered, renamed = Job(stack), Job(stack)
    for job in (reordered, renamed):
        job.attempt(OLD, BUG)

    restart(stack)
    assert (reordered.attempt(NEW, OLD).outcome, len(reordered.calls)) == ("done", 2)

    with main.with_stem("plans").open("a") as helpers:
        helpers.write("\n")
    restart(stack)
    assert (renamed.attempt(NEW).outcome, len(renamed.calls)) == ("uncertain", 1)
