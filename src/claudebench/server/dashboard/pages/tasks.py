"""The pages of tasks: a list, a board, and one task."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING

from claudebench.server.dashboard.formats import format_count
from claudebench.server.dashboard.page import PageContent
from claudebench.server.dashboard.pages.task_detail import read_task
from claudebench.server.dashboard.pages.task_groups import NEWEST, OLDEST, URGENT, count_tasks, read_group
from claudebench.server.dashboard.pages.task_rows import STATES
from claudebench.server.dashboard.search_text import parse_search

if TYPE_CHECKING:
    from claudebench.server.dashboard.page import PageRequest
    from claudebench.server.dashboard.search_text import SearchText

FIELDS = ("state", "repo", "agent", "label")
STATUSES = ("failed", "in_progress", "pending", "completed")
PENDING_KINDS = ("blocked", "reserved")
OPEN = STATUSES[:3]
BOARD = ("pending", "in_progress", "failed", "completed")
ROWS_MIN, ROWS_MAX = 100, 500
ROWS = {str(rows): rows for rows in range(ROWS_MIN, ROWS_MAX + 1, ROWS_MIN)}
GROUP_ROWS = 40
CARDS = 20


async def read_tasks(page: PageRequest) -> PageContent:
    """Return the page `/tasks`, or that of one task: `/tasks/WORKSPACE/ID`."""
    if page.path.count("/") > 1:
        return await read_task(page)
    search = parse_search(page.query.get("q", ""), FIELDS)
    state, repository = search.fields.get("state", ""), search.fields.get("repo", "")
    is_board = page.query.get("view") == "board"
    is_oldest = page.query.get("sort") == "oldest"
    statuses: tuple[str, ...] = BOARD if is_board else OPEN
    limit = CARDS if is_board else GROUP_ROWS
    if state in {*STATUSES, *PENDING_KINDS}:
        statuses, limit = (state,), ROWS.get(page.query.get("rows", ""), ROWS_MIN)
    counts = await count_tasks(page, await page.workspaces(repository))
    filters = _read_filters(search)
    orders = {"failed": NEWEST, "completed": NEWEST, "pending": OLDEST if is_oldest else URGENT}
    groups = await asyncio.gather(
        *(read_group(page, counts, each, orders.get(each, URGENT), limit, **filters) for each in statuses),
    )
    values = {
        "search": search,
        "state": state,
        "is_board": is_board,
        "is_oldest": is_oldest,
        "is_filtered": bool(filters),
        "is_search": bool(filters or repository),
        "is_known_state": state in {"", *STATUSES, *PENDING_KINDS},
        "totals": {status: sum(each[status] for each in counts.values()) for status in STATUSES},
        "groups": groups,
        "workspaces": await page.workspaces(),
        "default_workspace": page.app.settings.workspace,
        "next_rows": min(limit + ROWS_MIN, ROWS_MAX),
        "url": partial(_url, page),
        "states": STATES,
        "format_count": format_count,
    }
    return PageContent("tasks.html", "Tasks", values)


def _url(page: PageRequest, search: SearchText, **params: object) -> str:
    """Return the URL of the tasks that match a search."""
    return page.url("/tasks", q=search, **params)


def _read_filters(search: SearchText) -> dict[str, str]:
    """Return the parameters of `task.list` for a search."""
    params = {"assignedTo": search.fields.get("agent"), "label": search.fields.get("label"), "text": search.words}
    return {name: value for name, value in params.items() if value}
