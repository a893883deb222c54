"""Limits the size of the download caches that a repository's sandboxes share."""

from __future__ import annotations

import fcntl
import os
import time
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING
from uuid import uuid4

from claudebench.work.file_locks import try_to_lock
from claudebench.work.files import erase, read_small

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

SANDBOXES = ".sandbox"
CACHE_BYTES_MAX = 10_000_000_000
MEASURE_EVERY_S = 24 * 3600  # measuring can take seconds


class SandboxCaches:
    """The caches of all worktrees in a folder."""

    def __init__(self, worktrees_dir: Path) -> None:
        self.folder = worktrees_dir / SANDBOXES / "caches"
        self._lock_file = self.folder.with_suffix(".lock")  # its time shows when the caches were last measured

    @property
    def generation(self) -> bytes:
        """A value that changes when the caches are emptied. Setups must then run again, as packages can live there."""
        return read_small(self._lock_file) or b""

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Keep the caches from being emptied during the block."""
        self.folder.parent.mkdir(0o700, parents=True, exist_ok=True)
        with self._lock_file.open("a") as lock:
            fcntl.flock(lock, fcntl.LOCK_SH)  # this waits for one rename at most
            yield

    def trim(self) -> None:
        """Empty the caches if they are too large and not in use."""
        if not self.folder.exists() or time.time() - self._lock_file.stat().st_mtime < MEASURE_EVERY_S:
            return
        if self._measure() <= CACHE_BYTES_MAX:
            self._lock_file.touch()
            return
        deleted = self.folder.parent.with_name(f".deleted-{uuid4().hex}")
        with self._lock_file.open("a") as lock:
            if try_to_lock(lock):
                self._lock_file.write_text(uuid4().hex)
                self.folder.rename(deleted)
        erase(deleted)

    def _measure(self) -> int:
        size = 0
        pending = [str(self.folder)]  # before Python 3.12, `os.walk` fails in a very deep tree
        while pending:
            with suppress(OSError):
                for entry in list(os.scandir(pending.pop())):
                    if entry.is_dir(follow_symlinks=False):
                        pending.append(entry.path)
                    else:
                        size += entry.stat(follow_symlinks=False).st_size
        return size
