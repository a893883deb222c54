"""The time that `claudebench work` adds to a task, beside plain git.

    python -m benchmarks.agents.landing --files 2000 50000

The agent writes one file and the check is `true`, so the time from one landed task to the next is ours: claim,
worktree, commit, the checkout for the check, landing, clean-up and completion. The limit is what any tool with a
worktree for each task needs: `git worktree add`, a commit, and `git worktree remove`. Both take turns in each round.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import tempfile
from itertools import pairwise
from pathlib import Path
from statistics import median
from time import perf_counter

from claudebench import AsyncClient
from claudebench.bench.scratch_project import CLAUDEBENCH, ScratchProject
from claudebench.testing import serve

FILES_OF_A_FOLDER = 20
LINES_OF_A_FILE = 100
AGENT = ("sh", "-c", 'echo "$CLAUDEBENCH_TASK" > "$CLAUDEBENCH_TASK.txt"')
PLAIN_GIT = (
    "git worktree add -q -B plain ../plain && echo x > ../plain/new.txt && git -C ../plain add -A "
    "&& git -C ../plain commit -qm change && git worktree remove ../plain"
)


def create_project(folder: Path, files: int) -> ScratchProject:
    """Return a packed repository, as after a clone, with files of about 2 kB."""
    project = ScratchProject(folder, "true", {"README.md": "shop\n"}, {})
    for number in range(files - 1):
        path = project.top / f"package{number // FILES_OF_A_FOLDER}" / f"module{number}.py"
        path.parent.mkdir(exist_ok=True)
        path.write_text("".join(f"value_{line} = {number * line}\n" for line in range(LINES_OF_A_FILE)))
    project.shell("git add -A && git -c gc.auto=0 commit -qm 'Add the modules' && git gc -q")
    return project


def time_plain_git(project: ScratchProject) -> float:
    """Return the seconds of one task with plain git."""
    began = perf_counter()
    project.shell(PLAIN_GIT)
    return perf_counter() - began


async def time_worker(project: ScratchProject, url: str, tasks: int) -> float:
    """Return the median seconds of a task. The start of the worker and its first task are not counted."""
    async with AsyncClient(url, workspace="shop") as client:
        for number in range(tasks + 1):
            await client.call("task.create", text=f"task {number}")
    options = ("--url", url, "--workspace", "shop", "--agents", "1", "--check", "true", "--until-empty", "--json")
    worker = await asyncio.create_subprocess_exec(
        *CLAUDEBENCH, "work", *options, "--", *AGENT,
        cwd=project.top, env=project.environment, stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE,
    )  # fmt: skip
    assert worker.stdout
    landed = [perf_counter() async for line in worker.stdout if json.loads(line)["event"] == "landed"]
    assert (await worker.wait(), len(landed)) == (0, tasks + 1), "not all tasks have landed"
    return median(later - earlier for earlier, later in pairwise(landed))


async def measure(files: int, rounds: int, tasks: int) -> None:
    """Print one row, measured on a new server and a new repository."""
    with tempfile.TemporaryDirectory(prefix="claudebench-landing-") as folder:
        project = create_project(Path(folder), files)
        limits = []
        ours = []
        async with serve(Path(folder) / "data") as server:
            for _ in range(rounds):
                limits.append(median(time_plain_git(project) for _ in range(tasks)))
                ours.append(await time_worker(project, server.url, tasks))
    ratio = median(each / limit for each, limit in zip(ours, limits, strict=True))
    spread = f"{min(ours):.2f}-{max(ours):.2f}"
    print(f"{files:>8,} {median(ours):>11.2f} {spread:>13} {median(limits):>12.2f} {ratio:>6.2f}", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="the time that `claudebench work` adds to a task")
    parser.add_argument("--files", type=int, nargs="+", default=[2_000, 50_000], help="sizes of the repositories")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--tasks", type=int, default=3, help="measured tasks of each round")
    arguments = parser.parse_args()
    print(f"{os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}; goal: under 1 s with 2,000 files")
    print(f"{'files':>8} {'a task, s':>11} {'rounds':>13} {'plain git, s':>12} {'ratio':>6}")
    for size in arguments.files:
        asyncio.run(measure(size, arguments.rounds, arguments.tasks))
