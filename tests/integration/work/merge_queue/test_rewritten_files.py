"""A check may rewrite the tracked files that it rewrites on the target, and no change can add to them."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace
from tests.integration.repositories import commit_files

from claudebench.work.runner.prompts import describe_check
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from tests.integration.work.merge_queue.landing_shop import Shop

STAMP = "echo $$ >> b.txt\n"


def start_worker(shop: Shop, setup: str = "") -> Worktrees:
    """Restart the merge queue with a real check, which runs build.sh."""
    worktrees = Worktrees(shop.checkout, replace(shop.project, setup=setup, check="sh build.sh"))
    shop.restart(worktrees)
    return worktrees


async def test_a_rewrite_on_the_target_stops_nothing(shop: Shop) -> None:
    """Changes land without the rewritten content. The user gets one line about it, and the agent one sentence."""
    commit_files(shop.path, {"build.sh": STAMP})
    start_worker(shop)
    await shop.landing.verify()
    await shop.land("t-1", {"one": ""})
    await shop.land("t-2", {"two": ""})
    assert shop.has({"b.txt": "b"})
    assert ["b.txt" in line for line in shop.announcements] == [True]
    assert "rewrites b.txt" in describe_check("make", 0, rewritten=shop.repository.checker.rewritten.read())
    assert "rewrites" not in describe_check("make", 0)


@pytest.mark.parametrize("is_repair", [False, True])
async def test_a_change_cannot_add_a_file(shop: Shop, *, is_repair: bool) -> None:
    """It fails, and the reason names only the other file."""
    commit_files(shop.path, {"build.sh": STAMP})
    start_worker(shop)
    await shop.landing.verify()
    shop.repository.checker.is_repairing_target = is_repair
    (verdict,) = await shop.submit(await shop.write("t-1", {"build.sh": STAMP + "echo >> a.txt"}))
    assert verdict.kind == "check failed"
    assert "the check changed a.txt, so" in verdict.check.output
    assert shop.repository.checker.rewritten.read() == {"b.txt"}


async def test_a_change_of_a_rewritten_file_is_marked(shop: Shop) -> None:
    """The check has not tested its content."""
    commit_files(shop.path, {"build.sh": STAMP})
    start_worker(shop)
    await shop.landing.verify()
    await shop.land("t-1", {"b.txt": "broken", "one": ""})
    (change,) = (await shop.landing.read(strict=False)).changes.values()
    details = await shop.landing.records.read_details(change.id)
    assert details
    assert details.check.rewritten == ["b.txt"]


async def test_a_failing_target_can_be_repaired(shop: Shop) -> None:
    """What its failed check has rewritten does not fail the repair."""
    target = commit_files(shop.path, {"build.sh": f"{STAMP}false"})
    worktrees = start_worker(shop)
    assert (await worktrees.run_trial(target)).has_failed
    assert not (await worktrees.run_check(shop.commit_on(target, {"build.sh": STAMP}))).has_failed


async def test_the_list_follows_the_target(shop: Shop) -> None:
    """A target that begins to rewrite a file evicts no change, and one that is fixed ends the exception."""
    commit_files(shop.path, {"build.sh": ""})
    start_worker(shop)
    await shop.land("t-1", {"one": ""})
    commit_files(shop.path, {"build.sh": STAMP})
    rebuilt = await shop.landing.rebuild()
    assert (rebuilt.removals, rebuilt.check.flaky_output) == ([], "")

    await shop.merge()
    commit_files(shop.path, {"build.sh": "true"})
    await shop.landing.rebuild()
    assert await shop.submit_for_kinds(await shop.write("t-2", {"build.sh": "echo >> b.txt"})) == ["check failed"]


@pytest.mark.parametrize(("file", "setups"), [("version.txt", 1), ("yarn.lock", 2)])
async def test_only_a_rewritten_manifest_repeats_the_setup(shop: Shop, file: str, setups: int) -> None:
    """The list of a trial also holds in another process, whatever other commands were tried since."""
    log = shop.path.with_name("setups")
    target = commit_files(shop.path, {"build.sh": f"echo $$ >> {file}", file: ""})
    assert not (await start_worker(shop, f"echo >> {log}").run_trial(target)).has_failed
    await Worktrees(shop.checkout, replace(shop.project, check="true")).run_trial(target, from_scratch=True)
    change = shop.commit_on(target, {"one": ""})
    assert not (await start_worker(shop, f"echo >> {log}").run_check(change)).has_failed
    assert len(log.read_text()) == setups
