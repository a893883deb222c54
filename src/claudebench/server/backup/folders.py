"""Locks and flushes directories. The kernel releases a lock when its process is killed."""

from __future__ import annotations

import asyncio
import os
import shutil
import tempfile
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.base.machine.file_locks import try_to_lock
from claudebench.core.store.fsync import flush_to_disk

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

POLL_S = 0.05


@contextmanager
def try_lock(folder: Path) -> Iterator[bool]:
    """Lock a directory for the length of a block, and return whether that was possible."""
    fd = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        yield try_to_lock(fd)
    finally:
        os.close(fd)


@asynccontextmanager
async def lock(folder: Path) -> AsyncIterator[None]:
    """Lock a directory for the length of a block. Wait while another process has locked it."""
    while True:
        with try_lock(folder) as is_locked:
            if is_locked:
                yield
                return
        await asyncio.sleep(POLL_S)


@contextmanager
def temporary_folder(parent: Path, prefix: str) -> Iterator[Path]:
    """Create a locked directory for the length of a block.

    It gets its final name only after it is locked, so that `find_leftovers` in another process cannot claim it.
    """
    unlocked = Path(tempfile.mkdtemp(prefix=f".new{prefix}", dir=parent))
    with try_lock(unlocked):
        folder = unlocked.rename(parent / unlocked.name.removeprefix(".new"))
        try:
            yield folder
        finally:
            shutil.rmtree(folder, ignore_errors=True)


def find_leftovers(parent: Path, prefix: str) -> Iterator[Path]:
    """Yield the directories that killed processes have left. Each is locked while the caller handles it."""
    for path in parent.glob(f"{prefix}*"):
        with suppress(OSError), try_lock(path) as is_unused:
            if is_unused:
                yield path


def sync_folder(folder: Path) -> None:
    """Flush the directory entries of a folder to disk."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    with suppress(OSError):
        flush_to_disk(descriptor)
    os.close(descriptor)
