"""Runs a program for a task, and decides what its end means."""

from __future__ import annotations

import asyncio
import errno
import os
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, Any, NoReturn

from claudebench.agents.protocol.arguments import find_program
from claudebench.agents.protocol.instructions import ASK_FOR_REPORT
from claudebench.base import trace_context
from claudebench.base.machine.membership import find_membership
from claudebench.base.retry import doubled_s
from claudebench.client.address import TOKEN_FILE_VARIABLE, TOKEN_VARIABLE
from claudebench.client.typed_calls import ForwardedCommands
from claudebench.client.worker.job import (
    OUTPUT_MAX,
    AskUser,
    FailTask,
    Job,
    OutputKind,
    OutputText,
    Paused,
    ReleaseTask,
    SplitTask,
    to_utf8,
)
from claudebench.client.worker.outcome import log
from claudebench.errors import Conflict, LimitReached, NotFound, RateLimited, Stale, TimedOut, Unavailable
from claudebench.work.model import (
    SHORT_BYTES_MAX,
    TaskResult,
    WorkerMetadata,
    fit,
    join_paragraphs,
    keep_last_words,
    read_metadata,
)
from claudebench.work.programs.activity import wait_for_leftover_job, wait_for_silence
from claudebench.work.programs.failure import OUTAGES, FailureKind
from claudebench.work.programs.output_lines import LineSplitter
from claudebench.work.programs.pool import TRY_LATER
from claudebench.work.programs.process import run_program
from claudebench.work.programs.program import Assignment, Ending, Unguarded, last_line
from claudebench.work.programs.recovery import RunRecovery, conclude_failure
from claudebench.work.programs.sandbox.notices import SandboxNotices
from claudebench.work.programs.sandbox.policy import SandboxAccess
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind, ignore_progress

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Mapping, Sequence

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.generated.types import RunReport
    from claudebench.work.programs.budgets import WorkerBudgets
    from claudebench.work.programs.failure import RunFailure
    from claudebench.work.programs.pool import ProgramPool
    from claudebench.work.programs.program import Launch, Program
    from claudebench.work.programs.sandbox.bubblewrap import Confinement

END_CHARACTERS_MAX = 8_000  # up to 48,000 bytes of JSON, and a result can have 65,536
CUT = "[ClaudeBench: the output is too long; the rest is not stored]"
TOOL_LOG_BYTES_MAX = 70_000  # of a setup or a hook, so that the task's 1 MiB is left for its agent
RETRY_S = 1.0
RELEASED_FIRST_S = 10.0  # the delay of a released task, which doubles with each release
RELEASED_MAX_S = 3600.0
GIVEN_BACK_MAX = 3  # at this many releases, a task that the agent gives back becomes a question for the user
REPORT_RESULT = "End by calling finish_task. Put your result into its summary, also if the task is completed."
TEST_PROMPT = "This is only a test of the connection. Use no tool, and reply with the word OK."
PARTS_COMPLETED = "The subtasks that it has waited for are completed."
# Some agents would keep the task while they wait for the reset, or retry with the same login.
_STOPPING_FAILURES = {FailureKind.USAGE_LIMIT, FailureKind.LOGIN_REFUSED}


class ProgramOutput:
    """The output of one program. Its latest line is emitted.

    `read` translates or omits each line. Without it, all lines are stored as they are, with the given `kind`.
    """

    def __init__(
        self,
        job: Job,
        emit: Emit,
        read: Callable[[str], list[OutputText]] | None = None,
        kind: OutputKind = "log",
    ) -> None:
        self._job = job
        self._emit = emit
        self._read = read or (lambda line: [OutputText(kind, line)])
        self._lines = LineSplitter()
        self._log_bytes_left = OUTPUT_MAX - len(CUT) - 1 if kind == "log" else TOOL_LOG_BYTES_MAX
        self._tail = ""

    def add(self, output: bytes) -> None:
        """Add a chunk of output, which can end within a line or a character."""
        self._store(self._lines.add(output))

    def finish(self) -> None:
        """Store the last line although no line break follows."""
        self._store(self._lines.finish())

    def _store(self, lines: list[str]) -> None:
        """Translate complete lines, and store each run of one kind as one text, in which secrets can span lines."""
        pieces = [piece for line in lines for piece in self._read(line)]
        for kind, run in groupby(pieces, lambda piece: piece.kind):
            self._append(to_utf8("\n".join(piece.text for piece in run)), kind)

    def _append(self, text: str, kind: OutputKind) -> None:
        """Display a text's last line, and append the text to the task's output until this program's share is used."""
        self._tail = f"{self._tail}\n{text}"[-END_CHARACTERS_MAX:]
        if line := last_line(self._job.mask(self._tail)):
            self._emit(ProgressEvent(ProgressKind.OUTPUT, line, self._job))
        if self._log_bytes_left >= 0:
            self._log_bytes_left -= len(text.encode()) + 1
            self._job.log(text if self._log_bytes_left >= 0 else CUT, kind)

    def __str__(self) -> str:
        """Return the end of the output, at most `END_CHARACTERS_MAX` characters."""
        return self._tail.strip()


class ProgramNotStarted(ReleaseTask):
    """This machine could not start the program. The task is not at fault, so it keeps its attempts."""

    def __init__(self, job: Job, reason: str) -> None:
        """Create the exception. The task waits longer each time."""
        super().__init__(_release_delay_s(job))
        self.reason = reason


class TaskInterrupted(ReleaseTask):
    """The work on a task has ended early, such as by a halt. `reason` is for the user."""

    def __init__(self, reason: str, delay_s: float = 0) -> None:
        super().__init__(delay_s)
        self.reason = reason


class EarlyStop:
    """Stops a running program by expiring its time limit, and remembers why."""

    def __init__(self, timeout_s: float | None) -> None:
        self.limit = asyncio.timeout(timeout_s)
        self.is_requested = False
        self.failure: RunFailure | None = None  # None for an agent that has reported
        self._has_ended = False

    def request(self, failure: RunFailure | None) -> None:
        """Stop the program, unless it has ended or is already being stopped."""
        if not self.is_requested and not self._has_ended and not self.limit.expired():
            self.is_requested = True
            self.failure = failure
            self.limit.reschedule(0)

    def close(self) -> None:
        """Record that the program has ended."""
        self._has_ended = True


@dataclass(slots=True)
class ProgramRun:
    """One run of a program. Its `ending` fills while it runs."""

    job: Job
    program: Program
    assignment: Assignment
    stop: EarlyStop
    ending: Ending = field(default_factory=Ending)
    began_s: float = field(default_factory=monotonic)
    is_timed_out: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ProgramRunner:
    """Runs a program of the pool for each task.

    Args:
        timeout_s: the time limit of one run. The task's own timeout also applies.
        budgets: None if the programs use no model.
    """

    pool: ProgramPool
    client: AsyncClient
    timeout_s: float | None = None
    emit: Emit = ignore_progress
    budgets: WorkerBudgets | None = None

    @property
    def server(self) -> AsyncCommands:
        """The commands about a task that this worker holds. They retry and raise as `call` does."""
        return ForwardedCommands(self.call)

    async def run(self, job: Job) -> TaskResult:
        """Do a task in the working directory. Its result has the reported summary and the end of the output.

        Raises:
            Exception: as `run_once` and `require_success`, or `SplitTask`.
        """
        # A task that was split into subtasks is claimed again only after all of them are completed.
        if job.task.is_split:
            return TaskResult(summary=PARTS_COMPLETED)
        prompt = join_paragraphs(f"Do the task {job.id}: {job.text}", job.task.description, REPORT_RESULT)
        assignment = Assignment(job.task, Path.cwd(), prompt, task_json=job.task_json)
        recovery = RunRecovery(self.pool, job, self.emit)
        while True:
            with self.pool.use(chosen=job.task.agent or "") as program:
                if program.choice:
                    await self.save_agent(job, program)
                try:
                    ending = await self.run_until_reported(job, program, assignment, os.environ)
                except Unguarded as error:
                    self.pool.pause(program, str(error))
                    continue
                needs_another_run = recovery.record(program, ending)
                if not needs_another_run:
                    break
        await self.require_success(job, program, ending)
        if parts := ending.report.parts:
            raise SplitTask(parts)
        report = ending.report
        summary = join_paragraphs(report.summary, report.note) or report.commit_message
        return TaskResult(output=ending.output, summary=summary)

    async def save_agent(self, job: Job, program: Program) -> None:
        """Record in the task's metadata which agent and model run it."""
        if read_metadata(job.task).agent != program.name:
            await self.save_metadata(job, WorkerMetadata(agent=program.name).to_json())

    async def save_metadata(self, job: Job, metadata: Mapping[str, Any]) -> None:
        """Set keys of the task's metadata, on the server and in `job`. Other keys keep their values."""
        await self.server.task.update(job.id, epoch=job.epoch, metadata=metadata)
        job.task.metadata.update(metadata)  # `job.task_json` has the same object

    async def run_until_reported(
        self,
        job: Job,
        program: Program,
        assignment: Assignment,
        environment: Mapping[str, str],
        kept_open: Sequence[int] = (),
    ) -> Ending:
        """Run a program as `run_once` does. If an agent ends without a report, and no hook has asked, ask it once.

        OpenCode 1 has no hook at the end of a turn, and other agents skip it while the server is away.
        """
        ending = await self.run_once(job, program, assignment, environment, kept_open)
        if ending.failure and self._needs_test_prompt(program, ending):
            # A vendor that fails for every task looks the same as one that fails for this task, until another is tried.
            job.note(f"{program.name} tests its connection without the task")
            test = assignment._replace(prompt=TEST_PROMPT, conversation="", on_conversation=None, needs_report=False)
            tested = await self.run_once(job, program, test, environment, kept_open)
            if tested.activity.has_answered:
                ending.failure = ending.failure._replace(has_passed=True)
            elif ending.failure.kind is FailureKind.TASK:
                ending.failure = ending.failure._replace(kind=FailureKind.ALL_REFUSED)
        report = ending.report
        can_resume = program.has_hooks and ending.conversation and report.guarded
        if report.outcome or report.was_asked or ending.code or ending.is_over_budget or not can_resume:
            return ending
        reminder = assignment._replace(prompt=ASK_FOR_REPORT, conversation=ending.conversation)
        reminded = await self.run_once(job, program, reminder, environment, kept_open)
        reminded.activity.has_answered |= ending.activity.has_answered
        reminded.answer = reminded.answer or ending.answer
        _carry_over(report, reminded.report)
        return reminded

    def _needs_test_prompt(self, program: Program, ending: Ending) -> bool:
        """Return whether a run has got no answer, and either has no known cause or was the probe of an outage."""
        if ending.activity.has_answered or ending.report.outcome or not program.reports_activity:
            return False
        is_failed_probe = self.pool.is_probing(program) and ending.failure_kind in OUTAGES
        return is_failed_probe or ending.failure_kind is FailureKind.TASK

    async def run_once(
        self,
        job: Job,
        program: Program,
        assignment: Assignment,
        environment: Mapping[str, str],
        kept_open: Sequence[int] = (),
    ) -> Ending:
        """Run a program until it ends. Stop an agent that has reported, cannot continue, or has used up a budget.

        Raises:
            TaskInterrupted: `claudebench halt` stopped the agent, whose exit code then means nothing.
            ProgramNotStarted: the program is missing, or the disk is full.
            FailTask: it exceeded its time limit, or cannot have these arguments.
            Unguarded: the guard would not check its calls.
            Exception: as `WorkerBudgets.require`.
        """
        if self.budgets:
            await self.budgets.require(job)
        launch = program.launch(assignment)
        needs_report = assignment.needs_report and bool(program.agent)
        ends_at_report = needs_report and program.ends_at_report
        await self.server.agent.begin_run(job.id, job.epoch, needs_report=needs_report, ends_at_report=ends_at_report)
        run = ProgramRun(job, program, assignment, EarlyStop(self.timeout_s))
        await self._execute(run, launch, environment, kept_open)
        return await self._conclude(run)

    async def _execute(
        self, run: ProgramRun, launch: Launch, environment: Mapping[str, str], kept_open: Sequence[int]
    ) -> None:
        """Start the program, and wait until it has ended or is stopped."""
        job = run.job
        command, stdin, variables = launch
        if not find_program(command[0]):
            raise ProgramNotStarted(job, f"the program {command[0]!r} was not found")
        output = ProgramOutput(job, self.emit, partial(self._read_line, run))
        watchers: list[asyncio.Task[None]] = []
        try:
            async with self._surround(run, command[0], environment) as (inherited, confinement):
                server = {"CLAUDEBENCH_URL": self.client.url, "CLAUDEBENCH_WORKSPACE": self.client.workspace}
                env = {**inherited, **server, **variables}
                env = await self._replace_token(job, run.program, run.assignment, env)
                watchers = self._start_watchers(run)
                async with run.stop.limit:
                    run.ending.code = await run_program(
                        command,
                        stdin=stdin,
                        on_output=output.add,
                        cwd=run.assignment.directory,
                        env=env | _task_variables(job),
                        kept_open=kept_open,
                        confinement=confinement,
                    )
        except TimeoutError:  # a budget also stops the program by expiring the limit
            run.is_timed_out = not run.stop.is_requested and not run.ending.is_over_budget
        except OSError as error:
            if error.errno == errno.E2BIG:
                raise FailTask("the text is too long for an argument; let the program read it from stdin") from None
            raise ProgramNotStarted(job, f"{command[0]} cannot be started: {error.strerror}") from None
        finally:
            run.stop.close()
            for watcher in watchers:
                watcher.cancel()
            output.finish()
        run.ending.output = str(output)

    @asynccontextmanager
    async def _surround(
        self, run: ProgramRun, executable: str, environment: Mapping[str, str]
    ) -> AsyncIterator[tuple[Mapping[str, str], Confinement | None]]:
        """Yield the environment of one run, and its sandbox if it has one."""
        program = run.program
        sandbox = run.assignment.sandbox
        if not sandbox:
            yield environment, None
            return
        access = await sandbox.prepare(environment, executable)
        scripts = filter(os.path.isfile, () if program.choice else program.command)  # as in `-- sh ~/agent.sh`
        access += SandboxAccess(sandbox.mount_scripts(map(Path, scripts)))
        notices = SandboxNotices(self.client, run.job)
        with program.sandbox_access(sandbox, run.assignment) as program_access:
            access += program_access
            async with sandbox.open(access, notices.tell_agent, notices.tell_agent_of_limit) as confinement:
                try:
                    yield access.variables, confinement
                finally:
                    for reached in confinement.watch.reached:
                        self.emit(ProgressEvent(ProgressKind.SANDBOX_LIMIT, str(reached), subject=run.job.id))
                    await notices.record([*confinement.gate.refusals, *confinement.watch.reached])

    async def _conclude(self, run: ProgramRun) -> Ending:
        """Complete the ending of a program that no longer runs, with its report."""
        ending = run.ending
        if run.stop.is_requested:  # what the agent prints about being stopped is not the cause
            ending.failure = run.stop.failure
        ending.seconds = monotonic() - run.began_s
        run.program.finish(ending, run.assignment)
        await self._read_report(run.job, run.program, ending)
        was_cut_off = run.is_timed_out or ending.code or ending.is_over_budget
        if was_cut_off and ending.activity.open_calls and ending.report.outcome in {"completed", "split"}:
            ending.report.outcome = None  # a call behind the report may have left a file half written
        if run.is_timed_out and not (run.program.choice and ending.report.outcome):
            raise FailTask(f"the time limit of {self.timeout_s:g} s was exceeded", retryable=True)
        return ending

    def _read_line(self, run: ProgramRun, line: str) -> list[OutputText]:
        """Translate a line as `Program.read` does, and act on the facts that it has added to the run's ending."""
        ending = run.ending
        known_conversation = ending.conversation
        had_answered = ending.activity.has_answered
        pieces = run.program.read(line, ending)
        if run.assignment.on_conversation and ending.conversation != known_conversation:
            run.assignment.on_conversation(ending.conversation)
        if ending.activity.has_answered and not had_answered:
            self.pool.record_answer(run.program)
        if ending.has_stopped or ending.failure_kind in _STOPPING_FAILURES:
            run.stop.request(ending.failure)
        return pieces

    def _start_watchers(self, run: ProgramRun) -> list[asyncio.Task[None]]:
        """Start the tasks that stop a program if it has used up a budget, stays silent, or outlives its report."""
        watchers = []
        if self.budgets:
            watchers.append(asyncio.create_task(self.budgets.watch(run.job, run.ending, run.stop.limit)))
        if run.program.reports_activity:
            watchers.append(asyncio.create_task(self._stop_if_silent(run.job, run.ending, run.stop, run.began_s)))
            watchers.append(asyncio.create_task(self._stop_after_report(run.job, run.ending, run.stop)))
        return watchers

    async def _stop_after_report(self, job: Job, ending: Ending, stop: EarlyStop) -> None:
        async def has_reported() -> bool:
            report = await self.server.agent.get_report(job.id, within_ms=0)
            return report.outcome is not None

        with suppress(TaskInterrupted):  # the task loop cancels the run
            await wait_for_leftover_job(ending.activity, has_reported)
            stop.request(None)

    async def _stop_if_silent(self, job: Job, ending: Ending, stop: EarlyStop, began_s: float) -> None:
        async def waits_for_approval() -> bool:
            # Codex reports a tool call only after its hooks have allowed it, so only the server knows of the wait.
            questions = (await self.server.approval.list()).questions
            if not questions:
                return False
            report = await self.server.agent.get_report(job.id, within_ms=round((monotonic() - began_s) * 1000))
            return any(question.instance_id == report.instance_id for question in questions)

        with suppress(TaskInterrupted):  # the task loop cancels the run
            stop.request(await wait_for_silence(ending.activity, waits_for_approval))

    async def _read_report(self, job: Job, program: Program, ending: Ending) -> None:
        """Add the server's report to `ending`. Raise TaskInterrupted if a halt, not a budget, stopped the agent."""
        ending.report = await self.server.agent.get_report(job.id, within_ms=round(ending.seconds * 1000))
        if ending.report.halted and not ending.is_over_budget:
            if not (self.budgets and await self.budgets.find_reached(job.id)):
                raise TaskInterrupted("the agents are halted")
            ending.is_over_budget = True
        if self.budgets:
            await self.budgets.finish(job, program, ending)
        if session := ending.report.instance_id:  # a killed agent sends no hook, and a sandbox hides its process
            await self.server.hook.session_end(instance_id=session, reason="program exited")

    async def _replace_token(
        self, job: Job, program: Program, assignment: Assignment, env: dict[str, str]
    ) -> dict[str, str]:
        """Return the environment with the worker's token replaced by a token for this task only."""
        if not (assignment.sandbox or self.client.options()["token"]):  # the server sees the same user anyway
            return env
        env = {name: value for name, value in env.items() if name not in {TOKEN_VARIABLE, TOKEN_FILE_VARIABLE}}
        # After `claudebench join`, an agent has a token in its settings, and its shell may do what its tools can.
        has_member_token = program.agent and find_membership(self.client.url)
        if assignment.sandbox or not has_member_token:
            paths = assignment.sandbox.token_paths if assignment.sandbox else {}
            reply = await self.server.task.create_token(job.id, job.epoch, **paths)
            env[TOKEN_VARIABLE] = reply.token
        return env

    async def require_success(self, job: Job, program: Program, ending: Ending) -> None:
        """Raise unless the program has done or split the task, or has found that nothing needs to change.

        An agent states that in its report. A command of the user states it by exit code 0, and can report too.

        Raises:
            FailTask: it has failed.
            AskUser: it has a question, has done only a part, has not reported, or has used up its task's budget.
            ReleaseTask: it gave the task back, or exited with 75.
        """
        report = ending.report
        summary = report.summary or ""
        match report.outcome:
            case "failed":
                raise FailTask(summary)
            case "question":
                raise AskUser(summary)
            case "partial":
                raise AskUser(summary, "partial")
            case "given_back":
                await self._give_back(job, summary, author=report.instance_id or "worker")
            case None:
                await self._require_budget(job, ending)
                _require_exit_code(job, program, ending)
                _require_report_or_approval(job, program, ending)
            case _:
                # The user's command can do more after its agent's report, and fail there.
                if not program.choice and not ending.is_over_budget:
                    _require_exit_code(job, program, ending)

    async def _give_back(self, job: Job, reason: str, author: str) -> NoReturn:
        # A task that keeps being given back goes to the user, so that it does not circulate for ever.
        if (job.task.releases or 0) + 1 >= GIVEN_BACK_MAX:
            raise AskUser(f"The agent gives this task back. What should it do? {fit(reason, SHORT_BYTES_MAX)}")
        comment = fit(job.mask(reason), SHORT_BYTES_MAX)
        await self.server.task.comment(job.id, comment, instance_id=author, relayed=True)
        raise TaskInterrupted(f"given back: {comment}", _release_delay_s(job))

    async def _require_budget(self, job: Job, ending: Ending) -> None:
        """Raise AskUser or Paused if a budget has stopped the program."""
        if self.budgets and ending.is_over_budget:
            await self.budgets.require(job)
            raise Paused("the budget was raised while the agent stopped")

    async def call(self, method: str, /, **params: Any) -> Any:
        """Call a command about a task, as `call_until_answered` does.

        Raises:
            TaskInterrupted: the task was deleted, or has another holder.
        """
        try:
            return await self.call_until_answered(method, **params)
        except (Conflict, NotFound, Stale) as error:
            raise TaskInterrupted(error.message) from None

    async def call_until_answered(self, method: str, /, **params: Any) -> Any:
        """Call a command, and retry for as long as the server is unavailable, busy or full."""
        is_logged = False
        while True:
            try:
                return await self.client.call(method, **params)
            except (LimitReached, RateLimited, TimedOut, Unavailable) as error:
                if isinstance(error, LimitReached) and error.data.get("reason") not in {"disk", "memory"}:
                    raise  # the task itself exceeds a limit, so a retry cannot help
                if not is_logged:
                    log.warning("%s; trying again", error)
                is_logged = True
                await asyncio.sleep(RETRY_S)


def _carry_over(earlier: RunReport, later: RunReport) -> None:
    """Add the facts of a run, and the texts of its withdrawn report, to the report of the run that has resumed it."""
    later.commit_message = later.commit_message or earlier.commit_message
    later.note = later.note or earlier.note
    later.reply = later.reply or earlier.reply
    later.waited_for = later.waited_for or earlier.waited_for
    later.refused_calls = [*(earlier.refused_calls or ()), *(later.refused_calls or ())]


def _require_exit_code(job: Job, program: Program, ending: Ending) -> None:
    if ending.code == TRY_LATER:
        raise ReleaseTask(_release_delay_s(job))
    if ending.code:
        raise conclude_failure(job, program, ending)


def _require_report_or_approval(job: Job, program: Program, ending: Ending) -> None:
    """Raise AskUser if exit code 0 does not show that a program without a report has done its task."""
    if call := ending.report.waited_for:
        question = f"Nobody approved this call: {call}. Answer when you can approve it, or name another way."
        raise AskUser(question, is_private=True)
    # A custom command of an agent, such as `codex apply`, need not begin a conversation.
    if program.has_hooks or (program.agent and ending.report.guarded):
        last_words = keep_last_words(job.mask(ending.answer or ending.output), SHORT_BYTES_MAX).strip()
        question = f"{program.name} has ended without reporting whether the task is done."
        raise AskUser(f"{question} Its last words:\n{last_words}" if last_words else question, "no report")


def _task_variables(job: Job) -> dict[str, str]:
    """Return the variables by which the program and the agents that it starts know their task and its trace."""
    variables = {"CLAUDEBENCH_TASK": job.id, "CLAUDEBENCH_EPOCH": str(job.epoch)}
    if job.traceparent:
        variables[trace_context.VARIABLE] = job.traceparent
    return variables


def _release_delay_s(job: Job) -> float:
    return doubled_s(RELEASED_FIRST_S, RELEASED_MAX_S, (job.task.releases or 0) + 1)
