"""Checks a branch on top of its target in the background, so that a slow check does not delay the polling."""

from __future__ import annotations

import asyncio
from time import monotonic
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.client.records.pull_request import PullRequestRecord
    from claudebench.work.forge.pulls.branches import BranchState, BranchVerdict, PullRequestBranches

SKIPPED_RETRY_S = 900  # a failing target can recover without a commit, as when a database is back


class BranchRecheck:
    """The checks of one branch. `on_ready` is called when a verdict needs a pass.

    All branches share `turn`, so that a finished task waits behind at most one of these checks.
    """

    def __init__(self, branches: PullRequestBranches, turn: asyncio.Lock, on_ready: Callable[[], None]) -> None:
        self._branches = branches
        self._turn = turn
        self._on_ready = on_ready
        self._running: asyncio.Task[BranchVerdict] | None = None
        self._verdict: BranchVerdict | None = None
        self._checked_at_s = 0.0
        self._forge_saw_conflict = False

    @property
    def is_busy(self) -> bool:
        """Whether a check runs, or waits for its turn."""
        return self._running is not None and not self._running.done()

    def poll(
        self, record: PullRequestRecord, tips: BranchState, *, forge_sees_conflict: bool = False
    ) -> BranchVerdict | None:
        """Return the verdict for these tips, or start the check and return None. Raise a finished check's error."""
        if self.is_busy:
            return None
        now_s = monotonic()
        if finished := self._running:
            self._running = None
            self._verdict = None  # if the check has raised an error, the next poll starts another one
            self._verdict = finished.result()
            self._checked_at_s = now_s
            # A busy target can move during every check. That must not keep a branch from being opened.
            if not record.number and self._verdict.kind == "passed" and self._verdict.head == tips.head:
                return self._verdict
        verdict = self._verdict
        if verdict and (verdict.head, verdict.target) == tips:
            may_need_push = verdict.kind == "passed" and forge_sees_conflict and not self._forge_saw_conflict
            is_old = now_s - self._checked_at_s > SKIPPED_RETRY_S
            needs_retry = verdict.kind == "skipped" and not record.number and is_old
            if not may_need_push and not needs_retry:
                return verdict
        self._forge_saw_conflict = forge_sees_conflict
        self._running = asyncio.create_task(self._check(record))
        return None

    async def stop(self) -> None:
        """End the check, and discard its verdict."""
        if running := self._running:
            self._running = None
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)

    async def _check(self, record: PullRequestRecord) -> BranchVerdict:
        async with self._turn:
            verdict = await self._branches.recheck(record, forge_sees_conflict=self._forge_saw_conflict)
        is_as_before = verdict.kind in {"passed", "skipped"} and record.number
        if verdict.head and not is_as_before:
            self._on_ready()
        return verdict
