"""Votes and writes of shared state over HTTP, beside the creation of a task.

    .venv/bin/python benchmarks/decisions.py --calls 5000

Each line has the rate and the latency of one command. In the last line, three voters on three connections wait for each
decision; the latency is the time from the vote that decides to the reply of the voter that waited longest.
"""

from __future__ import annotations

import argparse
import asyncio
import tempfile
from itertools import count
from pathlib import Path
from time import perf_counter
from typing import TYPE_CHECKING, Any

from claudebench.testing import RawClient, Server, serve

if TYPE_CHECKING:
    from collections.abc import Callable

CONNECTIONS = 16
VOTERS = ["ada", "bob", "eve"]
Call = tuple[str, dict[str, Any]]
SERIES: dict[str, Callable[[int], Call]] = {
    "task.create": lambda n: ("task.create", {"text": f"task {n}"}),
    "state.sync, a new key": lambda n: ("state.sync", {"key": f"k{n}", "data": n, "expectedVersion": 0}),
    "state.get": lambda n: ("state.get", {"key": f"k{n}"}),
    "quorum.vote, opens a vote": lambda n: ("system.quorum.vote", _vote(n, "ada")),
    "quorum.vote, decides": lambda n: ("system.quorum.vote", _vote(n, "bob")),
}


def _vote(number: int, voter: str) -> dict[str, Any]:
    return {"decision": f"d{number}", "value": "yes", "instanceId": voter, "electorate": VOTERS}


async def measure(server: Server, name: str, make: Callable[[int], Call], calls: int) -> None:
    """Make the calls on several connections, and print rate and latency."""
    numbers = count()
    times = []

    async def run() -> None:
        async with server.client() as client:
            while (number := next(numbers)) < calls:
                command, params = make(number)
                began = perf_counter()
                await client.call(command, **params)
                times.append(perf_counter() - began)

    began = perf_counter()
    await asyncio.gather(*(run() for _ in range(CONNECTIONS)))
    show(name, times, perf_counter() - began)


async def measure_decisions(server: Server, votes: int) -> None:
    """Print the time until all voters have received a decision."""
    times = []
    async with server.client() as ada, server.client() as bob, server.client() as eve:
        began = perf_counter()
        for number in range(votes):
            first = asyncio.create_task(_wait(ada, number, "ada"))
            await asyncio.sleep(0.005)  # the first voter waits
            decided = perf_counter()
            await asyncio.gather(first, _wait(bob, number, "bob"), _wait(eve, number, "eve"))
            times.append(perf_counter() - decided)
        show("a decision reaches three voters", times, perf_counter() - began)


async def _wait(client: RawClient, number: int, voter: str) -> None:
    vote = _vote(number, voter) | {"decision": f"wait{number}", "timeoutMs": 10_000}
    result = await client.call("system.quorum.vote", **vote)
    assert result["finalDecision"] == "yes", result


def show(name: str, times: list[float], seconds: float) -> None:
    """Print one line."""
    times.sort()
    p50, p99 = (times[int(len(times) * share)] * 1000 for share in (0.5, 0.99))
    print(f"{name:32} {len(times) / seconds:7,.0f}/s   p50 {p50:6.2f} ms   p99 {p99:6.2f} ms")


async def main(calls: int) -> None:
    """Run all series on a new server."""
    with tempfile.TemporaryDirectory(prefix="claudebench-decisions-") as folder:
        async with serve(Path(folder) / "data", "--limits", "off") as server:
            for name, make in SERIES.items():
                await measure(server, name, make, calls)
            await measure_decisions(server, min(calls // 10, 300))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="votes and writes of shared state")
    parser.add_argument("--calls", type=int, default=5_000, help="of each command, at most 9,000")
    asyncio.run(main(parser.parse_args().calls))
