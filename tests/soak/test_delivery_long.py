"""Long tests of event delivery with killed coordinators and notifiers."""

from __future__ import annotations

import itertools
from statistics import quantiles
from typing import TYPE_CHECKING

import pytest
from tests.conformance.delivery_processes import DeliveryProcesses
from tests.conformance.notifier_failover import NotifierKiller
from tests.conformance.switchover_load import STEPS, run_rounds
from tests.scripts.private_store import private_store

from claudebench.core.patterns.label import Pattern

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

pytestmark = pytest.mark.soak
ROUNDS = 10
KILLS = 20
_numbers = itertools.count(1)


@pytest.fixture
async def processes(request: pytest.FixtureRequest) -> AsyncIterator[DeliveryProcesses]:
    """A workspace with the requested strategy and no processes."""
    with private_store() as socket:
        new_processes = DeliveryProcesses(socket, f"long{next(_numbers)}", request.param)
        await new_processes.prepare()
        yield new_processes
        await new_processes.stop()


@pytest.mark.parametrize("processes", [Pattern.HYBRID], indirect=True)
async def test_thirty_switchovers(processes: DeliveryProcesses) -> None:
    """Thirty switchovers with a killed coordinator lose and repeat no event."""
    for name in ("one", "two", "three"):
        await processes.spawn(name)
    results = await run_rounds(processes, ROUNDS)
    assert sum(results.values()) == 3 * ROUNDS
    assert all(is_completed == (step != STEPS[0]) for step, is_completed in results)
    print(f"\nhow each kill ended (step, completed by another): {dict(results)}")  # noqa: T201


@pytest.mark.parametrize("processes", [Pattern.CENTRALIZED], indirect=True)
async def test_twenty_kills_of_the_notifier(processes: DeliveryProcesses) -> None:
    """Twenty kills of the notifier lose and repeat no event; the time of each takeover is printed."""
    kills = NotifierKiller(processes)
    await kills.run(KILLS)
    assert len(kills.recovery_s) == KILLS
    cuts = quantiles(kills.recovery_s, n=100, method="inclusive")
    print(f"\ntakeover: p50 {cuts[49]:.2f} s, p99 {cuts[98]:.2f} s, longest {max(kills.recovery_s):.2f} s")  # noqa: T201
