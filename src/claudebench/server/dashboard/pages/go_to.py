"""The page `/go`: pages, repositories, agents and tasks that contain a text. The dialog "Go to" shows its results.

Of the tasks, it looks at those that changed last.
"""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from claudebench.errors import NotFound
from claudebench.machine.workspace import shorten_workspaces, without_hash
from claudebench.server.dashboard.page import SECTIONS, SERVER_SECTIONS, PageContent

if TYPE_CHECKING:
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
    found = [
        Match("agents", each.instance_id, f"{page.root}/agents/{each.workspace}/{each.instance_id}", "", each.workspace)
        for each in (await page.read_all("session.list")).sessions
        if _contains(f"{each.instance_id} {without_hash(each.workspace)}", text)
    ]
    return found[:MATCHES_MAX]


async def _find_tasks(page: PageRequest, text: str) -> list[Match]:
    names = await page.workspaces()
    if TASK_ID.fullmatch(text):
        named = await asyncio.gather(*(_find_task(page, name, text) for name in names))
        return [each for each in named if each][:MATCHES_MAX]
    limit = max(10, TASKS_READ_MAX // max(1, len(names)))
    replies = await page.read_each("task.list", orderBy="updatedAt", limit=min(limit, 100))
    found = [(name, task) for name, reply in replies.items() for task in reply.tasks if _contains(task.text, text)]
    found.sort(key=lambda each: each[1].updated_at, reverse=True)
    return [_task_match(page, name, task) for name, task in found[:MATCHES_MAX]]


async def _find_task(page: PageRequest, workspace: str, task_id: str) -> Match | None:
    with suppress(NotFound):
        return _task_match(page, workspace, await page.read("task.get", workspace, id=task_id))
    return None


def _task_match(page: PageRequest, workspace: str, task: Any) -> Match:
    return Match(task.status, task.text, f"{page.root}/tasks/{workspace}/{task.id}", task.id, workspace)


async def _find_repositories(page: PageRequest, text: str) -> list[Match]:
    names = await page.all_workspaces()
    found = [
        Match("bench", short, f"/w/{name}/")
        for name, short in shorten_workspaces(names).items()
        if _contains(name, text)
    ]
    return found[:MATCHES_MAX]


def _contains(value: str, text: str) -> bool:
    return text.casefold() in value.casefold()
