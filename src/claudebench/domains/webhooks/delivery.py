"""Delivers events to webhooks. Each enabled webhook is a subscription of every server process."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.core.delivery.subscription import RetryLater, RetryPolicy, Subscription, SubscriptionStats
from claudebench.core.store.origin import Origin
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.domains.webhooks.model import NOTICE
from claudebench.domains.webhooks.sender import SEND_TIMEOUT_S, WebhookMessage
from claudebench.domains.webhooks.webhooks import WebhookSnapshot
from claudebench.errors import ClaudeBenchError
from claudebench.identity import OWN_AGENT
from claudebench.machine.workspace import without_hash

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.delivery.subscription import Delivery
    from claudebench.core.log.event import Event
    from claudebench.core.store.workspaces import Workspaces
    from claudebench.domains.webhooks.model import Need, StoredWebhook
    from claudebench.domains.webhooks.sender import WebhookSender
    from claudebench.domains.webhooks.webhooks import WebhookStore

BACKOFF = RetryPolicy(1.0, 300.0)
REQUESTS_MAX = 4  # at the same time, per webhook and process
RETRY_AFTER_MAX_S = 300.0
REFRESH_INTERVAL_S = 0.5
NOTICES_EVERY_S = 2.0
NAMED_MAX = 5  # questions in a notice
REFRESHES_PER_S = 256  # with many workspaces, each is refreshed less often
NAMED_ONLY = frozenset({"task.output", "task.progressed"})  # frequent events, which `task.*` and `*` leave out
GONE = 410
TOO_MANY_REQUESTS = 429
SERVICE_UNAVAILABLE = 503
_EMPTY = WebhookSnapshot("", {})
_log_disabled = ThrottledLog.to_log("warning")


class WebhookRejected(RetryLater):
    """The receiver returned an error status."""


@dataclass(slots=True)
class WebhookSubscriptions:
    """The subscriptions of this process; `stats` is the sum of all webhooks."""

    store: WebhookStore
    sender: WebhookSender
    workspaces: Workspaces
    stats: SubscriptionStats = field(default_factory=SubscriptionStats)
    _snapshots: dict[str, WebhookSnapshot] = field(default_factory=dict)
    _refresh_at_s: dict[str, float] = field(default_factory=dict)
    _subscriptions: dict[str, dict[str, Subscription]] = field(default_factory=dict)  # by workspace and webhook id
    _covered_ms: dict[str, int] = field(default_factory=dict)  # by nonce of the webhook; the store can be ahead

    async def subscriptions(self, workspace: str) -> list[Subscription]:
        """Return one subscription for each enabled webhook.

        Raises:
            ClaudeBenchError: the store is unavailable.
        """
        now_s = monotonic()
        if now_s >= self._refresh_at_s.get(workspace, 0.0):
            interval_s = max(REFRESH_INTERVAL_S, len(self._refresh_at_s) / REFRESHES_PER_S)
            self._refresh_at_s[workspace] = now_s + interval_s
            await self._refresh(workspace)
        return list(self._subscriptions.get(workspace, {}).values())

    async def create_notices(self, given_ms: Callable[[], str]) -> None:
        """Append the notices that are due about any workspace, each to the log of its webhook. Every server does."""
        known = ((name, each) for name, snapshot in self._snapshots.items() for each in snapshot.webhooks.values())
        webhooks = [(name, each) for name, each in known if each.doc.format and each.is_enabled]
        needs = await self._read_needs() if webhooks else []
        for workspace, webhook in webhooks:
            covered_ms = self._covered_ms.get(webhook.doc.nonce, 0)
            origin = Origin(workspace, given_ms=given_ms())
            if times_ms := [each.since_ms for each in needs if each.since_ms > covered_ms and each.is_for(webhook.doc)]:
                self.store.connection.idle.wake()  # they become due without a write
                self._covered_ms[webhook.doc.nonce] = await self.store.create_notice(origin, webhook.id, times_ms)

    async def _read_needs(self) -> list[Need]:
        names = await self.workspaces.recently_changed(OWN_AGENT)
        return sorted(chain(*await asyncio.gather(*map(self.store.list_needs, names))))

    async def _describe_notice(self, webhook: StoredWebhook, event: Event) -> str:
        """Return a line for each question of a notice that still waits. None contains text of an agent."""
        after_ms = event.data["afterMs"]
        until_ms = event.data["untilMs"]
        lines = [
            f"{each.instance_id or 'A program'} in {without_hash(each.workspace)} waits for your answer ({each.id})."
            for each in await self._read_needs()
            if after_ms < each.since_ms <= until_ms and each.is_for(webhook.doc)
        ]
        more = f"\nAnd {len(lines) - NAMED_MAX} more." if lines[NAMED_MAX:] else ""
        return "\n".join(lines[:NAMED_MAX]) + more

    async def _refresh(self, workspace: str) -> None:
        snapshot = await self.store.list_if_changed(workspace, self._snapshots.get(workspace, _EMPTY).version)
        if snapshot is None:
            return
        self._snapshots[workspace] = snapshot
        former = self._subscriptions.get(workspace, {})
        self._subscriptions[workspace] = {
            webhook.id: former.get(webhook.id) or self._subscription(webhook)
            for webhook in snapshot.webhooks.values()
            if webhook.is_enabled
        }

    def _subscription(self, webhook: StoredWebhook) -> Subscription:
        return Subscription(
            webhook.group,
            tuple(webhook.doc.events),
            partial(self._deliver, webhook.id, NAMED_ONLY.difference(webhook.doc.events)),
            retries=webhook.doc.retries,
            backoff=BACKOFF,
            timeout_s=SEND_TIMEOUT_S + 5.0,
            registers=False,
            stats=self.stats,
            slots=asyncio.Semaphore(REQUESTS_MAX),
        )

    async def _deliver(self, id_: str, ignored: frozenset[str], event: Event, delivery: Delivery) -> None:
        if event.type in ignored or (event.type == NOTICE and event.subject != id_):
            return
        with suppress(ClaudeBenchError):  # without the store, use the last known secrets and URL
            await self._refresh(delivery.workspace)
        webhook = self._snapshots.get(delivery.workspace, _EMPTY).webhooks.get(id_)
        if webhook is None or not webhook.is_enabled:
            return
        if not webhook.doc.format:
            message = WebhookMessage.from_event(webhook, event, delivery.workspace)
        elif text := await self._describe_notice(webhook, event):
            message = WebhookMessage.notice(webhook, event.id, text, self.sender.dashboard_url())
        else:
            return
        response = await self.sender.send(webhook, message)
        if response.status == GONE:
            if await self.store.disable(delivery.origin, id_, f"the receiver returned {GONE} Gone"):
                _log_disabled("a webhook was disabled, because its receiver returned 410 Gone", webhook=id_)
        elif not response.is_success:
            is_busy = response.status in {TOO_MANY_REQUESTS, SERVICE_UNAVAILABLE}
            delay_s = response.retry_after_s(RETRY_AFTER_MAX_S) if is_busy else 0.0
            raise WebhookRejected(self.sender.describe_rejection(webhook, response), delay_s)
