"""The parts of the halts domain."""

from __future__ import annotations

from claudebench.agents.domains.halts import halts
from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern

DOMAIN = Domain(name="halts", pattern=Pattern.CENTRALIZED, modules=(halts,))
