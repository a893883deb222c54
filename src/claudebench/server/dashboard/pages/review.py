"""The page `/review`: the work that waits for a person's decision, with its changes."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from claudebench.server.dashboard.page import PageContent
from claudebench.server.dashboard.pages.tasks import NEWEST, ROWS_MAX, count_tasks, read_group
from claudebench.server.transports.http import encode_json
from claudebench.work.review import STATUSES, count_groups, read_item

if TYPE_CHECKING:
    from claudebench.server.dashboard.page import PageRequest

TASKS_SHOWN = 20  # each can have 24 KB of diff, and an open page is requested again after every event


async def read_review(page: PageRequest) -> PageContent:
    """Return the page `/review?page=`. It considers the tasks of each status that changed last."""
    counts = await count_tasks(page, await page.workspaces())
    groups = [await read_group(page, counts, status, NEWEST, ROWS_MAX) for status in STATUSES]
    found = [(row.workspace, read_item(json.loads(encode_json(row.task)))) for group in groups for row in group.rows]
    found = [(workspace, item) for workspace, item in found if item.group]
    rows = sorted((each for each in found if each[1].group != "open"), key=lambda each: each[1].order)
    starts = {str(number): start for number, start in enumerate(range(0, len(rows), TASKS_SHOWN), 1)}
    start = starts.get(page.query.get("page", ""), 0)
    values = {
        "titles": count_groups(item for _, item in found),
        "pages_of_groups": {item.group: at // TASKS_SHOWN + 1 for at, (_, item) in reversed(list(enumerate(rows)))},
        "rows": rows[start : start + TASKS_SHOWN],
        "starts": starts,
        "start": start,
        "to_merge": list(dict.fromkeys(workspace for workspace, item in rows if item.group == "landed")),
        "is_cut": any(len(each.rows) < each.count for each in groups),
    }
    return PageContent("review.html", "Review", values)
