"""The parts of the usage domain."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.agents.domains.usage import budgets, store, usage
from claudebench.agents.domains.usage.counter import UsageCounter
from claudebench.agents.domains.usage.prices import Prices
from claudebench.agents.domains.usage.uncounted import UncountedAgents
from claudebench.core.cluster.halts import Halts
from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.core.protection import ProtectionGaps
from claudebench.core.rpc.context import Caller, Context
from claudebench.core.rpc.dispatcher import Dispatcher

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.client.generated.types import SessionInfo
    from claudebench.core.domain import Services


def _services(server: Services) -> Iterable[object]:
    async def list_sessions(workspace: str) -> list[SessionInfo]:
        reply = await Context(server[Dispatcher], Caller(workspace)).commands.session.list()
        return reply.sessions

    uncounted = UncountedAgents(server[Halts], list_sessions)
    server[ProtectionGaps].add_source(uncounted.find)
    counter = UsageCounter(
        lambda: server[Dispatcher],  # it is created later
        uncounted,
        server.settings.timeouts,
    )
    return store.UsageStore(server.connection, server.given_ms), counter, uncounted, Prices(server.settings.prices)


DOMAIN = Domain(
    name="usage",
    pattern=Pattern.CENTRALIZED,
    modules=(store, usage, budgets),
    services=_services,
    background=lambda server: {"usage": server[UsageCounter].run},
)
