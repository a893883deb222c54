"""What `claudebench bench patterns` makes of a killed server."""

from __future__ import annotations

from unittest.mock import AsyncMock, Mock

import pytest

from claudebench.bench.patterns.measure import find_recovery_s, wait_for_effects
from claudebench.bench.patterns.subscribers import GROUPS
from claudebench.core.patterns.label import Pattern

STEADY = [number / 50 for number in range(1_000)]  # 50 a second for 20 s


@pytest.mark.parametrize(("pause_s", "recovery_s"), [(0, 0), (3, 3)])
def test_the_recovery_ends_when_the_former_rate_is_reached_again(pause_s: float, recovery_s: float) -> None:
    """The operations of the pause end together after it, as events do."""
    ended_s = [10 + pause_s if 10 <= each < 10 + pause_s else each for each in STEADY]

    assert find_recovery_s(ended_s, 10, 20) == pytest.approx(recovery_s, abs=0.2)


def test_a_load_that_never_recovers_has_not_recovered_at_its_end() -> None:
    """Half of the events are lost from the end of the server on."""
    ended_s = [each for number, each in enumerate(STEADY) if each < 10 or number % 2]

    assert find_recovery_s(ended_s, 10, 20) == pytest.approx(10, abs=0.2)


async def test_an_event_that_arrived_twice_does_not_hide_a_missing_one() -> None:
    """The benchmark waits until each subscriber has each event."""
    first, second, third = ((group, ("e-1", 0, 1)) for group in GROUPS)
    fleet = Mock(pattern=Pattern.CENTRALIZED, count_unfinished=AsyncMock(return_value=0))
    fleet.read_deliveries.side_effect = [[first, second, ("bench-1", ("e-1", 0, 2))], [first, second, third]]

    await wait_for_effects(fleet, [("e-1", 0, 1)])

    assert fleet.read_deliveries.call_count == 2
