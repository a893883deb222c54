"""The file with measurements of the three strategies, which the page of patterns shows."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest

from claudebench.server.dashboard.pages.patterns import round_up
from claudebench.server.dashboard.pattern_figures import FILE_NAME, load_figures

if TYPE_CHECKING:
    from pathlib import Path

RUN = {
    "measuredAt": "2026-03-01T09:00:00Z",
    "rate": 2000,
    "seconds": 60,
    "servers": 3,
    "serverKilledS": 20,
    "components": {"events": {"hybrid": {"latencyMs": [5, 12, 26], "perSecond": [1990, 2003], "lost": 0}}},
}


def test_a_figure_that_was_not_measured_is_unknown(tmp_path: Path) -> None:
    """It is not 0."""
    (tmp_path / FILE_NAME).write_text(json.dumps(RUN))

    figures = load_figures(tmp_path)

    assert figures
    found = figures.components["events"]["hybrid"]
    assert (found.latency_ms, found.lost, found.repeated) == ((5, 12, 26), 0, None)


@pytest.mark.parametrize("text", ["", "{", json.dumps(RUN | {"rate": -1})])
def test_an_invalid_file_counts_as_no_measurement(tmp_path: Path, text: str) -> None:
    """The page then states how to measure."""
    (tmp_path / FILE_NAME).write_text(text)

    assert load_figures(tmp_path) is None
    assert load_figures(tmp_path / "missing") is None


@pytest.mark.parametrize(("value", "end"), [(0, 1), (0.7, 0.8), (12, 12), (3400, 4000), (120, 120), (90_001, 100_000)])
def test_a_scale_ends_at_a_round_number(value: float, end: float) -> None:
    """All three strategies are drawn on it."""
    assert round_up(value) == pytest.approx(end)
