"""The `record` domain. The SQL record itself is in `core/record`."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.domains.record import handlers

DOMAIN = Domain(name="record", pattern=Pattern.CENTRALIZED, modules=(handlers,))
