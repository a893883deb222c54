"""`claudebench worker`: runs a program for each task.

Shows what a worker does: one line when a task starts and one when it ends.

On a terminal, the lines below them show the running tasks with their latest line of output.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import sys
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from claudebench.cli import output
from claudebench.cli.caller import current_workspace
from claudebench.cli.client import connect
from claudebench.cli.parsing.options import example, json_option, server_options
from claudebench.cli.parsing.values import parse_duration
from claudebench.client.async_client import AsyncClient
from claudebench.errors import SettingsError
from claudebench.worker.job import ReleaseTask
from claudebench.worker.outcome import log, show_log
from claudebench.worker.programs.arguments import check_command
from claudebench.worker.programs.runner import ProgramHalted, ProgramNotStarted, ProgramRunner
from claudebench.worker.programs.scaling import follow_queue
from claudebench.worker.programs.worktrees import open_repository
from claudebench.worker.stop_signals import stopped_by_signals
from claudebench.worker.task_loop import TaskLoop

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from contextlib import AbstractContextManager

    from rich.live import Live

    from claudebench.worker.job import Job
    from claudebench.worker.programs.worktrees import Worktrees

REFRESHES_PER_S = 4
TEXT_WIDTH = 40

STOP_WITHIN_S = 30.0
CANCELLED = {
    "lost": ("cancelled", "the task was cancelled or has another worker"),
    "timeout": ("failed", "the time limit of the task was exceeded"),
    "stopped": ("released", "the worker stops"),
    None: ("released", "the worker stops"),
}
"""Outcome and reason for each `cancel_reason`."""


class WorkerDisplay:
    """The output of a worker. `failures` counts the programs that failed or did not start."""

    def __init__(self, *, json: bool) -> None:
        self._json = json
        self._live: Live | None = None
        self._running: dict[Job, tuple[float, str]] = {}
        self.failures = 0

    @contextmanager
    def show(self) -> Iterator[None]:
        """Show the running tasks if stdout is a terminal."""
        with self._create_live() as self._live:
            yield

    def _create_live(self) -> AbstractContextManager[Live | None]:
        if self._json or not sys.stdout.isatty():
            return nullcontext()
        from rich.console import Console
        from rich.live import Live

        console = Console(markup=False, highlight=False, emoji=False)
        return Live(console=console, refresh_per_second=REFRESHES_PER_S, transient=True, get_renderable=self._render)

    def start(self, job: Job) -> None:
        self._running[job] = (monotonic(), "")
        self._print(job, "started", job.text)

    def set_line(self, job: Job, line: str) -> None:
        """Show a line of output, unless the program has ended."""
        if job in self._running:
            self._running[job] = (self._running[job][0], line)

    def end(self, job: Job, outcome: str, reason: str = "") -> None:
        began_s, line = self._running.pop(job)
        self.failures += outcome in {"failed", "not started"}
        self._print(job, outcome, reason or line, seconds=round(monotonic() - began_s, 1))

    def _print(self, job: Job, event: str, text: str, **more: Any) -> None:
        with suppress(OSError):  # the tasks go on if the reader of a pipe has ended, or the disk of a log is full
            if self._json:
                output.print_json({"event": event, "id": job.id, "attempt": job.attempt, "text": text, **more})
                return
            duration = f" after {more['seconds']:g} s" if more else ""
            output.print_text(output.format_cell(f"{job.id} {event}{duration}{text and f': {text}'}"))

    def _render(self) -> Any:
        from rich.table import Table
        from rich.text import Text

        table = Table.grid(padding=(0, 2, 0, 0))
        for job, (began_s, line) in self._running.items():
            cells = (job.id, f"{monotonic() - began_s:.0f} s", job.text[:TEXT_WIDTH], line)
            table.add_row(*(Text(output.format_cell(cell), no_wrap=True, overflow="ellipsis") for cell in cells))
        return table


class WorkerOptions(NamedTuple):
    """The options of the command, as they were typed."""

    concurrency: int | None
    min_: int | None
    max_: int | None
    roles: str
    types: str
    name: str
    timeout: str | None
    worktree: bool
    until_empty: bool


@click.command(
    context_settings={"allow_interspersed_args": False},
    epilog=example("claudebench worker --worktree -- claude -p {text}"),
)
@click.argument(
    "command",
    metavar="PROGRAM...",
    nargs=-1,
    required=True,
    help="Program to run for each task. {id}, {text} and {description} in arguments are replaced.",
)
@click.option("--concurrency", type=click.IntRange(1, 100), help="Number of programs at once [default: 1].")
@click.option(
    "--min",
    "min_",
    type=click.IntRange(1, 100),
    help="Number of programs at once with which --max begins [default: 1].",
)
@click.option(
    "--max", "max_", type=click.IntRange(1, 100), help="Allow one more every 10 seconds while tasks wait, up to this."
)
@click.option("--roles", metavar="A,B", default="", help="Roles of this worker. It also gets tasks that need no role.")
@click.option("--types", metavar="A,B", default="", help="Only tasks of these types, instead of those without a type.")
@click.option(
    "--name", default="worker", show_default=True, help="Start of the name under which the worker is registered."
)
@click.option(
    "--timeout", metavar="TIME", help="Time limit of a program, such as 30m or 2h. Exceeding it fails the attempt."
)
@click.option("--worktree", is_flag=True, help="Run each task in a Git worktree with a branch of its own.")
@click.option(
    "--until-empty", is_flag=True, help="Exit when no task is left for this worker; with 1 if a program failed."
)
@server_options
@json_option
def worker(
    command: tuple[str, ...], json: bool, url: str, workspace: str | None, token_file: Path | None, **options: Any
) -> int:
    """Run a program for each task, such as a coding agent.

    No shell is involved. The program can read the task from stdin as JSON. Exit code 0 completes the task with the end
    of the output as its result, 75 returns it to the queue for a while, and any other one is a
    failed attempt.
    """
    workspace = connect(url, workspace, token_file, may_create=True).options()["workspace"]
    connection = {"url": url, "workspace": workspace, "token_file": token_file}
    try:
        return asyncio.run(_run(check_command(command), WorkerOptions(**options), json=json, connection=connection))
    except asyncio.CancelledError:  # by the second signal
        return 1


async def _run(command: Sequence[str], options: WorkerOptions, *, json: bool, connection: dict[str, Any]) -> int:
    least, most = _number_of_programs(options.concurrency, options.min_, options.max_)
    timeout_s, display = _time_limit_s(options.timeout), WorkerDisplay(json=json)
    async with AsyncClient(**connection) as client:
        await client.call("task.count")  # reports a server that is not there
        runner = ProgramRunner(
            command=command,
            client=client,
            variables={"CLAUDEBENCH_URL": client.url, "CLAUDEBENCH_WORKSPACE": client.workspace},
            timeout_s=timeout_s,
            worktrees=await _open_worktrees(client.workspace) if options.worktree else None,
            on_line=display.set_line,
        )

        async def execute(job: Job) -> dict[str, str]:
            return await _execute(runner, job, display)

        loop = TaskLoop(
            client,
            f"{options.name}-{secrets.token_hex(4)}",
            execute,
            concurrency=most,
            roles=list(filter(None, options.roles.split(","))),
            types=list(filter(None, options.types.split(","))),
        )
        if sys.stdout.isatty() and not json:
            output.print_note(f"waits for tasks at {client.workspace_url}; Ctrl-C ends it")
        with display.show(), stopped_by_signals(loop, STOP_WITHIN_S):
            show_log()
            log.setLevel(logging.WARNING)  # the display reports the tasks
            async with follow_queue(loop, client, least, most):
                await loop.run(until_empty=options.until_empty)
    return int(options.until_empty and display.failures > 0)


async def _execute(runner: ProgramRunner, job: Job, display: WorkerDisplay) -> dict[str, str]:
    display.start(job)
    try:
        result = await runner.run(job)
    except ProgramNotStarted as error:
        display.end(job, "not started", error.reason)
        raise
    except ProgramHalted:
        display.end(job, "released", "the agents are halted")
        raise
    except ReleaseTask:
        display.end(job, "released")
        raise
    except asyncio.CancelledError:
        display.end(job, *CANCELLED[job.cancel_reason])
        raise
    except Exception as error:
        display.end(job, "failed", str(error))
        raise
    display.end(job, "completed")
    return result


async def _open_worktrees(workspace: str) -> Worktrees:
    """Return the worktrees of the repository. Task ids of another workspace get a prefix."""
    prefix = "" if workspace == current_workspace() else f"{workspace or 'default'}-"
    worktrees, changes = await open_repository(Path.cwd(), prefix)
    if changes:
        output.print_note(f"worktrees begin at the last commit, without uncommitted changes ({changes} files here)")
    return worktrees


def _number_of_programs(concurrency: int | None, min_: int | None, max_: int | None) -> tuple[int, int]:
    """Return the smallest and the largest number of programs at once."""
    if concurrency and (min_ or max_):
        raise SettingsError("use either --concurrency, or --min and --max")
    least = concurrency or min_ or 1
    if max_ and max_ < least:
        raise SettingsError("--max must not be smaller than --min")
    return least, max(least, max_ or 0)


def _time_limit_s(timeout: str | None) -> float | None:
    if timeout is None:
        return None
    limit_s = parse_duration(timeout, "--timeout").total_seconds()
    if limit_s == 0:
        raise SettingsError("--timeout 0 would end each program at once; omit it for no limit")
    return limit_s
