"""Lets agents revise rejected changes while no worker runs, so that a review in the browser needs no other command.

Each rejection leads to at most one run, with the agent and model that wrote the change. No other task is started.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from claudebench.base.agent_choice import is_same_agent
from claudebench.work.programs.program import Unguarded
from claudebench.work.progress import ProgressEvent, ProgressKind, ProgressView
from claudebench.work.review.executor import FAILURES
from claudebench.work.review.items import NO_WORKER_REASONS
from claudebench.work.runner.worker import AGENT_TIMEOUT_H, WorkerPlan, open_worker

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.client.async_client import AsyncClient
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.programs.program import Program
    from claudebench.work.worktrees.worktrees import Worktrees


@dataclass(frozen=True, slots=True)
class RejectionReviser:
    """Revises the changes whose ids are put into `rejected`, one at a time.

    `find_agent` returns the guarded program for a name such as `claude:haiku`, or raises.
    """

    client: AsyncClient
    repository: Repository
    worktrees: Worktrees
    find_agent: Callable[[str], Program]
    view: ProgressView
    rejected: asyncio.Queue[str] = field(default_factory=asyncio.Queue)

    async def run(self) -> None:
        """Revise changes until this is cancelled."""
        while True:
            change_id = await self.rejected.get()
            try:
                await self._revise(change_id)
            except (*FAILURES, Unguarded) as error:
                self.view.emit(
                    ProgressEvent(ProgressKind.NOT_REVISED, f"a revision waits for `claudebench work`: {error}")
                )

    async def _revise(self, change_id: str) -> None:
        client = self.client
        change = next(iter((await client.change.list(ids=[change_id])).changes), None)
        if not change or not change.awaits_revision:
            return
        why = await client.task.why(change.task_id)
        may_have_role = why.reason == "roles" and self.worktrees.project.sandbox  # other instances can lack it
        if why.reason not in NO_WORKER_REASONS and not may_have_role:
            return
        # A custom command is not saved. Its agent's preset is no substitute, because it may permit more.
        last_run = self.repository.conversations.get(change_id)
        if not last_run or not last_run.has_preset:
            self.view.emit(
                ProgressEvent(ProgressKind.NOT_REVISED, f"{change.task_id} waits for `claudebench work` to revise it")
            )
            return
        task = await client.task.get(change.task_id)
        chosen = task.agent or last_run.agent
        program = self.find_agent(last_run.agent if is_same_agent(chosen, last_run.agent) else chosen)
        plan = WorkerPlan(
            programs=[program],
            worktrees=self.worktrees,
            name="review",
            timeout_s=AGENT_TIMEOUT_H * 3600,
            until_empty=True,
        )
        async with open_worker(client, plan, self.view, only_task=change.task_id) as worker:
            with self.view.show():
                await worker.run()  # cancelling this releases the task
