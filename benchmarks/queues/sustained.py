"""A million tasks through 16 workers of ClaudeBench with its default settings: whether rate and memory hold.

    python -m benchmarks.queues.sustained [--tasks 1000000] [--save FILE]

Sixteen producers enqueue while the workers run, and keep a few thousand tasks waiting. A line is printed for each tenth
of the tasks. The exit code is 1 unless every task ran exactly once and the SQL record has all events.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
from collections import Counter
from pathlib import Path
from time import monotonic
from typing import Any

import msgspec
from benchmarks.queues.measure import WORKERS
from benchmarks.queues.running import RunningSystem, SystemFailed, run_system
from benchmarks.queues.systems import PEERS

from claudebench import AsyncClient
from claudebench.bench.machine import describe_machine
from claudebench.testing import eventually

CHUNK = 1000
WAITING_MAX = 3000
POLL_S = 0.05
STALLED_AFTER_S = 60.0


class SustainedLoad:
    """The tasks of one run. `runs` counts for each of them how often it has ended."""

    def __init__(self, system: RunningSystem, client: AsyncClient, tasks: int) -> None:
        """Prepare to run `tasks` tasks."""
        self.system = system
        self.client = client
        self.tasks = tasks
        self.runs = bytearray(tasks)
        self.done = 0
        self.tenths: list[dict[str, float]] = []

    async def produce(self) -> None:
        """Enqueue all tasks, never far ahead of the workers."""
        for first in range(0, self.tasks, CHUNK):
            while first - self.done > WAITING_MAX:  # noqa: ASYNC110 - `done` is polled from a file
                await asyncio.sleep(POLL_S)
            await self.system.enqueue(first, min(CHUNK, self.tasks - first), WORKERS)

    async def watch(self) -> None:
        """Measure and print each tenth."""
        print("tenth  tasks/s  CPU ms a task  MB: store  server  worker  record.db  record behind, s", flush=True)
        done = 0
        at_s = monotonic()
        cpu_s = sum(each.cpu_s for each in self.system.usage().values())
        for tenth in range(1, 11):
            await self._wait_for(max(self.tasks * tenth // 10, min(done + 1, self.tasks)))
            usage = self.system.usage()
            now_s = monotonic()
            tasks = max(self.done - done, 1)
            now_cpu_s = sum(each.cpu_s for each in usage.values())
            row = {
                "tasks_per_s": tasks / (now_s - at_s),
                "cpu_ms": (now_cpu_s - cpu_s) / tasks * 1000,
                **{f"{part}_mb": usage[part].mb for part in ("store", "server", "worker")},
                "record_mb": sum(path.stat().st_size for path in self.system.folder.glob("data/record.db*")) / 2**20,
                "record_behind_s": (await self.client.call("record.status"))["behindMs"] / 1000,
            }
            self.tenths.append({name: round(value, 3) for name, value in row.items()})
            print("{:5} {:8,.0f} {:14.2f} {:10,.0f} {:7,.0f} {:7,.0f} {:10,.0f} {:17.1f}".format(tenth, *row.values()))
            sys.stdout.flush()
            done = self.done
            at_s = now_s
            cpu_s = now_cpu_s

    async def _wait_for(self, count: int) -> None:
        deadline_s = monotonic() + STALLED_AFTER_S
        while self.done < count:
            await asyncio.sleep(POLL_S)
            if self._count_runs():
                deadline_s = monotonic() + STALLED_AFTER_S
            elif monotonic() > deadline_s or self.system.has_lost_worker():
                raise RuntimeError(f"the workers stopped after {self.done:,} tasks")

    def _count_runs(self) -> int:
        numbers = [int(number) for event, number, *_ in self.system.log.read_new() if event == "end"]
        for number in numbers:
            self.done += not self.runs[number]
            self.runs[number] += 1
        return len(numbers)

    async def find_problems(self) -> list[str]:
        """Wait until the server has all results and has recorded them. Return what is wrong."""

        async def is_finished() -> bool:
            counts = await self.client.call("task.count")
            return not counts["pending"] + counts["inProgress"]

        await eventually(is_finished)
        await self.system.wait_for_record()
        self._count_runs()
        counts = await self.client.call("task.count")
        record = await self.client.call("record.status")
        problems = [f"{count:,} tasks ran {runs} times" for runs, count in Counter(self.runs).items() if runs != 1]
        problems += [f"{counts['failed']:,} tasks failed"] if counts["failed"] else []
        return problems + [f"record: {key} {record[key]}" for key in ("gap", "error", "rejected") if record.get(key)]


async def measure(tasks: int) -> dict[str, Any]:
    """Run the tasks, and return the figures. `seconds` includes the wait for the SQL record."""
    async with run_system("claudebench", WORKERS, PEERS) as system:
        assert system.server
        async with AsyncClient(system.server.url) as client:
            load = SustainedLoad(system, client, tasks)
            await system.until_idle()
            started_s = monotonic()
            await asyncio.gather(load.produce(), load.watch())
            problems = await load.find_problems()
            seconds = round(monotonic() - started_s, 1)
    return {"tasks": tasks, "seconds": seconds, "tenths": load.tenths, "problems": problems}


def main() -> None:
    """Measure, save and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tasks", type=int, default=1_000_000)
    parser.add_argument("--save", type=Path, default=Path(__file__).parents[1] / "results" / "sustained.json")
    options = parser.parse_args()
    machine = describe_machine()
    try:
        report = asyncio.run(measure(options.tasks))
    except SystemFailed as error:
        sys.exit(str(error))
    options.save.write_text(json.dumps(report | {"machine": msgspec.to_builtins(machine)}, indent=1) + "\n")
    first, *_, last = (each["tasks_per_s"] for each in report["tenths"])
    print(f"{options.tasks:,} tasks in {report['seconds']:g} s; the last tenth had {last / first:.2f} x the first rate")
    print(machine, options.save, sep="\n")
    if report["problems"]:
        sys.exit("\n".join(report["problems"]))
    print("every task ran exactly once, and the record has all events")


if __name__ == "__main__":
    main()
