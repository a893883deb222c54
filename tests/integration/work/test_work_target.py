"""`claudebench work --target` changes the target, and no change is lost, doubled or joined by other commits."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import run_command
from tests.integration.repositories import commit_files, git

from claudebench.testing import eventually
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

HINT = "add `--target BRANCH` to `claudebench work`"
COLLEAGUES_TASK = "Add a file\n\nTask: t-90 (0123456789ab.1)"


@pytest.mark.parametrize("has_remote", [False, True])
async def test_a_renamed_target(backlog: Backlog, *, has_remote: bool) -> None:
    """A target that is gone names the option, with which the landed work continues without another run."""
    host = backlog.add_remote() if has_remote else backlog.shop
    await backlog.add("echo a > a")
    assert await backlog.work() == 0
    git(host, "branch", "--move", "main", "trunk")
    await backlog.add("echo b > b")

    assert await backlog.work() == 1
    assert HINT in backlog.texts("paused")[0]
    assert HINT in (await backlog.review()).err
    if not has_remote:
        assert HINT in (await run_command(backlog.shop, "status", environment=backlog.variables)).out

    assert await backlog.work("--target", "trunk") == 0
    assert (await backlog.review("merge", "--yes")).code == 0
    assert git(backlog.shop, "ls-tree", "--name-only", "trunk").split() == ["a", "b", "list"]
    assert backlog.runs == ["t-1", "t-2"]


@pytest.mark.parametrize("has_remote", [False, True])
@pytest.mark.parametrize("is_deleted", [False, True])
async def test_the_former_targets_commits_stay_behind(backlog: Backlog, *, has_remote: bool, is_deleted: bool) -> None:
    """Unmerged changes move to the new target alone, and one that needs the former target returns to its agent."""
    shop = backlog.shop
    git(shop, "switch", "--create", "trial")
    commit_files(shop, {"draft": "1\n"})
    commit_files(shop, {"colleague": "1\n"})
    git(shop, "commit", "--amend", "--message", COLLEAGUES_TASK)
    git(shop, "switch", "main")
    host = backlog.add_remote() if has_remote else shop
    await backlog.add("echo a > a")
    await backlog.add("if again; then rm -f draft; echo b > b; else echo 2 >> draft; fi")
    assert await backlog.work("--target", "trial") == 0
    if is_deleted:
        git(host, "branch", "--delete", "--force", "trial")

    assert await backlog.work("--target", "main") == 0
    assert backlog.files == ["a", "b", "list"]
    assert backlog.landed == ["t-1", "t-2"]
    assert git(shop, "rev-list", "--count", f"main..{LANDED}") == "2"
    assert backlog.runs.count("t-1") == 1


async def test_a_wrong_target_is_not_saved(backlog: Backlog) -> None:
    """A branch that is missing or cannot be a target is refused, and the saved one stays."""
    assert await backlog.work() == 0
    for name in ("mian", LANDED, "main~1", ""):
        assert await backlog.work("--target", name) == 2
    assert await backlog.work() == 0


async def test_a_running_worker_keeps_no_former_target(backlog: Backlog) -> None:
    """A worker that began before the change lands nothing on the former target, and another one takes its task."""
    git(backlog.shop, "branch", "release")
    commit_files(backlog.shop, {"draft": "1\n"})
    await backlog.add("echo a > a; touch ~/working; wait_until [ -e ~/go ]")
    async with backlog.working():
        await backlog.wait_for_file("working")
        async with backlog.working("--target", "release"):
            await eventually(lambda: '"release"' in (backlog.home / "config/claudebench/projects.toml").read_text())
            backlog.release()
    assert "The target was changed to release" in backlog.texts("paused")[0]
    assert backlog.files == ["a", "list"]


async def test_another_clone_waits_for_the_new_target(backlog: Backlog) -> None:
    """A clone with the former target does not take the new target's commits for changes, and names the option."""
    first = backlog.shop
    git(first, "switch", "--create", "develop")
    commit_files(first, {"draft": "1\n"})
    git(first, "switch", "main")
    host = backlog.add_remote()
    second = backlog.clone("second")
    await backlog.add("echo a > a")
    assert await backlog.work() == 0
    assert await backlog.work("--target", "develop") == 0
    tip = git(host, "rev-parse", LANDED)

    backlog.shop = second
    await backlog.add("echo b > b")
    assert await backlog.work() == 1
    assert "add `--target develop`" in backlog.texts("paused")[0]
    assert git(host, "rev-parse", LANDED) == tip
    assert await backlog.work("--target", "develop") == 0
    assert backlog.files == ["a", "b", "draft", "list"]


async def test_a_merged_change_does_not_follow(backlog: Backlog) -> None:
    """A change that was merged into the former target neither lands on the new one, nor runs again."""
    git(backlog.shop, "switch", "--create", "trial")
    await backlog.add("echo a > a")
    await backlog.add("echo b > b")
    assert await backlog.work() == 0
    assert (await backlog.review("merge", "t-1", "--yes")).code == 0

    assert await backlog.work("--target", "main") == 0
    assert backlog.landed == ["t-2"]
    assert (await backlog.change("t-1"))["state"] == "merged"
    assert await backlog.work("--target", "trial") == 0
    assert backlog.landed == ["t-1", "t-2"]
    assert backlog.runs == ["t-1", "t-2"]
