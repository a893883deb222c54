"""Measures the operations of the 2025 assessment: single calls of the components of each pattern."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.bench.run import BenchFailed, BenchmarkRow, measure_load
from claudebench.core.patterns.label import Pattern
from claudebench.testing.server import serve

if TYPE_CHECKING:
    from pathlib import Path

REPORTS_AND_VOTES = BenchmarkRow("gossip reports and votes", "reports_and_votes", 48)
# Each connection has one request under way, so that more connections mean a longer wait for each call.
CALL_ROWS = {
    BenchmarkRow("tasks", "task_handlers", 12): Pattern.CENTRALIZED,
    REPORTS_AND_VOTES: Pattern.DISTRIBUTED,
    BenchmarkRow("the same, 10 calls in a request", "shared_reports_and_votes", 5): Pattern.DISTRIBUTED,
    BenchmarkRow("batches of 10 items and events", "items_and_events", 4): Pattern.HYBRID,
    BenchmarkRow("batches of 1 item and events", "item_and_event", 16): Pattern.HYBRID,
    BenchmarkRow("events alone", "events", 16): Pattern.HYBRID,
}


async def measure_calls(seconds: float, folder: Path) -> dict[str, dict[str, float]]:
    """Return the results of `measure_load` by scenario. Raises BenchFailed if a reply is wrong."""
    results = {}
    async with serve(folder) as server:
        for number, row in enumerate(CALL_ROWS):
            results[row.scenario], error = await measure_load(server, row, f"row-{number}", seconds)
            if error:
                raise BenchFailed(f"{row.name}: {error}")
    return results
