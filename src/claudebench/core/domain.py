"""The declaration of a domain: its commands, scripts, events and background loops. `CORE` declares the core's."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, TypeVar

from claudebench.core.cluster import consensus, halts, leadership, members, servers
from claudebench.core.cluster.consensus import ConsensusEngine
from claudebench.core.cluster.halts import Halts
from claudebench.core.cluster.leadership import LeaderElection, Leadership, StoreElection
from claudebench.core.cluster.members import Members
from claudebench.core.cluster.servers import Servers
from claudebench.core.delivery import dead_letters, pause
from claudebench.core.delivery.dead_letters import DeadLetters
from claudebench.core.delivery.pause import DeliveryPause
from claudebench.core.feed.tailer import Tailer
from claudebench.core.log import cursors, event, retention, stream
from claudebench.core.log.cursors import Cursors
from claudebench.core.log.retention import LogTrimmer
from claudebench.core.log.spool import Spool
from claudebench.core.log.stream import EventLog
from claudebench.core.patterns import state
from claudebench.core.patterns.label import Pattern
from claudebench.core.patterns.state import ComponentStore
from claudebench.core.patterns.switchover import Switchover
from claudebench.core.protection import ProtectionGaps
from claudebench.core.record import log_reader, recovery, store_identity
from claudebench.core.resilience import centralized, circuit_store, hybrid, store_decision
from claudebench.core.resilience.circuit_store import CircuitStore
from claudebench.core.resilience.resilience_service import ActiveWorkspace, ResilienceService
from claudebench.core.resilience.scope import ResilienceDependencies
from claudebench.core.rollback import losses, witness
from claudebench.core.rpc import openrpc, security_events
from claudebench.core.rpc.event_waits import EventWaits
from claudebench.core.rpc.loop_detection import LoopDetector
from claudebench.core.store import lease, lookup, schema_version, workspaces
from claudebench.core.store.lease import RoleLeases
from claudebench.core.store.lookup import Lookup
from claudebench.core.store.pubsub import PubSub
from claudebench.core.store.workspaces import Workspaces
from claudebench.core.telemetry.tracing import Tracer

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence
    from types import ModuleType

    from claudebench.base.settings import Settings
    from claudebench.core.background import Loop
    from claudebench.core.log.event import Catalogue, EventType
    from claudebench.core.record.projection import Projection
    from claudebench.core.rpc.command import CommandSpec
    from claudebench.core.rpc.command_docs import CommandDocs
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.script import LuaScript

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Services:
    """The objects of a running server by type. A handler receives the ones that its annotations name.

    `blocking` is a second connection, for blocking reads. `process` identifies this server among a store's servers.
    `given_ms` injects time into a test store.
    """

    settings: Settings
    connection: Connection
    blocking: Connection
    catalogue: Catalogue
    process: str
    given_ms: Callable[[], str]
    by_type: dict[type, Any] = field(default_factory=dict)

    def add(self, *services: object) -> None:
        self.by_type.update({type(service): service for service in services})

    def __getitem__(self, type_: type[T]) -> T:
        service: T = self.by_type[type_]
        return service


@dataclass(frozen=True, kw_only=True)
class Domain:
    """The parts that a domain adds to a server. Each domain defines one as `DOMAIN` in its `domain.py`.

    Args:
        name: the name of the package.
        pattern: the default pattern of the commands.
        modules: its features. Each can define `COMMANDS` (the return values of `@handler`), `SCRIPTS`, `EVENTS` and
            `EXAMPLES` (the `CommandDocs` of each command, for the OpenRPC document).
        services: creates the objects that handlers receive.
        projection: creates the part of the SQL record that belongs to the domain.
        background: the background loops by name.

    Raises:
        TypeError: a command declares the default pattern, or another one without a reason.
    """

    name: str
    pattern: Pattern
    modules: Sequence[ModuleType] = ()
    services: Callable[[Services], Iterable[object]] = lambda _: ()
    projection: Callable[[Connection], Projection] | None = None
    background: Callable[[Services], Mapping[str, Loop]] = lambda _: {}

    def __post_init__(self) -> None:
        for command in self.commands:
            declared = command.declared_pattern
            if declared is self.pattern or bool(declared) != bool(command.pattern_reason):
                raise TypeError(
                    f"{command.name}: declare pattern= together with pattern_reason=, and only if it differs from "
                    f"{self.pattern.value}, the pattern of the domain {self.name}"
                )

    @cached_property
    def commands(self) -> list[CommandSpec]:
        return [replace(command, default_pattern=self.pattern) for command in self._collect("COMMANDS")]

    @property
    def scripts(self) -> list[LuaScript]:
        return self._collect("SCRIPTS")

    @property
    def events(self) -> list[EventType]:
        return self._collect("EVENTS")

    @property
    def examples(self) -> dict[str, CommandDocs]:
        return {name: docs for module in self.modules for name, docs in getattr(module, "EXAMPLES", {}).items()}

    def _collect(self, name: str) -> list[Any]:
        """Concatenate the sequences called `name`, such as `COMMANDS`, of all the domain's modules."""
        return [declaration for module in self.modules for declaration in getattr(module, name, ())]


def _add_consensus(server: Services) -> LeaderElection:
    """Add the consensus services, backed by the store or by etcd, and return the matching leader election."""
    election = StoreElection(server.connection, server.given_ms)
    if not server.settings.uses_etcd:
        server.add(ConsensusEngine(server.connection, server.process))
        return election
    from claudebench.core.etcd import client, documents  # noqa: PLC0415 - few servers need it
    from claudebench.core.etcd.election import EtcdElection  # noqa: PLC0415

    etcd = client.Etcd(server.settings.consensus or "")
    server.add(ConsensusEngine(server.connection, server.process, etcd.reserve, lambda: etcd.problem))
    server.add(documents.Documents(etcd, server.connection, server.given_ms))
    return EtcdElection(server[documents.Documents], election)


def _services(server: Services) -> Iterable[object]:
    """Create the core's services. The consensus services are added to `server` directly; the others are returned."""
    connection = server.connection
    given_ms = server.given_ms
    timeouts = server.settings.timeouts
    log = EventLog(connection, server.catalogue)
    workspace_names = Workspaces(connection, server.settings.workspace)
    components = ComponentStore(connection, given_ms)
    leases = RoleLeases(connection, given_ms)
    pubsub = PubSub(connection.address)
    switchover = Switchover(components, leases, server.process)
    start_workspace = partial(
        ActiveWorkspace.start,
        dependencies=ResilienceDependencies(connection, pubsub, server.process, given_ms, timeouts),
        components=components,
        resume_switchover=switchover.resume,
    )
    tailer = Tailer(log, server.blocking)
    election = _add_consensus(server)
    running_servers = Servers(connection, pubsub, server.process)
    agent_halts = Halts(connection, running_servers, log, given_ms, timeouts)
    return (
        workspace_names,
        Lookup(connection, given_ms),
        log,
        tailer,
        EventWaits(tailer),
        Spool(log, tracer=server[Tracer]),
        pubsub,
        Cursors(connection, given_ms),
        DeadLetters(connection, given_ms),
        DeliveryPause(connection, given_ms),
        components,
        leases,
        Leadership(election, server.process),
        running_servers,
        agent_halts,
        Members(connection, running_servers, agent_halts),
        switchover,
        CircuitStore(connection, given_ms),
        ResilienceService(connection.was_silent, server.settings.limits == "on", start_workspace, timeouts),
        LoopDetector(is_enabled=server.settings.limits == "on"),
        ProtectionGaps(),
        LogTrimmer(connection, workspace_names, server.settings.retain_days, given_ms),
    )


def _background(server: Services) -> Mapping[str, Loop]:
    """Return the core's background loops by name."""
    return {
        "tailer": server[Tailer].run,
        "pubsub": server[PubSub].run,
        "servers": server[Servers].run,
        "halts": server[Halts].follow,
        "members": server[Members].follow,
        "leadership": server[Leadership].run,
        "spool": server[Spool].replay,
        "trimming": server[LogTrimmer].run,
        "resilience": server[ResilienceService].run,
    }


CORE = Domain(
    name="core",
    pattern=Pattern.CENTRALIZED,
    modules=(
        *(schema_version, workspaces, lease, lookup, event, stream, cursors, retention, leadership, servers, halts),
        *(state, store_identity, log_reader, recovery, dead_letters, pause, openrpc, security_events),
        *(circuit_store, centralized, hybrid, store_decision, consensus, losses, witness, members),
    ),
    services=_services,
    background=_background,
)
