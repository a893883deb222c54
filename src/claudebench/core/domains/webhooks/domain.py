"""The parts of the webhooks domain."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from claudebench.base.secrets.redaction import masked
from claudebench.core.background import every
from claudebench.core.cluster.members import Members
from claudebench.core.domain import Domain
from claudebench.core.domains.webhooks import webhooks
from claudebench.core.domains.webhooks.allowed_hosts import AllowedHosts
from claudebench.core.domains.webhooks.delivery import NOTICES_EVERY_S, WebhookSubscriptions
from claudebench.core.domains.webhooks.sender import WebhookSender
from claudebench.core.domains.webhooks.webhooks import WebhookStore
from claudebench.core.patterns.label import Pattern
from claudebench.core.store.workspaces import Workspaces

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from claudebench.core.background import Loop
    from claudebench.core.domain import Services


def _dashboard_url(server: Services) -> str:
    settings = server.settings
    host = f"[{settings.host}]" if ":" in settings.host else settings.host
    return settings.advertise or server[Members].public_url or f"http://{host}:{settings.port}"


def _services(server: Services) -> Iterable[object]:
    store = WebhookStore(server.connection)
    allowed = AllowedHosts.parse(server.settings.webhook_allowed_hosts)
    sender = WebhookSender(allowed, masked, dashboard_url=lambda: _dashboard_url(server))
    return store, sender, WebhookSubscriptions(store, sender, server[Workspaces])


def _background(server: Services) -> Mapping[str, Loop]:
    step = partial(server[WebhookSubscriptions].create_notices, server.given_ms)
    return {"webhook notices": partial(every, NOTICES_EVERY_S, step, server.connection.idle.sleep)}


DOMAIN = Domain(
    name="webhooks", pattern=Pattern.CENTRALIZED, modules=(webhooks,), services=_services, background=_background
)
