"""A recorded merge is final, whatever the user does to its commits afterwards."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files, write_files
from tests.integration.work.merge_queue.landing_shop import Crash, edited, open_shop

from claudebench.work.merge_queue import refs
from claudebench.work.model import LANDED
from claudebench.work.review.repository import read_reviewed_series

if TYPE_CHECKING:
    from tests.integration.work.merge_queue.landing_shop import Shop, Team


def amend(shop: Shop, how: str = "rename") -> None:
    """Rewrite the commit that has added the file x, and remove its trailer."""
    if how == "rename":
        shop.git("mv", "x", "renamed")
    else:
        write_files(shop.path, {"x": "mine"})
    shop.git("commit", "--all", "--amend", "--message=amended")


@pytest.mark.parametrize("how", ["rename", "edit"])
async def test_an_amended_merge_does_not_return(shop: Shop, how: str) -> None:
    """The original neither lands again nor goes back to its agent, and its dependant stays."""
    await shop.land("t-1", {"x": "x"})
    await shop.land("t-2", {"y": "y"}, depends_on=["t-1"])
    await shop.merge("t-1")
    amend(shop, how)
    await shop.merge()
    assert shop.log("main") == ["amended", "t-2"]
    assert await shop.states("t-1") == ("merged", "completed")


async def test_a_merge_is_final_before_the_server_knows_it(shop: Shop) -> None:
    """If the server was away at the merge, this clone's own record still holds after an amend."""
    await shop.land("t-1", {"x": "x"})
    shop.crash_before = "change.record"
    with pytest.raises(Crash):
        await shop.merge()
    amend(shop)
    await shop.tip()
    assert (shop.log(), await shop.states("t-1")) == (["amended"], ("merged", "completed"))


@pytest.mark.parametrize("first", ["one", "two"])
async def test_an_amended_merge_is_pushed(team: Team, first: str) -> None:
    """No clone merges the original again, before or after the push, whichever of them looks first."""
    await team.one.land("t-1", {"x": "x"})
    await team.one.merge()
    amend(team.one)
    for clone in (team.one, team.two):
        assert not (await clone.propose()).changes
    team.one.git("push", "--quiet", "origin", "main")
    clone = getattr(team, first)
    assert clone.log(await clone.tip()) == ["amended"]
    # Another clone can only guess, so it leaves the record to the one that has merged the change.
    assert await clone.states("t-1") == ("merged" if first == "one" else "probably_merged", "completed")
    await team.one.tip()
    assert await clone.states("t-1") == ("merged", "completed")


async def test_an_unpushed_merge_that_no_longer_applies_costs_no_agent_run(team: Team) -> None:
    """Another clone only asks, and the clone that has merged it settles the question."""
    await team.one.land("t-1", {"x": "x"})
    await team.one.merge()
    team.one.git("reset", "--soft", "HEAD^")
    commit_files(team.one.path, {"x": "mine", "b.txt": "mine"}, "mine")
    team.one.git("commit", "--amend", "--no-edit", "--date=2001-01-01T00:00:00Z")
    team.one.git("push", "--quiet", "origin", "main")
    await team.two.tip()
    assert await team.two.states("t-1") == ("probably_merged", "completed")
    await team.one.tip()
    assert await team.one.states("t-1") == ("merged", "completed")


@pytest.mark.parametrize("how", ["review", "squash", "squash, then a commit of the user"])
async def test_a_reset_loses_nothing_and_stops_the_dependants(shop: Shop, how: str) -> None:
    """The change stays merged and under a ref. A landed dependant leaves the series, and other work stays."""
    start = await shop.tip()
    commit = await shop.land("t-1", {"x": "x"})
    if how == "review":
        await shop.merge()
    else:
        shop.git("merge", "--squash", LANDED)
        shop.git("commit", "--message=squashed")
    await shop.land("t-2", {"y": "y"}, depends_on=["t-1"])
    await shop.land("t-3", {"z": "z"})
    shop.git("reset", "--hard", start)
    if "then" in how:
        commit_files(shop.path, {"c": "c"}, "mine")
    await shop.tip()
    assert [name for name in shop.log() if name != "mine"] == ["t-3"]
    assert await shop.states("t-1") == ("merged", "completed")
    assert (await shop.change("t-2")).reason == "depends on t-1, which was merged, but is not on main"
    assert shop.git("for-each-ref", "--format=%(objectname)", refs.MERGED_REFS) == commit


async def test_a_reset_of_a_later_commit_stops_nothing(shop: Shop) -> None:
    """A squash is still there if only the user's next commit is gone, although the merge was recorded at that one."""
    await shop.land("t-1", {"x": "x"})
    shop.git("merge", "--squash", LANDED)
    shop.git("commit", "--message=squashed")
    commit_files(shop.path, {"c": "c"})
    await shop.tip()
    shop.git("reset", "--hard", "HEAD^")
    assert await shop.landing.find_missing(["t-1"]) == {}


async def test_only_the_latest_merges_are_kept(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    """The refs do not grow without a limit."""
    monkeypatch.setattr(refs, "MERGED_REFS_MAX", 2)
    for number in (1, 2, 3):
        await shop.land(f"t-{number}", {f"file{number}": ""})
        await shop.merge()
    kept = await shop.landing.refs.read_merged()
    assert len(kept) == 2
    assert (await shop.change("t-3")).id in kept


@pytest.mark.parametrize(("squashed", "state"), [("rejected", "probably_merged"), ("corrected", "merged")])
async def test_a_squash_does_not_discard_a_correction(shop: Shop, squashed: str, state: str) -> None:
    """A correction that only deletes changes nothing on a squash of the rejected revision, but is not merged."""
    commits = {"rejected": await shop.land("t-1", {"x": "x", "key": "secret"})}
    await shop.reject("t-1")
    commits["corrected"] = await shop.land("t-1", {"key": None})
    commit_files(shop.path, {"c": "c"})
    shop.git("merge", "--squash", commits[squashed])
    shop.git("commit", "--message=squashed")
    await shop.tip()
    assert (await shop.change("t-1")).state == state


async def test_similarity_does_not_merge_a_rejected_change(shop: Shop) -> None:
    """It goes back to its agent with its commits, and is not recorded as merged."""
    text = " ".join(f"word{number}" for number in range(30))
    await shop.land("t-1", edited(l5=text))
    await shop.reject("t-1")
    commit_files(shop.path, edited(l5=f"{text} mine"))
    await shop.tip()
    change = await shop.change("t-1")
    assert (change.merged_revision, bool(change.saved_branch)) == (0, True)


async def test_a_commit_that_copies_a_merged_trailer(shop: Shop) -> None:
    """It stays a change of its own when the original is merged."""
    first = await shop.land("t-1", {"x": "x"})
    tip = await shop.land("t-2", {"y": "y"})
    shop.git("branch", "--force", LANDED, shop.commit_on(tip, {"fix": ""}, shop.git("log", "-1", "--format=%B", first)))
    await shop.tip()
    await shop.merge("t-1")
    await shop.merge()
    assert shop.new_files("main") == ["fix", "x", "y"]


async def test_a_merge_by_hand_is_final_once_review_has_seen_it(team: Team) -> None:
    """That holds before it is pushed, and while another process has the series' turn."""
    shop = team.one
    shop.git("merge", await shop.land("t-1", {"x": "x"}))
    async with (await open_shop(shop.path, shop.client, "origin")).landing.take_turn():
        await read_reviewed_series(shop.repository, shop.landing)
    amend(shop)
    shop.git("push", "--quiet", "origin", "main")
    assert shop.log(await shop.tip()) == ["amended"]


async def test_a_dependant_is_not_merged_after_an_unpushed_reset(team: Team) -> None:
    """The remote's series still has its base, but the local target does not."""
    shop = team.one
    await shop.land("t-1", {"x": "x"})
    await shop.land("t-2", {"y": "y"}, depends_on=["t-1"])
    await shop.merge("t-1")
    shop.git("reset", "--hard", "origin/main")
    commit_files(shop.path, {"c": "c"})
    assert not (await shop.propose()).changes


async def test_an_amended_batchmate_does_not_hide_a_reset(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    """Both commits have the same author and date."""
    monkeypatch.setenv("GIT_AUTHOR_DATE", "2026-01-01T00:00:00Z")
    await shop.land_each("x", "y")
    await shop.merge()
    shop.git("reset", "--hard", "HEAD^")
    amend(shop, "edit")
    assert list(await shop.landing.find_missing(["t-1", "t-2"])) == ["t-2"]
