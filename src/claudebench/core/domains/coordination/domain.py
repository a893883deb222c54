"""The parts of the coordination domain."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from claudebench.core.background import every
from claudebench.core.cluster.consensus import ConsensusEngine
from claudebench.core.cluster.members import Members
from claudebench.core.domain import Domain
from claudebench.core.domains.coordination import batch_runner, batches, locks, state, votes
from claudebench.core.domains.coordination.batch_runner import BatchRunner, BatchStore
from claudebench.core.patterns.label import Pattern
from claudebench.core.rpc.dispatcher import Dispatcher
from claudebench.core.telemetry.tracing import Tracer

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from claudebench.core.background import Loop
    from claudebench.core.domain import Services


def _services(server: Services) -> Iterable[object]:
    """Create the domain's services. Locks, votes and shared state use etcd if configured, and else the store."""
    lock_table: locks.LockTable = locks.StoreLocks(server.connection)
    vote_box: votes.VoteTable = votes.StoreVotes(server.connection)
    shared_state: state.SharedState = state.StoreState(server.connection)
    if server.settings.uses_etcd:
        from claudebench.core.domains.coordination.etcd_locks import EtcdLocks  # noqa: PLC0415
        from claudebench.core.domains.coordination.etcd_state import EtcdState  # noqa: PLC0415
        from claudebench.core.domains.coordination.etcd_votes import EtcdVotes  # noqa: PLC0415
        from claudebench.core.etcd.documents import Documents  # noqa: PLC0415 - few servers need it

        documents = server[Documents]
        lock_table = EtcdLocks(documents)
        vote_box = EtcdVotes(documents)
        shared_state = EtcdState(documents)
    # Handlers name the interfaces, so that another implementation needs no change in them.
    server.by_type.update({locks.LockTable: lock_table, votes.VoteTable: vote_box, state.SharedState: shared_state})
    batch_store = BatchStore(server.connection)
    runner = BatchRunner(batch_store, server.process, server.given_ms, server[Tracer], server[Members])
    return locks.LockQueues(), batch_store, runner


def _background(server: Services) -> Mapping[str, Loop]:
    """Give the batch runner its dispatcher, and return the domain's background loops by name."""
    server[BatchRunner].dispatcher = server[Dispatcher]  # which needs all services, so it is created after them
    loops: dict[str, Loop] = {"batches": server[BatchRunner].run}
    if server.settings.uses_etcd:
        from claudebench.core.domains.coordination.etcd_votes import SWEEP_EVERY_S, EtcdVotes  # noqa: PLC0415
        from claudebench.core.etcd.documents import Documents  # noqa: PLC0415 - few servers need it

        loops["votes"] = partial(every, SWEEP_EVERY_S, EtcdVotes(server[Documents]).sweep)
        loops["etcd"] = partial(server[Documents].relay, server[ConsensusEngine].check)
    return loops


DOMAIN = Domain(
    name="coordination",
    pattern=Pattern.HYBRID,
    modules=(locks, votes, state, batches, batch_runner),
    services=_services,
    background=_background,
)
