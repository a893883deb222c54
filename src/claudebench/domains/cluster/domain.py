"""The parts of the cluster domain."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.core.cluster.servers import Servers
from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.core.rpc.dispatcher import Dispatcher
from claudebench.core.rpc.event_waits import EventWaits
from claudebench.core.telemetry.tracing import Tracer
from claudebench.domains.cluster import (
    batch_store,
    batches,
    gossip,
    leader,
    locks,
    quorum,
    stalled_queues,
    state,
    state_store,
)
from claudebench.domains.cluster.batch_runner import BatchRunner
from claudebench.domains.cluster.batch_store import BatchStore
from claudebench.domains.cluster.gossip import GossipStore
from claudebench.domains.cluster.probes import ServerProbes
from claudebench.domains.cluster.quorum import Ballots, StoreBallots
from claudebench.domains.cluster.stalled_queues import StalledQueues
from claudebench.domains.cluster.state import SharedKeys
from claudebench.domains.cluster.state_store import StoreState

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from claudebench.core.background import Loop
    from claudebench.core.domain import Services


def _services(server: Services) -> Iterable[object]:
    connection, waits = server.connection, server[EventWaits]
    batch_table, gossip_store = BatchStore(connection), GossipStore(connection, server.settings.workspace)
    return (
        locks.Locks(locks.StoreLocks(connection), waits),
        Ballots(StoreBallots(connection), waits),
        SharedKeys(StoreState(connection), waits),
        batch_table,
        BatchRunner(batch_table, server.process, server.given_ms, server[Tracer]),
        gossip_store,
        ServerProbes(server[Servers], gossip_store, server.given_ms),
        StalledQueues(connection, server.given_ms),
    )


def _background(server: Services) -> Mapping[str, Loop]:
    server[BatchRunner].dispatcher = server[Dispatcher]  # which needs all services, so it is created after them
    return {"batches": server[BatchRunner].run, "probes": server[ServerProbes].run}


DOMAIN = Domain(
    name="cluster",
    pattern=Pattern.HYBRID,
    modules=(leader, locks, quorum, state, batches, gossip, batch_store, stalled_queues, state_store),
    services=_services,
    background=_background,
)
