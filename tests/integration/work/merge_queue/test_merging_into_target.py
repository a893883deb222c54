"""A merge moves the target to accepted changes that have passed the check, or changes nothing."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files, git, write_files
from tests.integration.work.merge_queue.landing_shop import FILES, Crash, Shop, edited, open_shop

from claudebench.errors import Conflict, Stale
from claudebench.work.merge_queue.refs import MergeQueuePaused

if TYPE_CHECKING:
    from pathlib import Path


async def test_a_partial_merge(shop: Shop) -> None:
    """The chosen changes are checked alone on the target, and the rest follows without another check."""
    await shop.land_each("x", "y", "z")
    await shop.merge("t-3", "t-2")
    assert (shop.log("main"), shop.log()) == (["t-2", "t-3"], ["t-2", "t-3", "t-1"])
    assert shop.checks == ["main with t-2 and t-3"]
    assert [(await shop.change(name)).state for name in ("t-1", "t-2")] == ["landed", "merged"]


async def test_a_partial_merge_that_fails(shop: Shop) -> None:
    """A change that fails, conflicts or lacks a dependency without another one is neither merged nor evicted."""
    await shop.land_each("x", "needs-x")
    await shop.land("t-3", {"x": "edited"})
    await shop.land("t-4", {"y": "y"}, depends_on=["t-1"])
    refs = shop.git("for-each-ref")
    with pytest.raises(MergeQueuePaused, match="the check fails on main with t-2"):
        await shop.merge("t-2")
    for name in ("t-3", "t-4"):
        with pytest.raises(Conflict, match="Merge it together with t-1"):
            await shop.merge(name)
    assert shop.git("for-each-ref") == refs
    assert await shop.unmerged() == ["t-1", "t-2", "t-3", "t-4"]


async def test_a_refusal_names_only_the_needed_changes(shop: Shop) -> None:
    """It names indirect needs and rejections, but no change of other lines in the same file."""
    await shop.land("t-1", {"x": "x"})
    await shop.land("t-2", edited(l15="far"))
    await shop.land("t-3", {"x": "edited", **edited(l15="far", l3="first")})
    await shop.land("t-4", edited(l15="far", l3="second"))
    with pytest.raises(Conflict, match=r"together with t-1 and t-3\.$"):
        await shop.merge("t-4")
    await shop.reject("t-3")
    with pytest.raises(Conflict, match="revision of t-3, which you rejected"):
        await shop.merge("t-4")


async def test_rejected_work_is_left_out(shop: Shop) -> None:
    """A merge omits a rejected change and all that cannot do without it, and these stay in the series."""
    await shop.land_each("x", "needs-x", "y")
    await shop.land("t-4", {"x": "edited"})
    await shop.land("t-5", {"z": "z"}, depends_on=["t-1"])
    await shop.reject("t-1")
    with pytest.raises(Conflict, match="t-1 was rejected"):
        await shop.merge("t-1")
    result = await shop.merge()
    left_out = sorted(removal.change.name for removal in result.left_out)
    assert left_out == await shop.unmerged() == ["t-1", "t-2", "t-4", "t-5"]
    assert shop.log("main") == ["t-3"]


@pytest.mark.parametrize("event", ["rejection", "drop", "commit", "rebuild"])
async def test_an_event_during_the_check(shop: Shop, event: str) -> None:
    """Nothing is merged after a decision, a commit on the target, or the loss of the turn during the check."""
    await shop.land_each("x", "y")
    other = await open_shop(shop.path, shop.client)
    actions = {
        "rejection": lambda: shop.reject("t-2"),
        "drop": lambda: shop.drop("t-2"),
        "commit": lambda: commit_files(shop.path, {"b.txt": "mine"}),
        "rebuild": other.landing.records.begin_rebuild,
    }
    shop.during_checks.append(actions[event])
    with pytest.raises(Stale if event == "rebuild" else Conflict):
        await shop.merge("t-2")
    assert shop.new_files("main") == []


async def test_only_proposed_patches_are_merged(shop: Shop) -> None:
    """Neither a revision nor a change that lands while the user reads the proposal is merged."""
    await shop.land("t-1", {"x": "x"})
    outdated = await shop.propose()
    await shop.reject("t-1")
    await shop.land("t-1", {"x": "unseen"})
    with pytest.raises(Conflict, match="t-1 changed meanwhile"):
        await shop.merger.merge(outdated)
    proposal = await shop.propose()
    commit_files(shop.path, {"c": "c"}, "mine")
    await shop.land("t-2", {"y": "y"})
    await shop.merger.merge(proposal)
    assert shop.log("main") == ["mine", "t-1"]


async def test_a_crash_after_the_target_has_moved(shop: Shop) -> None:
    """The next rebuild records the merge, and does not repeat the change."""
    await shop.land_each("x", "y")
    shop.crash_before = "change.record"
    with pytest.raises(Crash):
        await shop.merge("t-2")
    shop.restart()
    assert shop.log(await shop.tip()) == ["t-2", "t-1"]
    assert await shop.states("t-2") == ("merged", "completed")


async def test_uncommitted_work(shop: Shop) -> None:
    """Work that is in the way is named and kept, even if it is ignored, and other work does not matter."""
    commit_files(shop.path, {".gitignore": "*.env\nbuild/\n"})
    await shop.land("t-1", {**edited(l1="one"), "new/file": "n", "local.env": "e", "build/keep": "k"})
    shop.git("config", "merge.autoStash", "true")
    write_files(shop.path, {"b.txt": "unrelated", "build/other": "o"})
    for name in ("a.txt", "local.env", "new", "new/file", "build/keep"):
        write_files(shop.path, {name: "mine"})
        with pytest.raises(Conflict, match=f"in the way: {name}\\. "):
            await shop.merge()
        assert (shop.path / name).read_text() == "mine"
        write_files(shop.path, {name: FILES.get(name)})
    await shop.merge()
    assert (shop.git("status", "--porcelain"), (shop.path / "new/file").read_text()) == ("M b.txt", "n")
    await shop.land("t-2", {"build/keep": "changed"})
    await shop.merge()
    assert (shop.path / "build/keep").read_text() == "changed"


async def test_a_target_that_is_elsewhere(shop: Shop, tmp_path: Path) -> None:
    """The target moves if it is not checked out, and with its worktree if it is checked out in another."""
    shop.git("switch", "--create", "other")
    await shop.land_each("x", "y")
    await shop.merge("t-1")
    shop.git("worktree", "add", str(tmp_path / "linked"), "main")
    await shop.merge("t-2")
    assert git(tmp_path / "linked", "ls-files").split() == ["a.txt", "b.txt", "x", "y"]
    assert not (shop.path / "x").exists()
