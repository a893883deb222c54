"""Decides whether a tree passes the check. A pass is remembered, and a failure counts only if it happens twice."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.base.machine.project import load_sandbox_settings
from claudebench.client.records.change import CheckResult
from claudebench.work.merge_queue.local_notes import LocalNotes
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.model import fit
from claudebench.work.programs.sandbox.bubblewrap import SandboxNotStarted
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind

if TYPE_CHECKING:
    from asyncio import Future
    from collections.abc import Callable, Collection
    from pathlib import Path

    from claudebench.work.merge_queue.replay import Replayer
    from claudebench.work.worktrees.worktrees import Worktrees

TRIES = 2
RULES_VERSION = 2  # raise it when a pass must meet a new condition, so that earlier passes no longer count
SANDBOX_SWITCHED_ON = "The sandbox was switched on after this `work` or `review` had started. Start it again."
FLAKY_BYTES_MAX = 2_000
QUICK_CHECK_S = 20  # a worker that starts repeats a quicker check, however recently it has passed
RECENT_PASS_S = 3_600


class CheckedCommit(NamedTuple):
    """A commit, and the result of one run of the check on it."""

    commit: str
    result: CheckResult


class TreeChecker:
    """Runs a repository's check on commits, and keeps the latest result for each tree. All its series share it.

    `on_pass` receives a pass on which work is about to build.
    """

    def __init__(
        self,
        worktrees: Worktrees,
        replayer: Replayer,
        state_dir: Path,
        emit: Emit,
        on_pass: Callable[[CheckResult], None],
    ) -> None:
        self._worktrees = worktrees
        self._replayer = replayer
        self._emit = emit
        self._results = LocalNotes(state_dir / "checks", CheckResult)  # by digest
        self.on_pass = on_pass
        self.command = worktrees.project.check
        self.turn = worktrees.check_turn
        self.usual_s = 0.0  # the duration of the latest check that has passed
        self.is_repairing_target = False  # the target fails the check, and the next change is meant to fix it

    def begin_target_repair(self) -> None:
        """Let work start from a target that fails the check."""
        self.is_repairing_target = True

    def end_target_repair(self) -> None:
        """Require a passing target again."""
        self.is_repairing_target = False

    async def digest(self, commit: str) -> str:
        """Return a digest of a commit's tree, the setup, the check, their folder and whether they are sandboxed."""
        project = self._worktrees.project
        tree = await self._replayer.tree_of(commit)
        sandbox = ["sandbox"] if project.sandbox else []
        inputs = (RULES_VERSION, tree, project.setup, project.check, project.directory, *sandbox)
        return hashlib.sha256(ascii(inputs).encode()).hexdigest()

    async def find_result(self, commit: str) -> CheckResult | None:
        """Return the latest result of a commit's tree in this clone, if it has one."""
        return self._results.get(await self.digest(commit))

    async def has_recent_pass(self, commit: str) -> bool:
        """Return whether a slow check has passed here so recently that a worker can start without repeating it."""
        digest = await self.digest(commit)
        result = self._results.get(digest)
        if not result or result.has_failed or result.seconds < QUICK_CHECK_S:
            return False
        self.usual_s = result.seconds
        return 0 <= self._results.read_age_s(digest) < RECENT_PASS_S

    async def run(self, commit: str, description: str, abort_on: Collection[Future[Any]]) -> CheckResult:
        """Run the check once. The caller must hold `turn`. Once a future is done, this raises `CheckAborted`."""
        if not self._worktrees.project.sandbox and load_sandbox_settings(self._worktrees.checkout.main).sandbox:
            raise MergeQueuePaused(SANDBOX_SWITCHED_ON)  # the commit can have the work of a sandboxed agent
        self._emit(ProgressEvent(ProgressKind.CHECKING, description))
        try:
            return await self._worktrees.run_check(commit, abort_on=abort_on)
        except SandboxNotStarted as error:
            raise MergeQueuePaused(f"The check did not run, because {error}") from None
        finally:
            self._emit(ProgressEvent(ProgressKind.CHECK_ENDED))

    def save(self, digest: str, result: CheckResult) -> None:
        """Keep a result as the latest one of its tree."""
        if not result.has_failed:
            self.usual_s = result.seconds
        self._results.put(digest, result)


class SeriesChecks:
    """The tries of one series. Each series counts its own failures, because it alone knows when they are settled.

    Once a future of `abort_on` is done, a running check raises `CheckAborted`, and no result is kept.
    """

    def __init__(self, checker: TreeChecker) -> None:
        self._checker = checker
        self._failures: dict[str, list[CheckResult]] = {}  # by digest, since `forget_failures`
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
        failures = self._failures.get(await self._checker.digest(commit))
        return failures[-1] if failures else None

    async def try_once(self, commit: str, description: str, abort_on: Collection[Future[Any]] = ()) -> CheckResult:
        """Run the check once, unless the tree has passed before."""
        if result := await self.find_pass(commit):
            return result
        async with self._checker.turn:  # another series may be checking the same tree
            return await self.find_pass(commit) or await self._run(commit, description, abort_on)

    async def decide(self, commit: str, description: str, abort_on: Collection[Future[Any]] = ()) -> CheckResult:
        """Run the check until the tree has passed once or failed twice. A timeout is never repeated."""
        digest = await self._checker.digest(commit)
        while True:
            failures = self._failures.get(digest)
            if failures and (len(failures) >= TRIES or failures[-1].timed_out):
                return failures[-1]
            result = await self.try_once(commit, f"{description}, second try" if failures else description, abort_on)
            if not result.has_failed:
                return result

    async def decide_again(self, commit: str, description: str) -> CheckResult:
        """Decide without trusting an earlier pass. This detects a broken environment, such as a stopped database."""
        if self.command and await self.find_pass(commit):
            async with self._checker.turn:
                await self._run(commit, description)
        return await self.decide(commit, description)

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

    async def _run(self, commit: str, description: str, abort_on: Collection[Future[Any]] = ()) -> CheckResult:
        return await self.record(commit, await self._checker.run(commit, description, abort_on))

    async def record(self, commit: str, result: CheckResult) -> CheckResult:
        """Remember a run of the check. Return its result, marked as flaky if it is a pass after a failure."""
        digest = await self._checker.digest(commit)
        if result.has_failed:
            self._failures.setdefault(digest, []).append(result)
        elif failures := self._failures.pop(digest, None):
            output = fit(failures[-1].output, FLAKY_BYTES_MAX, keep_end=True)
            result = msgspec.structs.replace(result, flaky_output=output or "(no output)")
        self._checker.save(digest, result)
        return result
