"""The CPU time of a request with 1, 2 and 4 processes, and how many processes one store carries.

    python -m benchmarks.server.processes [--seconds 5] [--rounds 3]

A store runs scripts on one core. It is therefore full when the server has `server / store` busy processes, and then
serves `1 s / store` requests a second. Workspaces that need more belong on the shards of a Cluster.
"""

from __future__ import annotations

import argparse
import asyncio
from collections import defaultdict
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from claudebench.bench.run import CREATE, PRE_TOOL, measure_load, server_usage
from claudebench.testing import serve

PROCESSES = (1, 2, 4)
ROWS = (CREATE, PRE_TOOL)
WARM_UP_S = 3.0  # until the record has its own process


async def measure(seconds: float, rounds: int) -> None:
    """Print the medians of alternating rounds. The time of the server includes the SQL record."""
    results: dict[tuple[str, int], list[dict[str, float]]] = defaultdict(list)
    for processes in PROCESSES * rounds:
        with TemporaryDirectory() as folder:
            async with serve(Path(folder, "data"), "--limits", "off", "--processes", str(processes)) as server:
                idle_mb = server_usage(server).mb
                for row in ROWS:
                    await measure_load(server, row, "warm-up", WARM_UP_S)
                    found, error = await measure_load(server, row, row.scenario.replace("_", "-"), seconds)
                    if error:
                        raise SystemExit(f"a reply was wrong: {error}")
                    results[row.name, processes].append(found | {"mb": idle_mb})
    print(
        "| Load | Processes | Idle MB | Requests/s | Server µs | Store µs | Store is full at: processes | requests/s |"
    )
    print("|---|---|---|---|---|---|---|---|")
    for (name, processes), runs in sorted(results.items()):
        mb, rate, own, store = (median(run[key] for run in runs) for key in ("mb", "rate", "serverUs", "storeUs"))
        figures = f"{mb:.0f} | {rate:,.0f} | {own:.0f} | {store:.0f} | {own / store:.1f} | {1e6 / store:,.0f}"
        print(f"| {name} | {processes} | {figures} |")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seconds", type=float, default=5.0)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    asyncio.run(measure(options.seconds, options.rounds))
