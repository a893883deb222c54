"""The parts of the instances domain."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.domains.instances import events, examples, handlers, health, projection, store
from claudebench.domains.instances.projection import InstanceProjection
from claudebench.domains.instances.store import InstanceStore

DOMAIN = Domain(
    name="instances",
    pattern=Pattern.CENTRALIZED,
    modules=(handlers, health, events, examples, projection, store),
    services=lambda server: (InstanceStore(server.connection), health.HealthChecks(server.connection)),
    projection=InstanceProjection,
)
