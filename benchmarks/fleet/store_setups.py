"""The CPU and latency of `task.create` on a plain store, with confirmation by a replica, and on a Cluster.

    python -m benchmarks.fleet.store_setups --rounds 3

Each round starts every setup anew, on loopback and without a SQL record. The table has the medians.
`store µs` is the CPU of the primary that has the workspace. All nodes share the processors.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
import tempfile
from collections import defaultdict
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median

import psutil

from claudebench.testing.engines import ClusterStore, SentinelStore
from claudebench.testing.server import serve, wait_until_healthy
from claudebench.testing.store import Store

SETUPS = ("plain", "sentinel", "sentinel, confirmed", "cluster", "cluster, confirmed")
WORKSPACE = "load"
COLUMNS = ("a second", "server µs", "store µs", "p50 ms", "p99 ms", "alone p50 ms")


async def measure(setup: str, folder: Path, seconds: float) -> tuple[float, ...]:
    """Return the values of `COLUMNS` for one setup."""
    async with AsyncExitStack() as stack:
        if setup == "plain":
            primary = await stack.enter_async_context(Store(folder / "store"))
            url = primary.url()
        elif setup.startswith("sentinel"):
            sentinel = await stack.enter_async_context(SentinelStore(folder / "store"))
            url = sentinel.url
            primary = await sentinel.primary()
        else:
            cluster = await stack.enter_async_context(ClusterStore(folder / "store"))
            url, primary = cluster.url, await cluster.primary(f"{WORKSPACE}-0")  # the load adds a number
        options = ("--redis-url", url, "--limits", "off", "--confirm-replicas", str(int("confirmed" in setup)))
        server = await stack.enter_async_context(serve(folder / "data", *options))
        await wait_until_healthy(server)
        processes = (psutil.Process(server.pid), psutil.Process(primary.pid))
        before = [sum(each.cpu_times()[:2]) for each in processes]
        loaded = await run_load(server.url, WORKSPACE, 64, seconds)
        used_s = [sum(each.cpu_times()[:2]) - start for each, start in zip(processes, before, strict=True)]
        alone = await run_load(server.url, "alone", 1, seconds / 2)
    cpu_us = [each / loaded["requests"] * 1e6 for each in used_s]
    return loaded["rate"], *cpu_us, loaded["p50Ms"], loaded["p99Ms"], alone["p50Ms"]


async def run_load(url: str, workspace: str, connections: int, seconds: float) -> dict[str, float]:
    """Create tasks from a process of its own, which checks every reply."""
    options = ("--url", url, "--workspace", workspace, "--connections", str(connections), "--seconds", str(seconds))
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "claudebench.bench.load", *options, stdout=asyncio.subprocess.PIPE
    )
    result: dict[str, float] = json.loads((await process.communicate())[0])
    if result["error"]:
        sys.exit(str(result["error"]))
    return result


async def main() -> None:
    """Run the benchmark and print a Markdown table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=4.0)
    options = parser.parse_args()
    rounds: dict[str, list[tuple[float, ...]]] = defaultdict(list)
    for setup in SETUPS * options.rounds:
        with tempfile.TemporaryDirectory() as folder:
            rounds[setup].append(await measure(setup, Path(folder), options.seconds))
    print(f"| Setup | to plain | {' | '.join(COLUMNS)} |\n{'|---' * (len(COLUMNS) + 2)}|")
    for setup, rows in rounds.items():
        ratio = median(row[0] / plain[0] for row, plain in zip(rows, rounds["plain"], strict=True))
        cells = [f"{each:,.0f}" if each > 30 else f"{each:.2f}" for each in map(median, zip(*rows, strict=True))]
        print(f"| {setup} | {ratio:.2f} | {' | '.join(cells)} |")


if __name__ == "__main__":
    asyncio.run(main())
