"""After a failure, checks run side by side, unless a trial shows that they break each other."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from tests.integration.repositories import commit_files
from tests.integration.work.merge_queue.landing_shop import Shop

from claudebench.client.records.change import CheckResult
from claudebench.testing import eventually
from claudebench.work.merge_queue.checking.checker import TRIAL, WAITS_FOR_AGENTS, CheckRequest
from claudebench.work.merge_queue.checking.parallel_checks import CheckLimit, OverlapEffect, limit_for_slowdown
from claudebench.work.merge_queue.plan import TargetFails
from claudebench.work.progress import ProgressEvent, ProgressKind

if TYPE_CHECKING:
    from collections.abc import Collection


class ParallelShop(Shop):
    """A shop whose checks can wait for each other, and can share a database."""

    def __init__(self, shop: Shop, parallel_checks: int = 0) -> None:
        project = msgspec.structs.replace(shop.project, parallel_checks=parallel_checks)
        super().__init__(shop.checkout, project, shop.client)
        self.running: dict[int, str] = {}  # descriptions, by slot
        self.slots: set[int] = set()
        self.shares_database = False
        self.is_agent_testing = False
        self.results: dict[str, list[CheckResult]] = {}  # for the next checks with a description
        self._meetings: list[tuple[Counter[str], asyncio.Event]] = []

    def require_together(self, *descriptions: str) -> asyncio.Event:
        """Keep these checks from ending until all of them run. Return the event that this sets."""
        has_met = asyncio.Event()
        self._meetings.append((Counter(descriptions), has_met))
        return has_met

    def emit(self, event: ProgressEvent) -> None:
        """Also track the running checks."""
        super().emit(event)
        if event.kind is ProgressKind.CHECKING:
            assert event.slot not in self.running
            self.running[event.slot] = event.text
            self.slots.add(event.slot)
        elif event.kind is ProgressKind.CHECK_ENDED:
            del self.running[event.slot]

    async def run_check(
        self, commit: str, *, abort_on: Collection[asyncio.Future[Any]] = (), **options: Any
    ) -> CheckResult:
        """With a shared database, fail unless this check is its first user."""
        description = self.running[options["slot"]]
        is_database_busy = self.shares_database and (self.is_agent_testing or len(self.running) > 1)
        await asyncio.sleep(0)  # the other run of a trial starts now
        for attendees, has_met in self._meetings:
            if attendees <= Counter(self.running.values()):
                has_met.set()
            elif description in attendees:
                await has_met.wait()
        if self.results.get(description):
            return self.results[description].pop(0)
        if is_database_busy:
            return CheckResult("failed", self.project.check, output="the database is in use")
        return await super().run_check(commit, abort_on=abort_on)

    @property
    def effect(self) -> OverlapEffect:
        """What the clone remembers about overlaps."""
        return self.repository.checker.limits.read().effect


async def test_nothing_runs_side_by_side_without_a_failure(shop: Shop) -> None:
    """Changes that pass need no trial, and only one check worktree."""
    shop = ParallelShop(shop)
    await shop.submit(*await shop.write_each(*"abcde"))
    assert (len(shop.checks), shop.slots) == (2, {1})


async def test_the_second_try_and_the_trial_run_at_once(shop: Shop) -> None:
    """Even the first failure in a clone reaches its agent after two checks in a row."""
    shop = ParallelShop(shop)
    submissions = await shop.write_each("red")
    shop.require_together(TRIAL, TRIAL, "t-1, second try")
    assert await shop.submit_for_kinds(*submissions) == ["check failed"]
    assert shop.effect is OverlapEffect.NONE


async def test_a_quick_failure_does_not_wait_for_a_trial(shop: Shop) -> None:
    """Its second try and the check of its base run in the worktree that is already set up."""
    shop = ParallelShop(shop)
    submissions = await shop.write_each("red")
    shop.repository.checker.usual_s = 80
    assert await shop.submit_for_kinds(*submissions) == ["check failed"]
    assert shop.checks == ["t-1", "t-1, second try", "the landed work without t-1"]
    assert shop.slots == {1}


async def test_the_second_try_and_the_base_run_at_once(shop: Shop) -> None:
    """With the user's number of checks, no trial runs."""
    shop = ParallelShop(shop, parallel_checks=2)
    submissions = await shop.write_each("red")
    shop.require_together("t-1, second try", "the landed work without t-1")
    assert await shop.submit_for_kinds(*submissions) == ["check failed"]
    assert len(shop.checks) == 3


async def test_the_changes_of_a_failed_batch_are_checked_at_once(shop: Shop) -> None:
    """Each culprit fails twice, the others are checked together before they land, and the limit holds."""
    shop = ParallelShop(shop, parallel_checks=4)
    submissions = await shop.write_each("a", "red", "c", "needs-x")
    shop.require_together("t-1", "t-2", "t-3", "t-4")
    assert await shop.submit_for_kinds(*submissions) == ["landed", "check failed", "landed", "check failed"]
    assert {"t-1 and t-3", "t-2, second try", "t-4, second try"} <= set(shop.checks)
    assert shop.slots == {1, 2, 3, 4}


async def test_a_batch_whose_changes_pass_alone_is_halved(shop: Shop) -> None:
    """Of two changes that clash, the later one is overtaken."""
    shop = ParallelShop(shop, parallel_checks=4)
    kinds = await shop.submit_for_kinds(*await shop.write_each("a", "b", "excludes-a", "d"))
    assert kinds == ["landed", "landed", "overtaken", "landed"]


async def test_a_flaky_batch_lands_at_its_second_try(shop: Shop) -> None:
    """Once its changes have passed alone, it is not halved."""
    shop = ParallelShop(shop, parallel_checks=4)
    submissions = await shop.write_each("a", "b")
    shop.flaky_failures = 1
    verdicts = await shop.submit(*submissions)
    assert [(verdict.check.batch, verdict.check.flaky_output) for verdict in verdicts] == [
        (["t-1", "t-2"], "a flake")
    ] * 2


async def test_new_changes_land_during_an_examination(shop: Shop) -> None:
    """A slow second try holds up nobody else."""
    shop = ParallelShop(shop, parallel_checks=4)
    first, second = await shop.write_each("red", "b")
    may_end = shop.require_together("t-1, second try", "a check that never runs")
    async with shop.lander.running():
        (failing,) = await shop.enqueue(first)
        await eventually(lambda: "t-1, second try" in shop.checks)
        assert (await shop.lander.submit(second)).kind == "landed"
        may_end.set()
        assert (await failing).kind == "check failed"


async def test_a_rebuild_checks_its_prefixes_at_once(shop: Shop) -> None:
    """It evicts the first change that fails on the new target, after a second try beside the target's check."""
    shop = ParallelShop(shop, parallel_checks=4)
    await shop.land_each("a", "excludes-mine", "c")
    commit_files(shop.path, {"mine": ""}, "mine")
    shop.require_together("main with t-1, t-2 and t-3, second try", "main")
    shop.require_together("main with t-1", "main with t-1 and t-2")
    await shop.landing.rebuild()
    assert shop.log() == ["mine", "t-1", "t-3"]


async def test_a_timeout_among_other_checks_is_repeated_alone(shop: Shop) -> None:
    """The other checks may have slowed it down."""
    shop = ParallelShop(shop, parallel_checks=4)
    submissions = await shop.write_each("a", "b")
    shop.flaky_failures = 1
    may_end = shop.require_together("t-1", "a check that never runs")
    shop.results["t-2"] = [CheckResult("failed", timed_out=True)]
    shop.require_together("t-1", "t-2")
    async with shop.lander.running():
        verdicts = await shop.enqueue(*submissions)
        await eventually(lambda: not shop.results["t-2"])
        may_end.set()
        assert [verdict.kind for verdict in await asyncio.gather(*verdicts)] == ["landed", "landed"]


async def test_a_shared_database_is_found_once(shop: Shop) -> None:
    """Only the change with a bug returns, and a later worker runs one check at a time without a trial."""
    shop = ParallelShop(shop)
    shop.shares_database = True
    kinds = await shop.submit_for_kinds(*await shop.write_each("a", "red", "c"))
    assert (kinds, shop.effect) == (["landed", "check failed", "landed"], OverlapEffect.FAILURE)

    later = ParallelShop(shop)
    submissions = [await later.write("t-4", {"needs-x": ""}), await later.write("t-5", {"e": ""})]
    assert await later.submit_for_kinds(*submissions) == ["check failed", "landed"]
    assert later.slots == {1}


@pytest.mark.parametrize("parallel_checks", [0, 1])
async def test_a_failure_beside_an_agent_is_repeated_alone(shop: Shop, parallel_checks: int) -> None:
    """The repeat waits for the running agent, and the next agent waits for the repeat."""
    shop = ParallelShop(shop, parallel_checks)
    gate = shop.repository.checker.agents
    submissions = await shop.write_each("a")
    shop.shares_database = shop.is_agent_testing = True
    is_next_agent_held = asyncio.Event()

    async def count_checks_at_next_start() -> int:
        async with gate.admit(is_next_agent_held.set):
            return len(shop.checked_commits)

    async with shop.lander.running():
        async with gate.admit(lambda: None):
            (verdict,) = await shop.enqueue(*submissions)
            await eventually(lambda: any(WAITS_FOR_AGENTS in text for text in shop.announcements))
            undisturbed_before = len(shop.checked_commits)
            next_agent = asyncio.create_task(count_checks_at_next_start())
            await is_next_agent_held.wait()
            shop.is_agent_testing = False
        assert await next_agent > undisturbed_before
        assert (await verdict).kind == "landed"
    assert shop.effect is OverlapEffect.FAILURE


async def test_a_slow_trial_lowers_the_limit(shop: Shop) -> None:
    """One check runs at a time afterwards, but failures need not wait for the agents."""
    shop = ParallelShop(shop)
    submissions = await shop.write_each("red")
    shop.results[TRIAL] = [CheckResult("passed", seconds=100)] * 2
    checker = shop.repository.checker
    checker.usual_s = 1
    async with checker.agents.admit(lambda: None):
        assert await shop.submit_for_kinds(*submissions) == ["check failed"]
    assert (shop.effect, checker.limit) == (OverlapEffect.SLOWDOWN, 1)


async def test_one_flaky_failure_does_not_decide_the_trial(shop: Shop) -> None:
    """The two runs are repeated."""
    shop = ParallelShop(shop)
    shop.results[TRIAL] = [CheckResult("failed", shop.project.check)]
    await shop.submit(*await shop.write_each("red"))
    assert (shop.checks.count(TRIAL), shop.effect) == (4, OverlapEffect.NONE)


async def test_a_broken_environment_does_not_decide_the_trial(shop: Shop) -> None:
    """The queue pauses, and nothing is remembered about overlaps."""
    shop = ParallelShop(shop)
    commit_files(shop.path, {"needs-database": ""})
    submissions = await shop.write_each("a", "b")
    shop.services.clear()
    with pytest.raises(TargetFails):
        await shop.submit(*submissions)
    assert shop.effect is OverlapEffect.UNTRIED


async def test_a_pass_after_a_failure_in_an_overlap_repeats_the_trial(shop: Shop) -> None:
    """A project that begins to share a database is noticed before a change is blamed."""
    shop = ParallelShop(shop)
    await shop.submit(*await shop.write_each("red"))
    shop.shares_database = True
    shop.require_together("t-2, second try", "the landed work without t-2")
    shop.results["t-2"] = [CheckResult("failed", shop.project.check)]
    shop.results["t-2, second try"] = [CheckResult("failed", shop.project.check)]
    shop.results["the landed work without t-2"] = [CheckResult("failed", shop.project.check)]
    await shop.submit(await shop.write("t-2", {"b": ""}))
    assert shop.effect is OverlapEffect.FAILURE


@pytest.mark.parametrize(
    ("alone_s", "together_s", "running", "checks"), [(10, 11, 4, 4), (10, 20, 4, 2), (10, 31, 3, 1), (0.1, 1, 4, 4)]
)
def test_checks_that_slow_each_other_down_get_a_lower_number(
    alone_s: float, together_s: float, running: float, checks: int
) -> None:
    """The limit is the number of checks whose work was done in the time of one."""
    assert limit_for_slowdown(alone_s, together_s, running).checks == checks


async def test_the_base_is_blamed_only_alone(shop: Shop) -> None:
    """It fails twice beside an agent, although the user has stated that checks can overlap. Then it passes."""
    shop = ParallelShop(shop, parallel_checks=4)
    await shop.land("t-1", {"x": "x"})
    commit_files(shop.path, {"c": "c"})
    failure = CheckResult("failed", shop.project.check)
    shop.results = {"main": [failure], "main, second try": [failure]}
    request = CheckRequest(shop.git("rev-parse", "main"), "main", is_base=True)
    async with shop.repository.checker.agents.admit(lambda: None):
        decision = asyncio.create_task(shop.landing.checks.decide(request))
        await eventually(lambda: any(WAITS_FOR_AGENTS in text for text in shop.announcements))
    assert not (await decision).has_failed


async def test_setups_that_break_each_other_blame_nobody(shop: Shop) -> None:
    """A setup that fails beside another check is repeated alone."""
    shop = ParallelShop(shop, parallel_checks=4)
    submissions = await shop.write_each("a")
    shop.require_together("t-1, second try", "the landed work without t-1")
    shop.results = {name: [CheckResult("failed", "make setup")] for name in ("t-1", "t-1, second try")}
    assert await shop.submit_for_kinds(*submissions) == ["landed"]


async def test_a_busy_machine_runs_no_needless_check(shop: Shop) -> None:
    """If the other change of a failed pair lands, that replaces both the second try and the check of the base."""
    shop = ParallelShop(shop)
    shop.repository.checker.limits.save(CheckLimit(OverlapEffect.SLOWDOWN, checks=1))
    assert await shop.submit_for_kinds(*await shop.write_each("red", "b")) == ["check failed", "landed"]
    assert shop.checks == ["t-1 and t-2", "t-1", "t-2"]
