"""Delivery of events to the subscribers of apps and to webhooks."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.base.secrets.redaction import masked
from claudebench.core.cluster.leadership import Leadership
from claudebench.core.delivery.bus import BusDependencies
from claudebench.core.delivery.dead_letters import DeadLetters
from claudebench.core.delivery.pause import DeliveryPause
from claudebench.core.delivery.subscriber_service import SubscriberService
from claudebench.core.domains.apps.loader import LoadedApps
from claudebench.core.domains.webhooks.delivery import WebhookSubscriptions
from claudebench.core.feed.tailer import Tailer
from claudebench.core.log.cursors import Cursors
from claudebench.core.log.stream import EventLog
from claudebench.core.patterns.state import ComponentStore
from claudebench.core.patterns.switchover import Switchover
from claudebench.core.store.pubsub import PubSub
from claudebench.core.store.workspaces import Rotation, Workspaces
from claudebench.core.telemetry.tracing import Tracer

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.domain import Services
    from claudebench.core.rpc.context import CommandRunner


def make_subscribers(server: Services, runner: Callable[[], CommandRunner]) -> SubscriberService:
    """Return the service that runs all subscriptions. `runner` executes the commands of subscribers.

    Raises:
        SettingsError: a subscriber uses a reserved group name or an unknown event type.
    """
    subscribers = server[LoadedApps].subscribers
    for subscriber in subscribers:
        subscriber.check(server.catalogue)
    dependencies = BusDependencies(
        server[EventLog],
        server[Cursors],
        server[DeadLetters],
        server[Leadership],
        server[Tailer],
        server[PubSub],
        server.process,
        masked,
        tracer=server[Tracer],
        read_pause=server[DeliveryPause].refresh,
    )
    return SubscriberService(
        [subscriber.create_subscription(server.by_type, runner) for subscriber in subscribers],
        dependencies,
        server[ComponentStore],
        Rotation(server[Workspaces]),
        server[Switchover].resume,
        server[WebhookSubscriptions].subscriptions,
        server[DeliveryPause].is_paused,
    )
