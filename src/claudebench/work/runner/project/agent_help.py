"""Lets an agent derive a project's setup and check from its CI files, in a scratch worktree.

The run has a temporary task. That gives it what every agent of a worker has: its usage is counted, budgets and halts
stop it, and it gets no task from the backlog. The task has a type, so that no other worker claims it.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import deque
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.base.amounts import Amount, describe_usage
from claudebench.base.machine.files import erase, read_small
from claudebench.client.worker.job import AskUser, FailTask, Paused
from claudebench.client.worker.stop_signals import stopped_by_signals
from claudebench.client.worker.task_loop import TaskLoop
from claudebench.errors import ClaudeBenchError
from claudebench.work.model import TaskStage
from claudebench.work.programs.budgets import WorkerBudgets
from claudebench.work.programs.failure import FailureKind
from claudebench.work.programs.pool import ProgramPool
from claudebench.work.programs.program import Assignment, Unguarded, last_line
from claudebench.work.programs.runner import ProgramNotStarted, ProgramRunner, TaskInterrupted
from claudebench.work.progress import ProgressEvent, ProgressKind, ProgressView, showing_attempt
from claudebench.work.runner.project.commands import COMMAND_CHARACTERS_MAX, PROBLEM_CHARACTERS_MAX, ProjectCommands
from claudebench.work.runner.workspace_status import follow_workspace
from claudebench.work.worktrees.personal_instructions import lend_instructions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence
    from pathlib import Path

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.worker.job import Job
    from claudebench.work.programs.program import Ending, Program
    from claudebench.work.worktrees.directory import WorktreeDirectory
    from claudebench.work.worktrees.worktrees import Worktrees

BUDGET = "1M"  # in tokens, because a budget in dollars does not stop a model without a known price
TIME_LIMIT_S = 600.0
TASK_TYPE = "claudebench.find_commands"
ANSWER_FILE = "proposed-commands.json"
TASK_TEXT = f"Find this project's setup and check, and write them to {ANSWER_FILE} as the task describes"
INSTRUCTIONS = f"""\
A merge queue needs two shell commands for the project in your working directory. It runs both there with /bin/sh, in a
fresh checkout without ignored files, and each in a separate shell.

- The setup installs the dependencies. It runs again only when they change, so it must not build the project's code.
  It may be empty.
- The check decides whether a change may land. It runs what the project's CI requires: lint, format check, types, build
  and the real tests. Join the steps with &&. Put the tests last, and let them print their summary.

Derive both from the CI files (such as .github/workflows at the top of the repository), AGENTS.md, CLAUDE.md,
CONTRIBUTING.md and the scripts that these name. Follow these rules:

- Neither command may rewrite a tracked file. Run formatters in their checking mode, and install the locked versions.
- Install packages only inside the checkout, such as in .venv or node_modules. Use no sudo and no global install.
- Leave out CI steps that change the machine, such as `corepack enable`, `rustup component add`, `git config --global`.
- Install no Git hooks, as `pre-commit install` would. This checkout shares them with the user's.
- Use the tools that this machine has, one language version, and relative paths.
- Leave out steps that need a service, a container or a secret, that publish something, or that watch for changes.
- Never hide a failure, for example with `|| true`.
- Each command is one line of up to {COMMAND_CHARACTERS_MAX} ASCII characters.

Write your answer to {ANSWER_FILE} in your working directory:

{{"setup": "npm ci", "check": "npm run lint && npm run build && npm test"}}

Write it early, because you have only a few minutes and about 25 tool calls. Then try the commands, and correct the
file. Everything else in this checkout is discarded, so do not fix the project, commit, or add tasks.

The user reads your last message before confirming the commands. State in a few lines what they leave out, and why."""


class CommandProposal(NamedTuple):
    """An agent's unconfirmed commands, and its last message as it was written."""

    commands: ProjectCommands
    explanation: str


class HelpEnding(NamedTuple):
    """How an agent's run has ended, in one line, and its last message if it has finished."""

    description: str
    last_message: str = ""


class NoProposal(Exception):
    """Raised when an agent has left no usable commands. The message has the reason."""


class AgentHelp:
    """Gets proposals from the first of a worker's programs. After a run without a proposal, the next one is used."""

    def __init__(self, client: AsyncClient, programs: Sequence[Program], view: ProgressView) -> None:
        self._client = client
        self._programs = deque(programs)
        self._view = view

    @property
    def name(self) -> str:
        """The name of the program that runs next."""
        return self._programs[0].name

    @property
    def limits(self) -> str:
        """The limits of a run, for the user. Only a known agent's tokens are sure to be counted."""
        time_limit = f"{TIME_LIMIT_S / 60:g} minutes"
        return f"{Amount.parse(BUDGET)} and {time_limit}" if self._programs[0].agent else time_limit

    async def propose(self, worktrees: Worktrees, commit: str, earlier_try: str) -> CommandProposal:
        """Run the agent on a commit, and return its proposal. `earlier_try` is added to its instructions.

        Raises:
            NoProposal: it has left no valid answer.
            asyncio.CancelledError: a stop signal has arrived.
        """
        directory = worktrees.project.directory
        description = f"{INSTRUCTIONS}\n\n{earlier_try}".replace("\0", "").strip()
        async with worktrees.scratch(commit) as files, self._temporary_task(description) as task_id:
            folder = files.path / directory
            erase(folder / ANSWER_FILE)  # a committed file must not pass for the agent's answer
            ending = await self._run_task(task_id, files, folder)
            answer = read_small(folder / ANSWER_FILE)
        try:
            commands = _parse_answer(answer, ending.description)
        except (ValueError, RecursionError) as error:
            reason = " ".join(str(error).split())[:PROBLEM_CHARACTERS_MAX]
            message = f"{self.name} has proposed no usable commands: {reason}"
            self._programs.rotate(-1)
            raise NoProposal(message) from None
        return CommandProposal(msgspec.structs.replace(commands, directory=directory), ending.last_message)

    @asynccontextmanager
    async def _temporary_task(self, description: str) -> AsyncIterator[str]:
        """Yield the id of a task that exists during the block. Also delete the tasks that killed runs have left."""
        leftovers = await self._client.task.list(type=TASK_TYPE)
        for leftover in leftovers.tasks:
            await self._delete_task(leftover.id)
        task = await self._client.task.create(TASK_TEXT, description=description, type=TASK_TYPE)
        try:
            yield task.id
        finally:
            await self._delete_task(task.id)

    async def _delete_task(self, task_id: str) -> None:
        with suppress(ClaudeBenchError):  # for example, another user's run holds it
            await self._client.task.delete(task_id)

    async def _run_task(self, task_id: str, files: WorktreeDirectory, folder: Path) -> HelpEnding:
        """Claim the task and run the program once. Return how the run has ended."""
        program = self._programs[0]
        pool = ProgramPool([program], self._client, self._view.emit)
        budgets = WorkerBudgets(self._client, pool, BUDGET, "claudebench work", self._view.emit)
        runner = ProgramRunner(
            pool=pool,
            client=self._client,
            variables={"CLAUDEBENCH_URL": self._client.url, "CLAUDEBENCH_WORKSPACE": self._client.workspace},
            timeout_s=TIME_LIMIT_S,
            emit=self._view.emit,
            budgets=budgets,
        )
        ending = HelpEnding("its task could not run; see: claudebench status")

        async def execute(job: Job) -> dict[str, Any]:
            nonlocal ending
            with showing_attempt(self._view.emit, job):
                self._view.emit(ProgressEvent(ProgressKind.STAGE, job=job, stage=TaskStage.WORKING, agent=program.name))
                ending = await _run_program(runner, job, program, files, folder)
            return {}

        loop = TaskLoop(self._client, f"worker-{secrets.token_hex(4)}", execute, types=[TASK_TYPE], only_task=task_id)
        with self._view.show(), stopped_by_signals(loop, within_s=0):
            async with follow_workspace(loop, self._client, self._view):
                await loop.run(until_empty=True)
        if loop.is_stopping:
            raise asyncio.CancelledError
        if usage := describe_usage(await budgets.count_run()):
            self._view.emit(ProgressEvent(ProgressKind.USAGE, f"{program.name} has used {usage}"))
        return ending


async def _run_program(
    runner: ProgramRunner, job: Job, program: Program, files: WorktreeDirectory, folder: Path
) -> HelpEnding:
    """Run the program, and describe how it has ended. A failure is not raised, because the task would be retried."""
    assignment = Assignment(
        job.task,
        folder,
        prompt=job.task.description or "",
        sandbox=files.sandbox,
        task_json=job.task_json,
        needs_report=False,
    )
    environment = {**files.environment, "PWD": str(folder)}
    await lend_instructions(files)
    try:
        with files.protect_settings(is_for_agent=True):
            ending = await runner.run_once(job, program, assignment, environment, [files.lock])
    except (FailTask, Unguarded) as error:
        return HelpEnding(str(error))
    except (ProgramNotStarted, TaskInterrupted) as error:
        return HelpEnding(error.reason)
    except (AskUser, Paused):
        return HelpEnding("a budget is used up")
    if obstacle := _describe_obstacle(program, ending):
        return HelpEnding(obstacle)
    summary = ending.report.summary
    description = ending.failure.describe(job.mask) if ending.failure else last_line(summary or ending.output)
    last_message = ending.answer or summary or ending.output
    return HelpEnding(description or f"it exited with {ending.code}", last_message=last_message)


def _describe_obstacle(program: Program, ending: Ending) -> str:
    """Return why an agent was not allowed to finish, or ''."""
    if ending.is_over_budget:
        return "its budget is used up"
    if ending.failure_kind is FailureKind.USAGE_LIMIT:
        return "it has reached its usage limit"
    if ending.failure_kind is FailureKind.LOGIN_REFUSED:
        return f"its login is refused; type: {program.login_command}"
    return ""


def _parse_answer(answer: bytes | None, ending: str) -> ProjectCommands:
    if answer is None:
        raise ValueError(ending)
    commands = msgspec.json.decode(answer, type=ProjectCommands)
    commands.require_displayable()
    if not commands.check.strip():
        raise ValueError("it found no check")
    return commands
