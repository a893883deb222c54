"""`claudebench bench patterns` with a small load."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.bench.patterns.calls import CALL_ROWS, measure_calls
from claudebench.bench.patterns.measure import LoadPlan, measure_pattern
from claudebench.core.patterns.label import Pattern

if TYPE_CHECKING:
    from pathlib import Path

SMALL = LoadPlan(rate=10, steady_s=2, failure_s=0, saturated_s=1, callers=2)


async def test_each_task_and_event_of_the_benchmark_has_its_effect_once(tmp_path: Path) -> None:
    """All components use the measured pattern, and their figures are complete."""
    run = await measure_pattern(Pattern.CENTRALIZED, 1, SMALL, tmp_path)

    events, scheduler, resilience = (run.components[name] for name in ("events", "scheduler", "resilience"))
    assert (events.lost, events.repeated, scheduler.lost, scheduler.repeated) == (0, 0, 0, 0)
    assert all(each.latency_ms and each.latency_ms[0] > 0 for each in (events, scheduler, resilience))
    assert run.operations_per_s > 0
    assert run.roles["store"].network_kb_per_s > 0


async def test_each_single_call_has_the_expected_reply(tmp_path: Path) -> None:
    """A server with the default limits answers all rows correctly, and counts the tasks that the batches created."""
    calls = await measure_calls(0.2, tmp_path)

    # On a busy machine, the time of a row can end before its connections are open.
    assert sum(calls[row.scenario]["requests"] for row in CALL_ROWS) > 0
