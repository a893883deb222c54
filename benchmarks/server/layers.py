"""What a new task, a tool call and the task of a worker cost in each layer, in all processes.

    python -m benchmarks.server.layers [--only create] [--seconds 5] [--functions 15]

Each load runs twice. The first run measures the CPU time of each process, until the SQL record has caught up. In the
second, py-spy samples the main thread of the server, and the samples divide that thread's time. A sample belongs to the
innermost frame of ClaudeBench, so what the standard library does for the guard counts as the guard's. Needs Linux.
"""

from __future__ import annotations

import argparse
import asyncio
import signal
import sys
import tempfile
from collections import Counter
from functools import partial
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import psutil
from benchmarks.queues.measure import WARM_UP_S, WORKERS
from benchmarks.queues.running import RunningSystem, run_system
from benchmarks.queues.systems import PEERS
from benchmarks.queues.task_log import PHASE

from claudebench.bench.machine import describe_machine
from claudebench.bench.run import BenchmarkRow, measure_load, server_usage
from claudebench.bench.usage import read_usage
from claudebench.testing.server import Server, serve

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

TITLES = {"create": "`task.create`", "pre_tool": "`hook.pre_tool`", "worker": "a worker's task"}
LOOP = "event loop and sockets"
RECORD = "SQL record and audit"
STORE = "store"
CLIENTS = "producer and worker"
LAYERS = {
    LOOP: ("asyncio/runners.py", "uvloop/"),
    "JSON-RPC": ("claudebench/server/transports/jsonrpc.py", "claudebench/core/rpc/envelope.py"),
    "HTTP and access": ("claudebench/server/transports/", "claudebench/server/access/", "claudebench/server/router.py"),
    "validation and policy": ("claudebench/core/rpc/", "claudebench/core/resilience/"),
    "traces and metrics": ("claudebench/core/telemetry/", "claudebench/trace_context.py"),
    "guard": ("claudebench/agents/guard/", "claudebench/base/shell/"),
    RECORD: ("claudebench/core/record/", "claudebench/core/domains/audit/", "claudebench/server/record.py"),
    "connection to the store": ("claudebench/core/store/",),
    "handlers": ("claudebench/work/domains/", "claudebench/agents/", "claudebench/core/"),
    "rest of the server": ("claudebench/",),
}
"""A file belongs to the first layer that has the beginning of its path."""
SAMPLES_PER_S = 200


class LayerCosts(NamedTuple):
    """Microseconds of CPU time for one operation. `functions` are those of the main thread."""

    layers: dict[str, float]
    functions: dict[str, float]


async def measure(name: str, seconds: float) -> LayerCosts:
    """Start a server, and measure one of the loads."""
    if name == "worker":
        async with run_system("claudebench", WORKERS, PEERS) as system:
            assert system.server
            return await _measure(system.server, partial(_run_tasks, system, count(0, PHASE)), seconds, system)
    with tempfile.TemporaryDirectory(prefix="claudebench-layers-") as folder:
        async with serve(Path(folder) / "data", "--limits", "off") as server:
            return await _measure(server, partial(_send_requests, server, name, count()), seconds)


async def _run_tasks(system: RunningSystem, phases: Iterator[int], seconds: float) -> float:
    first = next(phases)
    enqueued = await system.enqueue(first, PHASE, WORKERS, within_s=seconds)
    await system.wait_for("end", first, enqueued.tasks)
    await system.wait_for_record()
    return enqueued.tasks


async def _send_requests(server: Server, scenario: str, runs: Iterator[int], seconds: float) -> float:
    found, error = await measure_load(server, BenchmarkRow("", scenario, 64), f"run-{next(runs)}", seconds)
    assert not error, error
    return found["requests"]


async def _measure(
    server: Server, load: Callable[[float], Awaitable[float]], seconds: float, system: RunningSystem | None = None
) -> LayerCosts:
    await load(WARM_UP_S)
    before = _read_cpu_s(server, system)
    operations = await load(seconds)
    used_us = {part: (cpu_s - before[part]) * 1e6 / operations for part, cpu_s in _read_cpu_s(server, system).items()}
    stacks = await _profile(server, partial(load, seconds))
    sample_us = used_us.pop("main thread") / stacks.total()
    layers = dict.fromkeys(LAYERS, 0.0) | used_us
    functions = dict[str, float]()
    for frames, samples in stacks.items():
        layers[_find_layer(frames)] += samples * sample_us
        functions[frames[-1]] = functions.get(frames[-1], 0) + samples * sample_us
    return LayerCosts(layers, functions)


def _read_cpu_s(server: Server, system: RunningSystem | None) -> dict[str, float]:
    """Under these loads, the other threads and the child processes of a server work only for the record."""
    main = next(each for each in psutil.Process(server.pid).threads() if each.id == server.pid)
    main_s = main.user_time + main.system_time
    usage = system.usage() if system else {}
    return {
        "main thread": main_s,
        RECORD: server_usage(server).cpu_s - main_s,
        STORE: read_usage(server.store_pid).cpu_s,
        CLIENTS: sum(each.cpu_s for part, each in usage.items() if part in ("producer", "worker")),
    }


async def _profile(server: Server, load: Callable[[], Awaitable[float]]) -> Counter[tuple[str, ...]]:
    """Return how often the main thread ran with each stack of `function (file)`, the outermost first."""
    raw = server.data_dir.parent / "profile"
    spy = Path(sys.executable).with_name("py-spy")
    options = ("--pid", str(server.pid), "-r", str(SAMPLES_PER_S), "-f", "raw", "--threads", "--nolineno", "-o", raw)
    process = await asyncio.create_subprocess_exec(spy, "record", *options, stdout=asyncio.subprocess.DEVNULL)
    try:
        await load()
    finally:
        process.send_signal(signal.SIGINT)
        await process.wait()
    stacks: Counter[tuple[str, ...]] = Counter()
    for line in raw.read_text().splitlines():
        stack, _, samples = line.rpartition(" ")
        thread, *frames = stack.split(";")
        if frames and (f"({server.pid})" in thread or "MainThread" in thread):
            stacks[tuple(frames)] += int(samples)
    return stacks


def _find_layer(frames: tuple[str, ...]) -> str:
    files = (frame.rpartition("(")[2] for frame in reversed(frames))
    return next((layer for file in files for layer, paths in LAYERS.items() if file.startswith(paths)), LOOP)


def print_table(columns: dict[str, LayerCosts]) -> None:
    """Print the layers as a table of Markdown."""

    def print_row(title: str, layers: tuple[str, ...], mark: str = "") -> None:
        sums = (round(sum(costs.layers[layer] for layer in layers)) for costs in columns.values())
        print("|", " | ".join(f"{mark}{cell}{mark}" for cell in (title, *(f"{x:,}" if x else "" for x in sums))), "|")

    print("| CPU time, µs |", " | ".join(TITLES[name] for name in columns), "|\n|---|" + "---|" * len(columns))
    for layer in LAYERS:
        print_row(layer, (layer,))
    print_row("server, all processes", (*LAYERS,), "**")
    print_row(STORE, (STORE,))
    print_row(CLIENTS, (CLIENTS,))
    print_row("total", (*LAYERS, STORE, CLIENTS), "**")


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=TITLES)
    parser.add_argument("--seconds", type=float, default=5.0, help="of each run")
    parser.add_argument("--functions", type=int, default=0, help="also print so many of the dearest functions")
    options = parser.parse_args()
    machine = describe_machine()
    names = [options.only] if options.only else TITLES
    columns = {name: asyncio.run(measure(name, options.seconds)) for name in names}
    print_table(columns)
    for name, costs in columns.items():
        for function, cpu_us in Counter(costs.functions).most_common(options.functions):
            print(f"{name:8} {cpu_us:6.1f} µs  {function}")
    print(machine)


if __name__ == "__main__":
    main()
