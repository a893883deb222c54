"""Finds the line with which a task's commit closes its issue."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claudebench.work.issues.records import find_issue

if TYPE_CHECKING:
    from collections.abc import Mapping

    from claudebench.work.merge_queue.records import ServerCall


async def find_closing_line(call: ServerCall, task: Mapping[str, Any]) -> str:
    """Return a line such as `Closes #31`. Return '' without an issue, or while other parts have yet to start."""
    issue = await find_issue(call, task["id"])
    if not issue:
        return ""
    while task["id"] != issue.task_id:
        page = await call("task.list", parentId=task["parentId"], status="pending")
        if any(other["id"] != task["id"] for other in page["tasks"]):
            return ""
        task = await call("task.get", id=task["parentId"])
    return f"Closes {issue.reference}"
