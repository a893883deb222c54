"""The page `/go`: pages, repositories, agents and tasks that contain a text. The dialog "Go to" shows its results.

Only the most recently changed tasks are searched.
"""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from claudebench.agents.domains.sessions import sessions as session_commands
from claudebench.agents.domains.sessions.model import ListSessions
from claudebench.base.machine.workspace import shorten_workspaces, without_hash
from claudebench.core.domains.tasks import tasks as task_commands
from claudebench.core.domains.tasks.model import TaskGetRequest, TaskListRequest
from claudebench.errors import NotFound
from claudebench.server.dashboard.page import SECTIONS, SERVER_SECTIONS, PageContent
from claudebench.server.dashboard.pages.task import TaskRow

if TYPE_CHECKING:
    from claudebench.core.domains.tasks.model import Task
    from claudebench.server.dashboard.page import PageRequest

TEXT_MAX = 200
MATCHES_MAX = 8
TASKS_READ_MAX = 1000
TASK_ID = re.compile(r"t-[1-9][0-9]{0,13}")


@dataclass(frozen=True, slots=True)
class Match:
    """A page that matches the text. `id` and `workspace` are empty if the text is enough."""

    icon: str
    text: str
    url: str
    id: str = ""
    workspace: str = ""


async def read_go_to(page: PageRequest) -> PageContent:
    """Return the page `/go?q=`."""
    text = page.query.get("q", "").strip()[:TEXT_MAX]
    agents, tasks, repositories = await asyncio.gather(
        _find_agents(page, text), _find_tasks(page, text), _find_repositories(page, text)
    )
    sections = (*SECTIONS[:-1], *SERVER_SECTIONS)
    pages = [Match(name, title, page.root + path) for name, title, path in sections if _contains(title, text)]
    groups = [("Pages", pages), ("Tasks", tasks), ("Agents", agents), ("Repositories", repositories)]
    return PageContent("go_to.html", "Go to", {"text": text, "groups": groups})


async def _find_agents(page: PageRequest, text: str) -> list[Match]:
    """Return links to the sessions whose name or workspace matches the search text."""
    matches = [
        Match(
            icon="agents",
            text=session.instance_id,
            url=f"{page.root}/agents/{session.workspace}/{session.instance_id}",
            id="",
            workspace=session.workspace,
        )
        for session in (await page.read(session_commands.list_, ListSessions(all_workspaces=page.covers_all))).sessions
        if _contains(f"{session.instance_id} {without_hash(session.workspace)}", text)
    ]
    return matches[:MATCHES_MAX]


async def _find_tasks(page: PageRequest, text: str) -> list[Match]:
    """Return the tasks whose id is `text`, or else the recently changed tasks that contain it."""
    names = await page.workspaces()
    if TASK_ID.fullmatch(text):
        named = await asyncio.gather(*(_find_task(page, name, text) for name in names))
        return [match for match in named if match][:MATCHES_MAX]
    limit = max(10, TASKS_READ_MAX // max(1, len(names)))
    replies = await page.read_each(task_commands.list_, TaskListRequest(order_by="updatedAt", limit=min(limit, 100)))
    rows = [TaskRow(name, task) for name, reply in replies.items() for task in reply.tasks]
    matching = [row for row in rows if _contains(row.task.text, text)]
    matching.sort(key=lambda row: row.task.updated_at, reverse=True)
    return [_task_match(page, row.workspace, row.task) for row in matching[:MATCHES_MAX]]


async def _find_task(page: PageRequest, workspace: str, task_id: str) -> Match | None:
    with suppress(NotFound):
        return _task_match(page, workspace, await page.read(task_commands.get, TaskGetRequest(id=task_id), workspace))
    return None


def _task_match(page: PageRequest, workspace: str, task: Task) -> Match:
    return Match(task.status, task.text, f"{page.root}/tasks/{workspace}/{task.id}", task.id, workspace)


async def _find_repositories(page: PageRequest, text: str) -> list[Match]:
    """Return links to the workspaces whose name matches the search text."""
    names = await page.all_workspaces()
    matches = [
        Match("bench", short, f"/w/{name}/")
        for name, short in shorten_workspaces(names).items()
        if _contains(name, text)
    ]
    return matches[:MATCHES_MAX]


def _contains(value: str, text: str) -> bool:
    return text.casefold() in value.casefold()
