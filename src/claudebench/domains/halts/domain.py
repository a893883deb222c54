"""The parts of the halts domain."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.domains.halts import halts

DOMAIN = Domain(name="halts", pattern=Pattern.CENTRALIZED, modules=(halts,))
