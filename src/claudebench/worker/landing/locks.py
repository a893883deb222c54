"""File locks between the workers of one machine. A kill releases them."""

from __future__ import annotations

import asyncio
import fcntl
import os
import time
from contextlib import asynccontextmanager
from typing import IO, TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

POLL_S = 0.02


def try_to_lock(file: IO[str]) -> bool:
    """Lock a file, or return False if it is locked."""
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


@asynccontextmanager
async def locked(path: Path) -> AsyncIterator[None]:
    """Wait for the lock of a file, which is created if it is missing."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        while not try_to_lock(file):  # noqa: ASYNC110 - a blocking flock cannot be cancelled
            await asyncio.sleep(POLL_S)
        yield


@asynccontextmanager
async def queue_up(folder: Path) -> AsyncIterator[None]:
    """Hold a lock that processes get in the order of their arrival."""
    ticket = folder / f"{time.time_ns()}-{os.urandom(4).hex()}"
    async with locked(ticket):
        try:
            for earlier in sorted(each for each in folder.iterdir() if each < ticket):  # noqa: ASYNC240
                async with locked(earlier):
                    earlier.unlink(missing_ok=True)
            async with locked(folder.with_suffix(".lock")):  # two that arrive together can miss each other's ticket
                yield
        finally:
            ticket.unlink(missing_ok=True)
