"""`claudebench worker`: runs a program for each task."""

from __future__ import annotations

import asyncio
import logging
import secrets
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from claudebench.cli import output
from claudebench.cli.worker_display import WorkerDisplay
from claudebench.cli.workspace import current_workspace
from claudebench.client.async_client import AsyncClient
from claudebench.worker.job import ReleaseTask
from claudebench.worker.outcome import log, show_log
from claudebench.worker.programs.arguments import check_command
from claudebench.worker.programs.runner import ProgramHalted, ProgramNotStarted, ProgramRunner
from claudebench.worker.programs.scaling import follow_queue
from claudebench.worker.programs.worktrees import open_repository
from claudebench.worker.stop_signals import stopped_by_signals
from claudebench.worker.task_loop import TaskLoop

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.worker.job import Job
    from claudebench.worker.programs.worktrees import Worktrees

STOP_WITHIN_S = 30.0
CANCELLED = {
    "lost": ("cancelled", "the task was cancelled or has another worker"),
    "timeout": ("failed", "the time limit of the task was exceeded"),
    "stopped": ("released", "the worker stops"),
    None: ("released", "the worker stops"),
}
"""Outcome and reason for each `cancel_reason`."""


class WorkerOptions(NamedTuple):
    """The options of the command. `programs` is the smallest and the largest number of programs at once."""

    name: str
    roles: Sequence[str]
    types: Sequence[str]
    programs: tuple[int, int]
    timeout_s: float | None
    has_worktrees: bool
    is_until_empty: bool


def run(command: Sequence[str], options: WorkerOptions, *, json: bool, **connection: Any) -> int:
    """Run a program for each task until a signal arrives. Return 1 if running programs were stopped, else 0.

    With `is_until_empty`, it also ends when no task is left, and returns 1 if a program failed or did not start.
    """
    command = check_command(command)
    try:
        return asyncio.run(_run(command, options, json=json, connection=connection))
    except asyncio.CancelledError:  # by the second signal
        return 1


async def _run(command: Sequence[str], options: WorkerOptions, *, json: bool, connection: dict[str, Any]) -> int:
    display = WorkerDisplay(json=json)
    async with AsyncClient(**connection) as client:
        await client.call("task.count")  # reports a server that is not there
        runner = ProgramRunner(
            command=command,
            client=client,
            variables={"CLAUDEBENCH_URL": client.url, "CLAUDEBENCH_WORKSPACE": client.workspace},
            timeout_s=options.timeout_s,
            worktrees=await _open_worktrees(client.workspace) if options.has_worktrees else None,
            on_line=display.set_line,
        )
        least, most = options.programs

        async def execute(job: Job) -> dict[str, str]:
            return await _execute(runner, job, display)

        loop = TaskLoop(
            client,
            f"{options.name}-{secrets.token_hex(4)}",
            execute,
            concurrency=most,
            roles=options.roles,
            types=options.types,
        )
        if sys.stdout.isatty() and not json:
            output.print_note(f"waits for tasks at {client.workspace_url}; Ctrl-C ends it")
        with display.show(), stopped_by_signals(loop, STOP_WITHIN_S):
            show_log()
            log.setLevel(logging.WARNING)  # the display reports the tasks
            async with follow_queue(loop, client, least, most):
                await loop.run(until_empty=options.is_until_empty)
    return int(options.is_until_empty and display.failures > 0)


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
