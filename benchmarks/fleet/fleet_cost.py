"""The CPU of a server and its store with many instances, and with many workspaces that nobody uses.

    python -m benchmarks.fleet.fleet_cost --instances 1000 --workspaces 1000,10000

Each instance has its own connection, and sends a heartbeat every second. Each workspace gets one task; its idle time
begins when the SQL record has it, and the strategies of the workspaces have stopped. `--calls` also prints which
scripts the server calls per second, except in the workspaces of this benchmark.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import tempfile
from collections import deque
from functools import partial
from pathlib import Path
from statistics import quantiles
from time import perf_counter
from typing import Any

import httptools
import psutil
import uvloop

from claudebench.testing import RawClient, Server, eventually, serve

BEAT_EVERY_S = 1.0
RECORDED = "log.cursor_report"  # the script with which the record reports its position in a workspace
SETTLE_S = 25.0  # a workspace is active for 10 s after its last change, and its strategy stops after 20 s


class Instance(asyncio.Protocol):
    """A connection that sends a heartbeat every second and measures the time until the reply."""

    def __init__(self, name: str, latencies: list[float]) -> None:
        self.latencies = latencies
        body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "system.heartbeat", "params": {"instanceId": name}})
        head = f"POST /rpc HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: {len(body)}"
        self.request = f"{head}\r\n\r\n{body}".encode()
        self.parser = httptools.HttpResponseParser(self)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the first heartbeat at a random time within the next second."""
        self.transport: Any = transport
        asyncio.get_running_loop().call_later(random.random() * BEAT_EVERY_S, self.beat)

    def beat(self) -> None:
        """Send a heartbeat."""
        if not self.transport.is_closing():
            self.started_s = perf_counter()
            self.transport.write(self.request)

    def data_received(self, data: bytes) -> None:
        """Parse a reply."""
        self.parser.feed_data(data)

    def on_body(self, body: bytes) -> None:
        """Check that the instance is alive."""
        assert b'"alive":true' in body, body

    def on_message_complete(self) -> None:
        """Measure the time since the heartbeat, and schedule the next one."""
        took_s = perf_counter() - self.started_s
        self.latencies.append(took_s)
        asyncio.get_running_loop().call_later(max(BEAT_EVERY_S - took_s, 0), self.beat)


async def measure_cpu(server: Server, seconds: float) -> dict[str, float]:
    """Return the share of one processor that the server and the store use."""
    processes = {"server": psutil.Process(server.process.pid), "store": psutil.Process(server.store_pid)}
    before = {name: sum(each.cpu_times()[:2]) for name, each in processes.items()}
    started_s = perf_counter()
    await asyncio.sleep(seconds)
    took_s = perf_counter() - started_s
    return {name: round((sum(each.cpu_times()[:2]) - before[name]) / took_s, 4) for name, each in processes.items()}


async def run_instances(folder: Path, count: int, seconds: float) -> dict[str, Any]:
    """Let instances send heartbeats."""
    connections = {"CLAUDEBENCH_MAX_CONNECTIONS": str(count + 100)}
    async with serve(folder / "instances", "--limits", "off", env=connections) as server, server.client() as client:
        latencies: list[float] = []
        for number in range(count):
            await client.call("system.register", instanceId=f"i-{number}", roles=[], deadAfterMs=60_000)
            await asyncio.get_running_loop().create_connection(
                partial(Instance, f"i-{number}", latencies), "127.0.0.1", server.port
            )
        await asyncio.sleep(2 * BEAT_EVERY_S)
        latencies.clear()
        cpu = await measure_cpu(server, seconds)
        cuts = quantiles(latencies, n=100)
        rate = round(len(latencies) / seconds)
        latency = {"p50Ms": _ms(cuts[49]), "p99Ms": _ms(cuts[98])}
        return {"instances": count, "beats/s": rate, **cpu, **latency, "serverMb": round(server.resident_mb)}


def _ms(seconds: float) -> float:
    return round(seconds * 1000, 2)


async def run_workspaces(
    folder: Path, count: int, seconds: float, *, calls: bool, database: tuple[str, ...]
) -> dict[str, Any]:
    """Create workspaces, and wait until nothing happens in them."""
    path = folder / f"workspaces-{count}"
    async with serve(path, "--limits", "off", *database) as server, server.client() as client:
        started_s = perf_counter()
        names = deque(f"w-{number}" for number in range(count))
        await asyncio.gather(*(_create(server, names) for _ in range(32)))
        created_s = perf_counter() - started_s
        await eventually(partial(_is_recorded, client), 600)
        recorded_s = perf_counter() - started_s
        await asyncio.sleep(SETTLE_S)
        before = await _count_calls(client)
        cpu = await measure_cpu(server, seconds)
        after = await _count_calls(client)
        rates = {name: round((after[name] - before[name]) / seconds, 1) for name in after}
        busiest = dict(sorted(rates.items(), key=lambda each: -each[1])[:12]) if calls else {}
        return {"workspaces": count, "createdS": round(created_s), "recordedS": round(recorded_s), **cpu, **busiest}


async def _create(server: Server, names: deque[str]) -> None:
    while names:
        async with server.client(workspace=names.popleft()) as client:
            await client.call("task.create", text="a task that nobody takes")


async def _is_recorded(client: RawClient) -> bool:
    """Return whether the SQL record writes less than one workspace a second."""
    before = await _count_calls(client)
    await asyncio.sleep(3)
    return (await _count_calls(client))[RECORDED] - before[RECORDED] < 3


async def _count_calls(client: RawClient) -> dict[str, int]:
    return {each["script"]: each["calls"] for each in (await client.call("system.metrics"))["scripts"]}


async def main() -> None:
    """Run the benchmark and print a JSON line for each measurement."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--instances", type=int, default=1_000, help="0 for none")
    parser.add_argument("--workspaces", default="0,1000,10000", help="comma-separated; empty for none")
    parser.add_argument("--seconds", type=float, default=15.0)
    parser.add_argument("--calls", action="store_true")
    parser.add_argument("--no-record", action="store_true", help="without SQL, so that new workspaces take less time")
    options = parser.parse_args()
    database = ("--database-url", "none") if options.no_record else ()
    with tempfile.TemporaryDirectory() as folder:
        if options.instances:
            print(json.dumps(await run_instances(Path(folder), options.instances, options.seconds)), flush=True)
        for count in map(int, filter(None, options.workspaces.split(","))):
            measured = await run_workspaces(
                Path(folder), count, options.seconds, calls=options.calls, database=database
            )
            print(json.dumps(measured), flush=True)


if __name__ == "__main__":
    uvloop.run(main())
