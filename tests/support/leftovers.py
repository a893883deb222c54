"""Kills the processes that tests leave behind, when pytest ends and also when it is killed.

Servers and stores leave their parent and their session, so the processes of a run are found by a number that they
inherit. It is in the environment, and on Linux also in a resource limit that affects only real-time processes: stores
overwrite their environment with their title, and some tests start programs without one.
"""

from __future__ import annotations

import os
import resource
import secrets
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from time import sleep
from typing import TYPE_CHECKING

import psutil

if TYPE_CHECKING:
    from collections.abc import Callable

VARIABLE = "PYTEST_RUN_MARK"
POLL_S = 0.2
ROUNDS_MAX = 50  # a process in an uninterruptible system call does not end


def mark_run() -> Callable[[], None]:
    """Mark all processes that start from now on, and return a function that kills them.

    A watchdog process kills them if this process ends without calling that function.
    """
    mark = 2**61 + secrets.randbits(60)
    command = [sys.executable, "-P", __file__, str(os.getpid()), str(mark)]
    null = subprocess.DEVNULL
    watchdog = subprocess.Popen(command, stdin=null, stdout=null, stderr=null, start_new_session=True)
    os.environ[VARIABLE] = str(mark)
    if sys.platform == "linux":
        with suppress(ValueError):  # the hard limit is lower
            resource.setrlimit(resource.RLIMIT_RTTIME, (mark, resource.RLIM_INFINITY))

    def end_run() -> None:
        for command_line in kill_marked(mark):
            print(f"killed a process that a test left behind: {command_line[:200]}", file=sys.stderr)  # noqa: T201
        watchdog.kill()
        watchdog.wait()

    return end_run


def kill_marked(mark: int) -> list[str]:
    """Kill the other processes with a mark, and those that they start meanwhile. Return their command lines."""
    killed: dict[int, str] = {}
    for _ in range(ROUNDS_MAX):
        found = [each for each in psutil.process_iter() if each.pid != os.getpid() and _has_mark(each, mark)]
        if not found:
            break
        for process in found:
            with suppress(psutil.Error):
                killed.setdefault(process.pid, " ".join(process.cmdline()).strip())
                process.kill()
        sleep(POLL_S / 4)
    return list(killed.values())


def _has_mark(process: psutil.Process, mark: int) -> bool:
    with suppress(psutil.Error, OSError):  # it has ended, or is another user's
        if process.status() == psutil.STATUS_ZOMBIE:
            return False
        if sys.platform == "linux" and f" {mark} " in Path(f"/proc/{process.pid}/limits").read_text():
            return True
        return bool(process.environ().get(VARIABLE) == str(mark))
    return False


def watch(parent: int, mark: int) -> None:
    """Kill the processes with a mark once the parent of this process has ended."""
    while os.getppid() == parent:
        sleep(POLL_S)
    kill_marked(mark)


if __name__ == "__main__":
    watch(*map(int, sys.argv[1:]))
