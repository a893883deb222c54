"""The parts of the coordination domain."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.core.rpc.dispatcher import Dispatcher
from claudebench.core.rpc.event_waits import EventWaits
from claudebench.core.telemetry.tracing import Tracer
from claudebench.domains.coordination import batch_runner, batches, locks, state, votes
from claudebench.domains.coordination.batch_runner import BatchRunner, BatchStore
from claudebench.domains.coordination.state import SharedKeys, StoreState
from claudebench.domains.coordination.votes import Ballots, StoreBallots

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from claudebench.core.background import Loop
    from claudebench.core.domain import Services


def _services(server: Services) -> Iterable[object]:
    connection, waits = server.connection, server[EventWaits]
    batch_table = BatchStore(connection)
    return (
        locks.Locks(locks.StoreLocks(connection), waits),
        Ballots(StoreBallots(connection), waits),
        SharedKeys(StoreState(connection), waits),
        batch_table,
        BatchRunner(batch_table, server.process, server.given_ms, server[Tracer]),
    )


def _background(server: Services) -> Mapping[str, Loop]:
    server[BatchRunner].dispatcher = server[Dispatcher]  # which needs all services, so it is created after them
    return {"batches": server[BatchRunner].run}


DOMAIN = Domain(
    name="coordination",
    pattern=Pattern.HYBRID,
    modules=(locks, votes, state, batches, batch_runner),
    services=_services,
    background=_background,
)
