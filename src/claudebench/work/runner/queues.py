"""Chooses the merge queue of a task: the landing branch's, or its pull request's."""

from __future__ import annotations

from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from claudebench.errors import ClaudeBenchError
from claudebench.work.merge_queue.batches import BatchLander
from claudebench.work.merge_queue.plan import CheckedSeries
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.programs.runner import TaskInterrupted

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.client.generated.types import Task
    from claudebench.client.records.pull_request import PullRequestRecord
    from claudebench.work.forge.pulls.branches import PullRequestBranches
    from claudebench.work.merge_queue.checks import CheckedCommit
    from claudebench.work.merge_queue.queue import MergeQueue
    from claudebench.work.merge_queue.records import ServerCall
    from claudebench.work.worktrees.worktrees import Worktrees


ASSIGN_RETRY_S = 10


class PullRequestMode(NamedTuple):
    """Where new tasks get their pull requests, such as `github.com/acme/shop`. `user_call` has the user's token."""

    repository: str
    user_call: ServerCall


@dataclass(slots=True)
class SharedLander:
    """The lander of a pull request, which runs while a task or its parts use it."""

    lander: BatchLander
    running: AsyncExitStack
    users: int = 0


class SeriesQueues:
    """The merge queues of one process. `landed` is the landing branch's queue, and `lander` is its lander.

    With `mode`, new tasks get pull requests. A task that already has a series stays there in any case.
    """

    def __init__(self, worktrees: Worktrees, landed: MergeQueue, agents: int = 1) -> None:
        self.landed = landed
        self.lander = BatchLander(landed, agents)
        self.mode: PullRequestMode | None = None
        self._worktrees = worktrees
        self._agents = agents
        self._landers: dict[str, SharedLander] = {}  # by series

    @cached_property
    def branches(self) -> PullRequestBranches:
        """The branches of the pull requests."""
        from claudebench.work.forge.pulls.branches import PullRequestBranches  # noqa: PLC0415 - only with a forge

        return PullRequestBranches(self._worktrees, self.landed.client, self.landed.reporter, self.landed.call)

    async def verify(self, trial: CheckedCommit | None = None) -> CheckedSeries:
        """Make sure that new tasks can land, as `MergeQueue.verify` does."""
        if not self.mode:
            return await self.landed.verify(trial)
        await self.landed.screener.load_values()
        check = await self.branches.verify(trial)
        self.landed.checks.usual_s = check.seconds
        self.landed.on_pass(check)
        return CheckedSeries([], check, [])

    async def find_pull_request(self, task: Task) -> PullRequestRecord | None:
        """Return the record of a task's latest pull request, which may have ended."""
        return await PullRequestRecords(self.landed.call).find(task.id)

    async def assign(self, task: Task) -> PullRequestRecord | None:
        """Return `find_pull_request` for a task that this worker holds. With `mode`, give it a series first."""
        record = None
        if self.mode:
            records = PullRequestRecords(self.mode.user_call)
            target = self.landed.project.target
            try:
                record = await records.assign(task.id, task.epoch, self.mode.repository, target)
            except ClaudeBenchError as error:
                raise TaskInterrupted(error.message, ASSIGN_RETRY_S) from None
        is_new_task = task.epoch == 1 and not task.parent_id
        if record or is_new_task:  # a new task can have no earlier pull request
            return record
        return await self.find_pull_request(task)

    async def open_queue(self, record: PullRequestRecord | None) -> MergeQueue:
        """Return the queue of an active pull request, or else the landing branch's."""
        if not record or not record.is_active:
            # Work that builds on the landing branch stays there, and is pushed with it.
            self.landed.holds_ci_files = bool(self.mode and self.landed.project.remote)
            return self.landed
        queue = await self.branches.open_queue(record)
        queue.is_repairing_target = self.landed.is_repairing_target
        queue.checks.usual_s = self.landed.checks.usual_s
        queue.on_pass = self.landed.on_pass
        return queue

    @asynccontextmanager
    async def use_lander(self, record: PullRequestRecord | None) -> AsyncIterator[BatchLander]:
        """Yield a running lander for the queue that `open_queue` chooses."""
        queue = await self.open_queue(record)
        if queue is self.landed:
            yield self.lander
            return
        series = queue.records.series
        shared = self._landers.setdefault(series, SharedLander(BatchLander(queue, self._agents), AsyncExitStack()))
        shared.users += 1
        try:
            if shared.users == 1:
                await shared.running.enter_async_context(shared.lander.running())
            yield shared.lander
        finally:
            shared.users -= 1
            if not shared.users:
                del self._landers[series]
                await shared.running.aclose()
