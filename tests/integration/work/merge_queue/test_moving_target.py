"""The target moves on, and `merge` gives it the landed work."""

from __future__ import annotations

import os
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files, git, scratch_repository, write_files
from tests.integration.work.merge_queue.landing_shop import FILES, Shop, edited, open_clones, open_shop, task

from claudebench.errors import Conflict
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture
async def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Shop:
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    return await open_shop(scratch_repository(tmp_path / "my shop", FILES))


async def land_three(shop: Shop) -> list[str]:
    """Land three tasks that change the same line."""
    return [(await shop.land(number, edited(l5=f"task {number}"))).change.commit for number in (1, 2, 3)]


async def resolve_as_told(shop: Shop, files: dict[str, str]) -> None:
    with pytest.raises(MergeQueuePaused, match=r"main conflicts with claudebench/landed in a\.txt") as paused:
        await shop.branch.tip()
    for line in paused.value.reason.split("\n")[1:]:
        if "# edit" in line:
            folder = shop.path.with_name(f"{shop.path.name}.conflict")
            assert "<<<<<<<" in (folder / "a.txt").read_text()
            write_files(folder, files)
        subprocess.run(line, shell=True, cwd=shop.path, check=True, capture_output=True)  # noqa: ASYNC221


async def test_ordinary_commits(shop: Shop) -> None:
    """The branch follows the target, is checked once for each move, and `merge` is a fast-forward."""
    await shop.branch.tip()
    assert commit_files(shop.path, {"c": "c"}, "first of mine") == await shop.branch.tip()
    landed = (await shop.land(1, {"x": "x"})).change.commit
    mine = commit_files(shop.path, {"d": "d"}, "second of mine")
    tip = await shop.branch.tip()
    assert shop.git("log", "-1", "--format=%P", tip).split() == [mine, landed]
    shop.restart()
    assert await shop.branch.merge() == 1
    assert (shop.git("rev-parse", "main"), await shop.pending(), await shop.branch.merge()) == (tip, [], 0)
    assert (len(shop.checked), shop.checked[-1]) == (4, tip)


@pytest.mark.parametrize(
    "how", ["squash, own message", "pick", "fast-forward", "merge", "squash", "pick, own messages"]
)
async def test_the_target_takes_some_commits(shop: Shop, how: str) -> None:
    """Taken commits are no longer pending and reach the target once, though their lines have changed again."""
    commits = await land_three(shop)
    if how != "fast-forward":
        commit_files(shop.path, edited(l7="mine"), "mine")
        await shop.branch.tip()
    if how.startswith("pick"):
        for commit in commits[:2]:
            shop.git("cherry-pick", commit)
            shop.git("commit", "--amend", "--message=picked" if "own" in how else "--no-edit")
    elif how.startswith("squash"):
        shop.git("merge", "--squash", commits[1])
        shop.git("commit", "--message=squashed" if "own" in how else "--no-edit")
    else:
        shop.git("merge", commits[1])
    assert await shop.pending() == ["t-3"]
    await shop.branch.tip()
    assert (await shop.pending(), await shop.branch.find(task(1))) == (["t-3"], commits[0])
    assert await shop.branch.merge() == 1
    assert (shop.path / "a.txt").read_text() == edited(l5="task 3", l7="line 7" if "fast" in how else "mine")["a.txt"]
    subjects = shop.subjects("main")
    assert len(subjects) == len(set(subjects)) or how in {"merge", "pick, own messages"}
    assert subjects.count("Task number 3") == 1
    assert ("Task number 1" in subjects) == (how in {"fast-forward", "merge", "pick"})
    assert (await shop.pending(), await shop.branch.merge()) == ([], 0)


async def test_the_target_changes_squashed_lines_again(shop: Shop) -> None:
    """After a squash, an edit of the same line is no conflict, and a reverted change does not come back."""
    await land_three(shop)
    shop.git("merge", "--squash", LANDED)
    commit_files(shop.path, {"CHANGES": "three tasks"}, "squashed")
    commit_files(shop.path, edited(l5="mine"))
    picked = (await shop.branch.pending(), (await shop.land(4, {"x": "x"})).change.commit)
    assert picked[0] == []
    shop.git("cherry-pick", picked[1])
    shop.git("revert", "--no-edit", "HEAD")
    assert shop.git("diff", "main", await shop.branch.tip()) == ""
    assert (await shop.branch.revert(task(4), "Mine is better.")).state == "landed"
    assert (await shop.branch.find(task(4)), await shop.branch.merge()) == ("", 0)


async def test_an_amended_or_reset_target(shop: Shop) -> None:
    """A commit that is removed from the target returns neither to its files nor to its history, until it is merged."""
    commit_files(shop.path, {"key": "secret"}, "oops")
    await shop.land(1, {"x": "x"})
    write_files(shop.path, {"key": "public"})
    shop.git("commit", "--all", "--amend", "--message=amended")
    assert shop.read("key", await shop.branch.tip()) == "public\n"
    feature = commit_files(shop.path, {"feature": "f"}, "feature")
    await shop.branch.tip()
    shop.git("reset", "--hard", "HEAD^")
    assert "feature" not in shop.git("ls-tree", await shop.branch.tip())
    commit_files(shop.path, {"c": "c"}, "mine")
    await shop.branch.tip()
    shop.git("merge", feature, "--message=merged")
    assert await shop.branch.merge() == 1
    assert shop.git("ls-files").split() == ["a.txt", "b.txt", "c", "feature", "key", "x"]
    assert sorted(shop.subjects("main")) == ["Task number 1", "amended", "feature", "merged", "mine"]


async def test_an_undone_merge_loses_no_task(shop: Shop) -> None:
    """Tasks that a reset removes from the target are pending again."""
    start = await shop.branch.tip()
    await shop.land(1, {"x": "x"})
    await shop.branch.merge()
    commit_files(shop.path, {"c": "c"})
    await shop.land(2, {"y": "y"})
    shop.git("reset", "--hard", start)
    assert await shop.pending() == ["t-1", "t-2"]
    assert await shop.branch.merge() == 2
    assert shop.git("ls-files").split() == ["a.txt", "b.txt", "x", "y"]


async def test_a_conflict_and_its_commands(shop: Shop) -> None:
    """The commands in the message end a conflict, and a later squash does not bring it back."""
    await shop.land(1, edited(l5="task"))
    commit_files(shop.path, edited(l5="mine"))
    assert await shop.pending() == ["t-1"]
    await resolve_as_told(shop, edited(l5="both"))
    resolved = await shop.branch.tip()
    assert (await shop.branch.describe(resolved)).check.state == "unchecked"
    await shop.land(2, edited(l5="both, and more"))
    shop.git("merge", "--squash", resolved)
    shop.git("commit", "--no-edit")
    assert await shop.branch.merge() == 1
    assert (shop.path / "a.txt").read_text() == edited(l5="both, and more")["a.txt"]


async def test_a_red_target_pauses_until_it_is_fixed(shop: Shop) -> None:
    """The branch never moves to a commit that fails the check."""
    tip = (await shop.land(1, {"x": "x"})).change.commit
    commit_files(shop.path, {"red": ""})
    with pytest.raises(MergeQueuePaused, match="fails on main with claudebench/landed") as paused:
        await shop.branch.merge()
    assert paused.value.check
    assert shop.git("rev-parse", LANDED) == tip
    commit_files(shop.path, {"red": None})
    assert (await shop.branch.verify()).state == "passed"


async def test_merge_and_uncommitted_work(shop: Shop) -> None:
    """Work that is in the way is named and kept, even if it is ignored, and other work does not matter."""
    commit_files(shop.path, {".gitignore": "*.env\nbuild/\n"})
    await shop.land(1, {**edited(l1="one"), "new/file": "n", "local.env": "e", "build/keep": "k"})
    shop.git("config", "merge.autoStash", "true")
    write_files(shop.path, {"b.txt": "unrelated", "build/other": "o"})
    for name in ("a.txt", "local.env", "new", "new/file", "build/keep"):
        write_files(shop.path, {name: "mine"})
        with pytest.raises(Conflict, match=f"in the way: {name}\\. "):
            await shop.branch.merge()
        assert (shop.path / name).read_text() == "mine"
        write_files(shop.path, {name: FILES.get(name)})
    assert await shop.branch.merge() == 1
    assert (shop.git("status", "--porcelain"), (shop.path / "new/file").read_text()) == ("M b.txt", "n")
    await shop.land(2, {"build/keep": "changed"})
    assert await shop.branch.merge() == 1


async def test_merge_into_a_target_that_is_elsewhere(shop: Shop, tmp_path: Path) -> None:
    """The target moves if it is not checked out, and with its worktree if it is checked out in another."""
    shop.git("switch", "--create", "other")
    await shop.land(1, {"x": "x"})
    assert await shop.branch.merge() == 1
    shop.git("worktree", "add", str(tmp_path / "linked"), "main")
    await shop.land(2, {"y": "y"})
    assert await shop.branch.merge() == 1
    assert git(tmp_path / "linked", "ls-files").split() == ["a.txt", "b.txt", "x", "y"]
    assert not (shop.path / "x").exists()


async def test_the_target_of_a_remote(shop: Shop) -> None:
    """Only pushed commits count, a conflict is resolved for all clones, and `merge` pushes nothing."""
    remote, one, two = await open_clones(shop.path)
    await one.land(1, edited(l5="task"))
    mine = commit_files(two.path, edited(l5="mine"))
    with pytest.raises(Conflict, match="Push them to origin"):
        await two.branch.merge()
    two.git("push")
    await resolve_as_told(one, edited(l5="both"))
    assert await two.branch.merge() == 1
    assert (git(remote, "rev-parse", "main"), await one.pending()) == (mine, ["t-1"])
    two.git("push")
    assert await one.pending() == []


async def test_a_landing_branch_that_the_remote_has_deleted(shop: Shop) -> None:
    """Work that landed after a pull request was opened survives the deletion of its branch."""
    remote, one, _ = await open_clones(shop.path)
    first = (await one.land(1, {"x": "x"})).change.commit
    await one.land(2, {"y": "y"})
    git(remote, "update-ref", "refs/heads/main", first)
    git(remote, "branch", "-D", LANDED)
    assert await one.pending() == ["t-2"]
    await one.land(3, {"z": "z"})
    assert git(remote, "ls-tree", "--name-only", LANDED).split() == ["a.txt", "b.txt", "x", "y", "z"]


async def test_work_that_has_landed_without_the_remote(shop: Shop) -> None:
    """A colleague's commit on the same parent is no copy of ours, and a later `--remote` strands no local work."""
    _, one, two = await open_clones(shop.path)
    alone = await open_shop(one.path)
    colleague = await open_shop(two.path)
    await alone.land(1, {"x": "x"})
    await colleague.land(1, {"y": "y"})
    await colleague.branch.merge()
    colleague.git("push", "origin", "main", LANDED)
    alone.git("pull")
    assert await alone.pending() == ["t-1"]
    with pytest.raises(MergeQueuePaused, match="has commits that origin lacks"):
        await one.branch.verify()


async def test_a_forced_push_to_the_target(shop: Shop) -> None:
    """A commit that was removed from the remote's target leaves the landing branch."""
    commit_files(shop.path, {"key": "secret"})
    remote, one, _ = await open_clones(shop.path)
    await one.land(1, {"x": "x"})
    git(remote, "update-ref", "refs/heads/main", "main^")
    assert one.git("ls-tree", "--name-only", await one.branch.tip()).split() == ["a.txt", "b.txt", "x"]
