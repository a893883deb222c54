"""Keeps the machine from falling asleep while a worker has work."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator

POLL_S = 1.0
# Each runs `cat`, which reads a pipe from the worker. So it ends with the worker, even if that is killed.
INHIBITORS = (
    ("caffeinate", "-i", "cat"),
    ("systemd-inhibit", "--what=idle:sleep", "--who=ClaudeBench", "--why=Agents are working on tasks", "cat"),
)


@asynccontextmanager
async def keeping_awake(has_work: Callable[[], bool]) -> AsyncIterator[None]:
    """During the block, prevent automatic sleep whenever `has_work()` is true. If that fails, the machine can sleep."""
    follower = asyncio.create_task(_follow_work(has_work))
    try:
        yield
    finally:
        follower.cancel()


async def _follow_work(has_work: Callable[[], bool]) -> None:
    command = next((command for command in INHIBITORS if shutil.which(command[0])), None)
    while command:
        await asyncio.sleep(POLL_S)
        if has_work():
            with suppress(OSError), _running(command):
                while has_work():  # noqa: ASYNC110 - the work has no event
                    await asyncio.sleep(POLL_S)


@contextmanager
def _running(command: tuple[str, ...]) -> Iterator[None]:
    # Without a terminal, it can ask for no password, and Ctrl-C does not end it before the tasks have stopped.
    with subprocess.Popen(  # noqa: S603 - the command is a constant
        command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True
    ) as inhibitor:
        try:
            yield
        finally:
            inhibitor.kill()  # it may still be waiting for a permission
