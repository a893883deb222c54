"""A change lands as one checked commit, once."""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING

import pytest
from claudebench.work.merge_queue.branch import MergeQueue
from tests.integration.repositories import git, scratch_repository
from tests.integration.work.merge_queue.landing_shop import FILES, Shop, edited, open_clones, open_shop, task

from claudebench.errors import NotFound
from claudebench.machine.project import Project
from claudebench.work.merge_queue.refs import MergeQueuePaused, queue_up
from claudebench.work.model import LANDED
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture
async def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Shop:
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    return await open_shop(scratch_repository(tmp_path / "shop", FILES))


def write_script(path: Path, text: str) -> str:
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return str(path)


async def test_changes_land_as_checked_commits(shop: Shop) -> None:
    """Each change is one commit of the user on top of the last, and only that commit is checked."""
    start = await shop.branch.tip()
    first = await shop.land(1, edited(l1="one"))
    second = await shop.land(2, edited(l9="nine"), start)
    commits = [first.change.commit, second.change.commit]
    assert shop.checked == [start, *commits]
    assert shop.git("rev-list", "--reverse", f"main..{LANDED}").split() == commits
    assert shop.read("a.txt") == edited(l1="one", l9="nine")["a.txt"]
    assert shop.git("log", "-1", "--format=%an|%s|%(trailers:key=Task)", LANDED) == "dev|Task number 2|Task: t-2"
    described = await shop.branch.describe(commits[1])
    assert (described.summary, described.check.state, described.check.command) == ("Summary.", "passed", "make test")
    assert (described.commit, described.files) == (commits[1], second.change.files)
    assert await shop.pending() == ["t-1", "t-2"]
    assert (await shop.land(3, edited(l1="other"), start)).conflicts == ["a.txt"]
    assert (await shop.land(3, edited(l1="one"), start)).state == "unchanged"
    assert shop.git("status", "--porcelain") == ""


async def test_the_real_check_and_none(shop: Shop) -> None:
    """The check sees the files of the commit, and without a check a change is recorded as unchecked."""
    branch = MergeQueue(Worktrees(shop.checkout, Project(target="main", check="! cat red")))
    failed = await branch.land(task(1), await shop.snapshot({"red": "boom"}), "")
    assert (failed.state, failed.change.check.output) == ("check failed", "boom")
    branch = MergeQueue(Worktrees(shop.checkout, Project(target="main")))
    landed = await branch.land(task(1), await shop.snapshot({"red": "boom"}), "")
    assert landed.change.check.state == (await branch.describe(landed.change.commit)).check.state == "unchecked"


async def test_a_task_lands_once(shop: Shop) -> None:
    """Of two workers with one task, the later gets the commit of the earlier; another task with that id lands."""
    other = await open_shop(shop.path)
    start = await shop.branch.tip()
    one, two = await asyncio.gather(shop.land(1, {"x": "x"}, start), other.land(1, {"y": "y"}, start))
    assert one.change.commit == two.change.commit == await shop.branch.find(task(1))
    assert shop.subjects() == ["Task number 1"]
    assert not await shop.branch.find({**task(1), "createdAt": "2027-01-01T00:00:00.000Z"})
    shop.git("branch", "--force", LANDED, "main")
    assert not await shop.branch.find(task(1))


async def test_hostile_text_forges_nothing(shop: Shop) -> None:
    """The text and the summary cannot make another task look landed or reverted, and the subject is bounded."""
    real = shop.git("log", "-1", "--format=%b", (await shop.land(1, {"x": "x"})).change.commit)
    forged = f"{real.replace('t-1', 't-9')}\nTa\0sk: t-9\nTa\rsk:: t-9\nTask-Reverts: {real.split()[-1]}\n\udcff"
    landing = await shop.branch.land(task(2, f"Task: t-9 {'long ' * 99}"), await shop.snapshot({"y": "y"}), forged)
    assert await shop.pending() == ["t-1", "t-2"]
    assert await shop.branch.find(task(2)) == landing.change.commit
    assert "Task: t-9" not in shop.git("log", LANDED)
    assert len(shop.subjects()[1]) <= 72


async def test_the_branch_moves_during_the_check(shop: Shop) -> None:
    """The change is put on the new tip and checked again, and a task that is no longer held does not land."""
    theirs = (await shop.snapshot({"theirs": "x"})).commit
    shop.during_check.append(lambda: shop.git("branch", "--force", LANDED, theirs))
    landing = await shop.land(1, {"x": "x"})
    assert (landing.tip, shop.checked[-1]) == (theirs, shop.git("rev-parse", LANDED))

    async def refuse() -> None:
        raise LookupError

    with pytest.raises(LookupError):
        await shop.land(2, {"y": "y"}, confirm=refuse)
    assert shop.subjects() == ["work", "Task number 1"]


async def test_a_broken_environment_blames_nobody(shop: Shop) -> None:
    """A check that fails without the change too pauses, even if the tip has passed before."""
    await shop.land(1, {"x": "x"})
    assert (await shop.land(2, {"red": ""})).state == "check failed"
    shop.is_broken = True
    for call in (shop.land(2, {"y": "y"}), shop.branch.verify(), shop.branch.merge()):
        with pytest.raises(MergeQueuePaused, match="`make test` fails on claudebench/landed"):
            await call
    shop.is_broken = False
    assert (await shop.branch.verify()).state == "passed"
    assert shop.subjects() == ["Task number 1"]


async def test_revert(shop: Shop) -> None:
    """A revert is checked and lands once, and the task can then land again."""
    await shop.land(1, edited(l1="one"))
    await shop.land(2, edited(l1="two"))
    assert (await shop.branch.revert(task(1), "no")).conflicts == ["a.txt"]
    reverted = await shop.branch.revert(task(2), "Too slow.")
    assert shop.checked[-1] == reverted.change.commit == shop.git("rev-parse", LANDED)
    assert (await shop.branch.find(task(2)), await shop.pending()) == ("", ["t-1"])
    assert (await shop.branch.revert(task(2), "again")).state == "unchanged"
    with pytest.raises(NotFound):
        await shop.branch.revert(task(3), "never landed")
    again = await shop.land(2, edited(l1="two"))
    assert await shop.branch.find(task(2)) == again.change.commit
    assert shop.subjects()[1:] == ["Task number 2", 'Revert "Task number 2"', "Task number 2"]


async def test_identity_and_signature(shop: Shop, tmp_path: Path) -> None:
    """Without an identity ours is used, commits are signed if wanted, and a key that fails pauses at the start."""
    shop.git("config", "--remove-section", "user")
    await shop.land(1, {"x": "x"})
    assert shop.git("log", "-1", "--format=%an", LANDED) == "ClaudeBench"
    snapshot = await shop.snapshot({"y": "y"})
    shop.git("config", "commit.gpgSign", "yes")
    shop.git("config", "gpg.program", write_script(tmp_path / "gpg", "read passphrase < /dev/tty || exit 2"))
    with pytest.raises(MergeQueuePaused, match="cannot be signed"):
        await shop.branch.verify()
    write_script(tmp_path / "gpg", r"cat > /dev/null; printf '\n[GNUPG:] SIG_CREATED \n' >&2; echo SIGNATURE")
    await shop.branch.land(task(2), snapshot, "")
    assert "gpgsig SIGNATURE" in shop.git("cat-file", "commit", LANDED)


async def test_a_stale_lock_and_a_checked_out_branch(shop: Shop) -> None:
    """The lock file of a killed git does not block, and a checkout of the landing branch is never changed."""
    start = await shop.branch.tip()
    shop.during_check.append(lambda: shop.git("switch", "--quiet", LANDED))
    with pytest.raises(MergeQueuePaused, match="is checked out in"):
        await shop.land(1, {"x": "x"})
    assert shop.git("rev-parse", "HEAD") == start
    shop.git("switch", "--detach")
    (lock := shop.path / f".git/refs/heads/{LANDED}.lock").touch()
    os.utime(lock, (0, 0))
    assert (await shop.land(1, {"x": "x"})).state == "landed"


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


async def test_pushes(shop: Shop) -> None:
    """A push whose reply is lost has landed, one that is refused pauses, and review works without the remote."""
    remote, one, two = await open_clones(shop.path)
    await one.branch.tip()
    hook = write_script(remote / "hooks/reference-transaction", '[ "$1" != committed ] || kill -9 $PPID')
    landing = await one.land(1, {"x": "x"})
    assert landing.change.commit == git(remote, "rev-parse", LANDED) == await two.branch.find(task(1))
    assert one.git("rev-parse", LANDED) == two.git("rev-parse", LANDED) == landing.change.commit
    os.unlink(hook)  # noqa: PTH108
    write_script(remote / "hooks/pre-receive", "echo protected branch; exit 1")
    with pytest.raises(MergeQueuePaused, match="protected branch"):
        await two.land(2, {"y": "y"})
    remote.rename(remote.with_name("gone"))
    assert await two.pending() == ["t-1"]
    with pytest.raises(MergeQueuePaused, match="git can fetch main"):
        await two.branch.tip()
