"""Lets a server become idle early, and pause its loops for an hour. `PYTEST_PLANTED` makes it load this module."""

from __future__ import annotations

import pytest
from tests.support.timeouts import timeouts_env

from claudebench.core.store import idle, workspaces

ENVIRONMENT = {"PYTEST_PLANTED": __name__, **timeouts_env(unused_strategy_s=0.2, idle_pause_s=3600)}


def plant() -> None:
    """Change the intervals.

    Raises:
        AttributeError: an interval has another name now.
    """
    patch = pytest.MonkeyPatch()
    patch.setattr(workspaces, "ACTIVE_S", 1.0)
    patch.setattr(idle, "IDLE_AFTER_S", 1.2)
