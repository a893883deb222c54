"""Three servers, of which the leader is killed again and again."""

from __future__ import annotations

from statistics import quantiles
from time import time
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from tests.scripts.private_store import private_store

from claudebench.core.cluster.servers import ServerInfo, server_of
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.soak
KILLS = 30
APP = """
from claudebench import on


@on("task.created")
async def count(event):
    pass
"""


async def elections(client: RawClient) -> list[dict[str, Any]]:
    """Return the payloads of all elections, each with the time of its event."""
    events = (await client.call("event.list", types=["leader.elected"], limit=1_000))["events"]
    return [{**each["payload"], "ms": int(each["id"].partition("-")[0])} for each in events]


async def find_server(store: Connection, servers: list[Server], name: str) -> Server | None:
    """Return the server that has the process with a name."""
    entries = await store.command("HVALS", prefix(NO_WORKSPACE) + KEYS["servers"].tail)
    urls = {info.name: info.url for info in (msgspec.json.decode(each, type=ServerInfo) for each in entries)}
    return next((server for server in servers if server.url == urls.get(server_of(name))), None)


async def test_a_killed_leader_is_replaced(tmp_path: Path) -> None:
    """After each of thirty kills another server leads, and never while the former lease is valid."""
    (tmp_path / "app.py").write_text(APP)
    with private_store() as socket:
        options = ("--redis-url", f"unix://{socket}", "--app", str(tmp_path / "app.py"))
        async with (
            serve(tmp_path / "a", *options) as one,
            serve(tmp_path / "b", *options) as two,
            serve(tmp_path / "c", *options) as three,
        ):
            servers = [one, two, three]
            store = Connection(StoreAddress(socket=socket))
            await store.open()
            async with one.client(token=one.operator_token) as client:
                await client.call("pattern.switch", component="events", to="centralized")
            after_kill_ms = [await kill_leader(store, servers) for _ in range(KILLS)]
            async with servers[0].client() as client:
                history = await elections(client)
            await store.close()

    assert [each["term"] for each in history] == list(range(1, len(history) + 1))
    after_lease_ms = [each["ms"] - each["previousEndMs"] for each in history[1:]]
    assert min(after_lease_ms) >= 0, "two terms were valid at one moment"
    for name, values in (("after the end of the lease", after_lease_ms), ("after the kill", after_kill_ms)):
        cuts = quantiles(values, n=100, method="inclusive")
        print(f"next leader {name}: p50 {cuts[49]:.0f} ms, p99 {cuts[98]:.0f} ms, {len(values)} times")  # noqa: T201


async def kill_leader(store: Connection, servers: list[Server]) -> float:
    """Kill the leader, wait for the next one, and start the server again. Return how long it took, in milliseconds."""
    async with servers[0].client() as client:
        last = (await eventually(lambda: elections(client)))[-1]
    killed = await eventually(lambda: find_server(store, servers, last["leader"]))
    await killed.kill()
    killed_ms = time() * 1000

    async with next(server for server in servers if server is not killed).client() as client:

        async def find_next() -> dict[str, Any] | None:
            newest = (await elections(client))[-1]
            return newest if newest["term"] > last["term"] else None

        elected = await eventually(find_next)
    await killed.start()
    return float(elected["ms"] - killed_ms)
