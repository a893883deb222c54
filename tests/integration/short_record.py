"""Lets the log and the record of a server expire quickly. `PYTEST_PLANTED` makes a server load this module."""

from __future__ import annotations

import pytest

from claudebench.core.domains.audit import writer
from claudebench.core.log import retention as log_retention
from claudebench.core.record import retention

EVENTS_IN_LOG = 10


def plant() -> None:
    """Make a day of the record 1/10 s long, and the log and the batches short."""
    patch = pytest.MonkeyPatch()
    patch.setattr(retention, "CHECK_EVERY_S", 0.05)
    patch.setattr(retention, "DAY_MS", 100)
    patch.setattr(retention, "ROWS_PER_STEP", 7)
    patch.setattr(writer, "ROWS_PER_READ", 7)
    trim = log_retention.LogTrimmer.trim

    async def trim_to_few(trimmer: log_retention.LogTrimmer, workspace: str) -> int:
        trimmer.events_max = EVENTS_IN_LOG
        return await trim(trimmer, workspace)

    patch.setattr(log_retention.LogTrimmer, "trim", trim_to_few)
