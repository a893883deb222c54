"""Decides which issues a task's commit closes."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.generated.types import Task
    from claudebench.client.records.issue import IssueRecord

ISSUE_REFERENCE = re.compile(r"(?:[-\w.]{1,99}/[-\w.]{1,99})?#\d+")


def list_closable(task: Task, issue: IssueRecord | None) -> list[str]:
    """Return the issues that a task's commit may close: its own, or else the ones that the user's task names."""
    if issue:
        return [issue.reference]
    if task.parent_id:  # an agent has written its text
        return []
    return ISSUE_REFERENCE.findall(f"{task.text} {task.description or ''}")


async def find_closing_line(server: AsyncCommands, task: Task, issue: IssueRecord) -> str:
    """Return a line such as `Closes #31`, or '' while other parts have yet to start."""
    while task.id != issue.task_id and task.parent_id:
        page = await server.task.list(parent_id=task.parent_id, status="pending")
        if any(other.id != task.id for other in page.tasks):
            return ""
        task = await server.task.get(task.parent_id)
    return f"Closes {issue.reference}"
