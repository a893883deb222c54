"""`claudebench drill`: the options of a drill, its progress on the terminal and its summary."""

from __future__ import annotations

import asyncio
import dataclasses
import secrets
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.bench.drill.html_report import render
from claudebench.bench.drill.plan import Plan, load_plan, random_faults
from claudebench.bench.drill.recovery import p50_and_p99
from claudebench.bench.drill.run import Drill, DrillProgress
from claudebench.cli import output
from claudebench.core.patterns.label import Pattern
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.bench.drill.run import DrillResult

SEED_MAX = 1_000_000


def run(
    fleet: dict[str, int | str | None],
    *,
    plan_file: Path | None,
    seed: int | None,
    report: Path,
    json: bool,
) -> int:
    """Run a drill, write its report and print a summary. Return 0 if it passed, else 1.

    `fleet` has fields of `Plan` that replace those of the file or the defaults, if they are not None.

    Raises:
        SettingsError: the plan is not valid.
        DrillFailed: the fleet did not work any more.
    """
    seed = secrets.randbelow(SEED_MAX) if seed is None else seed
    plan = load_plan(plan_file) if plan_file else Plan()
    if fleet.get("scheduler") not in {None, *Pattern}:
        raise SettingsError(f"--scheduler {fleet['scheduler']} is no strategy; use {', '.join(Pattern)}")
    plan = msgspec.structs.replace(plan, **{name: value for name, value in fleet.items() if value is not None})
    if not plan.faults:
        plan = msgspec.structs.replace(plan, faults=random_faults(plan, seed))
    report.touch()  # fails now if it cannot be written
    output.print_note(
        f"Starting a store, {plan.servers} servers and {plan.workers} workers. Your own data is not used."
    )
    with output.progress("tasks done") as show:
        progress = DrillProgress(output.print_note, lambda completed: show(completed, plan.tasks))
        result = asyncio.run(Drill(plan, seed, progress).run())
    report.write_text(render(result), encoding="utf-8")
    output.print_json(_summarize(result, report)) if json else _print_summary(result, report)
    return 1 if result.failures else 0


def _summarize(result: DrillResult, report: Path) -> dict[str, Any]:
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
    accepted, faults = len(result.log.acknowledged), len(result.log.faults)
    output.print_text(
        f"{'FAILED' if result.failures else 'PASSED'}: {result.done_once} of {accepted} tasks were done exactly once, "
        f"despite {faults} faults."
    )
    for failure in result.failures:
        output.print_text(f"- {failure}")
    if percentiles := p50_and_p99(result.takeovers_s):
        output.print_text(
            f"{len(result.takeovers_s)} tasks lost their worker. Another one had them after {percentiles[0]} s "
            f"(median), 99 % of them within {percentiles[1]} s."
        )
    if result.late_results:
        output.print_text(f"{result.late_results} results came from workers that had lost the task, and were refused.")
    output.print_text(f"Report with all faults and checks: {report.resolve()}")
