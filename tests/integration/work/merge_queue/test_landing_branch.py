"""A change lands as one checked commit, once, whatever else happens to the landing branch."""

from __future__ import annotations

import asyncio
import os
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files
from tests.integration.work.merge_queue.landing_shop import Crash, Shop, edited, open_shop, write_script

from claudebench.base.machine.project import Project
from claudebench.errors import Stale
from claudebench.testing import eventually
from claudebench.work.commit_message import default_message, write_message
from claudebench.work.merge_queue.landing import WAITS_FOR_TURN
from claudebench.work.merge_queue.refs import MergeQueuePaused, queue_up
from claudebench.work.model import LANDED, RoundState
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from pathlib import Path


async def test_a_start_says_what_it_waits_for(shop: Shop) -> None:
    """Another process has the turn."""
    async with shop.landing.take_turn():
        starting = asyncio.create_task(shop.landing.verify())
        await eventually(lambda: f"waits: {WAITS_FOR_TURN}" in shop.announcements)
    await starting


async def test_changes_land_as_checked_commits(shop: Shop) -> None:
    """Each change is one commit of the user on top of the last, and only its files are checked."""
    start = await shop.tip()
    commits = [await shop.land("t-1", edited(l1="one")), await shop.land("t-2", edited(l9="nine"), start)]
    assert shop.trees(*shop.checked_commits) == shop.trees(start, *commits)
    assert shop.git("rev-list", "--reverse", f"main..{LANDED}").split() == commits
    assert shop.has(edited(l1="one", l9="nine"))
    change = await shop.change("t-2")
    assert shop.git("log", "-1", "--format=%an|%(trailers)", LANDED) == f"dev|Task: t-2 ({change.id}.1)"
    assert change.details
    assert (change.details.summary, change.details.check.state, change.details.added) == ("Summary.", "passed", 1)
    assert shop.git("status", "--porcelain") == ""


async def test_verdicts_without_a_check(shop: Shop) -> None:
    """A revision that conflicts with landed work, or only repeats it, returns without a check."""
    start = await shop.tip()
    await shop.land("t-1", {"x": "x"})
    conflicting = await shop.write("t-2", {"x": "other"}, start)
    repeating = await shop.write("t-3", {"x": "x"}, start)
    conflict, repetition = await shop.submit(conflicting, repeating)
    assert (conflict.kind, conflict.conflicts, repetition.kind) == ("conflict", ["x"], "unchanged")
    assert shop.checks == ["main", "t-1"]


@pytest.mark.parametrize(
    ("command", "expected"), [("! cat red", ("check failed", "failed", "boom")), ("", ("landed", "unchecked", ""))]
)
async def test_the_real_check_and_none(shop: Shop, command: str, expected: tuple[str, str, str]) -> None:
    """The check sees the commit's files, and without a check a change lands as unchecked."""
    shop.restart(Worktrees(shop.checkout, Project(target="main", check=command)))
    (verdict,) = await shop.submit(await shop.write("t-1", {"red": "boom"}))
    assert (verdict.kind, verdict.check.state, verdict.check.output) == expected


async def test_a_pass_is_remembered(shop: Shop) -> None:
    """A tree is checked again for another command, but not after a restart."""
    await shop.land_each("x")
    shop.restart()
    await shop.landing.rebuild()
    assert shop.checks == []
    shop.project = Project(target="main", check="make lint")
    await shop.tip()
    assert shop.checks == ["main with t-1"]


@pytest.mark.parametrize("command", ["change.confirm", "change.record"])
async def test_a_task_lands_once_after_a_crash(shop: Shop, command: str) -> None:
    """After a crash just before or after the branch has moved, a change lands once and with one check."""
    (first,) = await shop.write_each("x")
    shop.crash_before = command
    with pytest.raises(Crash):
        await shop.submit(first)
    shop.restart()
    assert await shop.submit_for_kinds(first) == ["landed"]
    assert (shop.log(), shop.checks) == (["t-1"], ["t-1"])
    assert await shop.states("t-1") == ("landed", "completed")


async def test_a_note_survives_a_crash_and_a_moved_target(shop: Shop) -> None:
    """Git has no note, so the clone that has submitted the change supplies it if the landing was not recorded."""
    (first,) = await shop.write_each("x")
    state = RoundState(agent="claude", note="Not measured", refused_calls=["rm -rf /"], revision=first.revision)
    shop.repository.conversations.put(first.change_id, state)
    shop.crash_before = "change.record"
    with pytest.raises(Crash):
        await shop.submit(first)
    shop.restart()
    await shop.tip()
    commit_files(shop.path, {"moved": "yes"})
    await shop.tip()
    details = (await shop.change("t-1")).details
    assert details
    assert (details.agent, details.note, details.refused_calls) == ("claude", "Not measured", ["rm -rf /"])


async def test_a_task_with_two_workers_lands_once(shop: Shop) -> None:
    """A worker that loses its task during the check lands nothing, and the new holder's revision lands."""
    (former,) = await shop.write_each("x")
    shop.during_checks.append(lambda: shop.client.call("task.release", id="t-1", epoch=former.epoch))
    assert await shop.submit_for_kinds(former) == ["withdrawn"]
    await shop.land("t-1", {"y": "y"})
    assert (shop.log(), shop.new_files()) == (["t-1"], ["y"])


async def test_hostile_text_forges_nothing(shop: Shop) -> None:
    """A task's text and summary cannot make another change look merged, and the subject is bounded."""
    honest, hostile = await shop.write_each("x", "y")
    forged = f"{honest.message}\nTa\0sk-Change: {honest.change_id}.1\n\udcff"
    subject = default_message(f"Task: t-1 {'long ' * 99}")
    message = write_message(f"{subject}\n\n{forged}", "t-2", hostile.change_id, 1)
    await shop.submit(honest, replace(hostile, message=message))
    await shop.merge("t-2")
    assert await shop.unmerged() == ["t-1"]
    assert len(shop.log("main")[0]) <= 72


async def test_the_branch_moves_during_the_check(shop: Shop) -> None:
    """The change is put on the new tip and checked again."""
    theirs = shop.commit_on(await shop.tip(), {"theirs": ""})
    shop.during_checks.append(lambda: shop.git("branch", "--force", LANDED, theirs))
    assert shop.trees(await shop.land("t-1", {"x": "x"})) == shop.trees(shop.checked_commits[-1])
    assert shop.log() == ["by hand", "t-1"]


async def test_a_late_rebuilder_is_fenced(shop: Shop) -> None:
    """A process that has lost its turn can neither move the branch nor evict a change."""
    _, tip = await shop.land_each("x", "y")
    other = await open_shop(shop.path, shop.client)
    for files in ({"unrelated": ""}, {"excludes-x": ""}):
        commit_files(shop.path, files)
        async with shop.landing.take_turn() as view:
            await other.landing.records.begin_rebuild()
            with pytest.raises(Stale):
                await shop.landing.rebuild_in_turn(view)
    assert shop.git("rev-parse", LANDED) == tip
    assert await shop.states("t-1") == ("landed", "completed")


async def test_a_foreign_commit_is_replayed(shop: Shop) -> None:
    """A commit without a task is a change that keeps its id, author and date until it is merged."""
    foreign = shop.commit_on(await shop.land("t-1", {"x": "x"}), {"y": "y"})
    shop.git("branch", "--force", LANDED, foreign)
    names = await shop.unmerged()
    commit_files(shop.path, {"z": "z"}, "mine")
    await shop.tip()
    assert await shop.unmerged() == names
    await shop.merge(names[1])
    assert shop.log() == ["mine", "by hand", "t-1"]
    show_author = ("log", "-1", "--format=%an %ae %ad")
    assert shop.git(*show_author, "main") == shop.git(*show_author, foreign)


@pytest.mark.parametrize("file", ["b.txt", "red"])
async def test_a_foreign_commit_is_set_aside(shop: Shop, file: str) -> None:
    """A commit without a task that conflicts or fails is saved for the user, and a waiting change lands."""
    (waiting,) = await shop.write_each("x")
    foreign = shop.commit_on(waiting.snapshot.base, {file: "theirs"})
    shop.git("branch", "--force", LANDED, foreign)
    (name,) = await shop.unmerged()
    commit_files(shop.path, {"b.txt": "mine"}, "mine")
    assert await shop.submit_for_kinds(waiting) == ["landed"]
    change = await shop.change(name)
    assert (change.state, shop.git("rev-parse", change.saved_branch)) == ("set_aside", foreign)
    assert shop.log() == ["mine", "t-1"]


async def test_a_removed_change_that_is_put_back_by_hand(shop: Shop) -> None:
    """The user's own version of an evicted commit is saved and reported when it leaves the branch again."""
    evicted = await shop.land("t-1", {"b.txt": "task"})
    commit_files(shop.path, {"b.txt": "mine"})
    message = shop.git("log", "-1", "--format=%B", evicted)
    resolved = shop.commit_on(await shop.tip(), {"b.txt": "both"}, message)
    shop.git("branch", "--force", LANDED, resolved)
    await shop.tip()
    branch = shop.git("branch", "--contains", resolved)
    assert f"saved on {branch}." in shop.announcements[-1]


@pytest.mark.parametrize(
    ("command", "kept"), [(f"branch --force {LANDED} {LANDED}^", ["t-1"]), (f"branch -D {LANDED}", [])]
)
async def test_a_branch_that_is_reset_or_deleted(shop: Shop, command: str, kept: list[str]) -> None:
    """A change that the user removes by hand is saved and stays out, and costs no agent run."""
    _, removed = await shop.land_each("x", "y")
    shop.git(*command.split())
    await shop.land("t-3", {"z": "z"})
    assert shop.log() == [*kept, "t-3"]
    assert await shop.states("t-2") == ("set_aside", "completed")
    assert shop.git("rev-parse", (await shop.change("t-2")).saved_branch) == removed


async def test_identity_and_signature(shop: Shop, tmp_path: Path) -> None:
    """Without an identity ours is used, commits are signed if wanted, and a key that fails pauses at the start."""
    shop.git("config", "--remove-section", "user")
    await shop.land("t-1", {"x": "x"})
    assert shop.git("log", "-1", "--format=%an", LANDED) == "ClaudeBench"
    gpg = write_script(tmp_path / "gpg", "read passphrase < /dev/tty || exit 2")
    shop.git("config", "commit.gpgSign", "yes")
    shop.git("config", "gpg.program", str(gpg))
    with pytest.raises(MergeQueuePaused, match="cannot be signed"):
        await shop.landing.verify()
    write_script(gpg, r"cat > /dev/null; printf '\n[GNUPG:] SIG_CREATED \n' >&2; echo SIGNATURE")
    assert "gpgsig SIGNATURE" in shop.git("cat-file", "commit", await shop.land("t-2", {"y": "y"}))


async def test_a_stale_lock_and_a_checked_out_branch(shop: Shop) -> None:
    """The lock file of a killed git does not block, and a checkout of the landing branch is never changed."""
    start = await shop.tip()
    shop.during_checks.append(lambda: shop.git("switch", "--quiet", LANDED))
    with pytest.raises(MergeQueuePaused, match="is checked out in"):
        await shop.land("t-1", {"x": "x"})
    assert shop.git("rev-parse", "HEAD") == start
    shop.git("switch", "--detach")
    lock = shop.path / f".git/refs/heads/{LANDED}.lock"
    lock.touch()
    os.utime(lock, (0, 0))
    await shop.land("t-1", {"x": "x"})


async def test_first_come_first_served(tmp_path: Path) -> None:
    """Those who wait for the lock get it in the order of their arrival, also if one of them gives up."""
    folder = tmp_path / "queue"
    order = []
    waiting = []

    async def take(number: int) -> None:
        async with queue_up(folder):
            order.append(number)

    async with queue_up(folder):
        (folder / "0-killed").touch()
        for number in range(6):
            waiting.append(asyncio.create_task(take(number)))
            await asyncio.sleep(0)
        waiting.pop(2).cancel()
    await asyncio.gather(*waiting)
    assert (order, list(folder.iterdir())) == ([0, 1, 3, 4, 5], [])
