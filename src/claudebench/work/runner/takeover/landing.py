"""Lands the user's work, as a worker that has one task and no agent.

A running worker could be busy, paused by a usage limit, or on another machine. If this process is killed, the task
returns to the queue, and a worker continues from the worktree's state.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claudebench.client.typed_calls import prepare
from claudebench.client.worker.stop_signals import stopped_by_signals
from claudebench.work.model import SUBMITTER_NAME
from claudebench.work.runner.worker import WorkerPlan, open_worker

if TYPE_CHECKING:
    from claudebench.client.async_client import AsyncClient
    from claudebench.client.client import Client
    from claudebench.client.generated.types import Task
    from claudebench.work.progress import ProgressView
    from claudebench.work.worktrees.worktrees import Worktrees


async def land_submitted(
    user: Client, client: AsyncClient, worktrees: Worktrees, task: Task, view: ProgressView
) -> None:
    """End a task's hold, and take its work through screening, hooks and the check. If they refuse it, hold it again."""
    # With a type of its own, no scheduler reserves other tasks for this instance.
    plan = WorkerPlan(programs=[], worktrees=worktrees, name=SUBMITTER_NAME, types=["claudebench.takeover"])

    def claim(instance_id: str) -> dict[str, Any] | None:
        submit = prepare(lambda server: server.change.submit(task.id, task.epoch, instance_id))
        started = user.call(submit.method, **submit.params)
        if submit.read(started).status != "in_progress":
            return None
        return {"description": task.description or "", **started}

    async with open_worker(client, plan, view, submitted=task) as worker:
        with view.show(), stopped_by_signals(worker.loop, 0):
            async with worker.programs.pool.control(worker.loop):
                await worker.loop.run_one(claim)
