"""A failure of git or of the system names its cause and a next step, and costs no task an attempt."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files, git

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog


@pytest.mark.parametrize("check", ["", "true"])
async def test_a_missing_filter_pauses_once(backlog: Backlog, check: str) -> None:
    """If no worktree can be created, the run pauses once with the cause and fails, and the next one does the tasks."""
    commit_files(backlog.shop, {".gitattributes": "list filter=store\n"})
    for key, value in (("required", "true"), ("clean", "cat"), ("smudge", "no-such-filter")):
        git(backlog.shop, "config", f"filter.store.{key}", value)
    await backlog.add("")
    await backlog.add("")

    assert await backlog.work("--agents", "2", check=check) == 1
    (pause,) = backlog.texts("paused")
    assert "Make the Git filter `no-such-filter` work" in pause
    assert (await backlog.get("t-1"))["attempts"] == 0

    git(backlog.shop, "config", "filter.store.smudge", "cat")
    assert await backlog.work(check=check) == 0
    assert backlog.files == [".gitattributes", "list", "t-1", "t-2"]


async def test_a_check_worktree_that_is_lost_during_the_run(backlog: Backlog) -> None:
    """If only the check's worktree cannot be created, the run pauses, and the finished work needs no second run."""
    obstacle = backlog.shop / ".git/claudebench-tasks/check.json"
    await backlog.add(f"echo a > a; rm {obstacle}")

    assert await backlog.work() == 1
    (pause,) = backlog.texts("paused")
    assert "is needed for the check; move it away" in pause

    (backlog.home / "shop.worktrees/check").rename(backlog.home / "away")
    assert await backlog.work() == 0
    assert backlog.runs == ["t-1"]


async def test_a_failure_of_one_task_becomes_a_question(backlog: Backlog) -> None:
    """If git fails only for one task, the others continue, and the user is asked after a few tries."""
    backlog.constants["claudebench.work.programs.runner.RELEASED_FIRST_S"] = 0.05
    branch = f"claudebench/{backlog.address[-1]}-t-1/mine"  # git cannot create the task's branch beside it
    git(backlog.shop, "branch", branch)
    await backlog.add("")
    await backlog.add("")

    assert await backlog.work() == 1
    assert not backlog.texts("paused")
    assert backlog.landed == ["t-2"]
    task = await backlog.get("t-1")
    assert branch in str(task["question"])
    assert task["attempts"] == 0


async def test_a_damaged_repository(backlog: Backlog) -> None:
    """`work` and `review` report a damaged index with a next step, and without a traceback."""
    assert await backlog.work() == 0
    (backlog.shop / ".git/index").write_text("x" * 50)

    assert await backlog.work() == 2
    assert "`git fsck` may show more" in (await backlog.review()).err
