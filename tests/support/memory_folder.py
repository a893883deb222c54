"""A temporary folder in memory, for tests in which git creates and deletes thousands of small files."""

from __future__ import annotations

import fcntl
import os
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

MEMORY = "/dev/shm"
FREE_BYTES_MIN = 2 << 30


@contextmanager
def memory_folder(fallback: Path) -> Iterator[Path]:
    """Yield an empty folder in memory, or `fallback` where that is too small or cannot hold programs, as in Docker."""
    if not _is_usable():
        yield fallback
        _wait_for_erasers(fallback)
        return
    with TemporaryDirectory(prefix="claudebench-", dir=MEMORY, ignore_cleanup_errors=True) as folder:
        yield Path(folder).resolve()
        _wait_for_erasers(Path(folder))


def _wait_for_erasers(folder: Path) -> None:
    """Wait for the processes that delete worktrees, so that none outlives its test or disturbs the clean-up."""
    for worktrees_dir in [*folder.glob("*.worktrees"), *folder.glob("*/*/*.worktrees")]:
        lock = os.open(worktrees_dir, os.O_RDONLY)
        fcntl.flock(lock, fcntl.LOCK_EX)
        os.close(lock)


def _is_usable() -> bool:
    if not os.access(MEMORY, os.W_OK):
        return False
    status = os.statvfs(MEMORY)
    forbids_programs = status.f_flag & getattr(os, "ST_NOEXEC", 0)
    return not forbids_programs and status.f_bavail * status.f_frsize >= FREE_BYTES_MIN
