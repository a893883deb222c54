"""The one back-off: its limits, its jitter, and what resets it."""

from __future__ import annotations

import pytest

from claudebench.base.retry import ExponentialBackoff, doubled_s, format_wait


def test_the_limit_doubles_up_to_the_most() -> None:
    """Each failure doubles the longest possible delay, up to the bound."""
    backoff = ExponentialBackoff(0.1, 0.5, draw=lambda: 1.0)
    assert [backoff.next_s() for _ in range(5)] == pytest.approx([0.1, 0.2, 0.4, 0.5, 0.5])


def test_a_delay_lies_anywhere_below_the_limit() -> None:
    """Full jitter: a delay is anything between 0 and its maximum."""
    drawn = iter((0.0, 0.5, 0.25))
    backoff = ExponentialBackoff(1.0, 60.0, draw=lambda: next(drawn))
    assert [backoff.next_s() for _ in range(3)] == [0.0, 1.0, 1.0]


def test_a_success_begins_again() -> None:
    """After a reset the first delay is short again."""
    backoff = ExponentialBackoff(1.0, 60.0, draw=lambda: 1.0)
    assert [backoff.next_s(), backoff.next_s()] == [1.0, 2.0]
    backoff.reset()
    assert backoff.next_s() == 1.0


def test_a_loop_may_fail_for_ever() -> None:
    """Ten thousand failures still return the longest delay."""
    assert doubled_s(0.1, 30.0, 10_000) == 30.0


def test_a_wait_is_shown_in_a_readable_unit() -> None:
    """Short times are exact, and long ones are rounded up."""
    shown = [format_wait(wait_s) for wait_s in (0, 0.0951, 1.5, 28.452, 300, 86_400)]
    assert shown == ["1 ms", "96 ms", "1500 ms", "29 s", "5 min", "24 h"]
