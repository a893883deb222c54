"""Rows of `benchmarks/fleet/failovers.py`: two servers under load, while Sentinel replaces the primary."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from benchmarks.fleet.failovers import ROWS, run_row

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.fleet


async def test_what_a_replica_missed_is_reported_as_lost(tmp_path: Path) -> None:
    """Without confirmation a failover loses changes, but each of them is reported, and no number is issued twice."""
    result = await run_row(ROWS["cut"], tmp_path)

    assert result.reported == result.lost > 0
    assert not result.twice


async def test_nothing_is_lost_if_all_replicas_confirm(tmp_path: Path) -> None:
    """The same failover loses no acknowledged change with `--confirm-replicas` for all replicas."""
    result = await run_row(ROWS["confirm-2-cut"], tmp_path)

    assert result.lost == 0
    assert not result.twice
