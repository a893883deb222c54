"""Finds the repositories whose tasks wait only because no worker runs."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import compress
from typing import TYPE_CHECKING

from claudebench.core.domains.tasks import tasks as task_commands
from claudebench.core.domains.tasks.model import TaskIdRequest, TaskListRequest
from claudebench.errors import NotFound
from claudebench.work.domains.backlog import explanation as explanation_commands
from claudebench.work.model import WORK_COMMAND

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.server.dashboard.page import PageRequest
    from claudebench.work.domains.backlog.explanation import TaskExplanation

DETACHED_WORK = f"{WORK_COMMAND} --detach"
WORKSPACES_MAX = 10
TASKS_READ = 30


def needs_worker(why: TaskExplanation | None) -> bool:
    """Return whether a task would start with `claudebench work`. An agent's session takes none by itself."""
    return why is not None and why.reason in {"no_worker", "session", "type"} and why.next_step == WORK_COMMAND


async def find_workerless(page: PageRequest, workspaces: Sequence[str]) -> list[str]:
    """Return the workspaces whose first ready task needs a worker. Pass only those with pending tasks."""
    explanations = await asyncio.gather(*(_explain_first(page, name) for name in workspaces[:WORKSPACES_MAX]))
    return list(compress(workspaces, map(needs_worker, explanations)))


async def _explain_first(page: PageRequest, workspace: str) -> TaskExplanation | None:
    request = TaskListRequest(status="pending", order="asc", limit=TASKS_READ)
    pending = await page.read(task_commands.list_, request, workspace)
    for task in pending.tasks:
        is_ready = not (task.waits_for or task.question or task.run_at or task.assigned_to)
        if is_ready and not (task.type or task.requires or task.agent):
            with suppress(NotFound):  # it was deleted meanwhile
                return await page.read(explanation_commands.why, TaskIdRequest(id=task.id), workspace)
    return None
