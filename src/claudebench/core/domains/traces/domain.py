"""The parts of the trace domain."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.core.cluster.servers import Servers
from claudebench.core.domain import Domain
from claudebench.core.domains.traces import traces
from claudebench.core.domains.traces.traces import LIST, READ, TraceMemory, TraceReader
from claudebench.core.log.stream import EventLog
from claudebench.core.patterns.label import Pattern
from claudebench.core.store.workspaces import Workspaces
from claudebench.core.telemetry.tracing import Tracer

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.core.domain import Services


def _services(server: Services) -> Iterable[object]:
    """Create the trace reader, and answer the servers' requests for the traces in this server's memory."""
    servers = server[Servers]
    memory = TraceMemory(server[Tracer], servers.name)
    servers.handle(READ, memory.read)
    servers.handle(LIST, memory.list)
    return (TraceReader(servers, server[EventLog], server[Workspaces]),)


DOMAIN = Domain(name="traces", pattern=Pattern.CENTRALIZED, modules=(traces,), services=_services)
