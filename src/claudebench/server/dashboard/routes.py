"""The pages of the dashboard by their path."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.errors import ClaudeBenchError, TimedOut, Unavailable
from claudebench.server.dashboard.page import PageContent
from claudebench.server.dashboard.pages.agents import read_agents
from claudebench.server.dashboard.pages.commands import read_commands
from claudebench.server.dashboard.pages.events import read_events
from claudebench.server.dashboard.pages.go_to import read_go_to
from claudebench.server.dashboard.pages.health import read_health
from claudebench.server.dashboard.pages.now import read_now
from claudebench.server.dashboard.pages.patterns import read_patterns
from claudebench.server.dashboard.pages.review.page import read_review
from claudebench.server.dashboard.pages.rules import read_rules
from claudebench.server.dashboard.pages.schedules import read_schedules
from claudebench.server.dashboard.pages.tasks import read_tasks
from claudebench.server.dashboard.pages.traces import read_traces
from claudebench.server.dashboard.pages.webhooks import read_webhooks
from claudebench.server.dashboard.rendering import error_page, render

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.server.dashboard.page import PageRequest
    from claudebench.server.transports.http import HttpResponse

PAGES: dict[str, Callable[[PageRequest], Awaitable[PageContent]]] = {
    "/": read_now,
    "/tasks": read_tasks,
    "/review": read_review,
    "/agents": read_agents,
    "/schedules": read_schedules,
    "/rules": read_rules,
    "/events": read_events,
    "/patterns": read_patterns,
    "/commands": read_commands,
    "/health": read_health,
    "/traces": read_traces,
    "/webhooks": read_webhooks,
    "/go": read_go_to,
}
"""The first segment of the path selects the page. The page reads the other segments itself."""


async def answer(page: PageRequest) -> HttpResponse:
    """Return the page at a path, or a page that states why there is none.

    Raises:
        Unavailable: the store does not answer.
        TimedOut: the store does not answer in time.
    """
    read = PAGES.get(page.section)
    if read is None:
        missing = PageContent("error.html", "Not found", {"message": f"there is no page at {page.path[:100]}"}, 404)
        return await render(missing, page)
    try:
        content = await read(page)
    except (Unavailable, TimedOut):
        raise
    except ClaudeBenchError as error:
        content = error_page(error)
    return await render(content, page)
