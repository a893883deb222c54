"""The page `/schedules`: when each schedule runs next, and how its last task ended."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING

from claudebench.server.dashboard.page import PageContent

if TYPE_CHECKING:
    from claudebench.server.dashboard.page import PageRequest

ROWS_MAX = 200


async def read_schedules(page: PageRequest) -> PageContent:
    """Return the page `/schedules`: the next one to run first, and paused ones last."""
    rows = [
        (int(datetime.fromisoformat(each.next_run).timestamp() * 1000) if each.next_run else 0, workspace, each)
        for workspace, reply in (await page.read_each("schedule.list")).items()
        for each in reply.schedules
    ]
    rows.sort(key=lambda row: (not row[0], row[0], row[1], row[2].name))
    return PageContent("schedules.html", "Schedules", {"rows": rows, "shown": ROWS_MAX})
