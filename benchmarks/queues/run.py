"""ClaudeBench beside other task queues: the same tasks on one machine, with the same durability.

    python -m benchmarks.queues.run [--only claudebench,bullmq] [--rounds 3] [--kill]

The other systems run on Valkey or Redis with an append-only file that is synced every second, as the store of
ClaudeBench is. Their pinned packages are installed into the directory `--peers`. A round enqueues tasks while the
workers are paused, lets them run, and then enqueues single tasks. `--kill` also kills a worker in each system and waits
at most `--kill-limit` seconds until another one starts its task. The exit code is 1 if a system did not run.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
from pathlib import Path
from statistics import median
from typing import Any

import msgspec
from benchmarks.queues.measure import WORKERS, measure, measure_recovery
from benchmarks.queues.running import SystemFailed
from benchmarks.queues.systems import PEERS, SYSTEMS, install, versions
from benchmarks.queues.targets import PEER_TARGETS
from rich.console import Console
from rich.table import Table

from claudebench.bench.machine import describe_machine

Json = dict[str, Any]
FIGURES = ("cpu_ms", "done_per_s", "enqueued_per_s", "latency_ms")
KILL_EVERY_S = 3.0  # the systems start one after another, because two cores cannot start all at once


async def measure_rounds(options: argparse.Namespace, errors: list[str]) -> list[Json]:
    """Measure each system in every round, in changing order. A failure is added to `errors`."""
    results = []
    for number in range(1, options.rounds + 1):
        for name in options.only if number % 2 else reversed(options.only):
            print(f"round {number}/{options.rounds}  {name:<12}", end="", flush=True)
            try:
                result = await measure(name, options.workers, options.singles, options.peers)
            except SystemFailed as error:  # the other systems are measured anyway
                errors.append(f"round {number}: {error}")
                print("FAILED", flush=True)
                continue
            results.append(result | {"round": number})
            print(
                f"{result['tasks']:6} tasks, {result['enqueued_per_s']:6.0f}/s enqueued, "
                f"{result['done_per_s']:6.0f}/s done, {result['cpu_ms']:5.2f} ms CPU each, load {result['load']:.1f}",
                flush=True,
            )
    return results


async def kill_workers(options: argparse.Namespace, errors: list[str]) -> dict[str, Json]:
    """Kill a worker of each system. They are measured side by side, because most of the time they wait."""
    results = {}

    async def kill(number: int, name: str) -> None:
        await asyncio.sleep(number * KILL_EVERY_S)
        try:
            results[name] = await measure_recovery(name, options.kill_limit, options.peers)
        except SystemFailed as error:
            errors.append(f"kill -9: {error}")

    print(f"killing a worker of each system, and waiting up to {options.kill_limit:.0f} s for its task", flush=True)
    await asyncio.gather(*(kill(number, name) for number, name in enumerate(options.only)))
    return results


def describe_recovery(result: Json) -> str:
    """Return after how many seconds the task of a killed worker started again, and whether it was done once."""
    if result["recovered_s"] is None:
        return f"not within {result['limit_s']:.0f} s"
    return f"{result['recovered_s']:.1f} s" + ("" if result["done"] == 1 else f", done {result['done']} times")


def summarise(results: list[Json]) -> Json:
    """Return the medians of the rounds of a system."""
    latencies = sorted(latency for result in results for latency in result["latencies_ms"])
    medians = {figure: median(result[figure] for result in results) for figure in FIGURES}
    repeated = sum(result["repeated"] for result in results)
    return medians | {"latency_p99_ms": latencies[len(latencies) * 99 // 100], "repeated": repeated}


def compare_with_peers(rounds: list[Json]) -> dict[str, float]:
    """Return the median ratio for each of `PEER_TARGETS`, from the rounds in which both systems ran."""
    ours = {result["round"]: result for result in rounds if result["system"] == "claudebench"}
    ratios = {}
    for target in PEER_TARGETS:
        figure, peer = target.key.split("/")
        theirs = [result for result in rounds if result["system"] == peer and result["round"] in ours]
        if theirs:
            ratios[target.key] = median(ours[result["round"]][figure] / result[figure] for result in theirs)
    return ratios


def print_tables(report: Json) -> None:
    """Print the figures of each system, its recovery, and the ratios to the peers."""
    figures = Table("System", "enqueued/s", "done/s", "idle to start: p50, p99 ms", "CPU ms a task", "repeated")
    for name, row in report["summary"].items():
        rates = (f"{row[key]:,.0f}" for key in ("enqueued_per_s", "done_per_s"))
        latency = f"{row['latency_ms']:.1f}, {row['latency_p99_ms']:.1f}"
        figures.add_row(name, *rates, latency, f"{row['cpu_ms']:.2f}", str(row["repeated"]))
    recovery = Table("System", "started again after kill -9", "its default")
    for name, result in report["recovery"].items():
        recovery.add_row(name, describe_recovery(result), SYSTEMS[name].recovery)
    ratios = Table("ClaudeBench", "ratio", "floor", "goal", "met")
    for target in PEER_TARGETS:
        if ratio := report["ratios"].get(target.key):
            ratios.add_row(target.name, f"{ratio:.2f}", *target.format_limits(), target.level_met(ratio))
    console = Console(width=None if sys.stdout.isatty() else 150)
    console.print(*(table for table in (figures, recovery, ratios) if table.rows))
    cpu_ms = {name: row["cpu_ms"] for name, row in report["summary"].items() if name != "bullmq"}
    if "claudebench" in cpu_ms and len(cpu_ms) > 1:
        print("Least CPU of the Python queues (goal: claudebench):", min(cpu_ms, key=lambda name: cpu_ms[name]))


def read_options() -> argparse.Namespace:
    """Read the command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", type=lambda text: text.split(","), default=list(SYSTEMS), help=",".join(SYSTEMS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--workers", type=int, choices=(1, 4, 16), default=WORKERS, help="and as many producers")
    parser.add_argument("--singles", type=int, default=30, help="single tasks in each round")
    parser.add_argument("--kill", action="store_true", help="kill a worker of each system")
    parser.add_argument("--kill-limit", type=float, default=70, metavar="SECONDS")
    parser.add_argument("--peers", type=Path, default=PEERS)
    parser.add_argument("--save", type=Path, default=Path(__file__).parents[1] / "results" / "queues.json")
    options = parser.parse_args()
    if unknown := set(options.only) - set(SYSTEMS):
        parser.error(f"there is no system {min(unknown)!r}; choose from: {', '.join(SYSTEMS)}")
    return options


def main() -> None:
    """Install, measure, save and print."""
    options = read_options()
    errors = list[str]()
    install(options.peers)
    machine = describe_machine()
    peers = versions()
    rounds = asyncio.run(measure_rounds(options, errors))
    by_system = {name: [result for result in rounds if result["system"] == name] for name in options.only}
    report = {
        "machine": msgspec.to_builtins(machine),
        "versions": peers,
        "summary": {name: summarise(results) for name, results in by_system.items() if results},
        "ratios": compare_with_peers(rounds),
        "recovery": asyncio.run(kill_workers(options, errors)) if options.kill else {},
        "errors": errors,
        "rounds": rounds,
    }
    options.save.write_text(json.dumps(report, indent=1) + "\n")
    print_tables(report)
    print(machine, ", ".join(f"{name} {version}" for name, version in peers.items()), options.save, sep="\n")
    if errors:
        sys.exit("\n".join(errors))


if __name__ == "__main__":
    main()
