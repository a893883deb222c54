"""Keeps the user's forge tokens from the programs of a task that has an issue or a pull request."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from claudebench.base.machine.forge_tokens import TOKEN_VARIABLES, withhold_tokens
from claudebench.client.records.issue import ISSUE_LABEL
from claudebench.work.forge.issues.records import find_issue
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.model import list_names

if TYPE_CHECKING:
    from claudebench.client.generated.async_commands import AsyncCommands


async def withhold_tokens_from_review(server: AsyncCommands) -> None:
    """Stop passing on forge tokens if any task has an issue. A merge or a drop checks other tasks' changes too."""
    if TOKEN_VARIABLES.intersection(os.environ):
        page = await server.task.list(label=ISSUE_LABEL, limit=1)
        if page.tasks:
            withhold_tokens()


async def withhold_tokens_for(server: AsyncCommands, task_id: str) -> str:
    """Stop passing on forge tokens if a task is a forge's. Return a sentence about that, or '' if nothing changes."""
    names = sorted(TOKEN_VARIABLES.intersection(os.environ))
    if not names:
        return ""
    link = await find_issue(server, task_id) or await PullRequestRecords(server).find(task_id)
    if not link:
        return ""
    withhold_tokens()
    return (
        f"others can write on the issue or pull request of {task_id}, "
        f"so agents and checks no longer get your {list_names(names)}"
    )
