"""The parts of the fleet domain."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.core.cluster.servers import Servers
from claudebench.core.domain import Domain
from claudebench.core.domains.fleet import gossip, leader
from claudebench.core.domains.fleet.probes import ServerProbes
from claudebench.core.patterns.label import Pattern

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.core.domain import Services


def _services(server: Services) -> Iterable[object]:
    store = gossip.GossipStore(server.connection, server.settings.workspace)
    return store, ServerProbes(server[Servers], store, server.given_ms)


DOMAIN = Domain(
    name="fleet",
    pattern=Pattern.HYBRID,
    modules=(leader, gossip),
    services=_services,
    background=lambda server: {"probes": server[ServerProbes].run},
)
