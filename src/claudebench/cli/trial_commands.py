"""The top-level commands that start servers and workers of their own: `demo`, `bench` and `drill`."""

from __future__ import annotations

import signal
import sys
from pathlib import Path
from typing import Annotated

import typer

from claudebench.cli.parsing.options import Json, example


def demo(
    tasks: Annotated[int, typer.Option(min=10, max=100_000, help="Number of tasks.")] = 400,
    workers: Annotated[int, typer.Option(min=2, max=32, help="Number of agents, each a process.")] = 4,
    json: Json = False,
) -> None:
    """Run a simulated fleet of agents and check the result.

    Starts a server with an embedded store, kills one agent while it holds a task, and sends a dangerous command to the
    guard. Exits with 1 if a check fails.
    """
    from claudebench.bench import demo as demo_run

    clean_up_when_terminated()
    raise typer.Exit(demo_run.run(tasks=tasks, workers=workers, json=json))


def drill(
    servers: Annotated[int | None, typer.Option(min=1, max=9, help="Number of servers [default: 3].")] = None,
    workers: Annotated[int | None, typer.Option(min=2, max=200, help="Number of workers [default: 12].")] = None,
    tasks: Annotated[int | None, typer.Option(min=10, max=100_000, help="Number of tasks [default: 700].")] = None,
    scheduler: Annotated[
        str | None, typer.Option(help="Strategy of the scheduler: centralized, distributed or hybrid.")
    ] = None,
    plan: Annotated[
        Path | None, typer.Option(metavar="FILE", help="TOML file with the faults [default: random ones every 2 s].")
    ] = None,
    seed: Annotated[int | None, typer.Option(help="Repeat the random faults of an earlier drill.")] = None,
    report: Annotated[Path, typer.Option(metavar="FILE", help="Where to write the HTML report.")] = Path(
        "claudebench-drill.html"
    ),
    json: Json = False,
) -> None:
    """Break parts of a test fleet, and check that no work is lost.

    Starts its own servers, store and workers, and kills, pauses and cuts them off while they do tasks. Takes about a
    minute. Exits with 1 if the event log shows a broken promise.
    """
    from claudebench.cli.commands import drill as drill_run

    clean_up_when_terminated()
    fleet = {"servers": servers, "workers": workers, "tasks": tasks, "scheduler": scheduler}
    code = drill_run.run(fleet, plan_file=plan, seed=seed, report=report, json=json)
    raise typer.Exit(code)


def add_trial_commands(app: typer.Typer) -> None:
    from claudebench.cli.commands.bench import create_bench_app

    app.command(epilog=example("claudebench demo --tasks 1000 --workers 8"))(demo)
    app.add_typer(create_bench_app(), name="bench")
    app.command(epilog=example("claudebench drill --workers 40 --tasks 5000"))(drill)


def clean_up_when_terminated() -> None:
    """Make SIGTERM and SIGHUP raise an exception, so that the command stops its servers and removes its files."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is signal.SIG_DFL:  # `nohup` ignores SIGHUP
            signal.signal(number, lambda received, _frame: sys.exit(128 + received))
