"""What the page of patterns says about a strategy while servers change over."""

from __future__ import annotations

import pytest

from claudebench.core.domains.system.model import ComponentStatus
from claudebench.server.dashboard.pages.patterns import read_column


@pytest.mark.parametrize(("phase", "strategy", "states"), [
    ("steady", "hybrid", ["", "", "In force"]),
    ("draining", "hybrid", ["Switching to it", "", ""]),
    ("verifying", "centralized", ["Switching to it", "", ""]),
    ("rolling_back", "centralized", ["", "", "Switching to it"]),
])  # fmt: skip
def test_a_switchover_names_the_strategy_that_comes(phase: str, strategy: str, states: list[str]) -> None:
    """No strategy is in force during a switchover. When it is rolled back, the former one comes."""
    status = ComponentStatus("events", strategy, 3, phase, [], target="centralized", former="hybrid")

    assert [read_column(at, "", {"shop": status}).state for at in range(3)] == states


def test_only_a_few_repositories_are_named() -> None:
    """A strategy that is in force in many of the repositories names two of them."""
    hybrid, other = (ComponentStatus("events", each, 0, "steady", []) for each in ("hybrid", "distributed"))
    statuses = {f"repo-{n}": hybrid for n in range(9)} | {"site": other}

    assert [read_column(at, "", statuses).state for at in (1, 2)] == [
        "In force in site",
        "In force in repo-0, repo-1 and 7 more",
    ]
