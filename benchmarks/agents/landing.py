"""The speed and cost of the merge queue of `claudebench work`.

    python -m benchmarks.agents.landing --tasks 16 --agents 8 --shared changelog

The agents and the check sleep instead of working. The time runs from the first agent's start to the last check's end.
In the ideal run, each agent takes its next task at once, and a single check follows the last task.

The resulting series is then rebuilt without a check: after a new commit on the target, and after its first change is
dropped. The baseline is `git rebase` of the same commits. The exit code is 1 if any result is wrong.
"""

from __future__ import annotations

import argparse
import asyncio
import heapq
import os
import random
import sys
import tempfile
from pathlib import Path
from statistics import median
from time import perf_counter
from typing import NamedTuple

from claudebench import AsyncClient
from claudebench.base.machine.project import Project
from claudebench.bench.scratch_project import CLAUDEBENCH, ScratchProject
from claudebench.testing import serve
from claudebench.work.merge_queue.landing import LandingSeries
from claudebench.work.merge_queue.repository import open_repository
from claudebench.work.model import LANDED
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

FLAKY_BLOCK = 20  # each block of this many checks has the same number of flaky ones
CHECKS_MAX = 10_000
LOG_LINES_SHOWN = 30

# Both scripts record an event as a file in $EVENTS. Its modification time is more precise than a portable `date`.
AGENT = """\
task=$CLAUDEBENCH_TASK
seconds=${1% *}
quality=${1#* }
if [ -e "$EVENTS/started.$task" ]; then
    : > "$EVENTS/repeated.$task.$$"
    seconds=$REPAIR_S
    quality=correct
else
    : > "$EVENTS/started.$task"
fi
sleep "$seconds"
echo "$quality $task" > "$task.code"
if [ "$SHARED" = migration ]; then
    rm -f ./*".$task.sql"
    set -- ./*.sql
    echo "-- $task" > "$#.$task.sql"
elif [ "$SHARED" != none ]; then
    others=$(sed -E "/^(<{7}|={7}|>{7}|[|]{7}|- Do $task\\$)/d" CHANGELOG.md)
    printf '%s\\n- Do %s\\n' "$others" "$task" > CHANGELOG.md
fi
"""
CHECK = """\
number=0
until mkdir "$EVENTS/number.$number" 2>/dev/null; do number=$((number + 1)); done
sleep "$CHECK_S"
: > "$EVENTS/checked.$number"
case " $FLAKY_CHECKS " in *" $number "*)
    echo "connection reset" | tee "$EVENTS/flaked.$number"
    exit 1
esac
grep buggy ./*.code && exit 1
printf '%s\\n' *.sql | awk -F. 'seen[$1]++ { print "two migrations have the number " $1; exit 1 }' || exit 1
: > "$EVENTS/passed.$(git log -1 --format=%T)"
"""


class RebuildTimes(NamedTuple):
    """The seconds of one rebuild, and of `git rebase` for the same commits."""

    ours_s: float
    git_s: float


def create_project(folder: Path, options: argparse.Namespace, chance: random.Random) -> ScratchProject:
    """Create the repository and the two scripts, which read the scenario from the project's environment."""
    files = {"CHANGELOG.md": "# Changelog\n\n- Open the shop\n", "0.shop.sql": "-- shop\n", "shop.code": "correct\n"}
    if options.shared == "union":
        files[".gitattributes"] = "/CHANGELOG.md merge=union\n"
    (folder / "agent.sh").write_text(AGENT)
    (folder / "check.sh").write_text(CHECK)
    (folder / "times").mkdir()
    flaky_checks = []
    for first in range(1, CHECKS_MAX, FLAKY_BLOCK):  # check 0 runs when the worker starts
        flaky_checks += chance.sample(range(first, first + FLAKY_BLOCK), round(options.flaky * FLAKY_BLOCK))
    project = ScratchProject(folder, f"sh {folder / 'check.sh'}", files, {})
    project.environment.update(
        EVENTS=str(folder / "times"),
        SHARED=options.shared,
        CHECK_S=str(options.check),
        REPAIR_S=str(options.repair),
        FLAKY_CHECKS=" ".join(map(str, flaky_checks)),
    )
    return project


async def create_tasks(client: AsyncClient, options: argparse.Namespace, chance: random.Random) -> list[float]:
    """Create the tasks, and return the seconds of each one's first agent run."""
    buggy = chance.sample(range(options.tasks), round(options.tasks * options.bad))
    durations = []
    for number in range(options.tasks):
        seconds = options.agent * (1 + chance.uniform(-options.spread, options.spread))
        quality = "buggy" if number in buggy else "correct"
        await client.call("task.create", text=f"Do part {number + 1}", description=f"{seconds:.3f} {quality}")
        durations.append(seconds)
    return durations


async def run_worker(project: ScratchProject, url: str, options: argparse.Namespace) -> None:
    """Run `claudebench work` until no task is left. Exit unless all of them are completed in time."""
    log_path = options.log or project.folder / "workers.log"
    with log_path.open("w") as log:
        worker = await asyncio.create_subprocess_exec(
            *CLAUDEBENCH, "work", "--url", url, "--workspace", "shop", "--agents", str(options.agents), "--until-empty",
            "--check", project.check, "--parallel-checks", options.parallel_checks, "--no-sandbox",
            "--", "sh", project.folder / "agent.sh", "{description}",
            cwd=project.top, env=project.environment, stdin=asyncio.subprocess.DEVNULL, stdout=log, stderr=log,
        )  # fmt: skip
    time_limit = asyncio.get_running_loop().call_later(options.seconds, worker.kill)
    code = await worker.wait()
    time_limit.cancel()
    if code:
        print(*log_path.read_text().splitlines()[-LOG_LINES_SHOWN:], sep="\n")
        sys.exit(f"not all tasks have landed; the worker has exited with {code}")


def times_of(project: ScratchProject, pattern: str) -> list[float]:
    """Return the times of the scripts' events that match a pattern."""
    return [path.stat().st_mtime for path in (project.folder / "times").glob(pattern)]


def print_landing(project: ScratchProject, durations: list[float], options: argparse.Namespace) -> None:
    """Print the run's time beside the ideal one, and what it has cost."""
    free_at = [0.0] * options.agents
    for seconds in durations:
        heapq.heapreplace(free_at, free_at[0] + seconds)
    ideal_s = max(free_at) + options.check
    checks = times_of(project, "checked.*")
    taken_s = max(checks) - min(times_of(project, "started.*"))
    ratio = f"{taken_s / ideal_s:.2f}" if ideal_s else "-"
    print(f"time              {taken_s:.1f} s, ideal {ideal_s:.1f} s, ratio {ratio}")
    print(f"checks            {len(checks) - 1} after the start, {len(times_of(project, 'flaked.*'))} of them flaky")
    print(f"extra agent runs  {len(times_of(project, 'repeated.*'))}", flush=True)


def verify_series(project: ScratchProject, task_ids: list[str], shared: str) -> None:
    """Exit unless the series is on top of the target, and has the commit and the work of each task exactly once."""
    if project.shell(f"git rev-list {LANDED}..main"):
        sys.exit("the series is not on top of the target")
    found = {"commits": [task_id for _, task_id in project.find_commits(f"main..{LANDED}")]}
    prefixes = {"files": "correct"}
    if shared != "none":
        prefixes["shared entries"] = "--" if shared == "migration" else "- Do"
    for name, prefix in prefixes.items():
        lines = project.run("git", "grep", "-h", f"^{prefix} t-", LANDED).stdout.splitlines()
        found[name] = [line.split()[-1] for line in lines]
    for name, found_ids in found.items():
        if sorted(found_ids) != sorted(task_ids):
            sys.exit(f"the series has {name} of {found_ids}, but should have those of {task_ids}")


async def time_rebuild(project: ScratchProject, worktrees: Worktrees, client: AsyncClient, after: str) -> RebuildTimes:
    """Replay the commits that follow `after` on the target: first with git on a detached HEAD, then with the queue."""
    project.shell(f"git switch -q --detach {LANDED}")
    began = perf_counter()
    project.shell(f"git rebase -q -X theirs --onto main {after}")  # without -X, it would stop at the changelog
    git_s = perf_counter() - began
    project.shell("git switch -q main")
    # A new repository has empty caches, like that of a command. The rebuild should have nothing to report.
    landing = LandingSeries(open_repository(worktrees), client, emit=lambda event: print(event.text), server=client)
    began = perf_counter()
    await landing.rebuild()
    return RebuildTimes(perf_counter() - began, git_s)


async def measure_rebuilds(project: ScratchProject, client: AsyncClient, options: argparse.Namespace) -> None:
    """Print the median times of both kinds of rebuild. Each round drops one more change."""
    os.environ.update(project.environment)  # for the git processes that the queue starts
    worktrees = Worktrees(await open_checkout(project.top), Project(target="main"))
    task_ids = [task_id for _, task_id in project.find_commits(f"main..{LANDED}")]
    moves = []
    drops = []
    for _ in range(min(options.rounds, len(task_ids) - 1)):
        project.shell("echo more >> notes && git add notes && git commit -qm 'Add a note'")
        moves.append(await time_rebuild(project, worktrees, client, after="main~"))
        verify_series(project, task_ids, options.shared)

        first_commit, _ = project.find_commits(f"main..{LANDED}")[0]
        await client.call("change.drop", id=task_ids.pop(0))
        drops.append(await time_rebuild(project, worktrees, client, after=first_commit))
        verify_series(project, task_ids, options.shared)
    if moves:
        print_rebuilds("target moved", moves)
        print_rebuilds("first dropped", drops)


def print_rebuilds(name: str, rounds: list[RebuildTimes]) -> None:
    """Print the medians of one kind of rebuild, and the range of its ratios."""
    ours_s = median(times.ours_s for times in rounds)
    git_s = median(times.git_s for times in rounds)
    ratios = [times.ours_s / times.git_s for times in rounds]
    ratio = f"{median(ratios):.1f} ({min(ratios):.1f}-{max(ratios):.1f})"
    print(f"{name:<17} rebuild {ours_s:.2f} s, git rebase {git_s:.2f} s, ratio {ratio}")


async def measure(folder: Path, options: argparse.Namespace) -> None:
    """Run one scenario on a new server and a new repository."""
    chance = random.Random(options.seed)
    project = create_project(folder, options, chance)
    async with (
        serve(folder / "data") as server,
        AsyncClient(server.url, workspace="shop", token_file=folder / "data" / "token") as client,
    ):
        durations = await create_tasks(client, options, chance)
        await run_worker(project, server.url, options)
        print_landing(project, durations, options)
        verify_series(project, [f"t-{number + 1}" for number in range(options.tasks)], options.shared)
        tree = project.shell(f"git log -1 --format=%T {LANDED}")
        if not times_of(project, f"passed.{tree}"):
            sys.exit("the landing branch has a tree that never passed the check")
        await measure_rebuilds(project, client, options)


def parse_options() -> argparse.Namespace:
    """Return the scenario that the command line describes."""
    parser = argparse.ArgumentParser(
        description="the speed and cost of the merge queue", formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    parser.add_argument("--tasks", type=int, default=16, help="size of the backlog")
    parser.add_argument("--agents", type=int, default=8, help="agents that work at once")
    parser.add_argument("--check", type=float, default=10, help="the check's duration in seconds")
    parser.add_argument("--parallel-checks", default="auto", help="checks that may run at once")
    parser.add_argument("--agent", type=float, default=10, help="an agent's time for a task, in seconds")
    parser.add_argument("--repair", type=float, default=3, help="an agent's time for a repair, in seconds")
    parser.add_argument("--spread", type=float, default=0, help="variation of --agent; 0.5 is plus or minus half")
    parser.add_argument("--flaky", type=float, default=0, help="fraction of checks that fail at random")
    parser.add_argument("--bad", type=float, default=0, help="fraction of tasks whose first revision has a bug")
    parser.add_argument(
        "--shared",
        choices=["none", "changelog", "union", "migration"],
        default="none",
        help="what all tasks add: a changelog entry, one that git's union driver merges, or a numbered migration",
    )
    parser.add_argument("--rounds", type=int, default=3, help="rebuilds of each kind")
    parser.add_argument("--seed", type=int, default=1, help="seed of --spread, --flaky and --bad")
    parser.add_argument("--seconds", type=float, default=900, help="when the worker is killed")
    parser.add_argument("--log", type=Path, help="file that keeps the worker's output")
    return parser.parse_args()


if __name__ == "__main__":
    scenario = parse_options()
    print(f"{scenario.tasks} tasks, {scenario.agents} agents; {os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}")
    with tempfile.TemporaryDirectory(prefix="claudebench-landing-") as temporary:
        asyncio.run(measure(Path(temporary).resolve(), scenario))
