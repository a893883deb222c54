"""A repository's backlog follows its folder, and a copy does not take it."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import run_command
from tests.integration.repositories import git

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

ASKS_ONCE = (
    "if [ -e half ]; then mv scratch.tmp whole; else echo 1 > half; echo 2 > scratch.tmp; report question Why; fi"
)


async def _leave_work(backlog: Backlog) -> Path:
    """Land t-1, and leave t-2 with a question and an ignored file. Return its worktree."""
    (backlog.shop / ".git/info").mkdir(exist_ok=True)
    (backlog.shop / ".git/info/exclude").write_text("*.tmp\n")
    await backlog.add("echo a > a")
    await backlog.add(ASKS_ONCE)
    await backlog.work("--setup", "pwd >> ~/setups")
    return Path((await backlog.get("t-2"))["metadata"]["worktree"]["path"])


@pytest.mark.parametrize("moves_worktrees", [False, True])
async def test_work_continues_after_a_rename(backlog: Backlog, *, moves_worktrees: bool) -> None:
    """The settings, the landed change and an unfinished worktree follow the folder, without any command."""
    worktree = await _leave_work(backlog)
    backlog.shop = backlog.shop.rename(backlog.home / "store")
    moved = backlog.home / "store.worktrees" / worktree.name
    if moves_worktrees:
        worktree.parent.rename(moved.parent)

    assert str(moved) in (await backlog.review()).out
    assert git(moved, "branch", "--show-current") == f"claudebench/{worktree.name}"
    assert not worktree.parent.exists()

    await backlog.decide("task.answer", "t-2", text="Because", epoch=(await backlog.get("t-2"))["epoch"])
    assert await backlog.work() == 0
    assert str(moved) in (backlog.home / "setups").read_text().split()
    assert (await backlog.review("merge", "--yes")).code == 0
    assert git(backlog.shop, "ls-files").split() == ["a", "half", "list", "whole"]


async def test_a_copy_takes_nothing(backlog: Backlog) -> None:
    """A copy gets neither the original's worktrees, nor its settings, nor its series."""
    worktree = await _leave_work(backlog)
    original = backlog.shop
    copy = Path(shutil.copytree(original, backlog.home / "copy", symlinks=True))
    clone_id = (original / ".git/claudebench-landing/clone-id").read_text()

    noted = await run_command(copy, "config", "workspace", environment=backlog.variables)
    assert "claudebench init --workspace shop-" in noted.err
    assert (copy / ".git/claudebench-landing/clone-id").read_text() != clone_id
    backlog.shop = copy
    assert (await backlog.review("merge", "--yes")).code == 2
    await backlog.work()
    assert (worktree / "scratch.tmp").exists()
    assert (await backlog.get("t-2"))["metadata"]["worktree"]["path"] == str(worktree)

    backlog.shop = original
    assert (await backlog.review("merge", "--yes")).code == 0
    assert (original / "a").exists()


async def test_a_link_in_the_former_place(backlog: Backlog) -> None:
    """The folder has moved all the same, so its settings and its worktree follow."""
    worktree = await _leave_work(backlog)
    link = backlog.shop
    backlog.shop = link.rename(backlog.home / "store")
    link.symlink_to(backlog.shop)
    assert str(backlog.home / "store.worktrees" / worktree.name) in (await backlog.review()).out
