"""The parts of the instances domain."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.domains.instances import health, instances, projection
from claudebench.domains.instances.instances import InstanceStore
from claudebench.domains.instances.projection import InstanceProjection

DOMAIN = Domain(
    name="instances",
    pattern=Pattern.CENTRALIZED,
    modules=(instances, health, projection),
    services=lambda server: (InstanceStore(server.connection), health.HealthChecks(server.connection)),
    projection=InstanceProjection,
)
