"""Tokens and dollars as text."""

from __future__ import annotations

from claudebench.base.amounts import format_cost, format_number, format_tokens


def test_counts_have_at_most_three_digits() -> None:
    """A count is rounded to its unit, also just below the next one."""
    counts = (0, 999, 1000, 12_340, 99_990, 120_400, 999_600, 4_120_000, 2_500_000_000)
    assert ", ".join(map(format_number, counts)) == "0, 999, 1 k, 12.3 k, 100 k, 120 k, 1 M, 4.1 M, 2.5 G"
    assert format_tokens(4_120_000) == "4.1 M tokens"


def test_small_and_unknown_costs_are_not_zero() -> None:
    """Only a cost of nothing is shown as $0.00."""
    costs = [format_cost(each) for each in (1206.2, 0.001, 0, None)]
    assert costs == ["about $1,206.20", "under $0.01", "about $0.00", "cost unknown"]
