"""Sets the fallback polls of a server to an hour. `PYTEST_PLANTED` makes a server load this module."""

from __future__ import annotations

import os
from typing import Any

import pytest

from claudebench.agents.domains.sessions import liveness
from claudebench.core.cluster import halts
from claudebench.core.domains.tasks import waiting_claims
from claudebench.core.domains.tasks.waiting_claims import WaitingClaims

HOUR_S = 3_600.0


def plant() -> None:
    """Change the intervals.

    Raises:
        AttributeError: an interval has another name now.
    """
    patch = pytest.MonkeyPatch()
    patch.setattr(halts, "READ_EVERY_S", HOUR_S)
    patch.setattr(liveness, "CHECK_EVERY_S", HOUR_S)
    if hasattr(os, "pidfd_open"):  # other systems do not report the end of a process
        patch.setattr(liveness, "POLL_EVERY_S", HOUR_S)
    patch.setattr(waiting_claims, "CHECK_EVERY_S", HOUR_S)
    claim = WaitingClaims.claim

    def claim_for_an_hour(*arguments: Any) -> Any:  # a claim tries once more when its `waitMs` is over
        return claim(*arguments[:-1], wait_s=HOUR_S)  # type: ignore[misc]

    patch.setattr(WaitingClaims, "claim", claim_for_an_hour)
