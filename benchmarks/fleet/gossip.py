"""How soon 20 servers agree that one of them has died, and how soon a partition of 8 and 12 is detected and healed.

    python -m benchmarks.fleet.gossip --rounds 20
    python -m benchmarks.fleet.gossip --alarms 60 --load 4

The servers serve nothing but `/ping`. They are in one process, with sockets and a store of their own. With `--alarms`,
each is a process, others take the processors, and nothing fails for so many minutes: each event is a false alarm.
"""

from __future__ import annotations

import argparse
import asyncio
import os
from contextlib import ExitStack, contextmanager
from multiprocessing import Process
from statistics import median, quantiles
from time import monotonic, process_time
from typing import TYPE_CHECKING, Any

import uvloop
from tests.scripts.private_store import private_store
from tests.support.observers import WORKSPACE, Network, network

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

NAMES = [f"server-{n:02}" for n in range(20)]
WITHIN_S = 60.0


async def agree(running: Network) -> None:
    """Wait until each server reaches all others."""
    names = set(running.observers)
    await eventually(
        lambda: all(each.reached | {name} == names and not each.lost for name, each in running.observers.items()),
        WITHIN_S,
    )


async def measure_death(running: Network, name: str) -> list[float]:
    """Kill a server and start another one; return after how many milliseconds each of the others had lost it."""
    await agree(running)
    began_s = monotonic()
    noticed = dict[str, float]()
    await running.kill(name)
    while len(noticed) < len(running.observers):
        for observer, each in running.observers.items():
            if name in each.lost:
                noticed.setdefault(observer, 1000 * (monotonic() - began_s))
        await asyncio.sleep(0.001)
    await running.add(f"{name}+")
    return list(noticed.values())


async def measure_partition(running: Network) -> tuple[float, float]:
    """Cut the network for a while; return after how many seconds the partition was detected, and healed."""
    await agree(running)
    names = list(running.observers)
    probes = running.observers[names[0]].probes
    cut_s = monotonic()
    running.sides = [set(names[:8]), set(names[8:])]
    await eventually(lambda: probes.partition.sides, WITHIN_S)
    detected_s = monotonic() - cut_s
    joined_s = monotonic()
    running.sides = []
    await eventually(lambda: not probes.partition.sides, WITHIN_S)
    return detected_s, monotonic() - joined_s


async def measure(rounds: int) -> None:
    """Print the CPU, and the times after a death and during a partition."""
    with private_store() as store:
        async with network(store, NAMES) as running:
            await agree(running)
            began_s = monotonic()
            cpu_s = process_time()
            await asyncio.sleep(5)
            share = (process_time() - cpu_s) / (monotonic() - began_s) / len(NAMES)
            print(f"CPU of a server without faults: {share:.2%} of a core")
            times = [
                each for n in range(rounds) for each in await measure_death(running, next(iter(running.observers)))
            ]
            print(f"each server notices a death: p50 {median(times):.0f} ms, p95 {quantiles(times, n=20)[-1]:.0f} ms")
            partitions = [await measure_partition(running) for _ in range(max(rounds // 5, 1))]
            for name, seconds in zip(("detected", "healed"), zip(*partitions, strict=True), strict=True):
                print(
                    f"a partition of 8 and 12 is {name}: median {median(seconds):.1f} s, longest {max(seconds):.1f} s"
                )


@contextmanager
def processes(target: Callable[..., object], arguments: list[tuple[Any, ...]]) -> Iterator[None]:
    """Run a process for each tuple of arguments during a block."""
    running = [Process(target=target, args=each, daemon=True) for each in arguments]
    for process in running:
        process.start()
    try:
        yield
    finally:
        for process in running:
            process.kill()


def compute() -> None:
    """Keep a processor busy."""
    while True:
        pass


def serve(store: str, name: str) -> None:
    """Run one server for ever."""

    async def run() -> None:
        async with network(store, [name]):
            await asyncio.Event().wait()

    uvloop.run(run())


async def read_events(store: str) -> list[Any]:
    """Return the events of all partitions."""
    connection = Connection(StoreAddress(socket=store))
    await connection.open()
    events: list[Any] = await connection.command("XRANGE", f"cb:{{{WORKSPACE}}}:ev", "-", "+")
    await connection.close()
    return events


async def count_alarms(minutes: float, load: int) -> None:
    """Print the events of a time in which nothing fails."""
    with ExitStack() as stack:
        store = stack.enter_context(private_store())
        stack.enter_context(processes(serve, [(store, name) for name in NAMES]))
        stack.enter_context(processes(compute, [()] * load))
        loads = [os.getloadavg()[0]]
        while len(loads) <= minutes * 6:
            await asyncio.sleep(10)
            loads.append(os.getloadavg()[0])
        events = await read_events(store)
        print(f"{len(events)} false alarms in {minutes:g} minutes, load average {median(loads):.0f}", *events, sep="\n")


def main() -> None:
    """Read the arguments and run."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--alarms", type=float, default=0.0, metavar="MINUTES")
    parser.add_argument("--load", type=int, default=0, help="number of processes that only compute")
    options = parser.parse_args()
    uvloop.run(count_alarms(options.alarms, options.load) if options.alarms else measure(options.rounds))


if __name__ == "__main__":
    main()
