"""The process of the snapshots ends with the loop that runs it."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING
from unittest.mock import AsyncMock

import psutil

from claudebench.agents.undo.model import UndoLimits
from claudebench.agents.undo.snapshots import Snapshots

if TYPE_CHECKING:
    from pathlib import Path


async def test_no_process_is_left(tmp_path: Path) -> None:
    """When `run` has ended, so has its process."""
    snapshots = Snapshots(tmp_path / "undo", UndoLimits(7, 2**30), AsyncMock(), is_on=True)
    running = asyncio.create_task(snapshots.run())
    await asyncio.sleep(0)
    await snapshots.request("list_protection")
    pid = snapshots.pid

    running.cancel()
    await asyncio.wait((running,))

    assert not psutil.pid_exists(pid)
