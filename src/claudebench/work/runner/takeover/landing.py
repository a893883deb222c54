"""Lands the user's work, as a worker that has one task and no agent.

A running worker could be busy, paused by a usage limit, or on another machine. If this process is killed, the task
returns to the queue, and a worker continues from the worktree's state.
"""

from __future__ import annotations

import secrets
from typing import TYPE_CHECKING, Any

from claudebench.client.typed_calls import prepare
from claudebench.client.worker.stop_signals import stopped_by_signals
from claudebench.client.worker.task_loop import TaskLoop
from claudebench.work.merge_queue.repository import open_repository
from claudebench.work.model import SUBMITTER_PREFIX, TaskResult
from claudebench.work.programs.pool import ProgramPool
from claudebench.work.programs.runner import ProgramRunner
from claudebench.work.runner.runner import MergeQueueRunner
from claudebench.work.runner.target_repair import LABEL

if TYPE_CHECKING:
    from claudebench.client.async_client import AsyncClient
    from claudebench.client.client import Client
    from claudebench.client.generated.types import Task
    from claudebench.client.worker.job import Job
    from claudebench.work.runner.worker import WorkerReporter
    from claudebench.work.worktrees.worktrees import Worktrees


async def land_submitted(
    user: Client, client: AsyncClient, worktrees: Worktrees, task: Task, reporter: WorkerReporter
) -> None:
    """End a task's hold, and take its work through screening, hooks and the check. If they refuse it, hold it again."""
    pool = ProgramPool([], client, reporter.announce)
    programs = ProgramRunner(pool=pool, client=client, on_line=reporter.set_line)
    repository = open_repository(worktrees, reporter.set_check)
    if LABEL in (task.labels or ()):
        repository.checker.begin_target_repair()
    runner = MergeQueueRunner(programs, worktrees, repository, reporter, agents=1)

    async def land(job: Job) -> TaskResult:
        reporter.start(job)
        try:
            return await runner.run(job)
        finally:
            reporter.end(job, outcome="")

    # With a type of its own, no scheduler reserves other tasks for this instance.
    loop = TaskLoop(client, SUBMITTER_PREFIX + secrets.token_hex(4), land, types=["claudebench.takeover"])

    def claim() -> dict[str, Any] | None:
        submit = prepare(lambda server: server.change.submit(task.id, task.epoch, loop.instance_id))
        started = user.call(submit.method, **submit.params)
        if submit.read(started).status != "in_progress":
            return None
        return {"description": task.description or "", **started}

    with reporter.show(), stopped_by_signals(loop, 0):
        async with runner.lander.running(), pool.control(loop):
            await loop.run_one(claim)
