"""The page `/schedules`: when each schedule runs next, and how its last task ended."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, NamedTuple

from claudebench.core.domains.schedules import schedules as schedule_commands
from claudebench.core.domains.schedules.model import ListSchedules
from claudebench.server.dashboard.page import PageContent

if TYPE_CHECKING:
    from claudebench.core.domains.schedules.model import Schedule
    from claudebench.server.dashboard.page import PageRequest

ROWS_MAX = 200


class SchedulePageRow(NamedTuple):
    """An entry of `schedule.list`. `next_ms` is the time of its next run, or 0 while it is paused."""

    next_ms: int
    workspace: str
    schedule: Schedule


async def read_schedules(page: PageRequest) -> PageContent:
    """Return the page `/schedules`: the next one to run first, and paused ones last."""
    replies = await page.read_each(schedule_commands.list_, ListSchedules())
    rows = []
    for workspace, reply in replies.items():
        for schedule in reply.schedules:
            next_ms = int(datetime.fromisoformat(schedule.next_run).timestamp() * 1000) if schedule.next_run else 0
            rows.append(SchedulePageRow(next_ms, workspace, schedule))
    rows.sort(key=lambda row: (not row.next_ms, row.next_ms, row.workspace, row.schedule.name))
    return PageContent("schedules.html", "Schedules", {"rows": rows, "shown": ROWS_MAX})
