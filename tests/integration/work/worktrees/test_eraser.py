"""Worktrees are deleted by a process for which nothing waits."""

from __future__ import annotations

import asyncio
import fcntl
import os
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import write_files

from claudebench.testing import eventually
from claudebench.work.programs.eraser import BATCHES_MAX, discard, list_discarded

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.integration.work.backlog import Backlog

pytestmark = pytest.mark.asyncio(loop_scope="session")


@contextmanager
def busy_eraser(folder: Path) -> Iterator[None]:
    """Hold the lock, as an eraser does on a slow disk."""
    folder.mkdir(exist_ok=True)
    lock = os.open(folder, os.O_DIRECTORY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
    finally:
        os.close(lock)


async def test_a_run_ends_before_its_deletions(backlog: Backlog) -> None:
    """Tasks land and the worker exits while the disk is busy, and a later run deletes what is left."""
    folder = backlog.home / "shop.worktrees"
    await backlog.add("")
    await backlog.add("")
    with busy_eraser(folder):
        assert await backlog.work() == 0
        assert backlog.landed == ["t-1", "t-2"]
        assert list_discarded(folder)

    await backlog.work()
    await eventually(lambda: not list_discarded(folder))


async def test_no_worktree_is_added_to_a_long_backlog_of_deletions(backlog: Backlog) -> None:
    """That bounds the use of the disk, and the task starts when the eraser has caught up or ended."""
    folder = backlog.home / "shop.worktrees"
    await backlog.add("[ -e ~/go ] && touch in-time")
    write_files(folder, {f".deleted-{batch}-0/file": "" for batch in range(BATCHES_MAX + 1)})

    async def is_waiting() -> bool:
        return "are deleted" in str(await backlog.client.call("task.output", id="t-1"))

    with ExitStack() as eraser:
        eraser.enter_context(busy_eraser(folder))
        async with backlog.working():
            await eventually(is_waiting)
            backlog.release()
            eraser.close()

    assert "in-time" in backlog.files


async def test_the_eraser_follows_no_link(tmp_path: Path) -> None:
    """Read-only folders are deleted, and whatever a link leads to stays."""
    folder = tmp_path / "shop.worktrees"
    write_files(tmp_path, {"mine/file": "", "shop.worktrees/t-1/vendor/file": ""})
    for link in ("t-1/vendor/link", "t-2", ".deleted-planted"):
        (folder / link).symlink_to(tmp_path / "mine")
    (folder / "t-1/vendor").chmod(0o500)

    await asyncio.to_thread(discard, [folder / "t-1", folder / "t-2", folder / "missing"], folder)

    await eventually(lambda: not any(folder.iterdir()))
    assert (tmp_path / "mine/file").exists()
