"""Reads the event logs of all workspaces of a page as one list, newest events first."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from claudebench.core.log.position import parse_position

if TYPE_CHECKING:
    from claudebench.core.log.event import Event
    from claudebench.server.dashboard.page import PageRequest

EVENTS_PER_READ_MIN = 20  # a page needs few events of each workspace if there are many
ROUNDS_MAX = 10
"""A round reads about 2,000 events of a workspace, so a search covers its newest 20,000 events at least."""


class WorkspaceEvent(NamedTuple):
    workspace: str
    event: Event


class LogGap(NamedTuple):
    """Events after `begin`, up to `end`, are not in the log: it was trimmed, or the store has lost them."""

    workspace: str
    begin: str
    end: str
    is_trimmed: bool


class LogRows(NamedTuple):
    """Events, newest first. `positions` is where each workspace continues with newer ones.

    Events before the position `searched_to` were not read; it is '' if there are none.
    """

    events: list[WorkspaceEvent]
    gaps: list[LogGap]
    positions: dict[str, str]
    searched_to: str


@dataclass(slots=True)
class _WorkspaceLog:
    """What was read from the log of a workspace so far, from its end back to `oldest`."""

    name: str
    after: str
    oldest: str
    newest: str = ""
    has_more: bool = True
    gap: str = ""
    is_trimmed: bool = False
    events: list[WorkspaceEvent] = field(default_factory=list)

    async def read(self, page: PageRequest, filters: dict[str, Any], limit: int) -> None:
        found = await page.read("event.search", self.name, after=self.after, before=self.oldest, limit=limit, **filters)
        self.events += (WorkspaceEvent(self.name, event) for event in found.events)
        self.newest = self.newest or found.next_after
        self.oldest, self.has_more = found.next_before, found.has_more
        self.gap, self.is_trimmed = found.trimmed or found.lost or "", bool(found.trimmed)


async def read_log(
    page: PageRequest,
    workspaces: list[str],
    filters: dict[str, Any],
    limit: int,
    *,
    after: dict[str, str],
    before: str = "",
) -> LogRows:
    """Return the newest events that match the filters of `event.search`.

    Args:
        page: the request that reads them.
        workspaces: the names of the workspaces.
        filters: parameters of `event.search`.
        limit: the maximum number of events.
        after: for each workspace, the position that the page has already read.
        before: only events before this position.
    """
    logs = [_WorkspaceLog(name, after.get(name, ""), before) for name in workspaces]
    unread = logs
    per_read = min(max(2 * limit // max(len(logs), 1), EVENTS_PER_READ_MIN), limit)
    for _ in range(ROUNDS_MAX):
        await asyncio.gather(*(log.read(page, filters, per_read) for log in unread))
        events = sorted((each for log in logs for each in log.events), key=_position, reverse=True)
        last = _position(events[limit - 1]) if len(events) >= limit else (0, 0)
        unread = [log for log in logs if log.has_more and parse_position(log.oldest) > last]
        if not unread:
            break
    searched_to = max((log.oldest for log in unread), key=parse_position, default="")
    if not searched_to and (len(events) > limit or any(log.has_more for log in logs)):
        searched_to = events[limit - 1].event.id
    return LogRows(
        [each for each in events if _position(each) >= parse_position(searched_to)],
        [LogGap(log.name, log.after, log.gap, log.is_trimmed) for log in logs if log.gap],
        {log.name: log.newest for log in logs if log.newest},
        searched_to,
    )


def _position(logged: WorkspaceEvent) -> tuple[int, int]:
    return parse_position(logged.event.id)
