"""The pages of tasks: a list, a board, and one task."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, cast

import msgspec

from claudebench.agents.domains.usage import usage as usage_commands
from claudebench.agents.domains.usage.model import ListUsage
from claudebench.core.domains.tasks import tasks as task_commands
from claudebench.core.domains.tasks.model import TaskCountRequest, TaskListRequest
from claudebench.server.dashboard.formats import format_count
from claudebench.server.dashboard.page import PageContent, read_record
from claudebench.server.dashboard.pages.task import STATES, TaskRow, as_client_task, read_task
from claudebench.server.dashboard.search_text import parse_search
from claudebench.server.dashboard.workerless import find_workerless
from claudebench.work.domains.changes import changes as change_commands
from claudebench.work.domains.changes.model import ChangeListRequest
from claudebench.work.review.items import read_item

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from claudebench.agents.domains.usage.model import UsageRow
    from claudebench.core.domains.tasks.model import ListedStatus, TaskPage
    from claudebench.server.dashboard.page import PageRequest
    from claudebench.server.dashboard.search_text import SearchText

READS_MAX = 10
"""Maximum number of pages that are read from the store, so a search covers 5,000 tasks of each status."""
Counts = dict[str, dict[str, int]]
"""The number of tasks by workspace and status."""

FIELDS = ("state", "repo", "agent", "label")
STATUSES = ("failed", "in_progress", "pending", "completed", "cancelled")
PENDING_KINDS = ("blocked", "reserved")
OPEN = STATUSES[:3]
BOARD = ("pending", "in_progress", "failed", "completed")
ROWS_MIN = 100
ROWS_MAX = 500
ROWS = {str(rows): rows for rows in range(ROWS_MIN, ROWS_MAX + 1, ROWS_MIN)}
GROUP_ROWS = 40
CARDS = 20
COMPLETED_READ = 200  # the latest tasks among which the board looks for changes in review
IN_REVIEW = "review"  # the board's column for completed tasks whose changes are not merged yet


class TaskOrder(NamedTuple):
    """The parameters of `task.list` for an order, and the same order for tasks of several workspaces."""

    order_by: Literal["createdAt", "updatedAt", "priority"]
    direction: Literal["asc", "desc"]
    key: Callable[[TaskRow], Any]
    is_reversed: bool = False


NEWEST = TaskOrder("updatedAt", "desc", lambda row: row.task.updated_at, is_reversed=True)
OLDEST = TaskOrder("createdAt", "asc", lambda row: row.task.created_at)
URGENT = TaskOrder("priority", "desc", lambda row: (-row.task.priority, row.task.created_at))


class TaskFilters(NamedTuple):
    """The parameters of `task.list` that a search sets."""

    assigned_to: str | None = None
    label: str | None = None
    text: str | None = None


NO_FILTERS = TaskFilters()


@dataclass(frozen=True, slots=True)
class TaskGroup:
    """The first tasks with one status. `count` is the number of all of them, or a lower bound unless `is_exact`."""

    status: str
    rows: list[TaskRow]
    count: int
    is_exact: bool


async def count_tasks(page: PageRequest, names: Sequence[str]) -> Counts:
    """Count the tasks of some workspaces."""
    replies = await asyncio.gather(*(page.read(task_commands.count, TaskCountRequest(), name) for name in names))
    return {
        name: {
            "pending": reply.pending,
            "in_progress": reply.in_progress,
            "completed": reply.completed,
            "failed": reply.failed,
            "cancelled": reply.cancelled,
        }
        for name, reply in zip(names, replies, strict=True)
    }


async def read_group(
    page: PageRequest, counts: Counts, status: str, order: TaskOrder, limit: int, *, filters: TaskFilters = NO_FILTERS
) -> TaskGroup:
    """Return the first `limit` tasks with a status of `task.list`."""
    # Skip the workspaces without such tasks. Blocked and reserved tasks are counted as pending.
    names = [name for name, numbers in counts.items() if numbers.get(status, numbers["pending"])]
    request = TaskListRequest(
        status=cast("ListedStatus", status),  # the server validates it
        limit=limit,
        order_by=order.order_by,
        order=order.direction,
        assigned_to=filters.assigned_to,
        label=filters.label,
        text=filters.text,
    )
    read = _search_tasks if any(filters) else _read_tasks
    pages = await asyncio.gather(*(read(page, name, request) for name in names))
    rows = [TaskRow(name, task) for name, reply in zip(names, pages, strict=True) for task in reply.tasks]
    return TaskGroup(
        status,
        sorted(rows, key=order.key, reverse=order.is_reversed)[:limit],
        sum(reply.total_count for reply in pages),
        all(reply.total_count_exact for reply in pages),
    )


async def _search_tasks(page: PageRequest, workspace: str, request: TaskListRequest) -> TaskPage:
    """Search all tasks in the SQL record, or the first ones in the store if the record is not up to date."""
    reply = await read_record(page, task_commands.list_, msgspec.structs.replace(request, archived=True), workspace)
    return reply or await _read_tasks(page, workspace, request)


async def _read_tasks(page: PageRequest, workspace: str, request: TaskListRequest) -> TaskPage:
    """Return tasks from the store, which reads at most 500 tasks or 1 MiB at a time."""
    reply = await page.read(task_commands.list_, request, workspace)
    for _ in range(READS_MAX - 1):
        if not reply.has_more or len(reply.tasks) >= request.limit:
            break
        next_page = msgspec.structs.replace(request, cursor=reply.next_cursor or None)
        more = await page.read(task_commands.list_, next_page, workspace)
        reply.tasks += more.tasks
        reply.has_more = more.has_more
        reply.next_cursor = more.next_cursor
    if not reply.total_count_exact:
        reply.total_count = len(reply.tasks)
        reply.total_count_exact = not reply.has_more
    return reply


async def read_tasks(page: PageRequest) -> PageContent:
    """Return the page `/tasks`, or one task's page: `/tasks/WORKSPACE/ID`."""
    if page.path.count("/") > 1:
        return await read_task(page)
    search = parse_search(page.query.get("q", ""), FIELDS)
    state = search.fields.get("state", "")
    repository = search.fields.get("repo", "")
    is_board = page.query.get("view") == "board"
    is_oldest = page.query.get("sort") == "oldest"
    statuses: tuple[str, ...] = BOARD if is_board else OPEN
    limit = CARDS if is_board else GROUP_ROWS
    if state in {*STATUSES, *PENDING_KINDS}:
        statuses = (state,)
        limit = ROWS.get(page.query.get("rows", ""), ROWS_MIN)
    counts = await count_tasks(page, await page.workspaces(repository))
    filters = _read_filters(search)
    orders = {"failed": NEWEST, "completed": NEWEST, "cancelled": NEWEST, "pending": OLDEST if is_oldest else URGENT}
    limits = {"completed": COMPLETED_READ} if is_board and not state else {}
    groups = await asyncio.gather(
        *(
            read_group(page, counts, status, orders.get(status, URGENT), limits.get(status, limit), filters=filters)
            for status in statuses
        )
    )
    groups = await _add_statuses(page, groups)
    if is_board:
        groups = [column for group in groups for column in _split_by_review(group, limit)]
    values = {
        "search": search,
        "state": state,
        "is_board": is_board,
        "is_oldest": is_oldest,
        "is_filtered": any(filters),
        "is_search": any(filters) or bool(repository),
        "is_known_state": state in {"", *STATUSES, *PENDING_KINDS},
        "totals": {status: sum(numbers[status] for numbers in counts.values()) for status in STATUSES},
        "groups": groups,
        "workerless": await find_workerless(page, [name for name, numbers in counts.items() if numbers["pending"]]),
        "usage": {} if is_board else await _read_usage(page, [row for group in groups for row in group.rows]),
        "workspaces": await page.workspaces(),
        "default_workspace": page.app.resolve_workspace("", page.identity),  # '' selects the caller's default workspace
        "next_rows": min(limit + ROWS_MIN, ROWS_MAX),
        "url": partial(_url, page),
        "states": STATES | {IN_REVIEW: "In review"},
        "in_review": IN_REVIEW,
        "format_count": format_count,
    }
    return PageContent("tasks.html", "Tasks", values)


async def _add_statuses(page: PageRequest, groups: Sequence[TaskGroup]) -> list[TaskGroup]:
    """Return the groups with the status of each task's change."""
    ids = _list_ids(row for group in groups for row in group.rows)
    replies = await asyncio.gather(
        *(page.read(change_commands.list_, ChangeListRequest(ids=ids[name]), name) for name in ids)
    )
    records = {
        (name, record.task_id): record for name, reply in zip(ids, replies, strict=True) for record in reply.changes
    }

    def add_status(row: TaskRow) -> TaskRow:
        item = read_item(as_client_task(row.task), records.get((row.workspace, row.task.id)))
        return row._replace(item=item)

    return [replace(group, rows=list(map(add_status, group.rows))) for group in groups]


def _split_by_review(group: TaskGroup, limit: int) -> list[TaskGroup]:
    """Return the board's columns for a group. A completed task is in review until its change is merged or dropped."""
    if group.status != "completed":
        return [group]
    in_review = [row for row in group.rows if row.is_in_review]
    done = [row for row in group.rows if not row.is_in_review]
    has_read_all = group.is_exact and len(group.rows) == group.count
    return [
        TaskGroup(IN_REVIEW, in_review[:limit], len(in_review), has_read_all),
        TaskGroup(group.status, done[:limit], group.count - len(in_review), group.is_exact),
    ]


def _list_ids(rows: Iterable[TaskRow]) -> dict[str, list[str]]:
    """Return the ids of tasks by workspace."""
    ids: dict[str, list[str]] = {}
    for row in rows:
        ids.setdefault(row.workspace, []).append(row.task.id)
    return ids


async def _read_usage(page: PageRequest, rows: Sequence[TaskRow]) -> dict[tuple[str, str], UsageRow]:
    """Return the usage of tasks on all their days, by workspace and id."""
    ids = _list_ids(rows)
    replies = await asyncio.gather(
        *(
            page.read(usage_commands.list_usage, ListUsage(by=["workspace", "task"], tasks=ids[name]), name)
            for name in ids
        )
    )
    return {(row.group["workspace"], row.group["task"]): row for reply in replies for row in reply.rows}


def _url(page: PageRequest, search: SearchText, **params: object) -> str:
    """Return the URL of the tasks that match a search. `params` are further query parameters."""
    return page.url("/tasks", q=search, **params)


def _read_filters(search: SearchText) -> TaskFilters:
    return TaskFilters(search.fields.get("agent") or None, search.fields.get("label") or None, search.words or None)
