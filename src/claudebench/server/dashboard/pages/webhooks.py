"""The page `/webhooks`: where events are sent, and whether they arrive."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from claudebench.core.domains.events import events as event_commands
from claudebench.core.domains.events.model import EventLag
from claudebench.core.domains.webhooks import webhooks as webhook_commands
from claudebench.core.domains.webhooks.model import ListWebhooks
from claudebench.server.dashboard.page import PageContent

if TYPE_CHECKING:
    from claudebench.server.dashboard.page import PageRequest


async def read_webhooks(page: PageRequest) -> PageContent:
    """Return the page `/webhooks`. It shows only the host of a URL, because the rest can be a secret."""
    listed, lags = await asyncio.gather(
        page.read_each(webhook_commands.list_, ListWebhooks()), page.read_each(event_commands.lag, EventLag())
    )
    groups = {(name, lag.group): lag for name, reply in lags.items() for lag in reply.groups}
    rows = [
        (name, webhook, urlsplit(webhook.url).hostname, groups.get((name, f"webhook.{webhook.id}")))
        for name in sorted(listed)
        for webhook in listed[name].webhooks
    ]
    return PageContent("webhooks.html", "Webhooks", {"rows": rows})
