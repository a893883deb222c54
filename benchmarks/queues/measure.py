"""One round of the comparison, and the recovery of a task whose worker was killed."""

from __future__ import annotations

import asyncio
import os
import random
import signal
import sys
from contextlib import suppress
from statistics import median
from time import monotonic_ns
from typing import TYPE_CHECKING, Any

from benchmarks.queues.running import RunningSystem, kill_tree, run_system, tree
from benchmarks.queues.systems import SYSTEMS
from benchmarks.queues.task_log import PHASE

from claudebench.testing import eventually

if TYPE_CHECKING:
    from pathlib import Path

WORKERS = 16
WARM_UP, MEASURED, SINGLE, LONG = range(0, 4 * PHASE, PHASE)  # first numbers of the tasks
WARM_UP_S = 3.0  # after this time, the record of ClaudeBench has started its second process
ENQUEUE_S = 2.5  # after five seconds, ClaudeBench regards the paused worker as dead
LONG_TASK_S = 8.0  # longer than those five seconds


async def measure(name: str, workers: int, singles: int, peers: Path, python: str = sys.executable) -> dict[str, Any]:
    """Enqueue tasks while the workers are paused, then let them run. Afterwards time single tasks.

    Both rates include the wait for the SQL record; those in `before_record` do not.
    """
    tasks_max = max(10, SYSTEMS[name].tasks * workers // WORKERS)
    async with run_system(name, workers, peers, python) as system:
        await warm_up(system, tasks_max)
        system.signal_workers(signal.SIGSTOP)
        before = system.usage()
        started, enqueued, count = await system.enqueue(MEASURED, tasks_max, workers, within_s=ENQUEUE_S)
        await system.wait_for_record()
        resumed = monotonic_ns()
        system.signal_workers(signal.SIGCONT)
        await system.wait_for("end", MEASURED, count)
        await system.wait_for_record()
        recorded = monotonic_ns()
        await system.until_idle()
        await system.wait_for_record()  # the last results can reach the store after the wait above
        cpu_ms = {part: (each.cpu_s - before[part].cpu_s) / count * 1000 for part, each in system.usage().items()}
        lines = system.log.lines("end", MEASURED, count)
        done = max(line.at_ns for line in lines)
        latencies = await _measure_latency(system, singles)
        return {
            "system": name, "workers": workers, "tasks": count,
            "enqueued_per_s": count / ((resumed if system.server else enqueued) - started) * 1e9,
            "done_per_s": count / ((recorded if system.server else done) - resumed) * 1e9,
            "before_record": {
                "enqueued_per_s": count / (enqueued - started) * 1e9, "done_per_s": count / (done - resumed) * 1e9,
            },
            "cpu_ms": sum(cpu_ms.values()), "cpu_ms_of": cpu_ms, "load": os.getloadavg()[0],
            "repeated": len(lines) - count, "latency_ms": median(latencies), "latencies_ms": latencies,
        }  # fmt: skip


async def warm_up(system: RunningSystem, tasks_max: int) -> None:
    """Run tasks, so that connections are open, code is compiled and processes have started."""
    await system.enqueue(WARM_UP, 1)
    await system.wait_for("end", WARM_UP)
    enqueued = await system.enqueue(WARM_UP + 1, tasks_max, system.workers, within_s=WARM_UP_S)
    await system.wait_for("end", WARM_UP, 1 + enqueued.tasks)
    await system.wait_for_record()
    await system.until_idle()


async def _measure_latency(system: RunningSystem, count: int) -> list[float]:
    """Return the time from the request that enqueues a task to its start. Each task follows a random pause."""
    latencies = []
    for index in range(count):
        await asyncio.sleep(random.uniform(0, system.system.pause_s))
        enqueued = await system.enqueue(SINGLE + index, 1)
        await system.wait_for("start", SINGLE, index + 1)
        latencies.append(round((system.log.lines("start", SINGLE + index)[0].at_ns - enqueued.started_ns) / 1e6, 3))
    return latencies


async def measure_recovery(name: str, limit_s: float, peers: Path, python: str = sys.executable) -> dict[str, Any]:
    """Kill the worker that runs a long task, and time until another one starts that task.

    A second worker lives, the killed one is replaced after a second, and small tasks keep the queue in use, because
    some systems look for the tasks of dead workers only then.
    """
    async with run_system(name, 1, peers, python) as system:
        system.start_worker("second")
        await system.enqueue(WARM_UP, 16)
        await system.wait_for("end", WARM_UP, 16)
        await system.enqueue(LONG, 1, seconds=LONG_TASK_S)
        await system.wait_for("start", LONG)
        (first,) = system.log.lines("start", LONG)
        await asyncio.sleep(1)
        holder = next(worker for worker in system.worker_processes if first.pid in tree([worker.pid]))
        kill_tree(holder.pid)
        killed = monotonic_ns()
        holder.wait()
        system.worker_processes.remove(holder)
        await asyncio.sleep(1)
        system.start_worker("third")
        small_tasks = asyncio.create_task(_enqueue_each_second(system))
        with suppress(AssertionError):
            await eventually(lambda: len(system.log.lines("start", LONG)) > 1, limit_s)
            await asyncio.sleep(LONG_TASK_S + 2)  # another worker could start it again
        small_tasks.cancel()
        starts = system.log.lines("start", LONG)
        recovered = (starts[1].at_ns - killed) / 1e9 if len(starts) > 1 else None
        return {
            "system": name,
            "recovered_s": recovered,
            "limit_s": limit_s,
            "done": len(system.log.lines("end", LONG)),
        }


async def _enqueue_each_second(system: RunningSystem) -> None:
    number = MEASURED
    while True:
        await system.enqueue(number, 1)
        await asyncio.sleep(1)
        number += 1
