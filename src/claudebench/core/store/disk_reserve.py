"""Disk space reserved for the store, so that acknowledged changes can be written even if the disk is full.

When a write fails, the store has already acknowledged some changes that are only in its memory. Two measures prevent
their loss. Calls that add data fail while less than 16 MB are free (`is_low`). And when the store reports a failed
write, a file of 16 MB is deleted; the store repeats the write within a second.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING

from claudebench.core.telemetry.server_log import server_log

if TYPE_CHECKING:
    from pathlib import Path

RESERVE_BYTES = 16 * 1024 * 1024
MARGIN_BYTES = 16 * 1024 * 1024
START_BYTES = 4 * 1024 * 1024  # for the configuration, the log and the record of a server that starts


class DiskReserve:
    """The reserved space of a data directory. `check` must be called once a second."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / "reserve"
        self.is_low = False

    def check(self) -> None:
        """Update `is_low`, and create the reserve if there is enough space."""
        try:
            free = self._free_bytes()
            self.is_low = free < MARGIN_BYTES
            if free > RESERVE_BYTES + MARGIN_BYTES and not self._path.exists():
                self._allocate()
        except OSError as error:
            self.is_low = True
            server_log().error("the data directory cannot be used: %s", error)

    def _free_bytes(self) -> int:
        disk = os.statvfs(self._path.parent)
        return disk.f_bavail * disk.f_frsize

    def release_if_full(self) -> None:
        """Delete the reserve if a server could not start without its space."""
        if self._free_bytes() < START_BYTES:
            self.release()

    def release(self) -> None:
        """Delete the reserve, so that the store can write."""
        self.is_low = True
        with suppress(OSError):
            self._path.unlink()
            server_log().warning("the disk is full; the reserve of %d MB was released", RESERVE_BYTES // 2**20)

    def _allocate(self) -> None:
        """Create the reserve file, so that it occupies `RESERVE_BYTES` of real disk space."""
        with os.fdopen(os.open(self._path, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
            if hasattr(os, "posix_fallocate"):
                os.posix_fallocate(file.fileno(), 0, RESERVE_BYTES)
            else:  # macOS
                file.write(bytes(RESERVE_BYTES))
