"""Finds out whether a worker that can claim nothing now may still get a task."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from time import time
from typing import TYPE_CHECKING

from claudebench.base.agent_choice import split_agent
from claudebench.base.identity import member_of

if TYPE_CHECKING:
    from collections.abc import Collection

    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.generated.types import Task
    from claudebench.client.worker.registration import WorkerProfile

SOON_S = 900  # a worker waits for a delayed task that becomes ready within this time
PAGE = 1000


async def read_open_tasks(server: AsyncCommands) -> list[Task]:
    """Return the tasks that are pending or in progress."""
    tasks: dict[str, Task] = {}
    for status in ("in_progress", "pending", "in_progress"):  # a task can move either way between two calls
        cursor = None
        while True:
            page = await server.task.list(status=status, limit=PAGE, cursor=cursor)
            tasks |= {task.id: task for task in page.tasks}
            if not page.has_more:
                break
            cursor = page.next_cursor
    return list(tasks.values())


async def find_missing_agents(server: AsyncCommands, profile: WorkerProfile) -> dict[str, list[str]]:
    """Return the agents that no live worker has, each with the pending tasks that this instance could do with it."""
    missing: dict[str, list[str]] = {}
    for task in reversed(await read_open_tasks(server)):
        if task.status == "pending" and task.agent and not profile.can_do(task):
            agent = split_agent(task.agent).agent
            if replace(profile, agents=[agent]).can_do(task):
                missing.setdefault(agent, []).append(task.id)
    if missing:
        own_member = member_of(profile.instance_id)
        for instance in (await server.instance.list(limit=PAGE)).instances:
            if instance.state != "OFFLINE" and member_of(instance.instance_id) == own_member:
                for agent in instance.registration.get("agents", ()):
                    missing.pop(agent, None)
    return missing


async def expects_task(
    server: AsyncCommands, profile: WorkerProfile, skipped_agents: Collection[str] = (), only_task: str = ""
) -> bool:
    """Return whether this instance may soon get a task, so that it is worth waiting.

    That is the case if a suitable task is due within 15 minutes and depends only on tasks that workers are running.
    A suitable task that another worker is running counts too, because that worker may die.
    A task whose agent is in `skipped_agents` does not count. With `only_task`, no other task counts.

    Only instances with a `deadAfterMs` as short as ours count as workers. A user or a session can hold a task for days.
    """
    tasks = await read_open_tasks(server)
    instances = (await server.instance.list(limit=PAGE)).instances
    workers = {instance.instance_id for instance in instances if instance.dead_after_ms <= profile.dead_after_ms}
    running = {task.id for task in tasks if task.status == "in_progress" and task.assigned_to in workers}

    def is_expected(task: Task) -> bool:
        """Return whether this instance may soon get the task. A running one counts, because its worker may die."""
        if task.agent in skipped_agents or only_task not in {"", task.id}:
            return False
        if task.status == "in_progress":
            return task.id in running
        is_soon = not task.run_at or datetime.fromisoformat(task.run_at).timestamp() < time() + SOON_S
        is_free = task.assigned_to in {None, profile.instance_id} and not task.question
        waits_only_for_running = set(task.open_dependencies or ()) <= running
        return is_soon and is_free and not task.blocked and waits_only_for_running

    return any(profile.can_do(task) and is_expected(task) for task in tasks)
