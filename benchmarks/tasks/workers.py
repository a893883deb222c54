"""How soon an idle worker begins a new task, and what a task costs with 16 workers.

    python -m benchmarks.tasks.workers [--tasks 8000] [--rounds 3]

Each worker has one connection. It sends the outcome of its last task and its next claim in one request; each task is
created with a request of its own.
"""

from __future__ import annotations

import argparse
import asyncio
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

import msgspec
import psutil
import uvloop

from claudebench.client.async_client import AsyncClient
from claudebench.testing import serve

if TYPE_CHECKING:
    from claudebench.testing import Server

WORKERS = 16
WAIT_MS = 5_000


async def register(client: AsyncClient, name: str) -> None:
    """Register an instance."""
    await client.call("system.register", instanceId=name, roles=[])


async def work(client: AsyncClient, name: str, done: list[float]) -> None:
    """Claim and complete tasks until the wait for one ends without any."""
    await register(client, name)
    outcomes: list[tuple[str, dict[str, Any]]] = []
    claim: Any
    while True:
        *_, claim = await client.batch([*outcomes, ("task.claim", {"instanceId": name})])
        if not claim["claimed"]:
            claim = await client.call("task.claim", instanceId=name, waitMs=WAIT_MS)
        if not claim["claimed"]:
            return
        done.append(time.perf_counter())
        outcomes = [
            ("task.complete", {"id": task["id"], "instanceId": name, "epoch": task["epoch"], "result": 1})
            for task in claim["tasks"]
        ]


async def create(client: AsyncClient, tasks: int) -> None:
    """Create tasks one after the other."""
    for number in range(tasks):
        await client.call("task.create", text=f"task {number}")


def cpu_s(processes: dict[str, psutil.Process]) -> dict[str, float]:
    """Return the processor time of each process so far, in seconds."""
    return {name: sum(process.cpu_times()[:2]) for name, process in processes.items()}


async def measure_cpu(server: Server, tasks: int) -> dict[str, float]:
    """Return the processor time per task in ms, by process."""
    processes = {
        "client": psutil.Process(),
        "server": psutil.Process(server.process.pid),
        "store": psutil.Process(server.store_pid),
    }
    clients = [AsyncClient(server.url) for _ in range(2 * WORKERS)]
    done: list[float] = []
    before = cpu_s(processes)
    began = time.perf_counter()
    await asyncio.gather(
        *(work(client, f"worker-{number}", done) for number, client in enumerate(clients[:WORKERS])),
        *(create(client, tasks // WORKERS) for client in clients[WORKERS:]),
    )
    after = cpu_s(processes)
    assert len(done) == tasks // WORKERS * WORKERS
    for client in clients:
        client.close()
    used = {name: (after[name] - before[name]) * 1000 / len(done) for name in processes}
    return used | {"all": sum(used.values()), "tasks/s": len(done) / (max(done) - began)}


async def measure_latency(server: Server, tasks: int) -> dict[str, float]:
    """Return percentiles of the time from the call of task.create to the reply of a waiting claim, in ms."""
    taken_ms = []
    async with AsyncClient(server.url) as worker, AsyncClient(server.url) as producer:
        await register(worker, "idle")
        for _ in range(tasks):
            waiting = asyncio.create_task(worker.call("task.claim", instanceId="idle", waitMs=WAIT_MS))
            await asyncio.sleep(0.01)
            began = time.perf_counter()
            creating = asyncio.create_task(producer.call("task.create", text="task"))
            claim = await waiting
            taken_ms.append((time.perf_counter() - began) * 1000)
            await creating
            await worker.call("task.complete", id=claim["taskId"], instanceId="idle", epoch=claim["task"]["epoch"])
    taken_ms.sort()
    return {"p50": taken_ms[len(taken_ms) // 2], "p99": taken_ms[len(taken_ms) * 99 // 100]}


async def main() -> None:
    """Run the rounds and print one line of JSON for each."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=8_000)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    with TemporaryDirectory() as folder:
        async with serve(Path(folder) / "data", fresh=True) as server:
            for _ in range(options.rounds):
                latency = await measure_latency(server, 100)
                cpu = await measure_cpu(server, options.tasks)
                figures = {"idle to start, ms": latency, "CPU per task, ms": cpu}
                print(
                    msgspec.json.encode(
                        {k: {n: round(v, 2) for n, v in d.items()} for k, d in figures.items()}
                    ).decode()
                )


if __name__ == "__main__":
    uvloop.run(main())
