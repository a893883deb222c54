"""`claudebench bench` and `claudebench demo`, which start servers of their own. The work is done in `bench/`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from claudebench.cli import output
from claudebench.cli.output.streams import clean_up_when_terminated
from claudebench.cli.parsing.groups import SectionedGroup, lazy
from claudebench.cli.parsing.options import PATH, example, json_option

if TYPE_CHECKING:
    from pathlib import Path


@click.group(
    cls=SectionedGroup, invoke_without_command=True, epilog=example("claudebench bench --only create --rounds 1")
)
@click.option(
    "--seconds",
    type=click.FloatRange(0.5, 600),
    default=3.0,
    show_default=True,
    help="Seconds per benchmark and round.",
)
@click.option(
    "--rounds",
    type=click.IntRange(1, 20),
    default=3,
    show_default=True,
    help="Number of rounds; the median is reported.",
)
@click.option("--only", help="Run only benchmarks whose name contains this text.")
@click.option("--save", type=PATH, help="Also write the results to this JSON file.")
@json_option
@click.pass_context
def bench(context: click.Context, seconds: float, rounds: int, only: str | None, save: Path | None, json: bool) -> None:
    """Measure the throughput and latency of a fresh server.

    The results are compared with the limit of the store, measured in the same run.
    """
    if context.invoked_subcommand:
        return
    from claudebench.bench.run import run as run_bench

    clean_up_when_terminated()
    run_bench(seconds=seconds, rounds=rounds, only=only, save=save, json=json)


@bench.command(epilog=example("claudebench bench patterns"))
@click.option("--quick", is_flag=True, help="Measure for a minute only, with less exact results.")
@click.option("--save", type=PATH, help="Also write the results to this JSON file.")
@json_option
def patterns(quick: bool, save: Path | None, json: bool) -> None:
    """Measure the three patterns side by side.

    It runs the typical calls of each pattern. Then it runs one workload, for which events, scheduler and resilience all
    use the same pattern, on one server and on three. Takes about five minutes.
    The dashboard's Patterns page then shows the results.
    """
    from claudebench.base import settings
    from claudebench.bench.patterns.run import run as run_patterns

    clean_up_when_terminated()
    run_patterns(quick=quick, save=save, data_dir=settings.load().data_dir, json=json)


bench.add_command(lazy("recovery", "commands.drill", "Measure how long a failure affects users."))


@click.group(cls=SectionedGroup, invoke_without_command=True, epilog=example("claudebench demo"))
@json_option
@click.pass_context
def demo(context: click.Context, json: bool) -> None:
    """Watch scripted agents turn a backlog into checked commits.

    Shows a conflict, a failed check, a denied command, a batch, a rejection, a partial merge and a killed worker on a
    scratch repository. Needs git and no model. Exits with 1 unless main has a passing commit for each task at the end.
    """
    if context.invoked_subcommand:
        if json:
            raise click.UsageError("write --json after the full name of the command: claudebench demo server --json")
        return
    import asyncio

    from claudebench.bench.demo import run_demo

    clean_up_when_terminated()
    result = asyncio.run(run_demo(output.print_note if json else output.print_text))
    if json:
        output.print_json(result)


@demo.command("server", epilog=example("claudebench demo server --keep"))
@click.option("--keep", is_flag=True, help="Then open the dashboard's Patterns page, and keep running until Ctrl-C.")
@json_option
def tour_server(keep: bool, json: bool) -> None:
    """Take a tour of the server and its three patterns.

    Shows workers, the guard, todos, a subscriber, a rate limit, a circuit breaker, a vote, a switch of patterns and a
    leader election, on two servers in a temporary folder. Takes under a minute. Exits with 1 if a check fails.
    """
    import signal

    from claudebench.bench.tour.run import open_dashboard, run_steps
    from claudebench.bench.tour.terminal import open_terminal

    clean_up_when_terminated()
    with open_terminal(output.print_note if json else output.print_text) as terminal:
        result = run_steps(terminal)
        if json:
            output.print_json(result)
        if keep:
            open_dashboard(terminal)
            signal.pause()
