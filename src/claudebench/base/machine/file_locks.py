"""Advisory locks on files and folders. The kernel releases a lock when its file is closed, or its process ends.

A lock is exclusive unless it is `shared`. Locking a file again converts its lock. The module imports little, because
the hook program loads it during an outage.
"""

from __future__ import annotations

import fcntl
import os

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import IO, Any


def open_locked(path: os.PathLike[str] | str, *, shared: bool = False, permissions: int = 0o666) -> IO[bytes]:
    """Open or create a file, and wait for its lock. Use the result in a `with` statement, which releases the lock."""
    file = os.fdopen(os.open(path, os.O_RDWR | os.O_CREAT, permissions), "rb")
    try:
        wait_for_lock(file, shared=shared)
    except BaseException:
        file.close()
        raise
    return file


def wait_for_lock(file: IO[Any] | int, *, shared: bool = False) -> None:
    """Lock an open file or folder. The wait cannot be cancelled, so a coroutine polls `try_to_lock` instead."""
    fcntl.flock(file, fcntl.LOCK_SH if shared else fcntl.LOCK_EX)


def try_to_lock(file: IO[Any] | int, *, shared: bool = False) -> bool:
    """Lock an open file or folder, or return False if a conflicting lock is held."""
    try:
        fcntl.flock(file, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def unlock(file: IO[Any] | int) -> None:
    """Release a lock, also in the processes that have inherited the file."""
    fcntl.flock(file, fcntl.LOCK_UN)


def has_open(pid: int, path: os.PathLike[str]) -> bool:
    """Return whether a process has a file open. This detects a process id that was recorded inside a container."""
    import psutil  # noqa: PLC0415 - slow to import

    try:
        return any(open_file.path == os.fspath(path) for open_file in psutil.Process(pid).open_files())
    except psutil.Error:
        return False
