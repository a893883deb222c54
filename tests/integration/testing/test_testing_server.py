"""The test server cleans up after faults that a test causes."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from claudebench.testing import serve

if TYPE_CHECKING:
    from pathlib import Path


async def test_server_stops_while_its_store_restarts(tmp_path: Path) -> None:
    """The server stops with its block even while its store has no process."""
    async with serve(tmp_path / "data") as server:
        lock = server.data_dir / "lock"
        state = json.loads(lock.read_text())
        lock.write_text(json.dumps({**state, "store": {**state["store"], "pid": None}}))

    assert server.process.returncode == 0
