"""Deletes large folders in a detached process, so that no task, command or exit waits for the disk.

    python -m claudebench.work.programs.eraser WORKTREES_DIR LOCK_DESCRIPTOR

A disk that discards freed blocks can need minutes for one `node_modules`. So a folder is only renamed to
`.deleted-BATCH-N` among the worktrees. One eraser at a time deletes all such folders, including those that an earlier
eraser has left. It holds a lock on the worktrees' folder, and ends when nothing new is there.
"""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Thread
from typing import TYPE_CHECKING

from claudebench.base.machine.file_locks import try_to_lock, unlock
from claudebench.base.machine.files import erase
from claudebench.base.machine.forge_tokens import environment_without_tokens

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

PREFIX = ".deleted-"
BATCHES_MAX = 8  # about as many worktrees
NICENESS = 10


def discard(paths: Iterable[Path], worktrees_dir: Path) -> None:
    """Take paths away at once, and have them deleted later. They need not exist, and no link is followed."""
    batch = os.urandom(16).hex()
    for number, path in enumerate(paths):
        try:
            path.rename(worktrees_dir / f"{PREFIX}{batch}-{number}")
        except FileNotFoundError:
            erase(path)  # it exists if only `worktrees_dir` is missing
        except OSError:
            if path.parent == worktrees_dir:  # a half-deleted worktree would look like its task's change
                raise
            erase(path)  # it is read-only, or on another file system
    start_eraser(worktrees_dir)


def start_eraser(worktrees_dir: Path) -> None:
    """Start an eraser if something is discarded, and none runs. If that fails, the next call tries again."""
    if not list_discarded(worktrees_dir):
        return
    with suppress(OSError), _open_folder(worktrees_dir) as lock:
        if _try_to_lock(lock):
            process = subprocess.Popen(  # noqa: S603 - this module
                (sys.executable, "-P", "-m", __name__, str(worktrees_dir), str(lock)),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                pass_fds=(lock,),
                cwd="/",
                env=environment_without_tokens(),
                start_new_session=True,  # it outlives Ctrl-C and the terminal
            )
            Thread(target=process.wait, daemon=True).start()  # otherwise it would remain as a zombie


def is_eraser_behind(worktrees_dir: Path) -> bool:
    """Return whether so much waits for a running eraser that further worktrees could fill the disk."""
    batches = {path.name.rpartition("-")[0] for path in list_discarded(worktrees_dir)}
    if len(batches) <= BATCHES_MAX:
        return False
    with _open_folder(worktrees_dir) as lock:
        return not _try_to_lock(lock)  # without an eraser, these are folders that cannot be deleted


def list_discarded(worktrees_dir: Path) -> set[Path]:
    """Return the paths that have yet to be deleted."""
    return set(worktrees_dir.glob(f"{PREFIX}*"))


def _erase_discarded(worktrees_dir: Path, lock: int) -> None:
    tried: set[Path] = set()
    # Read the list again after unlocking: a folder that was discarded during the lock has started no other eraser.
    while paths := list_discarded(worktrees_dir) - tried:
        if not _try_to_lock(lock):
            return
        for path in paths:
            with suppress(OSError):  # such as files that a container has created as root
                erase(path)
        tried |= paths
        unlock(lock)


@contextmanager
def _open_folder(folder: Path) -> Iterator[int]:
    descriptor = os.open(folder, os.O_DIRECTORY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _try_to_lock(descriptor: int) -> bool:
    """Return False if another process has the lock. On NFS, which cannot lock a folder, several erasers can run."""
    try:
        return try_to_lock(descriptor)
    except OSError:
        return True


if __name__ == "__main__":
    os.nice(NICENESS)
    _erase_discarded(Path(sys.argv[1]), int(sys.argv[2]))
