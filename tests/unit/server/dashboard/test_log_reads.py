"""The logs of all workspaces as one list."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from claudebench.core.domains.events.model import EventSearchRequest
from claudebench.server.dashboard.pages.events import read_log

EVENTS = 150


class PageOfEqualLogs:
    """Every workspace has an event at each of the positions from 1 to 150."""

    async def read(self, _command: object, request: EventSearchRequest, _workspace: str) -> SimpleNamespace:
        """Return what `event.search` returns."""
        before, limit = request.before, request.limit
        last = int(before.partition("-")[0]) - 1 if before else EVENTS
        found = [f"{number}-0" for number in range(last, 0, -1)]
        return SimpleNamespace(
            events=[SimpleNamespace(id=position) for position in found[:limit]],
            has_more=len(found) > limit,
            next_before=found[:limit][-1],
            next_after=found[0],
            trimmed="",
            lost="",
        )


@pytest.mark.asyncio
async def test_events_at_equal_positions_are_on_the_same_page() -> None:
    """Workspaces write at the same time, so a page that ends between equal positions would lose events."""
    read = 0
    before = None
    while before != "":
        page: Any = PageOfEqualLogs()
        found = await read_log(page, ["shop", "site", "docs"], EventSearchRequest(), 100, after={}, before=before or "")
        read = read + len(found.events)
        before = found.searched_to
    assert read == 3 * EVENTS
