"""Opens a task's conversation in the user's terminal, and in the task's sandbox.

Outside the sandbox, the agent would run the hooks and MCP servers that it has written into its worktree's settings.
"""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.client.address import TOKEN_VARIABLE
from claudebench.work.programs.program import Assignment
from claudebench.work.programs.sandbox.bubblewrap import confine

if TYPE_CHECKING:
    from claudebench.client.client import Client
    from claudebench.work.programs.program import Program
    from claudebench.work.programs.sandbox.bubblewrap import ConfinedCommand
    from claudebench.work.programs.sandbox.sandbox import Sandbox
    from claudebench.work.runner.takeover.hold import TaskTakeover


async def run_confined(client: Client, takeover: TaskTakeover, sandbox: Sandbox, program: Program) -> int:
    """Run an interactive agent in the sandbox, and return its exit code."""
    task = takeover.task
    directory = takeover.directory
    token = client.task.create_token(task.id, task.epoch, **sandbox.token_paths).token
    access = await sandbox.prepare(takeover.worktree.environment, program.command[0])
    with program.sandbox_access(sandbox, Assignment(task, directory)) as program_access:
        access += program_access
        variables = {**access.variables, TOKEN_VARIABLE: token, "PWD": str(directory)}
        async with (
            sandbox.open(access) as confinement,
            confine(program.command, confinement, directory, variables) as command,
        ):
            return await _run_in_terminal(command)


async def _run_in_terminal(command: ConfinedCommand) -> int:
    process = await asyncio.create_subprocess_exec(
        *command.arguments, env=command.environment, pass_fds=command.descriptors
    )
    # The sandbox has no controlling terminal, so that it cannot type into the user's shell. It thus gets no signals.
    handlers = {
        signal.SIGWINCH: signal.signal(signal.SIGWINCH, lambda *_: _report_resize(process.pid)),
        signal.SIGINT: signal.signal(signal.SIGINT, lambda *_: None),  # Ctrl-C ends bubblewrap, but not the takeover
    }
    try:
        return await process.wait()
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)


def _report_resize(bubblewrap: int) -> None:
    with suppress(OSError):
        for child in Path(f"/proc/{bubblewrap}/task/{bubblewrap}/children").read_text().split():
            os.killpg(int(child), signal.SIGWINCH)
