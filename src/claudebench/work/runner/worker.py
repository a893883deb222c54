"""One run of `claudebench work` or `claudebench worker`: connects the task loop, the programs and the merge queue."""

from __future__ import annotations

import asyncio
import logging
import secrets
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from claudebench.base.amounts import describe_usage
from claudebench.base.identity import SANDBOX_ROLE
from claudebench.client.records.change import ChangeState
from claudebench.client.records.issue import ISSUE_LABEL
from claudebench.client.typed_calls import with_timeout
from claudebench.client.worker.job import AskUser, Paused, ReleaseTask, SplitTask
from claudebench.client.worker.open_tasks import read_open_tasks
from claudebench.client.worker.outcome import log, show_log
from claudebench.client.worker.registration import HEARTBEAT_TIMEOUT_S
from claudebench.client.worker.stop_signals import stopped_by_signals
from claudebench.client.worker.task_loop import TaskLoop
from claudebench.errors import ClaudeBenchError, SettingsError, join_names
from claudebench.work.forge.issues.forge_tokens import withhold_tokens_for
from claudebench.work.forge.issues.records import find_issue
from claudebench.work.forge.links import describe_unattended
from claudebench.work.git.command import GitError
from claudebench.work.merge_queue.plan import TargetFails
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.merge_queue.repository import open_repository
from claudebench.work.model import LANDED, TAKEN_OVER, TaskResult, is_taken_over, list_names
from claudebench.work.programs.budgets import WorkerBudgets
from claudebench.work.programs.pool import ProgramPool
from claudebench.work.programs.runner import ProgramNotStarted, ProgramRunner, TaskInterrupted
from claudebench.work.programs.scaling import follow_queue
from claudebench.work.review.executor import executing_decisions
from claudebench.work.review.items import GROUPS
from claudebench.work.review.run_end import REPLY_WITHIN_S, RunEndReporter
from claudebench.work.runner.idle_worktrees import trimming_idle_worktrees
from claudebench.work.runner.project.folder_lock import hold_project_folder
from claudebench.work.runner.runner import MergeQueueRunner
from claudebench.work.runner.target_repair import TargetRepair, choose_repair_task
from claudebench.work.runner.workspace_status import StatusReporter, follow_workspace

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
    from contextlib import AbstractAsyncContextManager, AbstractContextManager

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.records.change import CheckResult
    from claudebench.client.records.pull_request import PullRequestRecord
    from claudebench.client.worker.job import Job
    from claudebench.work.model import TaskStage
    from claudebench.work.programs.program import Program
    from claudebench.work.runner.forge_plan import ForgePlan
    from claudebench.work.runner.forge_run import ForgeRun
    from claudebench.work.runner.project.choice import ProjectChoice
    from claudebench.work.worktrees.worktrees import Worktrees

    TaskExecutor = Callable[[Job], Awaitable[TaskResult]]

AGENT_TIMEOUT_H = 2  # the default time limit of one run of an agent
STOP_WITHIN_S = 30.0  # how long running tasks may continue after a stop signal
CANCELLED = {
    "lost": ("cancelled", "the task was cancelled or has another worker"),
    "timeout": ("failed", "the time limit of the task was exceeded"),
    "stopped": ("released", "the worker stops"),
    None: ("released", "the worker stops"),
}
"""The outcome and the reason to display for each `Job.cancel_reason`."""
PULL_REQUEST_NEWS = {"open": "it continues with the latest feedback", "merged": "its pull request is merged"}


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerPlan:
    """What a worker runs, which tasks it claims, and when it stops.

    Args:
        agent_names: the names of the programs that are coding agents.
        worktrees: where tasks run. If None, they run in the working directory, and there is no merge queue.
        choice: the origin of the worktrees' setup and check, which saves them when they pass.
        forge: where issues come from and pull requests go, if anywhere.
        name: the prefix of the worker's instance id.
        from_members: the other users whose tasks it also runs (`--from`).
        timeout_s: the time limit of one run of a program.
        budget: the budget of the whole run, such as `10usd`.
        repair_task: the task that runs first if the target fails the check. With '', one is created; with None, the
            worker pauses.
    """

    programs: Sequence[Program]
    agent_names: Sequence[str] = ()
    worktrees: Worktrees | None = None
    choice: ProjectChoice | None = None
    forge: ForgePlan | None = None
    name: str = "worker"
    min_concurrency: int = 1
    max_concurrency: int = 1
    roles: Sequence[str] = ()
    types: Sequence[str] = ()
    from_members: Sequence[str] = ()
    timeout_s: float | None = None
    budget: str | None = None
    repair_task: str | None = None
    until_empty: bool = False


class WorkerReporter(StatusReporter, Protocol):
    """The receiver of a worker's progress. `failures` counts the attempts that failed or did not start."""

    failures: int

    def progress(self, description: str, read_step: Callable[[], str]) -> AbstractContextManager[object]:
        """Show that a slow step runs during the block. `read_step` returns what it is doing at the moment."""

    def waiting(self, url: str) -> None:
        """Report that the worker waits for tasks until it is stopped."""

    def summarise(self, text: str) -> None:
        """Report what waits for the user at the end of a run."""

    def show(self) -> AbstractContextManager[object]:
        """Show the running tasks during the block."""

    def start(self, job: Job, *, is_revision: bool = False, issue: str = "") -> None:
        """Report the start of an attempt.

        `is_revision` means that it revises a rejected change. `issue` names the task's issue, such as `#31`.
        """

    def set_line(self, job: Job, line: str) -> None:
        """Show a task's latest line of output."""

    def set_stage(self, job: Job, stage: TaskStage, agent: str = "") -> None:
        """Show what a task is doing or waiting for. `agent` is the program that works on it, if one does."""

    def set_check(self, description: str) -> None:
        """Show what is being checked. The description is '' when the check has ended."""

    def end(self, job: Job, outcome: str, reason: str = "") -> None:
        """Report the end of an attempt. `outcome` is empty if it has been reported already."""

    def report(self, job: Job, event: str, text: str) -> None:
        """Report an event of a task, such as a conflict."""

    def report_forge(self, subject: str, event: str, text: str) -> None:
        """Report an event of an issue or a pull request, such as `#31`."""

    def announce(self, event: str, text: str, **fields: Any) -> None:
        """Report an event that belongs to no task, such as a pause.

        `fields` are additional keys for the JSON output.
        """


class StartedQueue(NamedTuple):
    """A task loop whose changes land, and its forge if it has one."""

    loop: TaskLoop
    forge: ForgeRun | None


class RunningAttempts:
    """The asyncio tasks of a worker's attempts.

    When a worker is cancelled, they are still closing their worktrees. They must not be left to `asyncio.run`: it also
    cancels the internal task that starts a subprocess, and then waits for ever.
    """

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()

    def add_current(self) -> None:
        """Track the calling task until it ends."""
        task = asyncio.current_task()
        assert task
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def cancel(self) -> None:
        """Cancel the attempts, and wait until they have ended."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


async def run_worker(client: AsyncClient, plan: WorkerPlan, reporter: WorkerReporter) -> bool:
    """Run tasks until a signal stops the worker or, with `until_empty`, until nothing more can run.

    Return whether the run has succeeded. Only a run with `until_empty` can fail.
    """
    async with client, AsyncExitStack() as merge_queue:
        programs = _create_program_runner(client, plan, reporter)
        failure_before_run = await _find_last_failure(client)  # this also fails early if the server is unreachable
        if plan.worktrees:
            starting = _start_merge_queue(programs, plan.worktrees, plan, reporter)
            loop, forge = await merge_queue.enter_async_context(starting)
        else:
            forge = None
            execute = partial(_run_and_report, client, programs.run, reporter)
            loop = _create_loop(programs, plan, execute, plan.max_concurrency)

        if programs.budgets:
            await programs.budgets.announce_own_programs(plan.programs)
        if not plan.until_empty:
            await _report_waiting(programs, loop, plan, reporter)
        with reporter.show(), stopped_by_signals(loop, STOP_WITHIN_S):
            show_log()
            log.setLevel(logging.WARNING)  # the reporter already shows each task
            scaling = follow_queue(loop, client, plan.min_concurrency, plan.max_concurrency)
            async with scaling, programs.pool.control(loop), follow_workspace(loop, client, reporter):
                await loop.run(until_empty=plan.until_empty)
            is_published = await forge.finish(loop) if forge and plan.until_empty else True

        if programs.budgets:
            usage = await programs.budgets.count_run()
            if description := describe_usage(usage):
                reporter.announce("usage", f"this run: {description}", usage=usage)

        if not plan.until_empty:
            return True
        lacks_sandbox = await _report_missing_sandbox(client, plan, reporter)
        if await _report_missing_agents(loop, plan, reporter) or lacks_sandbox:
            return False
        if not plan.worktrees:
            return not reporter.failures and not programs.pool.reasons
        if not is_published or await loop.count_unfinished():
            return False
        # The run has succeeded unless a task has failed since it began.
        last_failure = await _find_last_failure(client)
        return last_failure is None or last_failure == failure_before_run


async def run_one_task(client: AsyncClient, plan: WorkerPlan, task_id: str, reporter: WorkerReporter) -> None:
    """Take one task through the merge queue, if it can be claimed. Cancelling this releases the task."""
    worktrees = plan.worktrees
    assert worktrees
    programs = _create_program_runner(client, plan, reporter)
    repository = open_repository(worktrees, reporter.set_check)
    runner = MergeQueueRunner(programs, worktrees, repository, reporter, agents=1)
    attempts = RunningAttempts()

    async def run_attempt(job: Job) -> TaskResult:
        attempts.add_current()
        return await _run_and_report(client, runner.run, reporter, job, is_revision=await runner.is_revision(job))

    loop = _create_loop(programs, plan, run_attempt, tasks_max=1)
    loop.restrict_to(task_id)
    try:
        with hold_project_folder(repository.state_dir, repository.project.directory), reporter.show():
            async with runner.lander.running(), programs.pool.control(loop), follow_workspace(loop, client, reporter):
                await loop.run(until_empty=True)
    finally:
        await attempts.cancel()


def _create_program_runner(client: AsyncClient, plan: WorkerPlan, reporter: WorkerReporter) -> ProgramRunner:
    """Create the runner of the plan's programs. Budgets apply only with coding agents or a merge queue."""
    pool = ProgramPool(plan.programs, client, reporter.announce)
    budgets = None
    if plan.worktrees or plan.agent_names:
        resume_command = f"claudebench work --budget {plan.budget}" if plan.until_empty else "claudebench resume"
        budgets = WorkerBudgets(client, pool, plan.budget, resume_command, reporter.announce)
    return ProgramRunner(
        pool=pool,
        client=client,
        variables={"CLAUDEBENCH_URL": client.url, "CLAUDEBENCH_WORKSPACE": client.workspace},
        timeout_s=plan.timeout_s,
        on_line=reporter.set_line,
        budgets=budgets,
    )


async def _find_last_failure(client: AsyncClient) -> tuple[str, int] | None:
    """Return the id and epoch of the failed task that was updated last, if there is one."""
    page = await client.task.list(status="failed", order_by="updatedAt", limit=1)
    if not page.tasks:
        return None
    task = page.tasks[0]
    return task.id, task.epoch


async def _report_waiting(programs: ProgramRunner, loop: TaskLoop, plan: WorkerPlan, reporter: WorkerReporter) -> None:
    """Report the tasks that this worker cannot run, and that it waits for others."""
    await _report_missing_agents(loop, plan, reporter)
    await _report_missing_sandbox(programs.client, plan, reporter)
    if not programs.pool.reasons:  # a paused worker waits for something else, and has reported that
        reporter.waiting(programs.client.workspace_url)


async def _report_missing_agents(loop: TaskLoop, plan: WorkerPlan, reporter: WorkerReporter) -> bool:
    """Report the tasks that name an agent which no live worker has. Return whether there are any."""
    if not plan.worktrees and not plan.agent_names:
        return False
    missing = await loop.find_missing_agents()
    command = "claudebench work" if plan.worktrees else "claudebench worker"
    for agent, task_ids in missing.items():
        verb = "needs" if len(task_ids) == 1 else "need"
        text = f"{list_names(task_ids)} {verb} {agent}, which this run does not have; type: {command} --agent {agent}"
        reporter.announce("unserved", text, agent=agent, tasks=task_ids)
    return bool(missing)


async def _report_missing_sandbox(client: AsyncClient, plan: WorkerPlan, reporter: WorkerReporter) -> bool:
    """Report the tasks that wait because the user has switched the sandbox off. Return whether there are any."""
    if not plan.worktrees or plan.worktrees.project.sandbox is not False:
        return False
    pending = [task for task in await read_open_tasks(client) if task.status == "pending"]
    task_ids = [task.id for task in pending if SANDBOX_ROLE in task.requires]
    if task_ids:
        text = f"{list_names(task_ids)} came from the sandbox and can run only there; type: claudebench work --sandbox"
        reporter.announce("unserved", text, tasks=task_ids)
    return bool(task_ids)


def _create_loop(
    programs: ProgramRunner,
    plan: WorkerPlan,
    run_task: TaskExecutor,
    tasks_max: int,
    is_source_busy: Callable[[], bool] = lambda: False,
) -> TaskLoop:
    async def execute(job: Job) -> TaskResult:
        try:
            return await run_task(job)
        except Paused:
            if job.task.agent:  # until the server knows of the pause, it would hand this task out again
                await programs.pool.publish()
            raise

    roles = list(plan.roles)
    if plan.worktrees and plan.worktrees.project.sandbox and SANDBOX_ROLE not in roles:
        roles.append(SANDBOX_ROLE)
    return TaskLoop(
        programs.client,
        f"{plan.name}-{secrets.token_hex(4)}",
        execute,
        concurrency=tasks_max,
        is_source_busy=is_source_busy,
        roles=roles,
        types=list(plan.types),
        from_members=list(plan.from_members),
        agents=sorted({program.choice.agent for program in plan.programs if program.choice}),
    )


@asynccontextmanager
async def _start_merge_queue(
    programs: ProgramRunner, worktrees: Worktrees, plan: WorkerPlan, reporter: WorkerReporter
) -> AsyncIterator[StartedQueue]:
    """Yield a task loop whose changes land. The check runs once first; if it fails, the loop starts paused."""
    client = programs.client
    repository = open_repository(worktrees, reporter.set_check, plan.choice.save if plan.choice else lambda _: None)
    opens_pull_requests = bool(plan.forge and plan.forge.options.opens_pull_requests)
    runner = MergeQueueRunner(
        programs, worktrees, repository, reporter, plan.max_concurrency, opens_pull_requests=opens_pull_requests
    )
    repair = TargetRepair(runner, reporter.announce)
    run_end = RunEndReporter(client, reporter.summarise, reporter.report_forge)
    attempts = RunningAttempts()

    async def run_attempt(job: Job) -> TaskResult:
        attempts.add_current()
        try:
            return await _run_and_report(client, repair.run, reporter, job, is_revision=await runner.is_revision(job))
        finally:
            run_end.record_attempt(job)
            if forge:
                forge.record_attempt()

    loop = _create_loop(programs, plan, run_attempt, runner.slots.tasks_max, lambda: bool(forge and forge.catch_up()))
    loop.become_patient()  # with `until_empty`, also wait for tasks that will be ready soon
    runner.slots.loop = loop
    try:
        with hold_project_folder(repository.state_dir, repository.project.directory):
            async with _open_forge(plan, runner, reporter) as forge:
                await _run_first_check(runner, repair, loop, plan, reporter)
                await runner.hooks.announce_start(worktrees.check_path)
                if forge:
                    forge.poller.on_recovery = runner.retry_now
                    run_end.keeps_polling = not plan.until_empty
                if not runner.queues.mode:
                    await _report_unattended(client, reporter)
                async with (
                    forge.poller.running() if forge else nullcontext(),
                    runner.lander.running(),
                    trimming_idle_worktrees(worktrees, client),
                    executing_decisions(repository, runner.queues.landing, client, reporter.announce) as executor,
                    run_end.watching(loop),
                ):
                    # A waiting merge can evict changes, whose tasks belong to this run.
                    await executor.wait_until_idle()
                    yield StartedQueue(loop, forge)
                await run_end.finish(is_stopped=loop.is_stopping)
                if runner.queues.mode:
                    await _report_unattended(client, reporter)
    finally:
        await repair.aclose()
        await attempts.cancel()


def _open_forge(
    plan: WorkerPlan, runner: MergeQueueRunner, reporter: WorkerReporter
) -> AbstractAsyncContextManager[ForgeRun | None]:
    if not plan.forge:
        return nullcontext()
    from claudebench.work.runner.forge_run import open_forge_run  # noqa: PLC0415 - slow to import, and only for a forge

    return open_forge_run(
        plan.forge,
        runner.repository,
        runner.queues,
        runner.programs.client,
        report=reporter.report_forge,
        announce=reporter.announce,
    )


async def _report_unattended(client: AsyncClient, reporter: WorkerReporter) -> None:
    server = with_timeout(client, REPLY_WITHIN_S)
    with suppress(ClaudeBenchError):  # the task loop reports an unreachable server
        records = await PullRequestRecords(server).list_active(writable=True)
        if sentence := await describe_unattended(server, records):
            reporter.announce("unattended", sentence)


async def _run_first_check(
    runner: MergeQueueRunner, repair: TargetRepair, loop: TaskLoop, plan: WorkerPlan, reporter: WorkerReporter
) -> None:
    """Report that the merge queue is ready. If it is not, pause it or begin the target's repair."""
    repository = runner.repository
    assert plan.worktrees
    read_step = partial(plan.worktrees.check_progress.describe, repository.screener.mask)
    try:
        with reporter.progress(f"running {repository.project.check or 'git'}", read_step):
            series = await runner.queues.verify(plan.choice.trial if plan.choice else None)
    except TargetFails as error:
        if plan.choice:
            await plan.choice.rule_out_sandbox(error, creates_repair_task=plan.repair_task == "")
        if plan.repair_task is None:
            runner.pause(error)
            if plan.choice:
                plan.choice.explain_failure()
        else:
            task_id = await choose_repair_task(
                runner.programs.client,
                plan.repair_task,
                repository.target_name,
                error,
                is_sandboxed=bool(repository.project.sandbox),
            )
            repair.begin(loop, task_id, error)
            text = f"the check fails on {repository.target_name} · {task_id} repairs it first"
            if runner.queues.mode:
                text += " · the other tasks wait until its pull request is merged"
            reporter.announce("repair", text)
    except MergeQueuePaused as error:
        runner.pause(error)
    except GitError as error:
        raise SettingsError(str(error)) from None
    else:
        branch = LANDED if series.commits else repository.project.target
        reporter.announce(
            "ready", _describe_start(series.check, branch, repository.project.directory, plan.agent_names)
        )


def _describe_start(check: CheckResult, branch: str, directory: str, agent_names: Sequence[str]) -> str:
    folder = f" in {directory}/" if directory else ""
    message = f"no check{folder}: work lands unchecked"
    if check.command:
        message = f"the check `{check.command}` passes{folder} on {branch} ({check.seconds:.0f} s)"
    if check.flaky_output:
        message += ", but only at the second try"
    if agent_names:
        verb = "are" if len(agent_names) > 1 else "is"
        message += f" · {join_names(agent_names)} {verb} guarded"
    return message


async def _run_and_report(
    client: AsyncClient, run_task: TaskExecutor, reporter: WorkerReporter, job: Job, *, is_revision: bool = False
) -> TaskResult:
    reporter.start(job, is_revision=is_revision, issue=await _name_issue(client, job))
    try:
        await _withhold_tokens_for(client, job, reporter)
        result = await run_task(job)
    except (Exception, asyncio.CancelledError) as error:
        outcome, reason = _describe_end(job, error)
        try:
            may_be_taken = job.cancel_reason == "lost" or isinstance(error, TaskInterrupted)
            if may_be_taken and await _was_taken_over(client, job):
                outcome = TAKEN_OVER
                reason = job.text
            elif job.cancel_reason == "lost":
                outcome, reason = await _describe_loss(client, job)
            if isinstance(error, AskUser) and await _is_reply_to_review(client, job, error):
                outcome = "replied"
        finally:
            reporter.end(job, outcome, reason)
        raise
    outcome = "completed" if result.commit is None else ""  # a change with a commit was already reported as landed
    reporter.end(job, outcome, result.summary or "")
    return result


async def _name_issue(client: AsyncClient, job: Job) -> str:
    """Return the issue from which a task was imported, such as `#31`, or ''."""
    if ISSUE_LABEL not in (job.task.labels or ()):
        return ""
    try:
        issue = await find_issue(with_timeout(client, HEARTBEAT_TIMEOUT_S), job.id)
    except ClaudeBenchError:
        return ""
    return issue.reference if issue else ""


async def _withhold_tokens_for(client: AsyncClient, job: Job, reporter: WorkerReporter) -> None:
    """Stop passing on forge tokens when a worker without `--issues` or `--pull-requests` gets a forge's task."""
    try:
        sentence = await withhold_tokens_for(client, job.id)
    except ClaudeBenchError as error:
        raise TaskInterrupted(error.message) from None
    if sentence:
        reporter.announce("withheld", sentence)


async def _was_taken_over(client: AsyncClient, job: Job) -> bool:
    try:
        return is_taken_over(await client.task.get(job.id, timeout_s=HEARTBEAT_TIMEOUT_S))
    except ClaudeBenchError:
        return False


async def _is_reply_to_review(client: AsyncClient, job: Job, question: AskUser) -> bool:
    """Return whether the server will pass an agent's summary to a pull request's reviewer, instead of asking."""
    if question.kind != "no change" or job.epoch == 1:
        return False
    pull_request = await _find_pull_request(client, job)
    return bool(pull_request and pull_request.accepts_no_change)


async def _describe_loss(client: AsyncClient, job: Job) -> tuple[str, str]:
    """Return the outcome and the reason for a task that this worker has lost. Review can be the cause."""
    pull_request = await _find_pull_request(client, job)
    if pull_request and pull_request.task_status != "cancelled" and pull_request.state in PULL_REQUEST_NEWS:
        return "released", PULL_REQUEST_NEWS[pull_request.state]
    with suppress(ClaudeBenchError):  # a task need not have a change
        change = await client.change.get(job.id, timeout_s=HEARTBEAT_TIMEOUT_S)
        if change.state == ChangeState.REJECTED:
            return "rejected", "it returns to its agent"
        if change.state == ChangeState.EVICTED:
            return "released", "its change was evicted"
        if change.state == ChangeState.DROPPED:
            return "cancelled", "its change was dropped"
    return CANCELLED["lost"]


async def _find_pull_request(client: AsyncClient, job: Job) -> PullRequestRecord | None:
    try:
        return await PullRequestRecords(with_timeout(client, HEARTBEAT_TIMEOUT_S)).find(job.id)
    except ClaudeBenchError:
        return None


def _describe_end(job: Job, error: BaseException) -> tuple[str, str]:
    """Return the outcome and the reason to display for an attempt that ended with an exception."""
    match error:
        case asyncio.CancelledError():
            return CANCELLED[job.cancel_reason]
        case AskUser():
            return GROUPS[error.kind].singular, error.question
        case SplitTask():
            return "split", f"into {len(error.parts)} parts"
        case ProgramNotStarted():
            return "not started", error.reason
        case ReleaseTask():
            return "released", getattr(error, "reason", "")
    return "failed", str(error)
