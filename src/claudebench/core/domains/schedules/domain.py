"""The parts of the schedules domain."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.core.cluster.leadership import Leadership
from claudebench.core.delivery.pause import DeliveryPause
from claudebench.core.domain import Domain
from claudebench.core.domains.schedules import schedules
from claudebench.core.domains.schedules.runner import ScheduleRunner
from claudebench.core.domains.schedules.schedules import ScheduleStore
from claudebench.core.patterns.label import Pattern
from claudebench.core.store.workspaces import Workspaces
from claudebench.core.telemetry.tracing import Tracer

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.core.domain import Services


def _services(server: Services) -> Iterable[object]:
    store = ScheduleStore(server.connection, priority_aging=server.settings.priority_aging)
    runner = ScheduleRunner(
        store,
        server[Leadership],
        server[DeliveryPause],
        server[Workspaces],
        server.given_ms,
        tracer=server[Tracer],
    )
    return store, runner


DOMAIN = Domain(
    name="schedules",
    pattern=Pattern.CENTRALIZED,
    modules=(schedules,),
    services=_services,
    background=lambda server: {"schedules": server[ScheduleRunner].run},
)
