"""Runs a repository's check in its check worktrees, and finds out whether runs can overlap.

Checks run one at a time until a failure needs more. Then a trial runs the check twice at once on files that have
passed. It is repeated when a tree that has failed during an overlap passes later.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections import deque
from contextlib import AsyncExitStack, asynccontextmanager
from time import monotonic
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar
from weakref import WeakValueDictionary

from claudebench.base.machine.project import load_sandbox_settings
from claudebench.client.records.change import CheckResult
from claudebench.work.git.commit_log import read_log
from claudebench.work.merge_queue.checking.check_slots import AgentGate, CheckSlots
from claudebench.work.merge_queue.checking.parallel_checks import (
    PARALLEL_CHECKS,
    CheckLimit,
    CheckLimits,
    OverlapEffect,
    limit_for_slowdown,
)
from claudebench.work.merge_queue.local_notes import LocalNotes
from claudebench.work.merge_queue.refs import MergeQueuePaused, queue_up
from claudebench.work.merge_queue.replay import Committer
from claudebench.work.programs.sandbox.bubblewrap import SandboxNotStarted
from claudebench.work.programs.sandbox.policy import SANDBOX_RULES
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind
from claudebench.work.worktrees.check import CheckAborted
from claudebench.work.worktrees.tracked_files import RewrittenFiles, name_files

if TYPE_CHECKING:
    from asyncio import Future
    from collections.abc import AsyncIterator, Awaitable, Callable, Collection
    from pathlib import Path

    from claudebench.work.merge_queue.replay import Replayer
    from claudebench.work.worktrees.worktrees import Worktrees

T = TypeVar("T")
RULES_VERSION = 4  # raise it when a pass must meet a new condition, so that earlier passes no longer count
SANDBOX_SWITCHED_ON = "The sandbox was switched on after this `work` or `review` had started. Start it again."
WAITS_FOR_AGENTS = "a failed check is repeated when the running agents have ended, because they may have disturbed it"
REWRITES_FILES = "the check rewrites {} even on the target, so that fails no change. Its edits do not land"
TRIAL = "earlier work twice at once, to see whether checks can disturb each other"
QUICK_CHECK_S = 20  # a worker that starts repeats a quicker check, however recently it has passed
RECENT_PASS_S = 3_600
PASSES_KEPT = 16
CROWDED = 1.5  # with this many checks at once on average, a check's duration says little about it
UNEVEN_S = 2.0


class CheckRequest(NamedTuple):
    """A commit to check, and how the screen describes it.

    Args:
        target: the target's tip, which the check sees as `HEAD~1`. Without it, the commit is checked as it is.
        abort_on: once one of these is done, the run raises `CheckAborted`, and no result is kept.
        may_wait: whether other checks go first.
        is_base: whether it has no new work. Its failure stops the whole queue, so it counts only if it happens alone.
    """

    commit: str
    description: str
    target: str = ""
    abort_on: Collection[Future[Any]] = ()
    may_wait: bool = False
    is_base: bool = False

    @property
    def is_target(self) -> bool:
        """Whether it is the target's own commit. Only its check may add to the `RewrittenFiles`."""
        return self.commit == self.target

    def raise_if_aborted(self) -> None:
        """Raise `CheckAborted` if nobody needs the result any more."""
        if any(future.done() for future in self.abort_on):
            raise CheckAborted


class CheckRun(NamedTuple):
    """A result, and what else ran at that time.

    Args:
        was_alone: whether no agent and no other check ran.
        running: how many checks ran on average, including this one.
        rewritten: the `RewrittenFiles` when it began.
        head: the commit that was checked out, if it is known.
    """

    result: CheckResult
    was_alone: bool = True
    running: float = 1
    rewritten: frozenset[str] = frozenset()
    head: str = ""


class RecentPass(NamedTuple):
    """A run that has passed in this process. `ended_s` is on the monotonic clock."""

    commit: str
    digest: str
    ended_s: float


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
        self._recent_passes: deque[RecentPass] = deque(maxlen=PASSES_KEPT)
        self._tree_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()  # by digest
        self._slots = CheckSlots(lambda: self.limit)
        self._trial_lock = asyncio.Lock()
        self._trial_queue = state_dir / "trial-queue"
        self._is_trying = False
        self._failed_in_overlap: set[str] = set()  # digests, since the last trial
        self._is_trial_in_doubt = False
        self._is_wait_reported = False
        self._reported_files: frozenset[str] = frozenset()
        self.rewritten = RewrittenFiles(worktrees.checkout, worktrees.project)
        self.limits = CheckLimits(state_dir, worktrees.project)
        self.agents = AgentGate(state_dir)
        self.on_pass = on_pass
        self.command = worktrees.project.check_name
        self.usual_s = 0.0  # the duration of the latest check that has passed
        self.is_repairing_target = False  # the target fails the check, and the next change is meant to fix it

    def begin_target_repair(self) -> None:
        """Let work start from a target that fails the check."""
        self.is_repairing_target = True

    def end_target_repair(self) -> None:
        """Require a passing target again."""
        self.is_repairing_target = False

    @property
    def limit(self) -> int:
        """How many checks may run at once now."""
        return PARALLEL_CHECKS if self._is_trying else self.limits.read().checks

    @property
    def is_exclusive(self) -> bool:
        """Whether runs of the check are known to break each other."""
        return self.limits.read().effect is OverlapEffect.FAILURE

    @property
    def is_saturated(self) -> bool:
        """Whether runs of the check slow each other down so much that only one may run."""
        return self.limits.read() == CheckLimit(OverlapEffect.SLOWDOWN, checks=1)

    # Results

    async def digest(self, commit: str) -> str:
        """Return a digest of a commit's tree, the setup, the check, their folder and whether they are sandboxed."""
        project = self._worktrees.project
        tree = await self._replayer.tree_of(commit)
        sandbox = [SANDBOX_RULES] if project.sandbox else []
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

    async def has_passed_since(self, base: str, since_s: float) -> bool:
        """Return whether a commit, or work on top of it, has passed after a time on the monotonic clock."""
        digest = await self.digest(base)
        git = self._worktrees.checkout.git
        for recent in [recent for recent in self._recent_passes if recent.ended_s > since_s]:
            if recent.digest == digest or not await git.is_ahead(base, recent.commit):
                return True
        return False

    async def save(self, commit: str, run: CheckRun) -> None:
        """Keep a result as the latest one of its tree."""
        digest = await self.digest(commit)
        self._results.put(digest, run.result)
        if run.result.has_failed:
            if not run.was_alone:
                self._failed_in_overlap.add(digest)
            return
        if run.running < CROWDED:
            self.usual_s = run.result.seconds
        self._is_trial_in_doubt |= digest in self._failed_in_overlap
        self._recent_passes.append(RecentPass(commit, digest, monotonic()))
        self.limits.save_passing_commit(run.head or commit)
        rewritten = self.rewritten.read()
        if not rewritten <= self._reported_files:
            self._reported_files = rewritten
            self._emit(ProgressEvent(ProgressKind.REWRITTEN, REWRITES_FILES.format(name_files(rewritten))))

    # Runs

    async def lock_tree(self, commit: str) -> asyncio.Lock:
        """Return the lock that keeps two callers from checking the same files at the same time."""
        return self._tree_locks.setdefault(await self.digest(commit), asyncio.Lock())

    @asynccontextmanager
    async def take_slot(self, request: CheckRequest, *, is_alone: bool = False) -> AsyncIterator[int]:
        """Yield the number of a free check worktree. With `is_alone`, no agent and no other check runs meanwhile."""

        def keep_waiting() -> None:
            request.raise_if_aborted()
            if not self._is_wait_reported:
                self._is_wait_reported = True
                self._emit(ProgressEvent(ProgressKind.PARALLEL_CHECKS, WAITS_FOR_AGENTS))

        async with AsyncExitStack() as held:
            if is_alone:  # other checks continue while this one waits for the agents
                await held.enter_async_context(self.agents.close(keep_waiting))
                self._is_wait_reported = False
            (slot,) = await held.enter_async_context(self._slots.take(is_alone=is_alone, may_wait=request.may_wait))
            request.raise_if_aborted()
            yield slot

    async def run(self, request: CheckRequest, slot: int, start_line: asyncio.Barrier | None = None) -> CheckRun:
        """Run the check once, in a slot that the caller holds. After the setup, it waits at `start_line`."""
        if not self._worktrees.project.sandbox and load_sandbox_settings(self._worktrees.checkout.main).sandbox:
            raise MergeQueuePaused(SANDBOX_SWITCHED_ON)  # the commit can have the work of a sandboxed agent
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        busy_before_s = self._slots.read_busy_s()
        mark = self._read_solitude_mark()
        rewritten = self.rewritten.read()
        self._emit(ProgressEvent(ProgressKind.CHECKING, request.description, slot=slot))
        try:
            head = await self._write_head(request)
            result = await self._worktrees.run_check(
                head, abort_on=request.abort_on, slot=slot, start_line=start_line, is_target=request.is_target
            )
        except SandboxNotStarted as error:
            raise MergeQueuePaused(f"The check did not run, because {error}") from None
        finally:
            self._emit(ProgressEvent(ProgressKind.CHECK_ENDED, slot=slot))
        busy_s = self._slots.read_busy_s() - busy_before_s
        seconds = loop.time() - began_s
        was_alone = mark is not None and mark == self._read_solitude_mark()
        return CheckRun(result, was_alone, running=busy_s / seconds if seconds else 1, rewritten=rewritten, head=head)

    async def _write_head(self, request: CheckRequest) -> str:
        """Return a commit with the request's files whose only parent is the target.

        Many checks test only what has changed since `HEAD~1`, and would miss all changes but the last one.
        """
        if not request.target or request.is_target:
            return request.commit
        git = self._worktrees.checkout.git
        (top,) = await read_log(git, [request.commit], "--no-walk")
        if top.has_one_parent and top.parent == request.target:
            return request.commit
        committer = Committer(git, must_sign=False, has_identity=False)
        return await committer.commit(top.tree, request.target, top.message, top.author)

    def _read_solitude_mark(self) -> tuple[bytes, int] | None:
        """Return None while an agent or a second check runs, and otherwise a value that changes when one starts."""
        idle_mark = self.agents.read_idle_mark()
        if idle_mark is None or len(self._slots.in_use) > 1:
            return None
        return idle_mark, self._slots.granted_count

    # Overlaps

    async def expect_limit(self) -> int:
        """Return how many checks `side_by_side` would run at once."""
        return PARALLEL_CHECKS if await self._find_trial_commit() else self.limit

    async def side_by_side(self, *steps: Callable[[], Awaitable[None]]) -> None:
        """Run the steps that follow a failure: together with a trial if one is due, or in order if they must."""
        commit = await self._find_trial_commit() if len(steps) > 1 else ""
        if commit:
            await gather_all(self._try_overlap(commit), *(step() for step in steps))
        elif self.limit > 1:
            await gather_all(*(step() for step in steps))
        else:
            for step in steps:
                await step()

    async def may_repeat_in_overlap(self) -> bool:
        """Return whether a failed check is worth repeating while agents or other checks run."""
        if not self._is_trying and self.agents.read_idle_mark() is None:  # a trial is quicker than most agents
            await self.finish_trial()
        return self._is_trying or self.limits.read().trusts_overlap

    async def is_undisturbed(self, request: CheckRequest, failure: CheckRun) -> bool:
        """Return whether nothing that ran at the same time can explain a failure. This may need a trial."""
        if failure.was_alone:
            return True
        has_setup_failed = failure.result.command != self.command  # a trial does not show whether setups can overlap
        if request.is_base or has_setup_failed or (failure.result.timed_out and failure.running >= CROWDED):
            return False
        await self.finish_trial()
        return self.limits.read().trusts_overlap

    async def wait_for_trial(self) -> None:
        """Return once no trial runs in this process."""
        async with self._trial_lock:
            pass

    async def finish_trial(self) -> None:
        """Return once no trial runs or is due, unless none is possible."""
        await self.wait_for_trial()
        if commit := await self._find_trial_commit():
            await self._try_overlap(commit)

    @property
    def _is_trial_due(self) -> bool:
        if self.limits.is_chosen or self.is_exclusive:
            return False
        return self._is_trial_in_doubt or self.limits.read().effect is OverlapEffect.UNTRIED

    async def _find_trial_commit(self) -> str:
        """Return a commit that has passed, if a trial is due. Otherwise return ''."""
        commit = self.limits.read_passing_commit() if self._is_trial_due else ""
        if not commit or not await self._worktrees.checkout.git.resolve(f"{commit}^{{commit}}"):
            return ""
        result = await self.find_result(commit)
        return commit if result and not result.has_failed else ""

    async def _try_overlap(self, commit: str) -> None:
        """Run the trial, unless another caller has done that meanwhile, and remember its result."""
        async with self._trial_lock, AsyncExitStack() as held:
            result = self._results.get(await self.digest(commit))
            if not self._is_trial_due or not result or result.has_failed:
                return
            self._is_trying = True
            try:
                # Two processes could each hold one worktree, and wait for the other's at the start line.
                await held.enter_async_context(queue_up(self._trial_queue))
                pair = await self._run_pairs(commit)
            finally:
                self._is_trying = False
            if limit := await self._judge_trial(commit, pair, alone_s=self.usual_s or result.seconds):
                self._is_trial_in_doubt = False
                self._failed_in_overlap.clear()
                if limit != self.limits.read():
                    self.limits.save(limit)
                    self._emit(ProgressEvent(ProgressKind.PARALLEL_CHECKS, limit.describe()))

    async def _run_pairs(self, commit: str) -> list[CheckRun]:
        """Run the check twice at once. If the two runs differ, do it again. Return the last two."""
        async with self._slots.take(2) as slots:
            first, second = await self._run_pair(commit, slots)
            shorter_s, longer_s = sorted([first.result.seconds, second.result.seconds])
            # A new worktree has no build cache, so its tests may have started after the others had ended.
            is_uneven = not first.result.has_failed and longer_s > max(CROWDED * shorter_s, shorter_s + UNEVEN_S)
            may_be_flaky = first.result.has_failed != second.result.has_failed
            if is_uneven or may_be_flaky:
                return await self._run_pair(commit, slots)
            return [first, second]

    async def _run_pair(self, commit: str, slots: list[int]) -> list[CheckRun]:
        start_line = asyncio.Barrier(len(slots))

        async def run_in(slot: int) -> CheckRun:
            try:
                return await self.run(CheckRequest(commit, TRIAL), slot, start_line)
            finally:
                await start_line.abort()  # after a failed setup, the other run must not wait for this one

        return await gather_all(*map(run_in, slots))

    async def _judge_trial(self, commit: str, pair: list[CheckRun], *, alone_s: float) -> CheckLimit | None:
        """Return what two runs at once show. Return None if the commit no longer passes at all."""
        if all(run.result.has_failed for run in pair):
            request = CheckRequest(commit, "earlier work alone, to see whether it still passes")
            async with self.take_slot(request, is_alone=True) as slot:
                alone = await self.run(request, slot)
            await self.save(commit, alone)
            if alone.result.has_failed:
                return None
        passed = [run for run in pair if not run.result.has_failed]
        if passed:
            await self.save(commit, passed[-1])
        # A later pair that passes would prove nothing, because the cause may be an agent that has ended by then.
        if len(passed) < len(pair):
            return CheckLimit(OverlapEffect.FAILURE, checks=1)
        faster = min(pair, key=lambda run: run.result.seconds)
        return limit_for_slowdown(alone_s, faster.result.seconds, faster.running)


async def gather_all(*steps: Awaitable[T]) -> list[T]:
    """Run steps at the same time. An error is raised only after all have ended, so that no check outlives it."""
    tasks = [asyncio.ensure_future(step) for step in steps]
    await asyncio.gather(*tasks, return_exceptions=True)
    return [task.result() for task in tasks]
