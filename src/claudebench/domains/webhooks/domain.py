"""The parts of the webhooks domain."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.domains.webhooks import webhooks
from claudebench.domains.webhooks.allowed_hosts import AllowedHosts
from claudebench.domains.webhooks.delivery import WebhookSubscriptions
from claudebench.domains.webhooks.sender import WebhookSender
from claudebench.domains.webhooks.webhooks import WebhookStore
from claudebench.guard.secrets.redaction import masked

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.core.domain import Services


def _services(server: Services) -> Iterable[object]:
    store, sender = (
        WebhookStore(server.connection),
        WebhookSender(AllowedHosts.parse(server.settings.webhook_allowed_hosts), masked),
    )
    return store, sender, WebhookSubscriptions(store, sender)


DOMAIN = Domain(name="webhooks", pattern=Pattern.CENTRALIZED, modules=(webhooks,), services=_services)
