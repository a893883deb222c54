"""The page `/review`: the work that waits for the user's decision, with its changes."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from claudebench.errors import NotFound
from claudebench.server.dashboard.page import PageContent, read_change
from claudebench.server.dashboard.pages.tasks import NEWEST, ROWS_MAX, count_tasks, read_group
from claudebench.server.transports.http import encode_json
from claudebench.work.review.items import STATUSES, count_groups, read_item

if TYPE_CHECKING:
    from claudebench.server.dashboard.page import PageRequest
    from claudebench.work.review.items import ReviewItem

# An open page is requested again after every event, so its size is limited.
TASKS_SHOWN = 20
DIFF_LENGTH_MAX = 24_000


class ReviewPageRow(NamedTuple):
    """A task to review, and its workspace."""

    workspace: str
    item: ReviewItem


async def read_review(page: PageRequest) -> PageContent:
    """Return the page `/review?page=`. It considers the open changes, and the latest tasks of each status."""
    counts = await count_tasks(page, await page.workspaces())
    groups = [await read_group(page, counts, status, NEWEST, ROWS_MAX) for status in STATUSES]
    tasks = {(row.workspace, row.task.id): row.task for group in groups for row in group.rows}
    change_pages = await page.read_each("change.list", details=True)
    all_rows = []
    for workspace, change_page in change_pages.items():
        for record in change_page.changes:
            task = tasks.pop((workspace, record.task_id), None)
            if not task and record.task_id and record.landed_revision:
                with suppress(NotFound):
                    task = await page.read("task.get", workspace, id=record.task_id)
            all_rows.append(ReviewPageRow(workspace, read_item(_as_json(task), record)))
    all_rows += [ReviewPageRow(workspace, read_item(_as_json(task))) for (workspace, _), task in tasks.items()]
    counted = [row for row in all_rows if row.item.group]  # a task with nothing to review has no group
    rows = [row for row in counted if row.item.group != "open"]  # open tasks are counted, but not listed
    rows.sort(key=lambda row: row.item.order)
    # The index of the first row of each page, by page number.
    starts = {str(number): start for number, start in enumerate(range(0, len(rows), TASKS_SHOWN), 1)}
    start = starts.get(page.query.get("page", ""), 0)
    first_pages: dict[str, int] = {}
    for index, row in enumerate(rows):
        first_pages.setdefault(row.item.group, index // TASKS_SHOWN + 1)
    shown = rows[start : start + TASKS_SHOWN]
    for row in shown:
        await _load_diff(page, row)
    has_more_changes = any(change_page.next_cursor for change_page in change_pages.values())
    values = {
        "titles": count_groups(row.item for row in counted),
        "pages_of_groups": first_pages,
        "rows": shown,
        "starts": starts,
        "start": start,
        "to_merge": list(dict.fromkeys(workspace for workspace, item in rows if item.is_mergeable)),
        "is_cut": has_more_changes or any(len(group.rows) < group.count for group in groups),
    }
    return PageContent("review.html", "Review", values)


def _as_json(task: object) -> Any:
    return json.loads(encode_json(task))


async def _load_diff(page: PageRequest, row: ReviewPageRow) -> None:
    """Add the start of the stored diff to a row's change."""
    record = await read_change(page, row.workspace, row.item.change_id) if row.item.change_id else None
    if record and record.details:
        change = record.details
        change.is_diff_cut |= len(change.diff) > DIFF_LENGTH_MAX
        change.diff = change.diff[:DIFF_LENGTH_MAX]
        row.item.change = change
