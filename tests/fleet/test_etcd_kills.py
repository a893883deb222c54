"""The leader and a lock holder are killed together with a node of etcd. `KILLS=30 pytest -s` prints the figures."""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from itertools import pairwise
from statistics import median
from time import time
from typing import TYPE_CHECKING, Any

import pytest
from tests.soak.test_leader_kills import APP, elections, find_server

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.errors import ClaudeBenchError
from claudebench.testing import eventually, faults, serve
from claudebench.testing.engines import EtcdCluster
from claudebench.testing.store import Store

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.fleet
KILLS = int(os.environ.get("KILLS", "4"))
LEASE_MS = 2_000
FAULTS = ("leader killed", "leader frozen", "follower killed", "follower frozen")


async def hold_lock(server: Server, instance: str, leases: list[tuple[int, str, float, float]]) -> None:
    """Take and renew the lock until cancelled. Note term, holder, and from when until when it may rely on the lock."""
    async with server.client() as client:
        while True:
            sent_s = time()
            with suppress(ClaudeBenchError, OSError):
                lock = await client.call("lock.acquire", name="a", instanceId=instance, leaseMs=LEASE_MS)
                if lock["held"]:  # the store counts whole milliseconds
                    leases.append((lock["term"], instance, time(), sent_s + (LEASE_MS - 1) / 1000))
            await asyncio.sleep(0.1)


async def test_two_terms_are_never_valid_together(tmp_path: Path) -> None:
    """After each kill, leader and lock go to another server with a higher term, and only after the former lease."""
    (tmp_path / "app.py").write_text(APP)
    leases: list[tuple[int, str, float, float]] = []
    takeovers: dict[str, list[tuple[float, float]]] = {}
    async with EtcdCluster(tmp_path / "etcd") as etcd, Store(tmp_path / "store") as store:
        options = ("--redis-url", store.url(), "--consensus", etcd.url, "--app", str(tmp_path / "app.py"))
        async with (
            serve(tmp_path / "a", *options) as one,
            serve(tmp_path / "b", *options) as two,
            serve(tmp_path / "c", *options) as three,
        ):
            servers = [one, two, three]
            connection = Connection(StoreAddress.from_url(store.url()))
            await connection.open()
            async with one.client(token=one.operator_token) as client:
                await client.call("pattern.switch", component="events", to="centralized")
            for number in range(KILLS):
                fault = FAULTS[number % len(FAULTS)]
                takeovers.setdefault(fault, []).append(await kill_once(connection, servers, etcd, fault, leases))
            async with one.client() as client:
                history = await elections(client)
                events = (await client.call("event.list", types=["lock.acquired"], limit=1_000))["events"]
            await connection.close()

    assert all(
        former["term"] < later["term"] and later["previousEndMs"] <= later["ms"] for former, later in pairwise(history)
    )
    holders = {each["payload"]["term"]: each["payload"]["holder"] for each in events}
    assert list(holders) == sorted(each["payload"]["term"] for each in events)
    assert all(holders[term] == holder for term, holder, _, _ in leases)
    assert not [(a, b) for a in leases for b in leases if a[0] < b[0] and a[3] > b[2]], "two terms were valid"
    print(f"\n{len(history)} elections, {len(holders)} lock terms, {len(leases)} leases")  # noqa: T201
    for fault, times in takeovers.items():
        for name, values in zip(("leader", "lock"), zip(*times, strict=True), strict=True):
            print(f"etcd's {fault}: next {name} after {median(values):.1f} s, at most {max(values):.1f} s")  # noqa: T201


async def kill_once(
    store: Connection, servers: list[Server], etcd: EtcdCluster, fault: str, leases: list[tuple[int, str, float, float]]
) -> tuple[float, float]:
    """Kill the leader while an instance holds the lock through it. Return the seconds until both have a successor."""
    async with servers[0].client() as client:

        async def find_leader() -> Any:
            last = (await eventually(lambda: elections(client)))[-1]
            server = await find_server(store, servers, last["leader"])
            return server and (server, last["term"])

        killed, term = await eventually(find_leader)
    others = [each for each in servers if each is not killed]
    holder = f"holder-{len(leases)}"
    holding = [asyncio.create_task(hold_lock(killed, holder, leases))]
    await eventually(lambda: leases and leases[-1][1] == holder)
    holding += [asyncio.create_task(hold_lock(each, f"{holder}-{n}", leases)) for n, each in enumerate(others)]
    node = etcd.nodes[(await etcd.leader() + fault.startswith("follower")) % len(etcd.nodes)]
    async with faults.kill(node) if fault.endswith("killed") else faults.pause(node.pid), others[0].client() as client:
        await killed.kill()
        killed_s = time()

        async def find_next() -> list[Any]:
            return [each for each in await elections(client) if each["term"] > term]

        elected = (await eventually(find_next))[0]
        taken = await eventually(lambda: [each for each in leases if each[1].startswith(f"{holder}-")])
    for task in holding:
        task.cancel()
    await asyncio.wait(holding)
    await killed.start()
    return elected["ms"] / 1000 - killed_s, taken[0][2] - killed_s
