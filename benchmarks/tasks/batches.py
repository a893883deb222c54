"""A batch by 1, 4 and 16 processors on two servers, of which one is killed, beside single commands.

    python -m benchmarks.tasks.batches [--items 10000]

Each item creates a task. Afterwards each task must exist exactly once. Half of the processors are on the server that is
killed when a third of the items are done; a single processor is.
"""

from __future__ import annotations

import argparse
import asyncio
import time
from contextlib import AsyncExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

import msgspec
import psutil
import uvloop

from claudebench.client.async_client import AsyncClient
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.datadir import DataDir
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.server import EmbeddedStore
from claudebench.testing import serve

if TYPE_CHECKING:
    from claudebench.testing import Server

CONNECTIONS = 16
PART = 5_000


class Fleet:
    """A store with two servers, and the processor time that all of them have used."""

    def __init__(self, socket: str, store_pid: int, servers: list[Server]) -> None:
        self.socket = socket
        self.servers = servers
        self._processes = [psutil.Process(pid) for pid in (store_pid, *(each.process.pid for each in servers))]
        self._ended_s = 0.0

    def cpu_s(self) -> float:
        """Return the processor time of the store and both servers so far."""
        return self._ended_s + sum(sum(each.cpu_times()[:2]) for each in self._processes if each.is_running())

    def kill_first(self) -> None:
        """Kill the first server."""
        self._ended_s += sum(self._processes[1].cpu_times()[:2])
        self.servers[0].process.kill()
        del self._processes[1]

    async def tasks(self, workspace: str) -> int:
        """Return how many tasks were ever created in a workspace."""
        store = Connection(StoreAddress(socket=self.socket))
        await store.open()
        count = int(await store.command("HGET", prefix(workspace) + KEYS["meta"].tail, "seq") or 0)
        await store.close()
        return count


async def run_batch(fleet: Fleet, processors: int, items: list[dict[str, Any]], *, kills: bool) -> None:
    """Process all items as one batch."""
    workspace = f"batch-{processors}-{'killed' if kills else 'whole'}"
    clients = [AsyncClient(each.url, workspace=workspace) for each in fleet.servers]
    for first in range(0, len(items), PART):
        part: dict[str, Any] = {
            "method": "task.create",
            "items": items[first : first + PART],
            "first": first,
            "total": len(items),
        }
        await clients[0].call("system.batch.process", batchId="b", instanceId="p-0", timeoutMs=0, **part)
    for number in range(1, processors):
        await clients[number % 2].call("system.batch.process", batchId="b", instanceId=f"p-{number}", timeoutMs=0)
    while not (batch := await clients[1].call("batch.get", batchId="b"))["processed"]:
        if kills and batch["itemsProcessed"] > len(items) / 3:
            fleet.kill_first()
            kills = False
        await asyncio.sleep(0.02)
    assert batch["itemsFailed"] == 0, batch["failed"][:3]
    assert await fleet.tasks(workspace) == len(items), "an item ran twice or never"
    for client in clients:
        client.close()


async def run_calls(fleet: Fleet, items: list[dict[str, Any]]) -> None:
    """Send one request for each item, over 16 connections to both servers."""

    async def send(number: int) -> None:
        async with AsyncClient(fleet.servers[number % 2].url, workspace="calls") as client:
            for item in items[number::CONNECTIONS]:
                await client.call("task.create", **item)

    await asyncio.gather(*map(send, range(CONNECTIONS)))
    assert await fleet.tasks("calls") == len(items)


async def measure(name: str, count: int, processors: int = 0, *, kills: bool = False) -> None:
    """Run one case on a fresh fleet and print its figures."""
    items = [{"text": f"do {number}"} for number in range(count)]
    async with AsyncExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory()))
        data = stack.enter_context(DataDir(folder / "store"))
        store = EmbeddedStore(data)
        await store.start()
        stack.push_async_callback(store.stop)
        options = ("--redis-url", f"unix://{store.socket_path}", "--limits", "off")
        servers = [await stack.enter_async_context(serve(folder / each, *options, fresh=True)) for each in "ab"]
        fleet = Fleet(str(store.socket_path), store.pid, servers)
        cpu_s = fleet.cpu_s()
        began = time.perf_counter()
        await (run_batch(fleet, processors, items, kills=kills) if processors else run_calls(fleet, items))
        took_s = time.perf_counter() - began
        figures = {"items/s": round(count / took_s), "cpu_us": round((fleet.cpu_s() - cpu_s) * 1e6 / count)}
    print(msgspec.json.encode({"case": name, "s": round(took_s, 1), **figures}).decode(), flush=True)


async def main() -> None:
    """Run all cases and print one line of JSON for each."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--items", type=int, default=10_000)
    count = parser.parse_args().items
    await measure("single commands", count)
    for processors in (1, 4, 16):
        await measure(f"{processors} processors", count, processors)
        await measure(f"{processors} processors, one server killed", count, processors, kills=True)


if __name__ == "__main__":
    uvloop.run(main())
