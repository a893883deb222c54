"""Tests of `check_health`: the state of each instance, and the tasks that dead ones have lost."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.scripts.script_ledger import SECOND

from claudebench.core.domains.instances.health import HealthChecks, InstanceHealth

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger


async def check(ledger: Ledger) -> InstanceHealth:
    """Check the instances of the ledger."""
    return await HealthChecks(ledger.connection).check(ledger.origin())


async def test_each_instance_is_healthy_suspect_or_failed(ledger: Ledger) -> None:
    """A failed instance is listed with the tasks that it lost, whoever released them, until it is back."""
    for worker in ("dead", "late", "well"):
        await ledger.register(worker)
    await ledger.create()
    await ledger.claim("dead")
    await ledger.advance(2 * SECOND + 500, living=["late", "well"])
    await ledger.advance(2 * SECOND + 500, living=["well"])

    health = await check(ledger)
    assert (health.healthy, health.suspect, health.failed) == (["well"], ["late"], ["dead"])
    assert health.released == {"dead": ["t-1"]}
    assert await check(ledger) == health

    await ledger.heartbeat("dead")
    health = await check(ledger)
    assert (set(health.healthy), health.failed, health.released) == ({"well", "dead"}, [], {})


async def test_tasks_of_dead_instances_are_released_step_by_step(ledger: Ledger) -> None:
    """Each check releases at most a hundred tasks, and reports how many instances are left."""
    await ledger.hold_tasks("w", 150)
    await ledger.advance(4 * SECOND)

    found = []
    for _ in range(2):
        ledger.now_ms += SECOND
        health = await check(ledger)
        found.append((health.overdue, len(health.released["w"])))

    assert found == [(1, 100), (0, 150)]
