"""The parts of the members domain."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.domains.members import members, task_tokens
from claudebench.core.patterns.label import Pattern

DOMAIN = Domain(name="members", pattern=Pattern.CENTRALIZED, modules=(members, task_tokens))
