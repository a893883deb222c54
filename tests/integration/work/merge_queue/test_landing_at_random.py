"""Two clones land and revert on one remote, and are interrupted, while a user merges in every way."""

from __future__ import annotations

import asyncio
import os
import subprocess
from contextlib import suppress
from random import Random
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files, git, scratch_repository
from tests.integration.work.merge_queue.landing_shop import FILES, Shop, edited, open_clones, task

from claudebench.work.merge_queue.history import log

if TYPE_CHECKING:
    from pathlib import Path


async def work(shop: Shop, number: int, random: Random) -> None:
    """Land a task that adds a file, and often changes the line that other tasks change."""
    files = {f"task-{number}": str(number), **(edited(l5=f"task {number}") if random.random() < 0.5 else {})}
    with suppress(TimeoutError):
        async with asyncio.timeout(random.expovariate(2)):
            await shop.land(number, files)
    shop.restart()
    while (landing := await shop.land(number, files)).state != "landed":
        assert landing.state == "conflict"


async def act_as_person(shop: Shop, random: Random, name: str) -> set[str]:
    """Move the remote's target, and return the files that this adds."""
    tip = await shop.branch.tip()
    pending = await shop.branch.pending()
    shop.git("reset", "--hard", "origin/main")
    how = random.choice(("commit", "merge", "git merge", "squash", "squash with a message", "pick"))
    try:
        if how == "commit" or not pending:
            commit_files(shop.path, {name: name})
        elif how == "merge":
            assert await shop.branch.merge() == len(pending)
        elif how == "git merge":
            shop.git("merge", "--no-ff", "--no-edit", tip)
        elif how == "pick":
            shop.git("cherry-pick", pending[0].commit)
        else:
            shop.git("merge", "--squash", random.choice([tip, *(each.commit for each in pending)]))
            shop.git("commit", "--no-edit" if how == "squash" else "--message=squashed")
    except subprocess.CalledProcessError:  # the user gives up at a conflict of their own
        shop.git("reset", "--hard", "origin/main")
    shop.git("push", "origin", "main")
    return {name} if (shop.path / name).exists() else set()


async def run(path: Path, seed: int, rounds: int) -> None:
    random = Random(seed)
    remote, one, two = await open_clones(scratch_repository(path / "shop", FILES))
    landed: set[int] = set()
    own = set(FILES)
    tip = await one.branch.tip()
    for round_ in range(rounds):
        first, second = 2 * round_, 2 * round_ + random.randrange(2)  # at times both have the same task
        await asyncio.gather(work(one, first, random), work(two, second, random))
        landed |= {first, second}
        if random.random() < 0.3:
            rejected = random.choice(sorted(landed))
            if (await two.branch.revert(task(rejected), "no")).state == "landed":
                landed.remove(rejected)
        own |= await act_as_person(random.choice((one, two)), random, f"own-{round_}")
        in_target = git(remote, "ls-tree", "--name-only", "main").split()
        assert set(await two.pending()) == {f"t-{each}" for each in landed if f"task-{each}" not in in_target}
        before = tip
        tip = await one.branch.tip()
        git(remote, "merge-base", "--is-ancestor", before, tip)
        assert set(git(remote, "ls-tree", "--name-only", tip).split()) == own | {f"task-{each}" for each in landed}
    commits = await log(one.checkout.git, tip)
    for number in landed:
        marks = {each.id: each.marks[0] for each in commits if each.trailers.get("Task") == f"t-{number}"}
        assert len(set(marks.values())) == 1  # the others are copies that the user has made
        assert marks.keys() & {*one.checked, *two.checked}
        assert await one.branch.find(task(number)) in marks
    await one.branch.merge()
    assert one.git("diff", "main", tip) == ""


@pytest.fixture(autouse=True)
def _no_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)


async def test_a_few_rounds(tmp_path: Path) -> None:
    """Each task has one checked commit, the branch only moves forwards, and no file is lost or comes back."""
    await run(tmp_path, 1, 2)


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(8))
async def test_many_rounds(tmp_path: Path, seed: int) -> None:
    """The same holds in long runs."""
    await run(tmp_path, seed, 15)
