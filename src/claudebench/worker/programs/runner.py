"""Does each task by running a program, in a worktree of its own if wanted."""

from __future__ import annotations

import asyncio
import errno
import os
from codecs import getincrementaldecoder
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING

import msgspec

from claudebench import trace_context
from claudebench.errors import ClaudeBenchError, RateLimited, TimedOut, Unavailable
from claudebench.retry import doubled_s
from claudebench.worker.job import OUTPUT_MAX, FailTask, Job, ReleaseTask
from claudebench.worker.programs.arguments import fill_arguments, find_program
from claudebench.worker.programs.process import run_program
from claudebench.worker.programs.worktrees import GitError, environment

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from claudebench.client.async_client import AsyncClient
    from claudebench.worker.programs.worktrees import Worktree, Worktrees

END_CHARACTERS_MAX = 8_000  # up to 48,000 bytes of JSON, and a result can have 65,536
LINE_CHARACTERS_MAX = 16_000
CUT = "[ClaudeBench: the output is longer than 1 MiB; the rest is not stored]"

RELEASED = 75
"""The exit code that returns the task to the queue for a while: EX_TEMPFAIL of sysexits.h."""
ASK_AGAIN_S = 1.0
RELEASED_FIRST_S, RELEASED_MAX_S = 10.0, 3600.0


class ProgramOutput:
    """The output of one program. `on_line` receives the last line of each new piece."""

    def __init__(self, job: Job, on_line: Callable[[Job, str], None]) -> None:
        self._job, self._on_line = job, on_line
        self._decode = getincrementaldecoder("utf-8")(errors="replace").decode
        self._incomplete_line = ""
        self._left = OUTPUT_MAX - len(CUT) - 1  # bytes
        self._end = ""

    def add(self, output: bytes) -> None:
        """Add a piece, which can end within a line or a character."""
        text = self._decode(output).replace("\0", "\ufffd")  # the server accepts no null character
        self._end = (self._end + text)[-END_CHARACTERS_MAX:]
        lines, _, self._incomplete_line = (self._incomplete_line + text).rpartition("\n")
        if lines:
            self._store(lines)
        if len(self._incomplete_line) > LINE_CHARACTERS_MAX:
            self.finish()

    def finish(self) -> None:
        """Store the last line although no line break follows."""
        if self._incomplete_line:
            self._store(self._incomplete_line)
            self._incomplete_line = ""

    def _store(self, lines: str) -> None:
        if line := last_line(lines):
            self._on_line(self._job, line)
        if self._left >= 0:
            self._left -= len(lines.encode()) + 1
            self._job.log(lines if self._left >= 0 else CUT)

    def __str__(self) -> str:
        """Return the end of the output, at most `END_CHARACTERS_MAX` characters."""
        return self._end.strip()


def last_line(text: str) -> str:
    """Return the last line that is not empty."""
    return text.rstrip().rpartition("\n")[2].strip()


class ProgramNotStarted(ReleaseTask):
    """This machine could not start the program. The task is not at fault, so it keeps its attempts."""

    def __init__(self, job: Job, reason: str) -> None:
        """Create the exception. The task waits longer each time."""
        super().__init__(_release_delay_s(job))
        self.reason = reason


class ProgramHalted(ReleaseTask):
    """A halt stopped the agent. No worker can claim the task before the halt ends."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProgramRunner:
    """Runs a program for each task. The program can read the task from stdin, as JSON.

    Args:
        command: the program and its arguments, with fields as in `fill_arguments`.
        client: stores the place of a worktree in the metadata of its task.
        variables: environment variables of the program, besides CLAUDEBENCH_TASK with the id of the task and
            TRACEPARENT with its trace.
        timeout_s: the time limit of a program. That of the task is valid, too.
        worktrees: creates the worktree of a task.
        on_line: receives the latest line of output.
    """

    command: Sequence[str]
    client: AsyncClient
    variables: Mapping[str, str] = field(default_factory=dict)
    timeout_s: float | None = None
    worktrees: Worktrees | None = None
    on_line: Callable[[Job, str], None] = lambda _job, _line: None

    async def run(self, job: Job) -> dict[str, str]:
        """Run the program and return the result of the task: the end of its output.

        Raises:
            ReleaseTask: the program exited with 75.
            ProgramHalted: `claudebench halt` stopped the agent.
            ProgramNotStarted: the program is missing, its worktree cannot be created, or the disk is full.
            FailTask: it failed, exceeded its time limit, or cannot have these arguments.
        """
        command = fill_arguments(self.command, job.task)
        if not self.worktrees:
            return await self._run(job, command)
        worktree: Worktree | None = None
        try:
            async with self.worktrees.check_out(job.task) as worktree:
                await self._save_place(job, {"path": str(worktree.path), "branch": worktree.branch})
                return await self._run(job, command, worktree)
        except (GitError, OSError, TimedOut, Unavailable) as error:
            raise ProgramNotStarted(job, str(error)) from None
        finally:
            if worktree and not worktree.path.exists():
                with suppress(ClaudeBenchError):  # the task can have another worker
                    await self._save_place(job, None)

    async def _save_place(self, job: Job, place: dict[str, str] | None) -> None:
        await self.client.call("task.update", id=job.id, epoch=job.epoch, updates={"metadata": {"worktree": place}})

    async def _run(self, job: Job, command: Sequence[str], worktree: Worktree | None = None) -> dict[str, str]:
        output, began_s = ProgramOutput(job, self.on_line), monotonic()
        if not find_program(command[0]):
            raise ProgramNotStarted(job, f"the program {command[0]!r} was not found")
        try:
            async with asyncio.timeout(self.timeout_s):
                code = await run_program(
                    command,
                    stdin=msgspec.json.encode(job.task) + b"\n",
                    on_output=output.add,
                    cwd=worktree.directory if worktree else None,
                    env={**(environment() if worktree else os.environ), **self.variables, **_task_variables(job)},
                    kept_open=[worktree.lock] if worktree else (),
                )
        except TimeoutError:
            raise FailTask(f"the time limit of {self.timeout_s:g} s was exceeded", retryable=True) from None
        except OSError as error:
            if error.errno == errno.E2BIG:
                raise FailTask("the text is too long for an argument; let the program read it from stdin") from None
            raise ProgramNotStarted(job, f"{command[0]} cannot be started: {error.strerror}") from None
        finally:
            output.finish()
        if await self._was_halted(job, monotonic() - began_s):
            raise ProgramHalted
        if code == RELEASED:
            raise ReleaseTask(_release_delay_s(job))
        if code:
            reason = last_line(str(output))
            raise FailTask(f"{Path(command[0]).name} exited with {code}{reason and f': {reason}'}", retryable=True)
        return {"output": str(output)}

    async def _was_halted(self, job: Job, seconds: float) -> bool:
        """Return whether `claudebench halt` stopped the agent, whose exit code then says nothing about the task."""
        while True:
            try:
                found = await self.client.call("agent.get_report", taskId=job.id, withinMs=round(seconds * 1000))
            except (RateLimited, TimedOut, Unavailable):  # the outcome could not be reported now, either
                await asyncio.sleep(ASK_AGAIN_S)
            except ClaudeBenchError:  # the task was deleted
                return False
            else:
                return bool(found["halted"])


def _task_variables(job: Job) -> dict[str, str]:
    """Return the variables by which the program and the agents that it starts know their task and its trace."""
    return {
        "CLAUDEBENCH_TASK": job.id,
        "CLAUDEBENCH_EPOCH": str(job.epoch),
        **({trace_context.VARIABLE: job.traceparent} if job.traceparent else {}),
    }


def _release_delay_s(job: Job) -> float:
    return doubled_s(RELEASED_FIRST_S, RELEASED_MAX_S, job.task.get("releases", 0) + 1)
