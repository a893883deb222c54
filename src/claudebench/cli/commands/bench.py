"""`claudebench bench`: measures a fresh server, the three patterns, recovery times, and two commits."""

from __future__ import annotations

from pathlib import Path  # noqa: TC003 - typer reads the annotations
from typing import Annotated

import typer

from claudebench.cli.parsing.options import Json, example
from claudebench.cli.trial_commands import clean_up_when_terminated


def measure_server(
    context: typer.Context,
    seconds: Annotated[float, typer.Option(min=0.5, max=600, help="Seconds per benchmark and round.")] = 3.0,
    rounds: Annotated[int, typer.Option(min=1, max=20, help="Number of rounds; the median is reported.")] = 3,
    only: Annotated[str | None, typer.Option(help="Run only benchmarks whose name contains this text.")] = None,
    save: Annotated[Path | None, typer.Option(help="Also write the results to this JSON file.")] = None,
    json: Json = False,
) -> None:
    """Measure the throughput and latency of a fresh server.

    The results are compared with the limit of the store, measured in the same run.
    """
    if context.invoked_subcommand:
        return
    from claudebench.bench.run import run as run_bench

    clean_up_when_terminated()
    run_bench(seconds=seconds, rounds=rounds, only=only, save=save, json=json)


def patterns(
    quick: Annotated[bool, typer.Option("--quick", help="Measure for a minute only, with less exact results.")] = False,
    save: Annotated[Path | None, typer.Option(help="Also write the results to this JSON file.")] = None,
    json: Json = False,
) -> None:
    """Measure the same workload under each of the three patterns.

    Events, scheduler and resilience all use the same pattern, on one server and on three. Takes about four minutes.
    The page Patterns of the dashboard then shows the results.
    """
    from claudebench import settings
    from claudebench.bench.patterns.run import run as run_patterns

    clean_up_when_terminated()
    run_patterns(quick=quick, save=save, data_dir=settings.load().data_dir, json=json)


def recovery(
    save: Annotated[Path | None, typer.Option(help="Also write the results to this JSON file.")] = None,
    json: Json = False,
) -> None:
    """Measure how long a failure affects users.

    Kills, pauses and cuts off the processes of its own fleet, one at a time, and compares the times with the 2025
    assessment. Takes three minutes. Exits with 1 if a task was lost or done twice.
    """
    from claudebench.cli.recovery import run as run_recovery

    clean_up_when_terminated()
    raise typer.Exit(run_recovery(save=save, json=json))


def create_bench_app() -> typer.Typer:
    app = typer.Typer(
        rich_markup_mode=None,
        epilog=example("claudebench bench --only create --rounds 1"),
    )
    app.callback(invoke_without_command=True)(measure_server)
    app.command(epilog=example("claudebench bench patterns"))(patterns)
    app.command(epilog=example("claudebench bench recovery"))(recovery)
    return app
