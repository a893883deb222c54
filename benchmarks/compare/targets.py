"""The floors and goals of speed, for an earlier commit and for your files, in alternating rounds.

    python -m benchmarks.compare.targets [BEFORE] [--python /usr/bin/python3.11] [--rounds 5]

Server, producer and worker are those of each commit; load and measurement are those of your files. Each `--python` adds
a column for another build of the same version of Python. Ratios are taken within a round, and medians are shown. The
results are saved after each round. The exit code is 1 if a run failed, but not if a floor was missed.

The floors of the rows "/ before" apply when BEFORE is 0b83299a, the commit for which they were set.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from statistics import median
from time import perf_counter
from typing import TYPE_CHECKING, Any

import msgspec
from benchmarks.compare.commit import CommitNotRunnable, CommitSource, load_commit
from benchmarks.queues.measure import WARM_UP_S, WORKERS, measure, measure_recovery
from benchmarks.queues.running import FAILURES, SystemFailed
from benchmarks.queues.systems import PEERS, install, versions
from benchmarks.queues.targets import PEER_TARGETS, SpeedTarget
from rich.console import Console
from rich.table import Table

from claudebench.bench import run as bench
from claudebench.bench.machine import describe_machine
from claudebench.bench.patterns.calls import REPORTS_AND_VOTES
from claudebench.bench.usage import wait_until_recorded
from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.testing.server import Server

Json = dict[str, Any]
SINGLES = 20
ALONE_S = 1.0
KILL_LIMIT_S = 30.0
BATCH = 100
LOADS = {"create": bench.CREATE, "pre_tool": bench.PRE_TOOL, "alone": bench.PRE_TOOL_ALONE}
PEER_QUEUES = ("taskiq", "bullmq")

# A key is `GROUP.FIGURE`. A suffix such as `/before` divides the figure by a baseline of the same round.
TARGETS = (
    SpeedTarget("task.create a second", "create.rate"),
    SpeedTarget("task.create / before", "create.rate/before", floor=1.2, is_higher_better=True),
    SpeedTarget("task.create / limit", "create.rate/limit", goal=bench.CREATE.goal["ratio"], is_higher_better=True),
    SpeedTarget("hook.pre_tool a second", "pre_tool.rate"),
    SpeedTarget("hook.pre_tool / before", "pre_tool.rate/before", floor=1.3, is_higher_better=True),
    SpeedTarget(
        "hook.pre_tool / limit", "pre_tool.rate/limit", goal=bench.PRE_TOOL.goal["ratio"], is_higher_better=True
    ),
    SpeedTarget("pattern B, calls a second", "pattern_b.rate", floor=5_000, goal=10_000, is_higher_better=True),
    SpeedTarget("pattern B / before", "pattern_b.rate/before", floor=1.25, is_higher_better=True),
    SpeedTarget("CPU of a task, ms", "queue.cpu_ms"),
    *(target._replace(key=f"queue.{target.key}") for target in PEER_TARGETS),
    SpeedTarget("ready with 12,000 tasks, s", "start.seconds", goal=bench.STORED_START.goal["seconds"]),
    SpeedTarget("ready / before", "start.seconds/before", floor=1),
    SpeedTarget("idle memory, MB", "start.mb", goal=bench.IDLE_MEMORY.goal["mb"]),
    SpeedTarget("idle memory / before", "start.mb/before", floor=1),
    SpeedTarget("killed worker's task starts again, s", "kill.recovered_s", goal=1),
    SpeedTarget("allowed before the event is stored, %", "pre_tool.unrecordedPercent", floor=1, goal=0),
    SpeedTarget("limit of the store, a second", "limit.rate"),
    SpeedTarget("task.create, p99 ms", "create.p99Ms"),
    SpeedTarget("task.create, server µs", "create.serverUs"),
    SpeedTarget("task.create, store µs", "create.storeUs"),
    SpeedTarget("hook.pre_tool alone, p50 ms", "alone.p50Ms"),
    SpeedTarget("hook.pre_tool, server µs", "pre_tool.serverUs"),
    SpeedTarget("hook.pre_tool, store µs", "pre_tool.storeUs"),
    SpeedTarget("tasks done a second", "queue.done_per_s"),
    SpeedTarget("tasks enqueued a second", "queue.enqueued_per_s"),
    SpeedTarget("from enqueue to start while idle, ms", "queue.latency_ms"),
)


@dataclass(frozen=True, slots=True)
class CommitBuild:
    """A column of the table. `python` imports the commit, and `stored` is a data directory with its 12,000 tasks."""

    side: str
    python_build: str
    python: str
    stored: Path

    @property
    def name(self) -> str:
        return f"{self.side}, {self.python_build}"

    @property
    def program(self) -> tuple[str, ...]:
        return (self.python, "-P", "-m", "claudebench")


def create_build(side: str, commit: CommitSource, python: str, folder: Path) -> CommitBuild:
    """Create an environment in which `python` has the source and the packages of a commit."""
    environment = Path(tempfile.mkdtemp(dir=folder))
    own_python = str(environment / "bin" / "python")
    _output(python, "-m", "venv", "--without-pip", str(environment))
    find_packages = ("-c", "import sysconfig; print(sysconfig.get_path('purelib'))")
    paths = f"{commit.source}\n{_output(str(commit.python), *find_packages)}\n"
    Path(_output(own_python, *find_packages), "commit.pth").write_text(paths)
    describe = "import runpy, sys; print(runpy.run_path(sys.argv[1])['describe_python']())"
    described = _output(own_python, "-c", describe, sys.modules[describe_machine.__module__].__file__ or "")
    return CommitBuild(side, described, own_python, folder / side / "data")


def _output(*command: str) -> str:
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode:
        raise CommitNotRunnable(f"{' '.join(command)} failed: {(result.stdout + result.stderr)[-2000:]}")
    return result.stdout.strip()


async def store_tasks(build: CommitBuild) -> None:
    build.stored.parent.mkdir()
    calls = [{"jsonrpc": "2.0", "id": n, "method": "task.create", "params": {"text": f"Fix {n}"}} for n in range(BATCH)]
    async with serve(build.stored, "--limits", "off", program=build.program) as server, server.client() as client:
        for _ in range(bench.STORED_START.stored_tasks // BATCH):
            await client.rpc(calls)
        assert (await client.call("task.count"))["pending"] == bench.STORED_START.stored_tasks
        await wait_until_recorded(server)


async def measure_limit(build: CommitBuild) -> Json:
    """Let the commit measure its own limit, since script, allocator and the form of the call are its own."""
    arguments = ("bench", "--only", "limit", "--rounds", "1", "--seconds", "1", "--json")
    return {"limit": json.loads(await asyncio.to_thread(_output, *build.program, *arguments))["rows"][0]["medians"]}


async def measure_commands(build: CommitBuild, seconds: float) -> Json:
    with tempfile.TemporaryDirectory(prefix="claudebench-targets-") as folder:
        data_dir = shutil.copytree(build.stored, Path(folder) / "data")
        started = perf_counter()
        async with serve(data_dir, "--limits", "off", program=build.program) as server:
            ready_s = perf_counter() - started
            await asyncio.sleep(bench.SETTLED_AFTER_S)
            found = {"start": {"seconds": ready_s, "mb": bench.server_usage(server).mb}}
            await bench.measure_load(server, bench.CREATE, "warm-up", WARM_UP_S)
            for name, row in LOADS.items():
                duration_s = ALONE_S if row is bench.PRE_TOOL_ALONE else seconds
                found[name] = await _measure_checked(server, row, name.replace("_", "-"), duration_s)
            return found


async def measure_pattern_b(build: CommitBuild, seconds: float) -> Json:
    """Measure a server with the default limits, as `claudebench bench patterns` does."""
    with tempfile.TemporaryDirectory(prefix="claudebench-targets-") as folder:
        async with serve(Path(folder) / "data", program=build.program) as server:
            await _measure_checked(server, REPORTS_AND_VOTES, "warm-up", WARM_UP_S)
            return {"pattern_b": await _measure_checked(server, REPORTS_AND_VOTES, "measured", seconds)}


async def _measure_checked(server: Server, row: bench.BenchmarkRow, workspace: str, seconds: float) -> Json:
    figures, error = await bench.measure_load(server, row, workspace, seconds)
    if error:
        raise RuntimeError(f"wrong answer in {row.name}: {error}")
    return figures


async def measure_queue(system: str, python: str, peers: Path) -> Json:
    return {"queue": await measure(system, WORKERS, SINGLES, peers, python)}


async def measure_kill(build: CommitBuild, peers: Path) -> Json:
    return {"kill": await measure_recovery("claudebench", KILL_LIMIT_S, peers, build.python)}


@dataclass(slots=True)
class TargetRounds:
    """`rounds` has the groups of figures of each round, by the name of a build, a side or a peer."""

    builds: list[CommitBuild]
    options: argparse.Namespace
    rounds: list[dict[str, Json]] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)

    @property
    def first_builds(self) -> list[CommitBuild]:
        """One build of each side, for what does not depend on Python."""
        return self.builds[:: len(self.options.python) + 1]

    async def run_round(self) -> None:
        steps: list[tuple[str, str, Callable[[], Awaitable[Json]]]] = []
        for build in self.builds:
            steps += [(build.side, "limit", partial(measure_limit, build))] if build in self.first_builds else []
            steps.append((build.name, "commands", partial(measure_commands, build, self.options.seconds)))
            steps.append((build.name, "pattern B", partial(measure_pattern_b, build, self.options.seconds)))
        queues = [(each.name, "claudebench", each.python) for each in self.builds]
        for peer in PEER_QUEUES:  # between the two sides, so that drift affects both alike
            queues.insert(len(queues) // 2, (peer, peer, sys.executable))
        steps += [
            (name, "queue", partial(measure_queue, system, python, self.options.peers))
            for name, system, python in queues
        ]
        self.rounds.append({})
        for name, title, step in steps if len(self.rounds) % 2 else reversed(steps):
            await self._run_step(name, title, step)

    async def kill_workers(self) -> None:
        kills = ((each.name, "kill", partial(measure_kill, each, self.options.peers)) for each in self.first_builds)
        await asyncio.gather(*(self._run_step(*each) for each in kills))

    async def _run_step(self, name: str, title: str, step: Callable[[], Awaitable[Json]]) -> None:
        label = f"round {len(self.rounds)}/{self.options.rounds}: {name}: {title}"
        started = perf_counter()
        try:
            self.rounds[-1].setdefault(name, {}).update(await step())
        except (SystemFailed, *FAILURES) as error:  # the other steps run anyway
            self.errors.append(f"{label}: {error or repr(error)}")
            print(f"FAILED {self.errors[-1]}", flush=True)
        else:
            print(f"{label} ({perf_counter() - started:.0f} s)", flush=True)

    def medians(self, build: CommitBuild) -> dict[str, float]:
        medians = {}
        for target in TARGETS:
            values = [_read_figure(each, build, target.key) for each in self.rounds]
            if measured := [value for value in values if value is not None]:
                medians[target.key] = round(median(measured), 3)
        return medians

    def print_table(self) -> None:
        medians = [self.medians(build) for build in self.builds]
        names = (build.name.replace(", ", "\n") for build in self.builds)
        table = Table(f"medians of {len(self.rounds)} rounds", *names, "floor", "goal")
        for target in TARGETS:
            cells = (_format_cell(target, each[target.key]) if target.key in each else "" for each in medians)
            table.add_row(target.name, *cells, *target.format_limits())
        Console(width=None if sys.stdout.isatty() else 160).print(table)


def _read_figure(round_: dict[str, Json], build: CommitBuild, key: str) -> float | None:
    """Return a build's value for a key of `TARGETS`, or None if the round did not measure it."""
    path, _, baseline = key.partition("/")
    group, figure = path.split(".")
    groups = round_.get(build.side, {}) | round_.get(build.name, {})
    value: float | None = groups.get(group, {}).get(figure)
    if value is None or not baseline:
        return value
    if baseline == build.side:  # a commit is not compared with itself
        return None
    if baseline == "limit":
        divisors = groups.get("limit", {})
    else:
        column = f"before, {build.python_build}" if baseline == "before" else baseline
        divisors = round_.get(column, {}).get(group, {})
    return value / divisors[figure] if divisors else None


def _format_cell(target: SpeedTarget, value: float) -> str:
    level = {"-": "", "no": " (MISSED)"}.get(met := target.level_met(value), f" ({met})")
    return f"{value:,.0f}{level}" if value >= 50 else f"{value:.2f}{level}"


async def run(options: argparse.Namespace, folder: Path) -> list[str]:
    """Measure, save and print. Return the errors."""
    install(options.peers)
    machine = describe_machine()
    sides = {"before": options.before, "after": None} if options.before else {"after": None}
    commits = {side: load_commit(name, folder, print) for side, name in sides.items()}
    pythons = (sys.executable, *options.python)
    builds = [create_build(side, commit, python, folder) for side, commit in commits.items() for python in pythons]
    if len({build.name for build in builds}) < len(builds):
        raise CommitNotRunnable("two of the Pythons are the same build; leave one out")
    trial = TargetRounds(builds, options)
    await asyncio.gather(*map(store_tasks, trial.first_builds))
    report = {"commits": {side: str(commit) for side, commit in commits.items()}, "versions": versions()}
    for number in range(options.rounds):
        await trial.run_round()
        if number == 0:
            await trial.kill_workers()
        medians = {build.name: trial.medians(build) for build in builds}
        results = {"machine": machine, "medians": medians, "errors": trial.errors, "rounds": trial.rounds}
        options.save.write_text(json.dumps(msgspec.to_builtins(report | results), indent=1) + "\n")
        if number in (0, options.rounds - 1):
            trial.print_table()
    print(*(f"{side}: {commit}" for side, commit in commits.items()), machine, options.save, sep="\n")
    return trial.errors


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("before", nargs="?", help="the earlier commit (default: measure only your files)")
    parser.add_argument("--python", action="append", default=[], help="a further Python, such as one with PGO")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=3.0, help="of each load with 64 connections")
    parser.add_argument("--peers", type=Path, default=PEERS)
    parser.add_argument("--save", type=Path, default=Path(__file__).parents[1] / "results" / "targets.json")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="claudebench-targets-") as folder:
        try:
            errors = asyncio.run(run(options, Path(folder)))
        except CommitNotRunnable as error:
            parser.exit(2, f"{error}\n")
    if errors:
        sys.exit("\n".join(errors))


if __name__ == "__main__":
    main()
