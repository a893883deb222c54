"""Lets a server become idle early, and pause its loops for an hour. `PYTEST_PLANTED` makes it load this module."""

from __future__ import annotations

import pytest

from claudebench.core.resilience import resilience_service
from claudebench.core.store import idle, workspaces
from claudebench.domains.schedules import runner

HOUR_S = 3_600.0


def plant() -> None:
    """Change the intervals.

    Raises:
        AttributeError: an interval has another name now.
    """
    patch = pytest.MonkeyPatch()
    patch.setattr(resilience_service, "CHECK_EVERY_S", 0.2)
    patch.setattr(workspaces, "ACTIVE_S", 1.0)
    patch.setattr(idle, "IDLE_AFTER_S", 1.2)
    patch.setattr(idle.IdleState.sleep, "__defaults__", (HOUR_S,))
    patch.setattr(runner, "IDLE_PAUSE_S", HOUR_S)
