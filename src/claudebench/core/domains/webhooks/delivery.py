"""Delivers events to webhooks. Each enabled webhook is a subscription of every server process.

A webhook with a `format` (ntfy or Slack) receives *notices* instead: short texts about questions that wait for a user.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.base.identity import OWN_AGENT
from claudebench.base.machine.workspace import without_hash
from claudebench.core.delivery.subscription import RetryLater, RetryPolicy, Subscription, SubscriptionStats
from claudebench.core.domains.webhooks.model import NOTICE
from claudebench.core.domains.webhooks.sender import SEND_TIMEOUT_S, WebhookMessage
from claudebench.core.domains.webhooks.webhooks import WebhookSnapshot
from claudebench.core.store.origin import Origin
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.delivery.subscription import Delivery
    from claudebench.core.domains.webhooks.model import StoredWebhook, WaitingQuestion
    from claudebench.core.domains.webhooks.sender import WebhookSender
    from claudebench.core.domains.webhooks.webhooks import WebhookStore
    from claudebench.core.log.event import Event
    from claudebench.core.store.workspaces import Workspaces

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
_EMPTY = WebhookSnapshot(version="", webhooks={})
_log_disabled = ThrottledLog.to_log("warning")


class WebhookRejected(RetryLater):
    """The receiver returned an error status."""


@dataclass(slots=True)
class WebhookSubscriptions:
    """The webhook subscriptions of this process. `stats` adds up the deliveries of all webhooks."""

    store: WebhookStore
    sender: WebhookSender
    workspaces: Workspaces
    stats: SubscriptionStats = field(default_factory=SubscriptionStats)
    _snapshots: dict[str, WebhookSnapshot] = field(default_factory=dict)  # each workspace's webhooks, as last read
    _refresh_at_s: dict[str, float] = field(default_factory=dict)  # by workspace: monotonic time of the next read
    _subscriptions: dict[str, dict[str, Subscription]] = field(default_factory=dict)  # by workspace and webhook id
    # The time of the newest question that a notice has covered, by the webhook's nonce. The store can be ahead.
    _covered_ms: dict[str, int] = field(default_factory=dict)

    async def subscriptions(self, workspace: str) -> list[Subscription]:
        """Return one subscription for each enabled webhook.

        They are cached, and reloaded at most every `REFRESH_INTERVAL_S`, less often if there are many workspaces.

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
        """Append a notice event for each ntfy or Slack webhook that has questions to report.

        The questions can be from any workspace. Every server runs this; the store prevents duplicate notices.
        """
        notice_webhooks = [
            (workspace, webhook)
            for workspace, snapshot in self._snapshots.items()
            for webhook in snapshot.webhooks.values()
            if webhook.doc.format and webhook.is_enabled
        ]
        if not notice_webhooks:
            return
        questions = await self._read_questions(given_ms())
        for workspace, webhook in notice_webhooks:
            covered_ms = self._covered_ms.get(webhook.doc.nonce, 0)
            origin = Origin(workspace, given_ms=given_ms())
            unreported = [question for question in questions if question.since_ms > covered_ms]
            times_ms = [question.since_ms for question in unreported if question.is_for(webhook.doc)]
            if times_ms:
                self.store.connection.idle.wake()  # questions become due without a write that would wake the server
                self._covered_ms[webhook.doc.nonce] = await self.store.create_notice(origin, webhook.id, times_ms)

    async def _read_questions(self, given_ms: str) -> list[WaitingQuestion]:
        """Return the open questions of recently changed workspaces, oldest first."""
        workspaces = await self.workspaces.recently_changed(OWN_AGENT)
        per_workspace = await asyncio.gather(*(self.store.list_needs(name, given_ms) for name in workspaces))
        return sorted(chain(*per_workspace))

    async def _describe_notice(self, webhook: StoredWebhook, event: Event) -> str:
        """Return a line for each of the notice's questions that is still open, without any text from an agent."""
        after_ms = event.data["afterMs"]
        until_ms = event.data["untilMs"]
        lines = []
        for question in await self._read_questions(str(until_ms)):  # a run's notice does not expire during retries
            if after_ms < question.since_ms <= until_ms and question.is_for(webhook.doc):
                asker = question.instance_id or "A program"
                waits = f"{asker} in {without_hash(question.workspace)} waits for your answer ({question.id})."
                lines.append(question.run_notice or waits)
        text = "\n".join(lines[:NAMED_MAX])
        if len(lines) > NAMED_MAX:
            text += f"\nAnd {len(lines) - NAMED_MAX} more."
        return text

    async def _refresh(self, workspace: str) -> None:
        """Reload a workspace's webhooks if they have changed. Those that stay enabled keep their subscriptions."""
        snapshot = await self.store.list_if_changed(workspace, self._snapshots.get(workspace, _EMPTY).version)
        if snapshot is None:
            return
        self._snapshots[workspace] = snapshot
        previous = self._subscriptions.get(workspace, {})
        self._subscriptions[workspace] = {
            webhook.id: previous.get(webhook.id) or self._subscription(webhook)
            for webhook in snapshot.webhooks.values()
            if webhook.is_enabled
        }

    def _subscription(self, webhook: StoredWebhook) -> Subscription:
        """Create the subscription that sends a webhook's events, with its retry and concurrency limits."""
        return Subscription(
            webhook.group,
            tuple(webhook.doc.events),
            partial(self._deliver, webhook.id, NAMED_ONLY.difference(webhook.doc.events)),
            retries=webhook.doc.retries,
            backoff=BACKOFF,
            timeout_s=SEND_TIMEOUT_S + 5.0,
            registers=False,  # the script that added the webhook has created its consumer group
            stats=self.stats,
            slots=asyncio.Semaphore(REQUESTS_MAX),
        )

    async def _deliver(self, id_: str, ignored: frozenset[str], event: Event, delivery: Delivery) -> None:
        """Send an event to the webhook `id_`. Status 410 disables the webhook; other failures raise, for a retry."""
        is_notice_for_other_webhook = event.type == NOTICE and event.subject != id_
        if event.type in ignored or is_notice_for_other_webhook:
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
            return  # all questions of the notice have been answered
        response = await self.sender.send(webhook, message)
        if response.status == GONE:
            if await self.store.disable(delivery.origin, id_, f"the receiver returned {GONE} Gone"):
                _log_disabled("a webhook was disabled, because its receiver returned 410 Gone", webhook=id_)
        elif not response.is_success:
            is_busy = response.status in {TOO_MANY_REQUESTS, SERVICE_UNAVAILABLE}
            delay_s = response.retry_after_s(RETRY_AFTER_MAX_S) if is_busy else 0.0
            raise WebhookRejected(self.sender.describe_rejection(webhook, response), delay_s)
