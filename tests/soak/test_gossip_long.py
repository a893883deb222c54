"""Twenty servers on a network that fails: deaths cause no alarm, and each partition causes one."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.observers import WORKSPACE, network

from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.support.observers import Network

pytestmark = pytest.mark.soak
NAMES = [f"server-{n:02}" for n in range(20)]
DEATHS = 20
PARTITIONS = 5
WITHIN_S = 60.0


async def events(running: Network) -> list[str]:
    """Return the types of all events."""
    connection = next(iter(running.observers.values())).connection
    entries = await connection.command("XRANGE", f"cb:{{{WORKSPACE}}}:ev", "-", "+")
    return [fields[1].decode() for _, fields in entries]


async def agree(running: Network) -> None:
    """Wait until each server reaches all others, and has forgotten those that died."""
    names = set(running.observers)
    await eventually(
        lambda: all(each.reached | {name} == names and not each.lost for name, each in running.observers.items()),
        WITHIN_S,
    )


async def test_only_partitions_cause_events(store_socket: str) -> None:
    """Twenty servers die one after the other and are replaced; then the network is cut into 8 and 12, five times."""
    async with network(store_socket, NAMES) as running:
        for name in NAMES[:DEATHS]:
            await agree(running)
            await running.kill(name)
            await eventually(lambda: all(each.lost for each in running.observers.values()), WITHIN_S)
            await running.add(f"{name}+")
        await agree(running)
        assert await events(running) == []

        names = list(running.observers)
        probes = running.observers[names[0]].probes
        for _ in range(PARTITIONS):
            running.sides = [set(names[:8]), set(names[8:])]
            sides = await eventually(lambda: probes.partition.sides, WITHIN_S)
            assert [set(side) for side in sides] == running.sides
            running.sides = []
            await eventually(lambda: not probes.partition.sides, WITHIN_S)
            await agree(running)
        assert await events(running) == ["partition.detected", "partition.healed"] * PARTITIONS
