"""A rejected change is corrected in the series, and a dropped one leaves it."""

from __future__ import annotations

import pytest
from tests.integration.work.merge_queue.landing_shop import Shop, edited

from claudebench.errors import Conflict
from claudebench.work.model import LANDED
from claudebench.work.review.diff.parser import parse_diff


async def test_a_drop(shop: Shop) -> None:
    """A dropped change stays only on its own branch, and the changes before it keep their commits."""
    first, dropped, _ = await shop.land_each("x", ".env", "z")
    shop.git("config", "user.name", "another committer")  # so that a rewritten commit would differ
    await shop.drop("t-2")
    await shop.merge()
    assert (shop.log("main"), shop.checks) == (["t-1", "t-3"], ["main with t-1 and t-3"])
    assert shop.git("rev-parse", "main^") == first
    assert shop.git("branch", "--contains", dropped) == (await shop.change("t-2")).saved_branch
    assert await shop.states("t-2") == ("dropped", "cancelled")


async def test_the_evictions_of_a_drop_are_foreseen(shop: Shop) -> None:
    """A drop evicts the changes that were named beforehand, and the user decides about its dependants."""
    await shop.land_each("x", "y")
    await shop.land("t-3", {"x": "edited"})
    await shop.land("t-4", {"z": "z"}, depends_on=["t-1"])
    foreseen = await shop.landing.foresee_drop(await shop.landing.read(), [(await shop.change("t-1")).id])
    assert [removal.change.name for removal in foreseen] == ["t-3", "t-4"]
    await shop.drop("t-1")
    await shop.landing.rebuild()
    assert shop.log() == ["t-2"]
    assert await shop.states("t-3") == ("evicted", "pending")
    assert "question" in await shop.client.call("task.get", id="t-4")


async def test_an_old_worktree_brings_no_dropped_work_back(shop: Shop) -> None:
    """A revision is only the difference from its own base."""
    old_tip = await shop.land("t-1", {".env": "secret"})
    await shop.drop("t-1")
    await shop.land("t-2", {"y": "y"}, old_tip)
    assert (shop.log(), shop.new_files()) == (["t-2"], ["y"])


async def test_a_correction_is_folded(shop: Shop) -> None:
    """A rejected change stays in the series, and its correction joins its commit with one check."""
    first, _, _ = await shop.land_each("x", "y", "z")
    await shop.reject("t-2")
    assert shop.new_files(await shop.tip()) == ["x", "y", "z"]
    corrected = await shop.land("t-2", {"y": "better"})
    assert (shop.log(), shop.checks) == (["t-1", "t-2", "t-3"], ["t-2"])
    assert shop.git("rev-parse", f"{corrected}^") == first
    assert (await shop.change("t-3")).commits == [shop.git("rev-parse", LANDED)]
    await shop.merge("t-2")
    assert shop.has({"y": "better"}, "main")


async def test_corrections_in_one_batch(shop: Shop) -> None:
    """Several corrections and a new change share a check, and each keeps to its own commit."""
    await shop.land_each("x", "y")
    await shop.reject("t-1")
    await shop.reject("t-2")
    files = {"t-3": "z", "t-2": "y", "t-1": "x"}
    await shop.submit(*[await shop.write(task_id, {name: "new"}) for task_id, name in files.items()])
    log = shop.git("log", "--format=%s", "--name-only", f"main..{LANDED}")
    assert log.split() == ["t-3", "z", "t-2", "y", "t-1", "x"]
    assert shop.has({"x": "new", "y": "new", "z": "new"})
    assert len(shop.checks) == 1


async def correct_on_top(shop: Shop) -> None:
    """Land t-1 with a secret, t-2, and a correction of t-1 that deletes the secret and edits t-2's line."""
    await shop.land("t-1", {"x": "x", ".env": "secret"})
    await shop.land("t-2", edited(l5="two"))
    await shop.reject("t-1")
    await shop.land("t-1", {".env": None, **edited(l5="corrected")})


async def test_a_second_commit(shop: Shop) -> None:
    """A correction that cannot be folded is a second commit, and the two are never merged or dropped apart."""
    await correct_on_top(shop)
    assert shop.log() == ["t-1", "t-2", "t-1 (follow-up)"]
    change = await shop.client.call("change.get", id="t-1", diff=True)
    files = parse_diff(change["details"]["diff"])
    assert [(file.path, file.is_follow_up) for file in files] == [("x", False), ("a.txt", True)]
    with pytest.raises(Conflict, match="Merge it together with t-2"):
        await shop.merge("t-1")
    await shop.drop("t-1")
    await shop.merge()
    assert shop.log("main") == ["t-2"]


async def test_a_deleted_file_is_always_folded(shop: Shop) -> None:
    """A file that a correction deletes never reaches the target's history, even with a second commit."""
    await correct_on_top(shop)
    await shop.merge()
    assert shop.has({"x": "x", **edited(l5="corrected")}, "main")
    assert shop.git("log", "main", "--", ".env") == ""


async def test_a_correction_that_undoes_a_later_change(shop: Shop) -> None:
    """A correction never alters the patch of another change."""
    _, later = await shop.land_each("x", "y")
    await shop.reject("t-1")
    await shop.land("t-1", {"x": "better", "y": None})
    assert shop.git("rev-parse", f"{LANDED}^") == later


@pytest.mark.parametrize("when", ["before the check", "during the check"])
async def test_a_correction_of_a_merged_revision(shop: Shop, when: str) -> None:
    """If the user merges a rejected revision by hand, its correction becomes a commit of its own."""
    rejected = await shop.land("t-1", {"x": "x", "debug": ""})
    await shop.reject("t-1")
    correction = await shop.write("t-1", {"debug": None})
    if when == "before the check":
        shop.git("merge", rejected)
    else:
        shop.during_checks.append(lambda: shop.git("merge", rejected))
    assert await shop.submit_for_kinds(correction) == ["landed"]
    await shop.merge()
    assert (shop.log("main"), shop.new_files("main")) == (["t-1", "t-1 (follow-up)"], ["x"])
    assert shop.checks == ["main", "t-1", "t-1"]


async def test_an_old_revision_is_merged_after_the_fold(shop: Shop) -> None:
    """A folded correction does not count as merged when the target gets the revision that it has replaced."""
    rejected = await shop.land("t-1", {"x": "x", "debug": ""})
    await shop.reject("t-1")
    corrected = await shop.land("t-1", {"debug": None})
    shop.git("merge", rejected)
    await shop.tip()
    change = await shop.change("t-1")
    assert (change.state, change.merged_revision) == ("set_aside", 1)
    assert shop.git("rev-parse", change.saved_branch) == corrected
    await shop.reject("t-1")
    await shop.land("t-1", {"debug": None})
    await shop.merge()
    assert shop.new_files("main") == ["x"]


async def test_an_old_revision_brings_a_deleted_file_back(shop: Shop) -> None:
    """If the target gets a file that a second commit has withdrawn, the user decides about the change."""
    await shop.land("t-1", {"x": "x", "debug": ""})
    old_tip = await shop.land("t-2", edited(l5="two"))
    await shop.reject("t-1")
    await shop.land("t-1", {"debug": None, **edited(l5="corrected")})
    shop.git("merge", old_tip)
    await shop.tip()
    assert (await shop.change("t-1")).state == "set_aside"


async def test_unaccepted_work_on_the_target(shop: Shop) -> None:
    """Rejected and dropped work that the user merges by hand is reported once."""
    _, old_tip = await shop.land_each("x", "y")
    await shop.reject("t-1")
    await shop.drop("t-2")
    await shop.landing.rebuild()
    shop.git("merge", old_tip)
    await shop.landing.reconcile()
    await shop.landing.rebuild()
    page = await shop.client.call("event.list", types=["change.merged"])
    assert [event["payload"]["unaccepted"] for event in page["events"]] == [True, True]
    assert await shop.states("t-1") == ("rejected", "pending")
