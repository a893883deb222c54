"""Sync the append-only files to disk once a second.

With `appendfsync everysec`, Redis and Valkey keep acknowledged writes in their own memory for up to 2 s while a sync is
running, and lose them if they are killed. So the store runs with `appendfsync no`, which passes every write to the
kernel at once, and this thread calls fsync. The delay is shown in `/health`.
"""

from __future__ import annotations

import errno
import fcntl
import os
import threading
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.core.telemetry.server_log import server_log

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

EVERY_S = 1.0
NO_FULL_SYNC = frozenset({errno.ENOTSUP, errno.ENOTTY, errno.EINVAL})  # the file system, such as SMB, has none


def flush_to_disk(fd: int, *, data_only: bool = False) -> None:
    """Flush an open file or folder to disk, so that it survives a power loss.

    `data_only` uses `fdatasync` if available, which is not sufficient for a folder.
    """
    # On macOS, fsync leaves data in the cache of the drive.
    full_sync: int | None = getattr(fcntl, "F_FULLFSYNC", None)
    if full_sync is None:
        fsync = getattr(os, "fdatasync", os.fsync) if data_only else os.fsync
        fsync(fd)
        return
    try:
        fcntl.fcntl(fd, full_sync)
    except OSError as error:
        if error.errno not in NO_FULL_SYNC:
            raise
        os.fsync(fd)


class FsyncThread:
    """Syncs the append-only files of a folder once a second, and calls `on_tick` each time."""

    def __init__(self, folder: Path, on_tick: Callable[[], None] = lambda: None) -> None:
        self._folder = folder
        self._on_tick = on_tick
        self._failed = False
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="append-only file sync", daemon=True)
        self._synced: dict[str, tuple[int, int]] = {}  # file name -> inode and size at its last sync
        self._synced_until_s = monotonic()

    @property
    def behind_s(self) -> float:
        """The age of the oldest write that may not be on disk, in seconds."""
        return monotonic() - self._synced_until_s

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Sync a last time and end the thread."""
        self._stopping.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._stopping.wait(EVERY_S):
            self._on_tick()
            self._sync()
        self._sync()

    def _sync(self) -> None:
        """Flush all append-only files. If that succeeds, the writes up to now no longer count for `behind_s`."""
        started_s = monotonic()
        try:
            paths = list(self._folder.glob("*.incr.aof"))
            for path in paths:
                self._sync_file(path)
        except FileNotFoundError:
            return
        except OSError as error:
            self._failed = True
            server_log().error("cannot sync the store to disk: %s", error)
            return
        # After a failed sync the kernel may have dropped writes, so `behind_s` keeps growing.
        if paths and not self._failed:
            self._synced_until_s = started_s

    def _sync_file(self, path: Path) -> None:
        """Flush one file to disk, unless its inode and size are the same as at its last flush."""
        fd = os.open(path, os.O_RDONLY)
        try:
            stat = os.fstat(fd)
            if self._synced.get(path.name) != (stat.st_ino, stat.st_size):
                flush_to_disk(fd, data_only=True)
                self._synced[path.name] = (stat.st_ino, stat.st_size)
        finally:
            os.close(fd)
