"""Decides which issues a task's commit closes."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Mapping

    from claudebench.client.records.issue import IssueRecord
    from claudebench.work.merge_queue.records import ServerCall

ISSUE_REFERENCE = re.compile(r"(?:[-\w.]{1,99}/[-\w.]{1,99})?#\d+")


def list_closable(task: Mapping[str, Any], issue: IssueRecord | None) -> list[str]:
    """Return the issues that a task's commit may close: its own, or else the ones that the user's task names."""
    if issue:
        return [issue.reference]
    if "parentId" in task:  # an agent has written its text
        return []
    return ISSUE_REFERENCE.findall(f"{task['text']} {task.get('description', '')}")


async def find_closing_line(call: ServerCall, task: Mapping[str, Any], issue: IssueRecord) -> str:
    """Return a line such as `Closes #31`, or '' while other parts have yet to start."""
    while task["id"] != issue.task_id:
        page = await call("task.list", parentId=task["parentId"], status="pending")
        if any(other["id"] != task["id"] for other in page["tasks"]):
            return ""
        task = await call("task.get", id=task["parentId"])
    return f"Closes {issue.reference}"
