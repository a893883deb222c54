"""The page `/review`: the work that waits for the user's decision, with its changes."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, NamedTuple

from claudebench.server.dashboard.page import PageContent
from claudebench.server.dashboard.pages.tasks import NEWEST, ROWS_MAX, count_tasks, read_group
from claudebench.server.transports.http import encode_json
from claudebench.work.review import STATUSES, count_groups, read_item

if TYPE_CHECKING:
    from claudebench.server.dashboard.page import PageRequest
    from claudebench.work.review import ReviewItem

TASKS_SHOWN = 20  # each can have 24 KB of diff, and an open page is requested again after every event


class ReviewPageRow(NamedTuple):
    """A task to review, and its workspace."""

    workspace: str
    item: ReviewItem


async def read_review(page: PageRequest) -> PageContent:
    """Return the page `/review?page=`. It considers the tasks of each status that changed last."""
    counts = await count_tasks(page, await page.workspaces())
    groups = [await read_group(page, counts, status, NEWEST, ROWS_MAX) for status in STATUSES]
    task_rows = [row for group in groups for row in group.rows]
    all_rows = [ReviewPageRow(row.workspace, read_item(json.loads(encode_json(row.task)))) for row in task_rows]
    counted = [row for row in all_rows if row.item.group]  # a task with nothing to review has no group
    rows = [row for row in counted if row.item.group != "open"]  # open tasks are counted, but not listed
    rows.sort(key=lambda row: row.item.order)
    # The index of the first row of each page, by page number.
    starts = {str(number): start for number, start in enumerate(range(0, len(rows), TASKS_SHOWN), 1)}
    start = starts.get(page.query.get("page", ""), 0)
    first_pages: dict[str, int] = {}
    for index, row in enumerate(rows):
        first_pages.setdefault(row.item.group, index // TASKS_SHOWN + 1)
    values = {
        "titles": count_groups(row.item for row in counted),
        "pages_of_groups": first_pages,
        "rows": rows[start : start + TASKS_SHOWN],
        "starts": starts,
        "start": start,
        "to_merge": list(dict.fromkeys(workspace for workspace, item in rows if item.group == "landed")),
        "is_cut": any(len(group.rows) < group.count for group in groups),
    }
    return PageContent("review.html", "Review", values)
