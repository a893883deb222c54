"""Lets an agent derive a project's setup and check from its CI files, in a scratch worktree.

The run has a temporary task. That gives it what every agent of a worker has: its usage is counted, budgets and halts
stop it, and it gets no task from the backlog. The task has a type, so that no other worker claims it.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import deque
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.base.amounts import Amount, describe_usage
from claudebench.client.worker.job import AskUser, FailTask, Paused
from claudebench.client.worker.stop_signals import stopped_by_signals
from claudebench.client.worker.task_loop import TaskLoop
from claudebench.errors import ClaudeBenchError
from claudebench.work.model import TaskStage
from claudebench.work.programs.budgets import WorkerBudgets
from claudebench.work.programs.failure import FailureKind
from claudebench.work.programs.pool import ProgramPool
from claudebench.work.programs.program import Assignment, Unguarded
from claudebench.work.programs.runner import ProgramNotStarted, ProgramRunner, TaskInterrupted
from claudebench.work.programs.sandbox.network.destinations import LOCALHOST
from claudebench.work.progress import ProgressEvent, ProgressKind, ProgressView, showing_attempt
from claudebench.work.runner.project.agent_answer import ANSWER_FOLDER, prepare_answer_folder, read_answer
from claudebench.work.runner.project.agent_prompt import CORRECTION
from claudebench.work.runner.project.commands import PROBLEM_CHARACTERS_MAX
from claudebench.work.runner.workspace_status import follow_workspace
from claudebench.work.worktrees.personal_instructions import lend_instructions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Sequence

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.worker.job import Job
    from claudebench.work.merge_queue.ci.workflows import CiDefinition
    from claudebench.work.programs.program import Ending, Program
    from claudebench.work.runner.project.agent_answer import AgentAnswer, StepsFile
    from claudebench.work.runner.project.commands import ProjectCommands
    from claudebench.work.worktrees.directory import WorktreeDirectory
    from claudebench.work.worktrees.worktrees import Worktrees

BUDGET = "1M"  # in tokens, because a budget in dollars does not stop a model without a known price
TIME_LIMIT_S = 1200.0
TASK_TYPE = "claudebench.find_commands"
TASK_TEXT = "Derive this project's setup and check, as the task describes"


class DerivationRequest(NamedTuple):
    """The input of one run. The agent finds the `commands` and `steps` of an earlier try in its answer's folder."""

    commit: str
    ci: CiDefinition
    prompt: str
    commands: ProjectCommands | None = None
    steps: StepsFile | None = None


class CommandProposal(NamedTuple):
    """An agent's answer, and its last message as it was written."""

    answer: AgentAnswer
    explanation: str


class HelpEnding(NamedTuple):
    """How an agent's run has ended.

    Args:
        obstacle: why the agent could not finish, or ''.
        last_message: what it has written at the end.
        conversation: the id with which the run can be resumed, or ''.
    """

    obstacle: str = ""
    last_message: str = ""
    conversation: str = ""


class NoProposal(Exception):
    """Raised when an agent has left no usable commands. The message has the reason."""


class AgentHelp:
    """Gets proposals from a worker's first coding agent. After a run without a proposal, the next one is used."""

    def __init__(self, client: AsyncClient, programs: Sequence[Program], view: ProgressView) -> None:
        self._client = client
        self._programs = deque(program for program in programs if program.agent)
        self._view = view

    @property
    def is_available(self) -> bool:
        """Whether the worker has a coding agent. Any other program would not understand the instructions."""
        return bool(self._programs)

    @property
    def name(self) -> str:
        """The name of the agent that runs next."""
        return self._programs[0].name

    @property
    def limits(self) -> str:
        """The limits of a run, for the user."""
        return f"{Amount.parse(BUDGET)} and {TIME_LIMIT_S / 60:g} minutes"

    async def propose(
        self, worktrees: Worktrees, request: DerivationRequest, on_draft: Callable[[ProjectCommands], None]
    ) -> CommandProposal:
        """Run the agent, and return its proposal. After a stop signal, `on_draft` receives what it has written so far.

        Raises:
            NoProposal: it has left no valid answer.
            asyncio.CancelledError: a stop signal has arrived.
        """
        directory = worktrees.project.directory
        async with worktrees.scratch(request.commit) as files, self._temporary_task(request.prompt) as task_id:
            prepare_answer_folder(files.path / directory, request.commands, request.steps)
            # Once tasks have run, their cache could steer the agent that writes their check.
            if files.sandbox and not worktrees.project.verified:
                files.sandbox = replace(files.sandbox, fills_task_cache=True)
            try:
                ending = await self._run_task(task_id, files, request.ci)
            except asyncio.CancelledError:
                with suppress(ValueError):
                    on_draft(_read_answer(files).commands)
                raise
            try:
                answer = _read_answer(files)
            except ValueError as error:
                raise self._give_up(ending.obstacle or str(error)) from None
        commands = msgspec.structs.replace(answer.commands, directory=directory)
        if ending.obstacle and commands == request.commands:  # it was stopped before it had written anything
            raise self._give_up(ending.obstacle)
        return CommandProposal(answer._replace(commands=commands), ending.last_message)

    def _give_up(self, reason: str) -> NoProposal:
        """Return the error for a run without a proposal, and switch to the next agent."""
        reason = " ".join(reason.split())[:PROBLEM_CHARACTERS_MAX]
        error = NoProposal(f"{self.name} has proposed no usable commands: {reason}")
        self._programs.rotate(-1)
        return error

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

    async def _run_task(self, task_id: str, files: WorktreeDirectory, ci: CiDefinition) -> HelpEnding:
        """Claim the task, run the agent, and let it correct a faulty answer once. Return how that has ended."""
        program = self._programs[0]
        pool = ProgramPool([program], self._client, self._view.emit)
        budgets = WorkerBudgets(self._client, pool, BUDGET, "claudebench work", self._view.emit)
        runner = ProgramRunner(
            pool=pool, client=self._client, timeout_s=TIME_LIMIT_S, emit=self._view.emit, budgets=budgets
        )
        ending = HelpEnding("its task could not run; see: claudebench status")

        async def execute(job: Job) -> dict[str, Any]:
            nonlocal ending
            with showing_attempt(self._view.emit, job):
                self._view.emit(ProgressEvent(ProgressKind.STAGE, job=job, stage=TaskStage.WORKING, agent=program.name))
                prompt = job.task.description or ""
                ending = await _run_program(runner, job, program, files, prompt)
                problem = _find_problem(files, ci)
                if problem and ending.conversation:
                    prompt = CORRECTION.format(folder=ANSWER_FOLDER, problem=problem)
                    ending = await _run_program(runner, job, program, files, prompt, conversation=ending.conversation)
            return {}

        loop = TaskLoop(self._client, f"worker-{secrets.token_hex(4)}", execute, types=[TASK_TYPE], only_task=task_id)
        with self._view.show(), stopped_by_signals(loop, within_s=0):
            async with follow_workspace(loop, self._client, self._view):
                await loop.run(until_empty=True)
        if loop.is_stopping:
            raise asyncio.CancelledError
        if usage := describe_usage(await budgets.count_run()):
            self._view.emit(ProgressEvent(ProgressKind.USAGE, f"{program.name} is done · {usage}"))
        return ending


async def _run_program(
    runner: ProgramRunner, job: Job, program: Program, files: WorktreeDirectory, prompt: str, *, conversation: str = ""
) -> HelpEnding:
    """Run the program, and describe how it has ended. A failure is not raised, because the task would be retried."""
    folder = files.path / files.project.directory
    assignment = Assignment(
        job.task,
        folder,
        prompt,
        conversation,
        sandbox=files.sandbox,
        task_json=job.task_json,
        needs_report=False,
    )
    environment = {**files.environment, "PWD": str(folder), "PREVIEW_HOST": LOCALHOST}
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
    if ending.failure:
        return HelpEnding(ending.failure.describe(job.mask))
    return HelpEnding("", ending.report.summary or ending.answer or ending.output, ending.conversation)


def _describe_obstacle(program: Program, ending: Ending) -> str:
    """Return why an agent was not allowed to finish, or ''."""
    if ending.is_over_budget:
        return "its budget is used up"
    if ending.failure_kind is FailureKind.USAGE_LIMIT:
        return "it has reached its usage limit"
    if ending.failure_kind is FailureKind.LOGIN_REFUSED:
        return f"its login is refused; type: {program.login_command}"
    return ""


def _read_answer(files: WorktreeDirectory) -> AgentAnswer:
    directory = files.project.directory
    if files.is_behind_link(str(PurePosixPath(directory, ANSWER_FOLDER, "steps"))):  # it can lead to the user's files
        raise ValueError(f"{ANSWER_FOLDER} is behind a link")
    return read_answer(files.path / directory)


def _find_problem(files: WorktreeDirectory, ci: CiDefinition) -> str:
    """Return what the agent should correct in its answer, or ''."""
    try:
        return _read_answer(files).find_gap(ci)
    except ValueError as error:
        return str(error)
