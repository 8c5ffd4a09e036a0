"""Runs a command, and appends its wall time and processor time to a file, as one line of JSON.

Usage: measure.py FILE NAME COMMAND...

The shell's `time` would miss every server that outlives the process that started it, as Postgres does.
"""

import ctypes
import json
import os
import resource
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path

# https://man7.org/linux/man-pages/man2/PR_SET_CHILD_SUBREAPER.2const.html
PR_SET_CHILD_SUBREAPER = 36
# How long servers get to stop after the command has ended. A server's time counts only once it has stopped.
SERVER_STOP_SECONDS = 3


def adopt_orphans() -> None:
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def wait_for(command_pid: int) -> int:
    """Returns the command's exit code. Orphans that end meanwhile are reaped, as init would do."""
    while True:
        pid, status = os.wait()
        if pid == command_pid:
            return os.waitstatus_to_exitcode(status)


def wait_for_orphans() -> None:
    deadline = time.monotonic() + SERVER_STOP_SECONDS
    with suppress(ChildProcessError):
        while time.monotonic() < deadline:
            pid, _ = os.waitpid(-1, os.WNOHANG)
            if pid == 0:
                time.sleep(0.05)


def main(file: str, name: str, *command: str) -> int:
    adopt_orphans()
    began = time.time()
    # Python ignores these two signals, and the command would inherit that.
    ignored = (signal.SIGPIPE, signal.SIGXFSZ)
    exit_code = wait_for(os.posix_spawnp(command[0], command, os.environ, setsigdef=ignored))
    wall = time.time() - began
    wait_for_orphans()

    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    step = {"name": name, "began": began, "wall": wall, "cpu": usage.ru_utime + usage.ru_stime}
    with Path(file).open("a") as times:
        print(json.dumps(step), file=times)
    return 0 if exit_code == 0 else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
