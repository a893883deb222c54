"""The parts of the instances domain."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.domains.instances import health, instances, projection
from claudebench.core.domains.instances.instances import InstanceStore
from claudebench.core.domains.instances.projection import InstanceProjection
from claudebench.core.patterns.label import Pattern

DOMAIN = Domain(
    name="instances",
    pattern=Pattern.CENTRALIZED,
    modules=(instances, health, projection),
    services=lambda server: (InstanceStore(server.connection), health.HealthChecks(server.connection)),
    projection=InstanceProjection,
)
