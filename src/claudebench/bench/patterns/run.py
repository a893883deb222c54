"""Runs `claudebench bench patterns`, and saves its results for the dashboard."""

from __future__ import annotations

import asyncio
import sys
import tempfile
from datetime import UTC, datetime
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
import psutil
from click.exceptions import Exit
from rich.console import Console

from claudebench.bench.left_behind import end_with_this_process
from claudebench.bench.machine import describe_machine
from claudebench.bench.patterns.calls import measure_calls
from claudebench.bench.patterns.measure import QUICK, LoadPlan, measure_pattern
from claudebench.bench.patterns.results import PatternReport, PatternRun
from claudebench.bench.patterns.tables import format_servers, print_report
from claudebench.bench.progress import create_progress
from claudebench.bench.run import BenchFailed
from claudebench.core.patterns.label import Pattern
from claudebench.server.dashboard.pattern_figures import FILE_NAME, PatternFigures

if TYPE_CHECKING:
    from rich.progress import Progress

SERVERS = (1, 3)


def run(*, quick: bool, save: Path | None, data_dir: Path, json: bool) -> None:
    """Measure all patterns, and print the tables or JSON.

    The page Patterns of the server in `data_dir` shows the figures of three servers, unless the run was `quick`.

    Raises:
        BenchFailed: a process of the benchmark failed.
        Exit: with code 1, because an operation was lost or done twice against the guarantees of its pattern.
    """
    if save:
        save.touch()  # fails now if it cannot be written
    with create_progress() as progress:
        try:
            report = asyncio.run(measure_all(QUICK if quick else LoadPlan(), progress))
        except (AssertionError, RuntimeError, TimeoutError, ArithmeticError, ValueError, psutil.Error) as error:
            raise BenchFailed(f"the servers did too little ({error!r}); free the machine and try again") from error
    document = msgspec.json.format(msgspec.json.encode(report)) + b"\n"
    if json:
        sys.stdout.write(document.decode())
    else:
        print_report(report, Console(width=None if sys.stdout.isatty() else 160))
    if save:
        save.write_bytes(document)
    if not quick and data_dir.is_dir():
        (data_dir / FILE_NAME).write_bytes(msgspec.json.encode(select_figures(report)))
    if violations := find_violations(report):
        Console(stderr=True).print(*violations, sep="\n")
        raise Exit(1)


async def measure_all(plan: LoadPlan, progress: Progress) -> PatternReport:
    """Measure the single calls, then each pattern with each number of servers, on a new fleet each time."""
    machine = describe_machine()
    runs = list[PatternRun]()
    bar = progress.add_task("single calls", total=1 + len(SERVERS) * len(Pattern))
    with tempfile.TemporaryDirectory(prefix="claudebench-") as name:
        end_with_this_process(Path(name))
        calls = await measure_calls(plan.calls_s, Path(name) / "calls")
        progress.advance(bar)
        for servers, pattern in product(SERVERS, Pattern):
            progress.update(bar, description=f"{pattern}, {format_servers(servers)}")
            with tempfile.TemporaryDirectory(dir=name) as folder:
                runs.append(await measure_pattern(pattern, servers, plan, Path(folder)))
            progress.advance(bar)
    return PatternReport(
        measured_at=datetime.now(UTC).replace(microsecond=0),
        machine=machine,
        rate=plan.rate,
        callers=plan.callers,
        seconds=plan.steady_s + plan.failure_s,
        server_killed_s=plan.steady_s,
        runs=runs,
        calls=calls,
    )


def select_figures(report: PatternReport) -> PatternFigures:
    """Return the figures of several servers, one of which was killed, by component and strategy."""
    runs = [run for run in report.runs if run.servers == max(SERVERS)]
    components = {name: {run.pattern: run.components[name] for run in runs} for name in runs[0].components}
    return PatternFigures(
        measured_at=report.measured_at,
        rate=report.rate,
        seconds=report.seconds,
        servers=max(SERVERS),
        components=components,
        server_killed_s=report.server_killed_s,
        machine=str(report.machine),
    )


def find_violations(report: PatternReport) -> list[str]:
    """Return broken guarantees. Only distributed delivery may lose events, and only the others may repeat them."""
    violations = []
    for run in report.runs:
        tasks = run.components["scheduler"]
        events = run.components["events"]
        where = f"{run.pattern}, {format_servers(run.servers)}"
        if tasks.lost or tasks.repeated:
            violations.append(f"{where}: {tasks.lost:g} tasks were lost and {tasks.repeated:g} done twice.")
        forbidden_events = events.repeated if run.pattern == Pattern.DISTRIBUTED else events.lost
        if forbidden_events:
            violations.append(f"{where}: {events.lost:g} events were lost and {events.repeated:g} arrived twice.")
    return violations
