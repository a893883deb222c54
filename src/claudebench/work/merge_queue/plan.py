"""Plans a rebuild: which changes stay on top of the target, and which are evicted. No branch moves."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from claudebench.client.records.change import ChangeState
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.merge_queue.replay import ReplayStep, top_of
from claudebench.work.merge_queue.view import ChangeRemoval
from claudebench.work.model import list_names

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.client.records.change import CheckResult
    from claudebench.work.merge_queue.checks import SeriesChecks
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
        check = await self._checks.decide(top_of(view.tips.target, commits), self.describe(view, commits))
        return CheckedSeries(commits, check, plan.removals)

    async def build_passing(self, view: SeriesView, without: Iterable[ChangeRemoval] = ()) -> CheckedSeries:
        """Build the series, and evict changes until it passes the check.

        Raises:
            TargetFails: the series fails, and so does the target alone.
        """
        removals = list(without)
        series = await self.build(view, removals)
        if not series.check.has_failed:
            return series  # the failures of a waiting batch still count
        try:
            while series.check.has_failed:
                await require_passing_target(self._repository, self._checks, view.tips.target)
                culprit = await self._bisect(view, series.commits)
                removals.append(_evict(view.changes[culprit.change_id], "fails the check"))
                series = await self.build(view, removals)
        finally:
            self._checks.forget_failures()
        return series

    def describe(self, view: SeriesView, commits: Sequence[SeriesCommit]) -> str:
        """Return a description such as `main with t-2 and t-3`."""
        names = [change.name for change in view.group(commits).values()]
        return f"{self._target_name} with {list_names(names)}" if names else self._target_name

    async def _bisect(self, view: SeriesView, commits: list[SeriesCommit]) -> SeriesCommit:
        """Return a commit that fails while its parent passes. The last one is known to fail, and their base to pass."""
        passing_count = 0
        failing_count = len(commits)
        while failing_count - passing_count > 1:
            prefix = commits[: (passing_count + failing_count) // 2]
            # An earlier pass may be outdated, and would put the blame on a later change.
            result = await self._checks.decide_again(prefix[-1].id, self.describe(view, prefix))
            if result.has_failed:
                failing_count = len(prefix)
            else:
                passing_count = len(prefix)
        return commits[failing_count - 1]


async def require_passing_target(
    repository: Repository, checks: SeriesChecks, target: str, *, trusts_earlier_pass: bool = False
) -> CheckResult:
    """Return the check's pass on the target alone, or raise `TargetFails`."""
    name = repository.target_name
    decide = checks.decide if trusts_earlier_pass else checks.decide_again
    result = await decide(target, name)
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
    state = ChangeState.EVICTED if change.record.task_id else ChangeState.SET_ASIDE
    return ChangeRemoval(change, state, reason, conflicts)
