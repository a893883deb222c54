"""Decides whether a tree passes the check. A pass is remembered, and a failure counts only if it happens twice.

If runs of the check may break each other, the second failure must happen while no agent and no other check runs.
"""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.client.records.change import CheckResult
from claudebench.work.model import fit

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.work.merge_queue.checking.checker import CheckRequest, CheckRun, TreeChecker

TRIES = 2
FLAKY_BYTES_MAX = 2_000


class CheckedCommit(NamedTuple):
    """A commit, and the result of one run of the check on it."""

    commit: str
    result: CheckResult


class SeriesChecks:
    """The tries of one series. Each series counts its own failures, because it alone knows when they are settled."""

    def __init__(self, checker: TreeChecker) -> None:
        self._checker = checker
        self._failures: dict[str, list[CheckRun]] = {}  # by digest, since `forget_failures`
        self._published_digest = ""
        self.command = checker.command

    def trust(self, digest: str) -> None:
        """Accept the tree that the server reports as passed, possibly on another machine."""
        self._published_digest = digest

    async def find_pass(self, commit: str) -> CheckResult | None:
        """Return the result of a commit that needs no check any more, or None."""
        if not self.command:
            return CheckResult("unchecked")
        if result := await self._checker.find_result(commit):
            return None if result.has_failed else result
        is_published = await self._checker.digest(commit) == self._published_digest
        return CheckResult("passed", self.command) if is_published else None

    async def find_failure(self, commit: str) -> CheckResult | None:
        """Return the latest failure of a commit's tree, unless it has been forgotten."""
        failures = await self._list_failures(commit)
        return failures[-1].result if failures else None

    async def try_once(self, request: CheckRequest) -> CheckResult:
        """Run the check once, unless the tree has passed before."""
        return await self._run_unless(request, lambda: self.find_pass(request.commit))

    async def decide(self, request: CheckRequest, *, has_failed_elsewhere: bool = False) -> CheckResult:
        """Run the check until the tree has passed once or failed twice. A timeout of its own is never repeated.

        With `has_failed_elsewhere`, the same change has failed on another base, which counts as the first failure.
        """
        while True:
            failures = await self._list_failures(request.commit)
            count = len(failures) + has_failed_elsewhere
            is_enough = bool(failures) and (count >= TRIES or failures[-1].result.timed_out)
            if is_enough and await self._checker.is_undisturbed(request, failures[-1]):
                return failures[-1].result
            is_alone = is_enough or (count > 0 and not await self._checker.may_repeat_in_overlap())
            result = await self._try_after(failures, request, is_alone=is_alone)
            if not result.has_failed:
                return result

    async def decide_again(self, request: CheckRequest, since_s: float | None = None) -> CheckResult:
        """Decide without trusting an earlier pass. This detects a broken environment, such as a stopped database.

        With `since_s`, the earlier pass is trusted if this commit, or work on top of it, has passed after that time.
        """
        trusted_from_s = monotonic() if since_s is None else since_s

        async def find_answer() -> CheckResult | None:
            earlier = await self.find_pass(request.commit)
            if not earlier:
                return await self.find_failure(request.commit)
            is_confirmed = await self._checker.has_passed_since(request.commit, trusted_from_s)
            return earlier if is_confirmed else None

        if self.command:
            await self._checker.wait_for_trial()  # it often runs on these very files
            await self._run_unless(request, find_answer)
        return await self.decide(request)

    async def needs_first_check(self, commit: str, trial: CheckedCommit | None) -> bool:
        """Return whether a worker that starts must check its base. `trial` is a check that it has just run."""
        is_tried = trial is not None and trial.commit == commit
        return not is_tried and not await self._checker.has_recent_pass(commit)

    async def forget_failure(self, commit: str) -> None:
        """Give a commit's tree two new tries."""
        self._failures.pop(await self._checker.digest(commit), None)

    def forget_failures(self) -> None:
        """Give all trees two new tries. Call this when their failures have been acted on."""
        self._failures.clear()

    async def record(self, commit: str, run: CheckRun) -> CheckResult:
        """Remember a run of the check. Return its result, marked as flaky if it is a pass after a failure."""
        digest = await self._checker.digest(commit)
        if run.result.has_failed:
            self._failures.setdefault(digest, []).append(run)
        elif failures := self._select_valid(self._failures.pop(digest, [])):
            output = fit(failures[-1].result.output, FLAKY_BYTES_MAX, keep_end=True)
            run = run._replace(result=msgspec.structs.replace(run.result, flaky_output=output or "(no output)"))
        await self._checker.save(commit, run)
        return run.result

    async def _list_failures(self, commit: str) -> list[CheckRun]:
        return self._select_valid(self._failures.get(await self._checker.digest(commit), []))

    def _select_valid(self, failures: list[CheckRun]) -> list[CheckRun]:
        """Omit the failures from before the target was found to rewrite another file, which may have caused them."""
        rewritten = self._checker.rewritten.read()
        return [failure for failure in failures if rewritten <= failure.rewritten]

    async def _try_after(self, failures: list[CheckRun], request: CheckRequest, *, is_alone: bool) -> CheckResult:
        """Return the try that follows these failures. Another caller may have run it meanwhile."""

        async def find_answer() -> CheckResult | None:
            latest = await self._list_failures(request.commit)
            return latest[-1].result if len(latest) > len(failures) else await self.find_pass(request.commit)

        if failures:
            repeat = "second try" if len(failures) == 1 else "alone"
            request = request._replace(description=f"{request.description}, {repeat}")
        return await self._run_unless(request, find_answer, is_alone=is_alone)

    async def _run_unless(
        self,
        request: CheckRequest,
        find_answer: Callable[[], Awaitable[CheckResult | None]],
        *,
        is_alone: bool = False,
    ) -> CheckResult:
        """Run the check, unless its result is known by the time that it could start."""
        if result := await find_answer():
            return result
        async with await self._checker.lock_tree(request.commit):
            if result := await find_answer():
                return result
            async with self._checker.take_slot(request, is_alone=is_alone) as slot:
                return await find_answer() or await self.record(request.commit, await self._checker.run(request, slot))
