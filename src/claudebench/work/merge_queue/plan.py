"""Plans a rebuild: which changes stay on top of the target, and which are evicted. No branch moves."""

from __future__ import annotations

from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple

from claudebench.client.records.change import ChangeState
from claudebench.work.merge_queue.checking.checker import CheckRequest
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.merge_queue.replay import ReplayStep, top_of
from claudebench.work.merge_queue.view import ChangeRemoval
from claudebench.work.model import list_names

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.client.records.change import CheckResult
    from claudebench.work.merge_queue.checking.checks import SeriesChecks
    from claudebench.work.merge_queue.history import SeriesCommit
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.merge_queue.screening.series import SeriesScreening
    from claudebench.work.merge_queue.view import SeriesChange, SeriesView


class TargetFails(MergeQueuePaused):
    """Raised when the check fails on the target, without any change. `commit` is the target's tip."""

    check: CheckResult

    def __init__(self, reason: str, check: CheckResult, commit: str) -> None:
        super().__init__(reason, check)
        self.commit = commit


class RebuildPlan(NamedTuple):
    """The steps of a new series, its final tree, and the changes that are not in it."""

    steps: list[ReplayStep]
    tree: str
    removals: list[ChangeRemoval]


class CheckedSeries(NamedTuple):
    """The commits of a new series, the check of the last one, and the changes that are not in it."""

    commits: list[SeriesCommit]
    check: CheckResult
    removals: list[ChangeRemoval]


class RebuildPlanner:
    """Replays the changes of a view on its target."""

    def __init__(self, repository: Repository, checks: SeriesChecks, screening: SeriesScreening) -> None:
        self._repository = repository
        self._replayer = repository.replayer
        self._checks = checks
        self._screening = screening
        self._target_name = repository.target_name

    async def plan(self, view: SeriesView, without: Iterable[ChangeRemoval] = ()) -> RebuildPlan:
        """Replay the view's changes, and evict those that conflict or depend on a removed one. No check runs."""
        self._replayer.remember(view.commits)
        removals = [*view.removals, *without]
        while True:
            # Start again after each eviction, because its change may have an earlier commit. The merges are cached.
            result = await self._replay(view, removals)
            if isinstance(result, RebuildPlan):
                return result
            removals.append(result)

    async def _replay(self, view: SeriesView, removals: list[ChangeRemoval]) -> RebuildPlan | ChangeRemoval:
        """Return the plan, or the first further change that has to be evicted."""
        removed_revisions = {removal.change.id: removal.change.revision for removal in removals}
        withdrawn = {ChangeState.DROPPED, ChangeState.EVICTED}
        absent_tasks = {removal.change.name for removal in removals if removal.state in withdrawn}
        dropped_tasks = {removal.change.name for removal in removals if removal.state is ChangeState.DROPPED}
        steps = []
        tree = await self._replayer.tree_of(view.tips.target)
        for commit in view.commits:
            change = view.changes[commit.change_id]
            if commit.revision <= removed_revisions.get(change.id, 0):
                continue
            if needed := sorted(absent_tasks.intersection(change.record.depends_on)):
                eviction = _evict(change, f"depends on {list_names(needed)}")
                return eviction._replace(needs_answer=not dropped_tasks.isdisjoint(needed))
            for task_id in change.record.required_ids:
                if task_id in view.missing:
                    eviction = _evict(change, f"depends on {task_id}, which {view.missing[task_id]}")
                    return eviction._replace(needs_answer=True)
            if findings := await self._screening.screen(view, commit):
                return _evict(change, f"is stopped, because {findings[0]}")
            merged = await self._replayer.apply(commit, tree)
            if merged.conflicts:
                return _evict(change, f"has a conflict in {list_names(merged.conflicts)}", merged.conflicts)
            if merged.tree == tree and len(change.commits) == 1:
                return _evict(change, "no longer changes anything")
            tree = merged.tree
            steps.append(ReplayStep(commit, tree))
        return RebuildPlan(steps, tree, removals)

    async def build(self, view: SeriesView, without: Iterable[ChangeRemoval] = ()) -> CheckedSeries:
        """Plan the series, write its commits, and check the last one. The check may have failed."""
        plan = await self.plan(view, without)
        commits = await self._replayer.write(view.tips.target, plan.steps)
        check = await self._checks.decide(self.request_check(view, commits))
        return CheckedSeries(commits, check, plan.removals)

    async def build_passing(self, view: SeriesView, without: Iterable[ChangeRemoval] = ()) -> CheckedSeries:
        """Build the series, and evict changes until it passes the check.

        Raises:
            TargetFails: the series fails, and so does the target alone.
        """
        removals = list(without)
        has_failed = False
        try:
            while True:
                plan = await self.plan(view, removals)
                commits = await self._replayer.write(view.tips.target, plan.steps)
                check = await decide_with_target(
                    self._repository, self._checks, self.request_check(view, commits), view.tips.target
                )
                if not check.has_failed:
                    return CheckedSeries(commits, check, plan.removals)
                has_failed = True
                await require_passing_target(self._repository, self._checks, view.tips.target, trusts_earlier_pass=True)
                culprit = await self._find_first_failure(view, commits)
                removals.append(_evict(view.changes[culprit.change_id], "fails the check"))
        finally:
            if has_failed:  # otherwise the failures of a waiting batch still count
                self._checks.forget_failures()

    def describe(self, view: SeriesView, commits: Sequence[SeriesCommit]) -> str:
        """Return a description such as `main with t-2 and t-3`."""
        names = [change.name for change in view.group(commits).values()]
        return f"{self._target_name} with {list_names(names)}" if names else self._target_name

    def request_check(self, view: SeriesView, commits: list[SeriesCommit]) -> CheckRequest:
        """Return the request to check the target with these commits on top. Not for a pull request's view."""
        return CheckRequest(top_of(view.tips.target, commits), self.describe(view, commits), view.tips.target)

    async def _find_first_failure(self, view: SeriesView, commits: list[SeriesCommit]) -> SeriesCommit:
        """Return a commit that fails while its parent passes. The last one is known to fail, and their base to pass.

        This is a bisection that checks as many prefixes at once as it may.
        """
        checker = self._repository.checker
        passing_count = 0
        failing_count = len(commits)
        failed_counts = {failing_count}

        async def check_prefix(count: int) -> None:
            # An earlier pass may be outdated, and would put the blame on a later change.
            result = await self._checks.decide_again(self.request_check(view, commits[:count]))
            if result.has_failed:
                failed_counts.add(count)

        while (distance := failing_count - passing_count) > 1:
            parts = min(checker.limit + 1, distance)
            counts = [passing_count + distance * part // parts for part in range(1, parts)]
            await checker.side_by_side(*(partial(check_prefix, count) for count in counts))
            failing_count = min(failed_counts)
            passing_count = max(count for count in [passing_count, *counts] if count < failing_count)
        return commits[failing_count - 1]


def request_target_check(repository: Repository, target: str) -> CheckRequest:
    """Return the request to check the target alone. `target` is its tip."""
    return CheckRequest(target, repository.target_name, target, is_base=True)


async def decide_with_target(
    repository: Repository, checks: SeriesChecks, request: CheckRequest, target: str
) -> CheckResult:
    """Decide whether a commit passes. If it fails, the target has a result that is newer than its first failure."""
    result = await checks.find_failure(request.commit) or await checks.try_once(request)
    if not result.has_failed:
        return result
    failed_at_s = monotonic()

    async def try_again() -> None:
        nonlocal result
        result = await checks.decide(request)

    async def check_target() -> None:
        if result.has_failed:
            await checks.decide_again(request_target_check(repository, target), since_s=failed_at_s)

    await repository.checker.side_by_side(try_again, check_target)
    # No check runs here, unless the target has shown that the two may have disturbed each other.
    return await checks.decide(request)


async def require_passing_target(
    repository: Repository, checks: SeriesChecks, target: str, *, trusts_earlier_pass: bool = False
) -> CheckResult:
    """Return the check's pass on the target alone, or raise `TargetFails`."""
    name = repository.target_name
    decide = checks.decide if trusts_earlier_pass else checks.decide_again
    result = await decide(request_target_check(repository, target))
    if result.has_failed:
        step = "check" if result.command == checks.command else "setup"
        raise TargetFails(
            f"The {step} `{result.command}` fails on {name} ({target[:12]}), without any new change. "
            "Repair what it needs, commit a fix, or let an agent fix it: claudebench work --repair\n"
            f"If the command is wrong, pass another --{step}, or choose again: claudebench work --check ask",
            repository.screener.mask(result),  # it can become the description of a repair task
            target,
        )
    return result


def _evict(change: SeriesChange, reason: str, conflicts: Sequence[str] = ()) -> ChangeRemoval:
    if change.record.is_unpushed and change.record.is_accepted:  # the user may have pushed it with edits
        return ChangeRemoval(change, ChangeState.PROBABLY_MERGED, f"was merged into a local branch, and now {reason}")
    state = ChangeState.EVICTED if change.record.task_id else ChangeState.SET_ASIDE
    return ChangeRemoval(change, state, reason, conflicts)
