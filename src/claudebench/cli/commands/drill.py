"""`claudebench fleet drill` and `claudebench bench recovery`: their progress on the terminal, and their results."""

from __future__ import annotations

import asyncio
import dataclasses
import secrets
from typing import TYPE_CHECKING, Any

import click
import msgspec

from claudebench.bench.drill.html_report import render
from claudebench.bench.drill.landing import LandingDrill
from claudebench.bench.drill.plan import LANDING_PLAN, STORES, Plan, load_plan, random_faults
from claudebench.bench.drill.recovery import format_times, p50_and_p99
from claudebench.bench.drill.run import Drill, DrillProgress
from claudebench.bench.recovery import measure_recovery
from claudebench.cli import output
from claudebench.cli.output.streams import clean_up_when_terminated
from claudebench.cli.parsing.options import PATH, example, json_option
from claudebench.core.patterns.label import Pattern
from claudebench.core.store.engine import find_program
from claudebench.errors import SettingsError, count_noun
from claudebench.testing.engines import NO_ETCD

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.bench.drill.recovery import RecoveryRow
    from claudebench.bench.drill.run import DrillResult
    from claudebench.bench.recovery import RecoveryReport

SEED_MAX = 1_000_000

COMPARISON_COLUMNS = ("failure", "claimed in 2025", "measured", "")
FAULT_COLUMNS = ("what fails", "lost", "noticed after", "tasks with others after", "completed after")


@click.command(epilog=example("claudebench fleet drill --workers 40 --tasks 5000"))
@click.option("--servers", type=click.IntRange(1, 9), help="Number of servers [default: 3].")
@click.option("--workers", type=click.IntRange(2, 200), help="Number of workers [default: 12].")
@click.option("--tasks", type=click.IntRange(10, 100_000), help="Number of tasks [default: 700].")
@click.option("--scheduler", help="Strategy of the scheduler: centralized, distributed or hybrid.")
@click.option("--store", type=click.Choice(list(STORES)), help="With sentinel or cluster, add failovers of the store.")
@click.option("--consensus", type=click.Choice(["store", "etcd"]), help="With etcd, start three nodes and kill one.")
@click.option(
    "--landing",
    is_flag=True,
    default=None,
    help="Test `claudebench work` instead: 1 server and 4 workers with 2 scripted agents each land 200 changes.",
)
@click.option(
    "--plan", "plan_file", type=PATH, metavar="FILE", help="TOML file with the faults [default: random ones every 2 s]."
)
@click.option("--seed", type=int, help="Repeat the random faults of an earlier drill.")
@click.option(
    "--report",
    type=PATH,
    metavar="FILE",
    default="claudebench-drill.html",
    show_default=True,
    help="Where to write the HTML report.",
)
@json_option
def drill(plan_file: Path | None, seed: int | None, report: Path, json: bool, **fleet: int | str | None) -> int:
    """Break parts of a test fleet, and check that no work is lost.

    Starts its own servers, store and workers, and kills, pauses and cuts them off while they do tasks. Takes about a
    minute. Exits with 1 if the event log shows that a guarantee was violated.
    """
    # `fleet` holds the options that override the plan's fields of the same name.
    clean_up_when_terminated()
    seed = secrets.randbelow(SEED_MAX) if seed is None else seed
    plan = _build_plan(plan_file, seed, fleet)
    report.touch()  # fails now if it cannot be written
    servers = count_noun(plan.servers, "server")
    output.print_note(f"Starting {plan.engines}, {servers} and {plan.workers} workers. Your own data is not used.")
    if plan.store != "single":
        output.print_note("All replicas confirm each change (--confirm-replicas 1), so no failover may lose one.")
    with output.progress("tasks completed") as show:
        progress = DrillProgress(output.print_note, lambda completed: show(completed, plan.tasks))
        drill_class = LandingDrill if plan.landing else Drill
        result = asyncio.run(drill_class(plan, seed, progress).run())
    report.write_text(render(result), encoding="utf-8")
    if json:
        output.print_json(_summarize(result, report))
    else:
        _print_summary(result, report)
    return 1 if result.failures else 0


def _build_plan(plan_file: Path | None, seed: int, fleet: dict[str, int | str | None]) -> Plan:
    """Load the plan, override it with the options in `fleet`, and check that it can run on this machine."""
    if plan_file:
        plan = load_plan(plan_file)
    elif fleet["landing"]:
        plan = LANDING_PLAN
    else:
        plan = Plan()
    if fleet.get("scheduler") not in {None, *Pattern}:
        raise SettingsError(f"--scheduler {fleet['scheduler']} is no strategy; use {', '.join(Pattern)}")
    overrides = {name: value for name, value in fleet.items() if value is not None}
    plan = msgspec.structs.replace(plan, **overrides)
    if not plan.faults:
        plan = msgspec.structs.replace(plan, faults=random_faults(plan, seed))
    for fault in plan.faults:
        if option := plan.missing_option(fault):
            raise SettingsError(f"{plan_file} has the fault `{fault.kind}` for the {fault.target}; it needs {option}")
    if plan.consensus == "etcd" and not find_program("etcd"):
        raise SettingsError(NO_ETCD)
    return plan


def _summarize(result: DrillResult, report: Path) -> dict[str, Any]:
    """Return the document that `--json` prints."""
    p50_s, p99_s = p50_and_p99(result.takeovers_s) or (None, None)
    return {
        "ok": not result.failures,
        "failures": result.failures,
        "tasks": len(result.log.acknowledged),
        "doneOnce": result.done_once,
        "lateResultsRefused": result.late_results,
        "faults": len(result.log.faults),
        "seed": result.seed,
        "takeovers": {"tasks": len(result.takeovers_s), "p50S": p50_s, "p99S": p99_s},
        "recovery": [dataclasses.asdict(row) for row in result.recovery_rows],
        "report": str(report.resolve()),
    }


def _print_summary(result: DrillResult, report: Path) -> None:
    accepted = len(result.log.acknowledged)
    faults = len(result.log.faults)
    output.print_text(
        f"{'FAILED' if result.failures else 'PASSED'}: {result.done_once} of {accepted} tasks were completed "
        f"exactly once, despite {faults} faults."
    )
    for failure in result.failures:
        output.print_text(f"- {failure}")
    if percentiles := p50_and_p99(result.takeovers_s):
        p50_s, p99_s = percentiles
        output.print_text(
            f"{len(result.takeovers_s)} tasks lost their worker. Another one had them after {p50_s} s "
            f"(median), 99 % of them within {p99_s} s."
        )
    if result.late_results:
        output.print_text(f"{result.late_results} results came from workers that had lost the task, and were refused.")
    output.print_text(f"Report with all faults and checks: {report.resolve()}")


@click.command(epilog=example("claudebench bench recovery"))
@click.option("--save", type=PATH, help="Also write the results to this JSON file.")
@json_option
def recovery(save: Path | None, json: bool) -> int:
    """Measure how long a failure affects users.

    Kills, pauses and cuts off the processes of its own fleet, one at a time, and compares the times with the 2025
    assessment. Takes three minutes. Exits with 1 if a task was lost or done twice.
    """
    clean_up_when_terminated()
    if save:
        save.touch()  # fails now if it cannot be written
    output.print_note(
        "Starting a store, 3 servers and 12 workers. Your own data is not used. This takes three minutes."
    )
    with output.progress("tasks completed") as show:
        report = asyncio.run(measure_recovery(output.print_note, show))
    document = msgspec.to_builtins(report)
    if json:
        output.print_json(document)
    else:
        _print_report(report)
    if save:
        save.write_bytes(msgspec.json.format(msgspec.json.encode(document)) + b"\n")
    return 1 if report.failures else 0


def _print_report(report: RecoveryReport) -> None:
    output.print_table(COMPARISON_COLUMNS, report.compare(), fold=2)
    output.print_text("")
    output.print_table(FAULT_COLUMNS, map(format_fault, report.rows), fold=3)
    output.print_text("")
    for failure in report.failures:
        output.print_text(f"FAILED: {failure}")
    output.print_text(str(report.machine))


def format_fault(row: RecoveryRow) -> list[str]:
    """Return the cells of `FAULT_COLUMNS` for one kind of injected fault."""
    times = map(format_times, (row.noticed, row.reassigned, row.recovered))
    return [row.title, f"{row.lost} of {row.disturbed:,}", *times]
