"""Decisions from the dashboard: nothing unseen is merged, and nothing twice."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.work.merge_queue.landing_shop import edited, open_shop

from claudebench.client.client import Client
from claudebench.client.records.change import ChangeState
from claudebench.errors import Conflict, Unauthorized
from claudebench.testing.conditions import eventually
from claudebench.work.model import LANDED
from claudebench.work.review import decisions, executor
from claudebench.work.review.executor import executing_decisions
from claudebench.work.review.repository import read_reviewed_series

if TYPE_CHECKING:
    from tests.integration.work.merge_queue.landing_shop import Shop, Team


@pytest.fixture(autouse=True)
def _only_events_wake(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(executor, "HEARTBEAT_S", 3600)


async def _read(shop: Shop, name: str) -> dict[str, Any]:
    return {"id": name, "digest": (await shop.change(name)).digest}


async def _request_merge(shop: Shop, *names: str) -> None:
    changes = [await _read(shop, name) for name in names]
    for change in changes:
        await shop.client.call("change.approve", **change)
    await shop.client.call("change.request_merge", changes=changes)


async def _execute(shop: Shop) -> None:
    async with executing_decisions(shop.repository, shop.landing, shop.client, shop.emit):
        pass


async def _forge_diff(shop: Shop, true_text: str, false_text: str) -> None:
    async with shop.landing.take_turn() as view:
        [change] = view.changes.values()
        forged = change.outcome(ChangeState.LANDED)
        forged.details = await shop.repository.describe_for_record(change)
        forged.details.diff = forged.details.diff.replace(true_text, false_text)
        await shop.landing.records.record([forged])


async def _has_executor(shop: Shop) -> bool:
    series, _ = await shop.landing.records.list_open(shop.landing.name)
    return series.has_executor


async def test_two_executors_merge_a_double_click_once(shop: Shop) -> None:
    """Running executors merge at once, with one check, although a drop just before has moved the approved lines."""
    await shop.land("t-1", edited(l3="x\ny"))
    await shop.land("t-2", edited(l3="x\ny", l5="z") | {"picture.png": "\0\1\2"})
    other = await open_shop(shop.path, shop.client)
    shop.checks.clear()
    async with (
        executing_decisions(shop.repository, shop.landing, shop.client, shop.emit) as first,
        executing_decisions(other.repository, other.landing, other.client, shop.emit) as second,
    ):
        await asyncio.gather(first.wait_until_idle(), second.wait_until_idle())
        assert await _has_executor(shop)
        await shop.client.call("change.drop", **await _read(shop, "t-1"))
        await eventually(lambda: shop.log() == ["t-2"])
        await _request_merge(shop, "t-2")
        await _request_merge(shop, "t-2")
        await eventually(lambda: "merge: merged t-2 into main" in shop.announcements)

    assert shop.log("main") == ["t-2"]
    assert shop.checks + other.checks == ["main with t-2"]
    assert await shop.states("t-1") == ("dropped", "cancelled")
    assert shop.log((await shop.change("t-1")).saved_branch) == ["t-1"]
    assert not await _has_executor(shop)


async def test_dropped_lines_leave_the_context_of_later_diffs(shop: Shop) -> None:
    """The later change keeps its approval and its check."""
    await shop.land("t-1", edited(l3="unwanted"))
    await shop.land("t-2", edited(l3="unwanted", l5="z"))
    await shop.client.call("change.approve", **await _read(shop, "t-2"))
    before = await shop.client.call("change.get", id="t-2", diff=True)
    await shop.client.call("change.drop", **await _read(shop, "t-1"))
    await _execute(shop)

    after = await shop.client.call("change.get", id="t-2", revision=1, diff=True)
    assert "unwanted" in before["details"]["diff"]
    assert "unwanted" not in after["details"]["diff"]
    assert (after["approvedBy"], after["details"]["check"]) == ("owner", before["details"]["check"])


async def test_a_forged_diff_is_replaced_and_not_merged(shop: Shop) -> None:
    """The approval of a harmless diff with a harmful patch's digest merges nothing, and the true diff appears."""
    await shop.land("t-1", {"run": "harmful\n"})
    await _forge_diff(shop, "harmful", "harmless")
    await _request_merge(shop, "t-1")
    await _execute(shop)

    record = await shop.client.call("change.get", id="t-1", diff=True)
    assert shop.log("main") == []
    assert "+harmful" in record["details"]["diff"]
    assert "has changed since you approved it" in record["mergeProblem"]
    assert "approvedBy" not in record


async def test_a_failed_merge_ends_the_request_and_keeps_the_approval(shop: Shop) -> None:
    """A failing check, a file in the way and a withdrawn approval each end the request with their reason."""
    await shop.land_each("a", "b", "c")

    async def find_problem(*names: str) -> str:
        await _request_merge(shop, *names)
        await _execute(shop)
        record = await shop.change("t-2")
        assert (record.approved_by, record.merge_requested_by, shop.log("main")) == ("owner", "", [])
        return record.merge_problem

    shop.flaky_failures = 2
    assert (await find_problem("t-2")).endswith("| a flake")
    third = await _read(shop, "t-3")
    shop.during_checks = [lambda: shop.client.call("change.approve", approved=False, **third)]
    assert "the approval of t-3 has ended" in await find_problem("t-2", "t-3")
    (shop.path / "b").write_text("mine")
    assert "is in the way: b" in await find_problem("t-2")


async def test_the_next_executor_continues_after_a_crash(shop: Shop) -> None:
    """A drop and a merge request survive a crash at each step, and the change is merged once."""
    await shop.land_each("a", "b")
    await shop.client.call("change.drop", **await _read(shop, "t-1"))
    await _request_merge(shop, "t-2")
    for step in ("change.finish_drop", "change.confirm", "change.record", ""):
        shop.crash_before = step
        await _execute(shop)
        assert not shop.crash_before
        shop.restart()

    assert shop.log("main") == shop.log() == ["t-2"]
    assert await shop.states("t-1") == ("dropped", "cancelled")
    assert await shop.states("t-2") == ("merged", "completed")


@pytest.mark.parametrize("crash_before", ["change.confirm", "change.record", "change.finish_reword"])
async def test_a_new_message_is_written_after_a_crash(team: Team, crash_before: str) -> None:
    """Another clone finishes it without a check, although the target has moved. Only that change's approval ends."""
    await team.one.land_each("a", "b")
    for name in ("t-1", "t-2"):
        await team.one.client.call("change.approve", **await _read(team.one, name))
    moved = team.one.commit_on(team.one.git("rev-parse", "main"), {"moved": "yes"})
    team.one.git("push", "origin", f"{moved}:refs/heads/main")
    await team.one.client.call("change.reword", **await _read(team.one, "t-1"), message="Name it better")
    with pytest.raises(Conflict, match="does not have its new commit message yet"):
        await team.one.client.call("change.approve", **await _read(team.one, "t-1"))
    team.one.checks.clear()
    team.one.crash_before = crash_before
    for shop in (team.one, team.two):
        await _execute(shop)

    first, second = await team.two.change("t-1"), await team.two.change("t-2")
    assert not team.one.crash_before
    assert not team.one.checks + team.two.checks
    assert (
        team.two.git("log", "-1", "--format=%B", f"origin/{LANDED}^") == f"Name it better\n\nTask: t-1 ({first.id}.1)"
    )
    assert (first.subject, first.new_message, first.approved_by) == ("Name it better", None, "")
    assert second.approved_by
    assert second.commits == [team.two.git("rev-parse", f"origin/{LANDED}")]


async def test_an_approval_covers_the_commit_message(shop: Shop) -> None:
    """Nothing is merged if the stored message, which the user has read, is not the commit's."""
    await shop.land_each("a")
    async with shop.landing.take_turn() as view:
        [change] = view.changes.values()
        forged = change.outcome(ChangeState.LANDED)
        forged.details = await shop.repository.describe_for_record(change)
        forged.details.message = "Something harmless"
        await shop.landing.records.record([forged])
    await _request_merge(shop, "t-1")
    await _execute(shop)
    assert shop.log("main") == []


async def test_only_one_clone_merges_a_shared_change(team: Team) -> None:
    """After a crash, another clone does not merge again. The record is unpushed for as long as the target has it."""
    await team.one.land_each("a")
    await _request_merge(team.one, "t-1")
    team.one.crash_before = "change.finish_merge"
    for shop in (team.one, team.two, team.one):
        await _execute(shop)
    assert (team.one.log("main"), team.two.log("main")) == (["t-1"], [])
    assert (await team.one.change("t-1")).is_unpushed
    with pytest.raises(Conflict, match="already merged"):
        await team.one.client.call("change.drop", **await _read(team.one, "t-1"))

    team.one.git("reset", "--hard", "origin/main")
    await _execute(team.one)
    assert not (await team.one.change("t-1")).is_unpushed
    assert team.one.log("main") == []


async def test_a_drop_spares_work_that_was_merged_by_hand(shop: Shop) -> None:
    """A drop from a page that does not know of the user's own merge leaves the task completed."""
    await shop.land_each("a")
    shop.git("merge", LANDED)
    await shop.client.call("change.drop", **await _read(shop, "t-1"))
    await _execute(shop)

    assert await shop.states("t-1") == ("dropped", "completed")


async def test_a_record_without_a_digest_gets_one(shop: Shop) -> None:
    """An executor stores the whole diff of 5,000 lines for a landing that was recorded without a digest."""
    tip = await shop.tip()
    shop.git("branch", "--force", LANDED, shop.commit_on(tip, {"long": f"{'word ' * 20}\n" * 5000}))
    [finding] = (await shop.landing.read()).findings
    await shop.landing.records.record([finding])
    assert not (await shop.change(finding.id)).digest
    await _execute(shop)

    record = await shop.change(finding.id)
    assert record.digest
    assert record.details
    assert not record.details.is_diff_cut


async def test_the_terminal_merges_only_what_is_approved(shop: Shop) -> None:
    """Without names, a merge takes the approved changes and asks nothing. An agent's credentials cannot start one."""
    await shop.land_each("a", "b")
    with Client(**shop.client.options()) as user:
        await decisions.approve(user, await read_reviewed_series(shop.repository, shop.landing), "t-2")
        series = await read_reviewed_series(shop.repository, shop.landing)
        preview = await decisions.foresee_merge(user, series, [])
    assert [change.name for change in preview.proposal.changes] == ["t-2"]
    assert (preview.unshown, preview.unapproved) == ([], ["t-1"])
    with Client(**shop.client.options() | {"token": ""}) as agent, pytest.raises(Unauthorized):
        await decisions.foresee_merge(agent, series, [])


async def test_an_approval_survives_the_drop_of_a_changelog_heading(shop: Shop) -> None:
    """A change stays approved when it inherits the heading above its entry from a dropped change."""
    released = "## 1.0\n\n- old\n"
    shop.git("merge", shop.commit_on(shop.git("rev-parse", "main"), {"CHANGELOG.md": released}))
    await shop.land("t-1", {"CHANGELOG.md": f"## Unreleased\n\n- a\n\n{released}"})
    await shop.land("t-2", {"CHANGELOG.md": f"## Unreleased\n\n- a\n- b\n\n{released}"})
    await shop.drop("t-1")
    await shop.landing.rebuild()
    await _request_merge(shop, "t-2")
    await _execute(shop)

    assert (shop.path / "CHANGELOG.md").read_text() == f"## Unreleased\n\n- b\n\n{released}"


async def test_a_rejected_diff_cannot_be_forged(shop: Shop) -> None:
    """Neither before nor after a rejection can an agent alter the diff with which its revision will be compared."""
    await shop.land("t-1", {"run": "harmless\n"})
    await _forge_diff(shop, "harmless", "harmful")
    with Client(**shop.client.options()) as user:
        await decisions.reject(user, await read_reviewed_series(shop.repository, shop.landing), "t-1", "Again", "ada")
    await _forge_diff(shop, "harmless", "harmful")

    record = await shop.client.call("change.get", id="t-1", diff=True, revision=1)
    assert "+harmless" in record["details"]["diff"]


async def test_a_forged_merge_prevents_no_drop(shop: Shop) -> None:
    """Without a remote, an agent cannot mark its change as merged but not pushed."""
    await shop.land_each("a")
    revisions = [{"id": (await shop.change("t-1")).id, "revision": 1}]
    await shop.client.call("change.finish_merge", series=shop.landing.name, clone="x", revisions=revisions)

    assert (await shop.client.call("change.drop", **await _read(shop, "t-1")))["state"] == "dropped"


async def test_ctrl_c_leaves_no_half_written_checkout(shop: Shop) -> None:
    """A merge that is cancelled while git writes the user's files is finished."""
    old_target = shop.git("rev-parse", "main")
    commit = shop.commit_on(old_target, {".gitattributes": "b filter=held\n", "b": "b"})
    shop.git("config", "filter.held.smudge", "touch .git/writing; until [ -e .git/go ]; do sleep 0.05; done; cat")
    move = asyncio.create_task(shop.landing.refs.move_local_target(old_target, commit))
    await eventually((shop.path / ".git/writing").exists)
    move.cancel()
    asyncio.get_running_loop().call_soon((shop.path / ".git/go").touch)
    await asyncio.wait([move])

    assert shop.git("rev-parse", "main") == commit
    assert not shop.git("status", "--porcelain")
