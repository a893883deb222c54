"""The `events` domain. The event log itself is in `core/log`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.core.cluster.servers import Servers
from claudebench.core.domain import Domain
from claudebench.core.domains.events import consumer_groups, events, wait
from claudebench.core.feed.tailer import Tailer
from claudebench.core.patterns.label import Pattern

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.core.domain import Services


def _services(server: Services) -> Iterable[object]:
    """Create `EventReaders`, and let it reply when another server waits for this one to reach a log position."""
    readers = wait.EventReaders(server.connection, server[Tailer], server[Servers])
    server[Servers].handle(wait.TOPIC, readers.confirm)
    return (readers,)


DOMAIN = Domain(name="events", pattern=Pattern.CENTRALIZED, modules=(events, consumer_groups, wait), services=_services)
