"""A temporary folder that is removed, with the processes that run in it, however its owner ends.

A helper process creates the folder, and removes it when its standard input closes. The system closes that pipe even
after SIGKILL, so there is no moment at which the folder exists and nothing would remove it.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
from contextlib import contextmanager, suppress
from pathlib import Path
from time import sleep
from typing import TYPE_CHECKING

import psutil

from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Iterator

ROUNDS_MAX = 200  # a process in an uninterruptible system call does not end
ROUND_S = 0.05


@contextmanager
def scratch_folder() -> Iterator[Path]:
    """Provide the folder. Start its processes with the folder as their working directory, and in a new session."""
    helper = subprocess.Popen(  # noqa: S603
        (sys.executable, "-P", "-m", __name__),
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL,
        start_new_session=True,  # Ctrl-C and a closed terminal must not reach it
    )  # fmt: skip
    assert helper.stdout
    try:
        name = os.fsdecode(helper.stdout.readline()).removesuffix("\n")
        if not name:
            raise SettingsError("cannot create a temporary folder; set TMPDIR to a folder that you can write to")
        yield Path(name)
    finally:
        helper.communicate()  # closes its standard input, and waits for its end


def _own_folder() -> None:
    """Create the folder and print its path. Remove it when the standard input closes."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # a service manager sends it to all processes at once
    with tempfile.TemporaryDirectory(prefix="claudebench-tour-") as name:
        folder = Path(name).resolve()
        os.write(sys.stdout.fileno(), os.fsencode(folder) + b"\n")
        sys.stdin.read()
        for _ in range(ROUNDS_MAX):  # a process can start another one just before it is killed
            if not _kill_processes_in(folder):
                break
            sleep(ROUND_S)


def _kill_processes_in(folder: Path) -> bool:
    """Kill the processes that run in a folder, and return whether there were any."""
    has_killed = False
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            # A process with a terminal is the user's, such as a shell in which they look at the files.
            if Path(process.cwd()).is_relative_to(folder) and not process.terminal():
                process.kill()
                has_killed = True
    return has_killed


if __name__ == "__main__":
    _own_folder()
