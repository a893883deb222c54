"""Runs the same workload against two commits at the same time.

Each group of requests goes to the server of one commit and then to that of the other, so other programs on the
machine slow down both. For the same reason, all four processes run on one processor: another one could be faster.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from contextlib import AsyncExitStack, contextmanager
from typing import TYPE_CHECKING

from benchmarks.compare import profiled_server
from benchmarks.compare.commit import CommitNotRunnable
from benchmarks.compare.measured_server import Costs, MeasuredServer
from benchmarks.compare.workload import COMMANDS, REPEATS

from claudebench.bench.scenarios import WrongAnswer
from claudebench.testing.server import serve

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from pathlib import Path

    from benchmarks.compare.commit import CommitSource

CYCLES = 4  # in each round, after one that warms up the servers; even, so that each commit is first equally often
PREPARED_AFTER_S = 3.0  # a server assembles its scripts in the background for two seconds after it has started


async def measure_round(
    commits: Sequence[CommitSource], number: int, folder: Path, report_progress: Callable[[], None]
) -> tuple[Costs, Costs]:
    """Start new servers, run the workload, and return the costs of each commit.

    Raises:
        CommitNotRunnable: a server does not start, or has other commands.
    """
    profiles = [folder / f"round-{number}-{index}" / "profile.json" for index in range(len(commits))]
    async with AsyncExitStack() as stack:
        servers = []
        with _on_one_processor(number):
            for commit, profile in zip(commits, profiles, strict=True):
                profile.parent.mkdir(parents=True)
                program = (str(commit.python), "-P", profiled_server.__file__, str(profile))
                # With the same seed, dictionaries and sets of both servers have the same order.
                env = {"PYTHONPATH": str(commit.source), "PYTHONHASHSEED": str(number)}
                started = serve(profile.parent / "data", "--limits", "off", env=env, program=program)
                try:
                    servers.append(MeasuredServer(await stack.enter_async_context(started)))
                except (RuntimeError, TimeoutError, WrongAnswer) as error:
                    # The log of a server that did not start ends with the reason, below a traceback.
                    reason = (str(error) or "its server did not start within a minute").splitlines()[-1]
                    raise CommitNotRunnable(f"{commit} cannot run today's workload: {reason}") from error
        await asyncio.sleep(PREPARED_AFTER_S)  # else that work counts against the server that started last
        for cycle in range(CYCLES + 1):
            for command in COMMANDS:
                _measure_command(servers if (number + cycle) % 2 else servers[::-1], command)
            report_progress()
            if cycle == 0:
                for server in servers:
                    server.begin()
        for server in servers:
            server.end()
    before, after = (
        server.costs(json.loads(profile.read_text(encoding="utf-8")))
        for server, profile in zip(servers, profiles, strict=True)
    )
    return before, after


def _measure_command(servers: Sequence[MeasuredServer], command: str) -> None:
    for repeat in range(REPEATS):
        for server in servers if repeat % 2 else servers[::-1]:
            server.send_group(command)
    for server in servers:
        server.read_script_times(command)


@contextmanager
def _on_one_processor(number: int) -> Iterator[None]:
    """Let processes that start in this block run on one processor only. Does nothing on macOS."""
    if sys.platform != "linux":
        yield
        return
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {sorted(allowed)[number % len(allowed)]})
    try:
        yield
    finally:
        os.sched_setaffinity(0, allowed)
