"""Waiting changes are checked together, and a failure is traced to its cause with few checks."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files
from tests.integration.work.merge_queue.landing_shop import edited

from claudebench.work.merge_queue.batches import ALL_PATHS, RepairHold
from claudebench.work.merge_queue.plan import TargetFails

if TYPE_CHECKING:
    from tests.integration.work.merge_queue.landing_shop import Shop


async def test_batches_grow(shop: Shop) -> None:
    """A full batch that passes doubles the next one, and each change's record names its batch."""
    verdicts = await shop.submit(*await shop.write_each(*"abcdefghijklm"))
    task_ids = [f"t-{number}" for number in range(1, 14)]
    assert [verdicts[index].check.batch for index in (0, 4, 12)] == [task_ids[:4], task_ids[4:12], []]
    assert (len(shop.checks), shop.log()) == (3, task_ids)
    details = (await shop.change("t-2")).details
    assert details
    assert details.check.batch == task_ids[:4]


async def test_the_check_sees_all_unmerged_work_since_its_parent(shop: Shop) -> None:
    """A check of what has changed since `HEAD~1` misses no change of a batch, or of a series that is rebuilt."""
    await shop.land_each("a", "b")
    commit_files(shop.path, {"mine": ""})
    await shop.landing.rebuild()
    for commit in shop.checked_commits[-2:]:
        assert shop.git("diff", "--name-only", f"{commit}~1", commit).split() == ["a", "b"]


async def test_a_failed_batch_is_bisected(shop: Shop) -> None:
    """With one check at a time, it is halved. Only the culprit returns, and the next batch has half the size."""
    kinds = await shop.submit_for_kinds(*await shop.write_each("a", "b", "red", "d", "e", "f"))
    assert kinds == ["landed", "landed", "check failed", "landed", "landed", "landed"]
    assert shop.checks[1:3] == ["t-1 and t-2", "t-3"]
    assert {"t-3 without newer work", "t-4", "t-5 and t-6"} <= set(shop.checks)
    assert shop.new_files() == ["a", "b", "d", "e", "f"]


async def test_batches_shrink_to_pairs(shop: Shop) -> None:
    """While all changes fail, each returns, and no batch has more than two."""
    kinds = await shop.submit_for_kinds(*await shop.write_each("needs-a", "needs-b", "needs-c", "needs-d"))
    assert set(kinds) == {"check failed"}
    assert [check for check in shop.checks[1:] if " and " in check] == ["t-1 and t-2", "t-3 and t-4"]


async def test_a_cancelled_change(shop: Shop) -> None:
    """A task that is cancelled during the check does not land, and the others get a new check."""
    submissions = await shop.write_each("a", "b", "c")
    shop.during_checks.append(lambda: shop.client.call("task.cancel", id="t-2"))
    assert await shop.submit_for_kinds(*submissions) == ["landed", "withdrawn", "landed"]
    assert (shop.checks[1:], shop.new_files()) == (["t-1 and t-3"], ["a", "c"])


async def test_a_batch_outlives_a_submitter(shop: Shop) -> None:
    """A job that stops waiting aborts the check, which is no failure: the others are checked together, and land."""
    first, second, third = await shop.enqueue(*await shop.write_each("a", "b", "c"))
    shop.during_checks.append(first.cancel)
    async with shop.lander.running():
        assert ((await second).kind, (await third).kind) == ("landed", "landed")
    assert (shop.checks[1:], shop.new_files()) == (["t-2 and t-3"], ["b", "c"])


@pytest.mark.parametrize(("file", "kinds"), [("red", ["check failed", "landed"]), ("fine", ["landed", "conflict"])])
async def test_a_conflict_with_a_change(shop: Shop, file: str, kinds: list[str]) -> None:
    """A conflict with another waiting change counts only if that change lands."""
    first = await shop.write("t-1", {"x": "one", file: ""})
    second = await shop.write("t-2", {"x": "two"})
    assert await shop.submit_for_kinds(first, second) == kinds


async def test_a_flaky_failure(shop: Shop) -> None:
    """A change that passes at the second try lands, and its record has the first try's output."""
    submissions = await shop.write_each("a")
    shop.flaky_failures = 1
    assert await shop.submit_for_kinds(*submissions) == ["landed"]
    assert shop.checks == ["t-1", "t-1, second try"]
    details = (await shop.change("t-1")).details
    assert details
    assert details.check.flaky_output == "a flake"


async def test_a_flaky_failure_of_a_batch(shop: Shop) -> None:
    """One flaky failure of a batch returns no change."""
    submissions = await shop.write_each("a", "b")
    shop.flaky_failures = 1
    assert await shop.submit_for_kinds(*submissions) == ["landed", "landed"]
    assert shop.checks == ["t-1 and t-2", "t-1", "t-2 without newer work", "t-2, second try"]


@pytest.mark.parametrize("has_target_moved", [False, True])
async def test_a_flaky_failure_on_newer_work(shop: Shop, *, has_target_moved: bool) -> None:
    """A flaky failure is reported as such, and is not mistaken for a clash with newer work."""
    first, second = await shop.write_each("a", "b")
    await shop.submit(first)
    if has_target_moved:
        commit_files(shop.path, {"mine": ""})
    shop.flaky_failures = 1
    (verdict,) = await shop.submit(second)
    assert (verdict.kind, verdict.check.flaky_output) == ("landed", "a flake")


@pytest.mark.parametrize("situation", ["alone", "in a batch", "on a moved target"])
async def test_a_timeout_is_never_repeated(shop: Shop, situation: str) -> None:
    """A tree whose check has timed out is not checked again before its change returns."""
    others = ["a"] if situation == "in a batch" else []
    submissions = await shop.write_each(*others, "hangs")
    if situation == "on a moved target":
        commit_files(shop.path, {"mine": ""})
    *_, verdict = await shop.submit(*submissions)
    assert (verdict.kind, verdict.check.timed_out) == ("check failed", True)
    assert sum("hangs" in shop.new_files(commit) for commit in shop.checked_commits) == 1


async def test_an_overtaken_change(shop: Shop) -> None:
    """A change that passes on its own base, but fails twice with newer work, is overtaken."""
    assert await shop.submit_for_kinds(*await shop.write_each("a", "excludes-a")) == ["landed", "overtaken"]
    assert shop.checks[2:] == ["t-2 without newer work", "t-2, second try", "the landed work without t-2"]


async def test_a_returned_tree_gets_new_tries(shop: Shop) -> None:
    """The same files can land after their cause of failure has gone."""
    assert await shop.submit_for_kinds(*await shop.write_each("needs-cache")) == ["check failed"]
    shop.services.add("cache")
    await shop.land("t-1", {"needs-cache": "needs-cache"})


async def test_a_broken_environment_blames_nobody(shop: Shop) -> None:
    """A check that also fails on the target pauses the queue, even if the tip has passed before."""
    commit_files(shop.path, {"needs-database": ""}, "mine")
    first, second = await shop.write_each("a", "b")
    await shop.submit(first)
    third = await shop.write("t-3", {"c": "c"})
    shop.services.clear()
    for operation in (lambda: shop.submit(second), lambda: shop.submit(third), shop.landing.verify, shop.merge):
        with pytest.raises(TargetFails, match="`make test` fails on main"):
            await operation()
    shop.services.add("database")
    await shop.landing.verify()
    assert await shop.submit_for_kinds(third) == ["landed"]
    assert shop.log() == ["mine", "t-1", "t-3"]


async def test_a_repair_goes_first(shop: Shop) -> None:
    """A repair lands before a change of the same lines that has waited longer."""
    earlier = await shop.write("t-1", {"x": "one"})
    repair = replace(await shop.write("t-2", {"x": "two"}), is_repair=True)
    assert await shop.submit_for_kinds(earlier, repair) == ["conflict", "landed"]


@pytest.mark.parametrize(("path", "order"), [("a.txt", ["t-3", "t-2", "t-1"]), (ALL_PATHS, ["t-3", "t-1", "t-2"])])
async def test_hold_back(shop: Shop, path: str, order: list[str]) -> None:
    """Changes of the repaired lines wait until the block ends, while repairs and changes of other lines land."""
    first = await shop.write("t-1", edited(l3="same line"))
    second = await shop.write("t-2", edited(l15="other line"))
    third = await shop.write("t-3", {"c": "c"})
    tree = await shop.repository.replayer.tree_of(shop.commit_on(first.snapshot.base, edited(l3="in repair")))
    async with shop.lander.running():
        async with shop.lander.hold_back(RepairHold([path], tree)):
            held, other, repair = await shop.enqueue(first, second, replace(third, is_repair=True))
            await repair
            assert not held.done()
        await asyncio.gather(held, other)
    assert shop.log() == order


async def test_hold_back_waits_for_the_running_check(shop: Shop) -> None:
    """A repair starts only after the batch that changes its files has landed."""
    (verdict,) = await shop.enqueue(*await shop.write_each("a"))
    is_checking = asyncio.Event()
    shop.during_checks.append(is_checking.set)
    async with shop.lander.running():
        await is_checking.wait()
        async with shop.lander.hold_back(RepairHold(["a"])):
            assert shop.log() == ["t-1"]
        await verdict
