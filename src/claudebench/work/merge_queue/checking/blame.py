"""Finds out why a single change has failed the check. The second try and the base are checked side by side."""

from __future__ import annotations

from enum import Enum, auto
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from claudebench.client.records.change import CheckResult
    from claudebench.work.merge_queue.checking.checker import CheckRequest, TreeChecker
    from claudebench.work.merge_queue.checking.checks import SeriesChecks

EARLY_SHARE = 0.5  # of the time that a passing check takes


class FailureCause(Enum):
    """Why a change has failed on top of its series."""

    CHANCE = auto()  # it has passed at the second try
    CHANGE = auto()
    NEWER_WORK = auto()  # it passes on the base on which its agent has written it
    BASE = auto()  # the check also fails without it


class FailureBlame(NamedTuple):
    """The cause of a failure, and the change's latest result on top of its series."""

    cause: FailureCause
    check: CheckResult


class FailedChange:
    """A change that has just failed once.

    Args:
        on_series: the change on top of its series, which has failed with `failure`.
        own_commit: the files as its agent has left them.
        base: what must pass for the change to be blamed.
    """

    def __init__(
        self,
        checker: TreeChecker,
        checks: SeriesChecks,
        *,
        on_series: CheckRequest,
        failure: CheckResult,
        own_commit: str,
        base: CheckRequest,
    ) -> None:
        self._checker = checker
        self._checks = checks
        self._on_series = on_series
        self._own_commit = own_commit
        self._base = base
        self._failed_at_s = monotonic()
        self._has_timed_out = failure.timed_out
        self._has_failed_early = failure.seconds < EARLY_SHARE * checker.usual_s
        self._blame = FailureBlame(FailureCause.CHANGE, failure)
        self._has_base_failed = False
        self._needs_second_try = True

    async def find_cause(self, *, has_failed_twice: bool = False) -> FailureBlame:
        """Run the checks that show the cause. With `has_failed_twice`, only the base needs one."""
        self._needs_second_try = not has_failed_twice
        if self._has_failed_early and self._checker.limit == 1:
            # Overlapping a short second try would save less time than a trial and its new worktrees take.
            await self._try_again()
            await self._check_base()
        else:
            await self._checker.side_by_side(self._try_again, self._check_base)
        if self._blame.cause is not FailureCause.CHANCE and not self._has_base_failed:
            # No check runs here, unless the base has shown that the two may have disturbed each other.
            await self._try_again()
        for commit in (self._on_series.commit, self._own_commit):  # the agent may submit the same files again
            await self._checks.forget_failure(commit)
        if self._has_base_failed and self._blame.cause is not FailureCause.CHANCE:
            return self._blame._replace(cause=FailureCause.BASE)
        return self._blame

    async def _try_again(self) -> None:
        if not self._needs_second_try:
            return
        request = self._on_series
        cause = FailureCause.CHANGE
        has_newer_work = await self._checker.digest(self._own_commit) != await self._checker.digest(request.commit)
        if has_newer_work and not self._has_timed_out:
            # The second try is on the agent's own files. That also tells a bug from a clash with newer work.
            own = request._replace(commit=self._own_commit, description=f"{request.description} without newer work")
            result = await self._checks.decide(own, has_failed_elsewhere=True)
            if result.has_failed:
                self._blame = FailureBlame(cause, result)
                return
            cause = FailureCause.NEWER_WORK
        result = await self._checks.decide(request)
        self._blame = FailureBlame(cause if result.has_failed else FailureCause.CHANCE, result)

    async def _check_base(self) -> None:
        if not self._checker.is_repairing_target:
            result = await self._checks.decide_again(self._base, since_s=self._failed_at_s)
            self._has_base_failed = result.has_failed
