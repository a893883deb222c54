"""The `audit` domain. The server creates the `AuditWriter` together with the SQL record."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.domains.audit import audit, writer
from claudebench.core.patterns.label import Pattern

DOMAIN = Domain(name="audit", pattern=Pattern.CENTRALIZED, modules=(audit, writer))
