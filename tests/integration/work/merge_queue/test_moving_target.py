"""The target moves, and the series follows. Changes that no longer apply or pass are evicted."""

from __future__ import annotations

import pytest
from tests.integration.repositories import commit_files, write_files
from tests.integration.work.merge_queue.landing_shop import Crash, Shop, edited

from claudebench.errors import Conflict, Stale
from claudebench.work.merge_queue.plan import TargetFails
from claudebench.work.merge_queue.refs import MERGED_REFS
from claudebench.work.model import LANDED


async def land_three(shop: Shop) -> list[str]:
    """Land three tasks that change the same line."""
    return [await shop.land(f"t-{number}", edited(l5=f"task {number}")) for number in (1, 2, 3)]


async def test_ordinary_commits(shop: Shop) -> None:
    """One check covers both the moved target and a new change, and the merge is a fast-forward without a check."""
    first, second = await shop.write_each("x", "y")
    await shop.submit(first)
    commit_files(shop.path, {"c": "c"}, "mine")
    assert (await shop.unmerged(), shop.log()) == (["t-1"], ["t-1"])  # reading does not rebuild
    await shop.submit(second)
    await shop.merge()
    assert shop.trees("main") == shop.trees(shop.checked_commits[-1])
    assert (shop.log("main"), shop.checks) == (["mine", "t-1", "t-2"], ["t-1", "t-2"])


@pytest.mark.parametrize(
    "how", ["squash, own message", "pick", "fast-forward", "merge", "squash", "pick, own messages"]
)
async def test_the_target_takes_some_commits(shop: Shop, how: str) -> None:
    """Taken commits count as merged and reach the target once, though their lines have changed again."""
    commits = await land_three(shop)
    if how != "fast-forward":
        commit_files(shop.path, edited(l7="mine"), "mine")
        await shop.tip()
    if how.startswith("pick"):
        for commit in commits[:2]:
            shop.git("cherry-pick", commit)
            shop.git("commit", "--amend", "--message=picked" if "own" in how else "--no-edit")
    elif how.startswith("squash"):
        shop.git("merge", "--squash", commits[1])
        shop.git("commit", "--message=squashed" if "own" in how else "--no-edit")
    else:
        shop.git("merge", commits[1])
    before = shop.log("main")
    await shop.merge()
    assert shop.log("main") == [*before, "t-3"]
    assert shop.has(edited(l5="task 3", l7="line 7" if how == "fast-forward" else "mine"), "main")
    assert {await shop.states(name) for name in ("t-1", "t-2", "t-3")} == {("merged", "completed")}


async def test_the_target_changes_squashed_lines_again(shop: Shop) -> None:
    """After a squash, an edit of the same line is no conflict, and a reverted change does not come back."""
    await land_three(shop)
    shop.git("merge", "--squash", LANDED)
    commit_files(shop.path, {"CHANGES": "three tasks"}, "squashed")
    commit_files(shop.path, edited(l5="mine"))
    shop.git("cherry-pick", await shop.land("t-4", {"x": "x"}))
    shop.git("revert", "--no-edit", "HEAD")
    assert await shop.tip() == shop.git("rev-parse", "main")
    assert shop.announcements == []


async def test_probably_merged(shop: Shop) -> None:
    """A change that was squashed with an edit is saved without an agent run, and its dependant stays."""
    text = "".join(f"function number_{number}() returns a colour\n" for number in range(20))
    commit = await shop.land("t-1", {"b.txt": text})
    await shop.land("t-2", {"y": "y"}, depends_on=["t-1"])
    commit_files(shop.path, {"b.txt": text.replace("colour", "color", 1)}, "squashed")
    await shop.landing.reconcile()
    assert await shop.states("t-1") == ("probably_merged", "completed")
    assert shop.git("rev-parse", (await shop.change("t-1")).saved_branch) == commit
    await shop.drop("t-1")
    await shop.tip()
    assert shop.log() == ["squashed", "t-2"]


async def test_an_amended_or_reset_target(shop: Shop) -> None:
    """A commit that is removed from the target returns neither to its files nor to its history."""
    commit_files(shop.path, {"key": "secret"}, "oops")
    await shop.land("t-1", {"x": "x"})
    write_files(shop.path, {"key": "public"})
    shop.git("commit", "--all", "--amend", "--message=amended")
    assert shop.has({"key": "public"}, await shop.tip())
    commit_files(shop.path, {"feature": "f"}, "feature")
    await shop.tip()
    shop.git("reset", "--hard", "HEAD^")
    await shop.merge()
    assert (shop.log("main"), shop.new_files("main")) == (["amended", "t-1"], ["key", "x"])


@pytest.mark.parametrize(("file", "reason"), [("b.txt", "has a conflict in b.txt"), ("excludes-y", "fails the check")])
async def test_an_eviction(shop: Shop, file: str, reason: str) -> None:
    """A change that conflicts or fails is saved and reopened with its dependants, and the others stay."""
    await shop.land("t-1", {"x": "x"})
    commit = await shop.land("t-2", {"y": "y", "b.txt": "task"})
    await shop.land("t-3", {"z": "z"})
    await shop.land("t-4", {"child": ""}, depends_on=["t-2"])
    await shop.land("t-5", {"grandchild": ""}, depends_on=["t-4"])
    commit_files(shop.path, {file: "mine"}, "mine")
    await shop.tip()
    assert shop.log() == ["mine", "t-1", "t-3"]
    evicted = [await shop.change(name) for name in ("t-2", "t-4", "t-5")]
    assert [change.reason for change in evicted] == [reason, "depends on t-2", "depends on t-4"]
    assert {await shop.states(change.task_id) for change in evicted} == {("evicted", "pending")}
    assert shop.git("rev-parse", evicted[0].saved_branch) == commit
    assert (await shop.client.call("task.get", id="t-4"))["waitsFor"] == 1
    await shop.land("t-2", {"repaired": ""})
    assert shop.log() == ["mine", "t-1", "t-3", "t-2"]


@pytest.mark.parametrize("command", ["change.record", "change.confirm"])
async def test_a_crash_during_an_eviction(shop: Shop, command: str) -> None:
    """A change is saved before its eviction is recorded, and the next rebuild finishes the eviction."""
    commit, _ = await shop.land_each("b.txt", "y")
    commit_files(shop.path, {"b.txt": "mine"}, "mine")
    shop.crash_before = command
    with pytest.raises(Crash):
        await shop.tip()
    assert shop.git("branch", "--points-at", commit)
    shop.restart()
    await shop.land("t-1", {"b.txt": "both"})
    assert shop.log() == ["mine", "t-2", "t-1"]
    assert len(shop.announcements) == 1


async def test_an_eviction_takes_back_a_waiting_dependant(shop: Shop) -> None:
    """A waiting change does not land without the change that it depends on."""
    await shop.land("t-1", {"b.txt": "task"})
    dependant = await shop.write("t-2", {"y": "y"}, depends_on=["t-1"])
    commit_files(shop.path, {"b.txt": "mine"}, "mine")
    shop.checks.clear()
    (verdict,) = await shop.enqueue(dependant)
    async with shop.lander.running():
        with pytest.raises((Conflict, Stale)):
            await verdict
        await shop.landing.rebuild()  # waits for the end of the batch
    assert (shop.log(), shop.checks) == (["mine"], ["main"])


async def test_a_flaky_failure_evicts_nothing(shop: Shop) -> None:
    """A series that fails once on the moved target gets a second try."""
    await shop.land_each("x")
    commit_files(shop.path, {"c": "c"}, "mine")
    shop.flaky_failures = 1
    await shop.tip()
    assert (shop.log(), shop.checks) == (["mine", "t-1"], ["main with t-1", "main with t-1, second try"])


async def test_an_eviction_needs_a_base_that_passes_now(shop: Shop) -> None:
    """When a landed change starts to fail, its earlier pass does not put the blame on a later change."""
    await shop.land("t-1", {"needs-database": ""})
    await shop.land("t-2", {"y": "y"})
    shop.services.clear()
    await shop.land("t-3", {"z": "z"})
    assert shop.log() == ["t-2", "t-3"]


async def test_a_red_target_pauses_until_it_is_fixed(shop: Shop) -> None:
    """A target that fails the check evicts nothing, and the branch stays where it is."""
    tip = await shop.land("t-1", {"x": "x"})
    commit_files(shop.path, {"red": ""})
    for operation in (shop.tip, shop.merge):
        with pytest.raises(TargetFails, match="claudebench work --repair"):
            await operation()
    assert shop.git("rev-parse", LANDED) == tip
    commit_files(shop.path, {"red": None})
    assert shop.new_files(await shop.tip()) == ["x"]


async def test_a_task_repairs_a_red_target(shop: Shop) -> None:
    """The series moves to a failing target only together with the fix."""
    await shop.land("t-1", {"x": "x"})
    commit_files(shop.path, {"red": ""}, "mine")
    shop.repository.checker.begin_target_repair()
    assert await shop.submit_for_kinds(await shop.write("t-2", {"useless": ""})) == ["check failed"]
    assert shop.log() == ["t-1"]
    await shop.land("t-2", {"red": None})
    shop.repository.checker.end_target_repair()
    await shop.merge()
    assert shop.log("main") == ["mine", "t-1", "t-2"]


async def test_a_trailer_with_a_revision_that_never_existed(shop: Shop) -> None:
    """Such a trailer on the target does not make a change count as merged."""
    await shop.land_each("x")
    commit_files(shop.path, {"c": "c"}, f"mine\n\nTask: t-1 ({(await shop.change('t-1')).id}.77)")
    await shop.merge()
    assert shop.log("main") == ["mine", "t-1"]
    assert await shop.states("t-1") == ("merged", "completed")


async def test_a_trailer_without_its_content(shop: Shop) -> None:
    """A change that the target only names counts as merged, and a ref keeps its content."""
    commit = await shop.land("t-1", {"x": "x"})
    commit_files(shop.path, {"c": "c"}, shop.git("log", "-1", "--format=%B", commit))
    await shop.landing.rebuild()
    assert await shop.states("t-1") == ("merged", "completed")
    assert MERGED_REFS in shop.git("for-each-ref", "--contains", commit)
