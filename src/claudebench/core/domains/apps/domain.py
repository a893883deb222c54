"""The apps domain: adds the stores of all apps to the server."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.domains.apps.loader import LoadedApps
from claudebench.core.patterns.label import Pattern

DOMAIN = Domain(
    name="apps",
    pattern=Pattern.CENTRALIZED,
    services=lambda server: server[LoadedApps].stores(server.connection).values(),
)
