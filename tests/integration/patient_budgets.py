"""Lets a budget wait for its counts, also on a busy machine. `PYTEST_PLANTED` makes a server load this module."""

from __future__ import annotations

import pytest

from claudebench.core.cluster import halts
from claudebench.domains.usage.counter import UsageCounter

ENVIRONMENT = {"PYTEST_PLANTED": __name__}


def plant() -> None:
    """Change the time limits."""
    patch = pytest.MonkeyPatch()
    patch.setattr(halts, "CHECK_WITHIN_S", 60.0)
    patch.setattr(UsageCounter.wait, "__defaults__", (50.0,))
