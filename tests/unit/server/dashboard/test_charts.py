"""Charts as SVG."""

from __future__ import annotations

import re

import pytest

from claudebench.agents.domains.activity.model import ActivitySpan
from claudebench.server.dashboard.charts import bars, lane, sparkline


def label(chart: str) -> str:
    """Return what a screen reader reads."""
    (found,) = re.findall('aria-label="([^"]*)"', chart)
    return str(found)


@pytest.mark.parametrize(
    ("values", "trend"),
    [([1, 2, 8, 9], "rising"), ([9, 1, 0], "falling"), ([5, 6, 5], "steady"), ([0, 0], "none"), ([None], "unknown")],
)
def test_a_sparkline_describes_its_trend(values: list[float | None], trend: str) -> None:
    """The label of a sparkline says in a word how the values change."""
    assert label(sparkline(values, "Failed")) == f"Failed, {trend}"


def test_unknown_values_leave_a_gap() -> None:
    """Unknown values are not drawn as 0: each known part has its own line."""
    assert sparkline([1, 2, None, None, 3], "Failed").count('<path d="') == 2


def test_a_lane_describes_its_states() -> None:
    """The label of a lane has the time in each state, and spans are cut off at its ends."""
    spans = [ActivitySpan("working", 0, 240_000), ActivitySpan("asking", 240_000, 900_000)]
    chart = lane(spans, 60_000, 360_000, "claude-1")

    assert label(chart) == "claude-1: worked 3 min, waited for an answer 2 min"
    assert re.findall('x="(\\S+)" y="\\d+" width="(\\S+)"', chart) == [("0", "180"), ("180", "120")]


def test_a_silent_agent_has_a_silent_end() -> None:
    """The time since the last sign of a silent agent is drawn up to now."""
    assert label(lane([], 0, 600_000, "claude-1", silent_ms=360_000)) == "claude-1: silent 6 min"


def test_an_idle_agent_has_an_empty_end() -> None:
    """Nothing is drawn after the end of the last turn, although an agent may think for some time after a call."""
    worked = [ActivitySpan("working", 0, 600_000)]
    assert label(lane(worked, 0, 600_000, "claude-1", idle_ms=60_000)) == "claude-1: worked 9 min"


def test_labels_are_escaped() -> None:
    """A name that an agent chose cannot add markup."""
    for chart in (sparkline([1], "<script>"), lane([], 0, 1, '"><script>'), bars([1], [1], "<script>")):
        assert "<script" not in chart
