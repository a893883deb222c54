"""Opens a worker: connects the task loop, the programs and the merge queue. `run_worker` is one whole run."""

from __future__ import annotations

import asyncio
import logging
import secrets
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from claudebench.base.amounts import describe_usage
from claudebench.base.identity import SANDBOX_ROLE
from claudebench.client.typed_calls import with_timeout
from claudebench.client.worker.job import Paused
from claudebench.client.worker.open_tasks import read_open_tasks
from claudebench.client.worker.outcome import log, show_log
from claudebench.client.worker.stop_signals import stopped_by_signals
from claudebench.client.worker.task_loop import TaskLoop
from claudebench.errors import ClaudeBenchError, SettingsError, join_names
from claudebench.work.forge.links import find_unattended
from claudebench.work.git.command import GitError
from claudebench.work.merge_queue.plan import TargetFails
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.merge_queue.repository import Repository, open_repository
from claudebench.work.model import LANDED, TaskResult, list_names
from claudebench.work.programs.awake import keeping_awake
from claudebench.work.programs.budgets import WorkerBudgets
from claudebench.work.programs.pool import ProgramPool
from claudebench.work.programs.runner import ProgramRunner
from claudebench.work.programs.scaling import follow_queue
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind, ProgressView, showing_attempt
from claudebench.work.review.executor import executing_decisions
from claudebench.work.review.run_end import REPLY_WITHIN_S, RunEndReporter
from claudebench.work.runner.attempt_reports import AttemptReports
from claudebench.work.runner.idle_worktrees import trimming_idle_worktrees
from claudebench.work.runner.project.folder_lock import hold_project_folder
from claudebench.work.runner.runner import MergeQueueRunner
from claudebench.work.runner.slots import AgentSlots, count_task_slots
from claudebench.work.runner.target_repair import LABEL, TargetRepair, choose_repair_task
from claudebench.work.runner.workspace_status import follow_workspace

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from claudebench.base.machine.project import Project
    from claudebench.client.async_client import AsyncClient
    from claudebench.client.generated.types import Task
    from claudebench.client.records.change import CheckResult
    from claudebench.client.worker.job import Job
    from claudebench.work.merge_queue.plan import CheckedSeries
    from claudebench.work.programs.program import Program
    from claudebench.work.programs.sandbox.network.refusals import NetworkRefusal
    from claudebench.work.runner.forge_plan import ForgePlan
    from claudebench.work.runner.forge_run import ForgeConnection, ForgeRun
    from claudebench.work.runner.project.choice import ProjectChoice
    from claudebench.work.worktrees.worktrees import Worktrees

AGENT_TIMEOUT_H = 2  # the default time limit of one run of an agent
STOP_WITHIN_S = 30.0  # how long running tasks may continue after a stop signal


class RunObserver(Protocol):
    """Follows a background run."""

    def on_start(self, client: AsyncClient) -> None:
        """Handle the start: the worker is registered, has claimed nothing, and asks nothing more."""

    def on_drained(self, pauses: Sequence[str]) -> None:
        """Handle the end of a run with `until_empty`, in which nothing more can run, possibly because of pauses."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerPlan:
    """What a worker runs, which tasks it claims, and when it stops.

    Args:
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
    is_background: bool = False

    @property
    def agent_names(self) -> list[str]:
        """The names of the programs that are coding agents."""
        return [program.name for program in self.programs if program.agent]


class ProjectChanged(Exception):
    """Raised when the user changes the settings after the first check. The worker is then opened again with them."""

    def __init__(self, project: Project) -> None:
        super().__init__()
        self.project = project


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


class ProgramWorker:
    """A task loop that runs a program for each task, in the working directory."""

    def __init__(self, programs: ProgramRunner, plan: WorkerPlan, view: ProgressView, only_task: str = "") -> None:
        self.programs = programs
        self.reports = AttemptReports(programs.client, view.emit)
        self._plan = plan
        self._view = view
        roles = list(plan.roles)
        # A worker without programs claims nothing, so it must not seem to serve the role.
        is_sandboxed = plan.programs and plan.worktrees and plan.worktrees.project.sandbox
        if is_sandboxed and SANDBOX_ROLE not in roles:
            roles.append(SANDBOX_ROLE)
        self.loop = TaskLoop(
            programs.client,
            f"{plan.name}-{secrets.token_hex(4)}",
            self._execute,
            concurrency=count_task_slots(plan.max_concurrency) if plan.worktrees else plan.max_concurrency,
            roles=roles,
            types=plan.types,
            from_members=plan.from_members,
            agents=sorted({program.choice.agent for program in plan.programs if program.choice}),
            only_task=only_task,
            is_patient=bool(plan.worktrees) and not only_task,
            is_source_busy=self._catch_up,
        )

    async def run(self) -> None:
        """Run tasks until the loop is stopped or, with `until_empty`, until nothing more can run."""
        plan = self._plan
        client = self.programs.client
        async with (
            follow_queue(self.loop, client, plan.min_concurrency, plan.max_concurrency),
            self.programs.pool.control(self.loop),
            follow_workspace(self.loop, client, self._view),
            keeping_awake(lambda: bool(self.loop.running) or self.programs.pool.expects_recovery),
        ):
            await self.loop.run(until_empty=plan.until_empty)

    async def publish(self) -> bool:
        """Wait until the forge has the results of an ended run, if there is a forge. Return False if that fails."""
        return True

    def _catch_up(self) -> bool:
        """Return whether this process has work left that can bring new tasks."""
        return False

    async def _execute(self, job: Job) -> TaskResult:
        try:
            return await self._run_attempt(job)
        except Paused:
            if job.task.agent:  # until the server knows of the pause, it would hand this task out again
                await self.programs.pool.publish()
            raise

    async def _run_attempt(self, job: Job) -> TaskResult:
        return await self.reports.run(job, self.programs.run)


class MergeQueueWorker(ProgramWorker):
    """A task loop whose tasks run in worktrees, and whose changes land. `running` owns its background loops."""

    def __init__(
        self,
        programs: ProgramRunner,
        plan: WorkerPlan,
        view: ProgressView,
        *,
        repository: Repository,
        connection: ForgeConnection | None,
        attempts: RunningAttempts,
        only_task: str,
        is_takeover: bool,
    ) -> None:
        super().__init__(programs, plan, view, only_task)
        assert plan.worktrees
        self._worktrees = plan.worktrees
        self._attempts = attempts
        self._has_backlog = not only_task
        self._is_takeover = is_takeover
        self._runner = MergeQueueRunner(
            programs,
            plan.worktrees,
            repository,
            view.emit,
            AgentSlots(plan.max_concurrency, self.loop.set_concurrency),
            mode=connection.mode if connection else None,
            forge=connection.forge if connection else None,
        )
        self._repair = TargetRepair(self._runner, self.loop, view.emit)
        keeps_polling = bool(connection) and not plan.until_empty
        stays = plan.is_background and not plan.until_empty
        self._run_end = RunEndReporter(programs.client, view.emit, keeps_polling=keeps_polling, stays=stays)
        self._forge: ForgeRun | None = None
        if connection:
            from claudebench.work.runner import forge_run  # noqa: PLC0415 - slow to import, and only for a forge

            self._forge = forge_run.ForgeRun(connection, self._runner, view.emit)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Land changes during the block. For a backlog, the check runs first; if it fails, the loop starts paused."""
        runner = self._runner
        if not self._has_backlog:
            async with runner.lander.running():
                yield
            return
        client = self.programs.client
        emit = self._view.emit
        async with aclosing(self._repair), aclosing(self._forge) if self._forge else nullcontext():
            await _run_first_check(runner, self._repair, self._plan, self._view)
            await runner.hooks.announce_start(self._worktrees.check_path)
            if not runner.queues.mode:
                await _report_unattended(client, emit)
            async with (
                self._forge.poller.running() if self._forge else nullcontext(),
                runner.lander.running(),
                trimming_idle_worktrees(self._worktrees, client),
                executing_decisions(runner.repository, runner.queues.landing, client, emit) as executor,
                self._run_end.watching(self.loop),
            ):
                # A waiting merge can evict changes, whose tasks belong to this run.
                await executor.wait_until_idle()
                yield
            await self._run_end.finish(is_stopped=self.loop.is_stopping)
            if runner.queues.mode:
                await _report_unattended(client, emit)

    async def publish(self) -> bool:
        """Wait until the forge has the results of an ended run, if there is a forge. Return False if that fails."""
        return await self._forge.finish(self.loop) if self._forge else True

    def _catch_up(self) -> bool:
        return self._forge.catch_up() if self._forge else False

    async def _run_attempt(self, job: Job) -> TaskResult:
        self._attempts.add_current()
        if self._is_takeover:
            with showing_attempt(self._view.emit, job):
                return await self._runner.run(job)
        try:
            return await self.reports.run(job, self._repair.run, is_revision=await self._runner.is_revision(job))
        finally:
            self._run_end.record_attempt(job)
            if self._forge:
                self._forge.record_attempt()


@asynccontextmanager
async def open_worker(
    client: AsyncClient, plan: WorkerPlan, view: ProgressView, *, only_task: str = "", submitted: Task | None = None
) -> AsyncIterator[ProgramWorker]:
    """Yield a worker that is ready to run.

    With `only_task`, it claims no other task, runs no first check, and carries out no decisions of review.
    `submitted` is such a single task, whose work the user has done after a takeover. That worker does not lock the
    project's folder, and leaves it to the caller to report the outcome.
    """
    programs = _create_program_runner(client, plan, view.emit)
    if not plan.worktrees:
        yield ProgramWorker(programs, plan, view, only_task)
        return
    await plan.worktrees.follow_move(client)
    repository = open_repository(plan.worktrees, view.emit, plan.choice.save if plan.choice else lambda _: None)
    if submitted and LABEL in (submitted.labels or ()):
        repository.checker.begin_target_repair()
    attempts = RunningAttempts()
    async with AsyncExitStack() as opened:
        opened.enter_context(plan.worktrees.network.reporting(partial(_report_refusal, plan.worktrees, view.emit)))
        opened.push_async_callback(attempts.cancel)
        if not submitted:
            opened.enter_context(hold_project_folder(repository.state_dir, repository.project.directory))
        connection = None
        if plan.forge:
            from claudebench.work.runner import forge_run  # noqa: PLC0415 - slow to import, and only for a forge

            connection = await opened.enter_async_context(forge_run.connect_forge(plan.forge, repository, client))
        worker = MergeQueueWorker(
            programs,
            plan,
            view,
            repository=repository,
            connection=connection,
            attempts=attempts,
            only_task=submitted.id if submitted else only_task,
            is_takeover=submitted is not None,
        )
        await opened.enter_async_context(worker.running())
        yield worker


async def run_worker(
    client: AsyncClient, plan: WorkerPlan, view: ProgressView, observer: RunObserver | None = None
) -> bool:
    """Run tasks until a signal stops the worker or, with `until_empty`, until nothing more can run.

    Return whether the run has succeeded. Only a run with `until_empty` can fail.
    """
    async with client, AsyncExitStack() as opened:
        failure_before_run = await _find_last_failure(client)  # this also fails early if the server is unreachable
        worker = await _open_for_backlog(opened, client, plan, view)
        programs = worker.programs
        loop = worker.loop

        if programs.budgets:
            await programs.budgets.announce_own_programs(plan.programs)
        if not plan.until_empty:
            await _report_waiting(programs, loop, plan, view.emit)
        with view.show(), stopped_by_signals(loop, STOP_WITHIN_S):
            if observer:
                await _report_start(observer, worker)
            show_log()
            log.setLevel(logging.WARNING)  # the view already shows each task
            await worker.run()
            is_published = await worker.publish() if plan.until_empty else True
        if observer and not loop.is_stopping:
            observer.on_drained(programs.pool.reasons)

        if programs.budgets:
            await _report_usage(programs.budgets, view.emit)

        if not plan.until_empty:
            return True
        lacks_sandbox = await _report_missing_sandbox(client, plan, view.emit)
        if await _report_missing_agents(loop, plan, view.emit) or lacks_sandbox:
            return False
        if not plan.worktrees:
            return not worker.reports.failures and not programs.pool.reasons
        if not is_published or await loop.count_unfinished():
            return False
        # The run has succeeded unless a task has failed since it began.
        last_failure = await _find_last_failure(client)
        return last_failure is None or last_failure == failure_before_run


async def _report_start(observer: RunObserver, worker: ProgramWorker) -> None:
    if worker.programs.pool.reasons:  # the view has shown them
        raise SettingsError("no background run was started, because it could not take a task")
    await worker.loop.register()
    observer.on_start(worker.programs.client)


async def _report_usage(budgets: WorkerBudgets, emit: Emit) -> None:
    usage = await budgets.count_run()
    if description := describe_usage(usage):
        emit(ProgressEvent(ProgressKind.USAGE, f"this run: {description}", json_fields={"usage": usage}))


async def _open_for_backlog(
    opened: AsyncExitStack, client: AsyncClient, plan: WorkerPlan, view: ProgressView
) -> ProgramWorker:
    """Open a worker in `opened`. Each of its parts holds the project, so other settings need a new worker."""
    while True:
        try:
            return await opened.enter_async_context(open_worker(client, plan, view))
        except ProjectChanged as change:
            assert plan.worktrees
            plan = replace(plan, worktrees=plan.worktrees.with_project(change.project))


def _create_program_runner(client: AsyncClient, plan: WorkerPlan, emit: Emit) -> ProgramRunner:
    """Create the runner of the plan's programs. Budgets apply only to coding agents, and in a merge queue."""
    pool = ProgramPool(plan.programs, client, emit)
    budgets = None
    if plan.programs and (plan.worktrees or plan.agent_names):
        resume_command = f"claudebench work --budget {plan.budget}" if plan.until_empty else "claudebench resume"
        budgets = WorkerBudgets(client, pool, plan.budget, resume_command, emit)
    return ProgramRunner(pool=pool, client=client, timeout_s=plan.timeout_s, emit=emit, budgets=budgets)


async def _find_last_failure(client: AsyncClient) -> tuple[str, int] | None:
    """Return the id and epoch of the failed task that was updated last, if there is one."""
    page = await client.task.list(status="failed", order_by="updatedAt", limit=1)
    if not page.tasks:
        return None
    task = page.tasks[0]
    return task.id, task.epoch


async def _report_waiting(programs: ProgramRunner, loop: TaskLoop, plan: WorkerPlan, emit: Emit) -> None:
    """Report the tasks that this worker cannot run, and that it waits for others."""
    await _report_missing_agents(loop, plan, emit)
    await _report_missing_sandbox(programs.client, plan, emit)
    if not programs.pool.reasons:  # a paused worker waits for something else, and has reported that
        emit(ProgressEvent(ProgressKind.IDLE, f"waits for tasks at {programs.client.workspace_url}; Ctrl-C ends it"))


async def _report_missing_agents(loop: TaskLoop, plan: WorkerPlan, emit: Emit) -> bool:
    """Report the tasks that name an agent which no live worker has. Return whether there are any."""
    if not plan.worktrees and not plan.agent_names:
        return False
    missing = await loop.find_missing_agents()
    command = "claudebench work" if plan.worktrees else "claudebench worker"
    for agent, task_ids in missing.items():
        verb = "needs" if len(task_ids) == 1 else "need"
        text = f"{list_names(task_ids)} {verb} {agent}, which this run does not have; type: {command} --agent {agent}"
        emit(ProgressEvent(ProgressKind.UNSERVED, text, json_fields={"agent": agent, "tasks": task_ids}))
    return bool(missing)


async def _report_missing_sandbox(client: AsyncClient, plan: WorkerPlan, emit: Emit) -> bool:
    """Report the tasks that wait because the user has switched the sandbox off. Return whether there are any."""
    if not plan.worktrees or plan.worktrees.project.sandbox is not False:
        return False
    pending = [task for task in await read_open_tasks(client) if task.status == "pending"]
    task_ids = [task.id for task in pending if SANDBOX_ROLE in task.requires]
    if task_ids:
        text = f"{list_names(task_ids)} came from the sandbox and can run only there; type: claudebench work --sandbox"
        emit(ProgressEvent(ProgressKind.UNSERVED, text, json_fields={"tasks": task_ids}))
    return bool(task_ids)


def _report_refusal(worktrees: Worktrees, emit: Emit, worktree_name: str, refusal: NetworkRefusal) -> None:
    details = {"entry": refusal.entry, "canBeAllowed": refusal.can_be_allowed}
    subject = worktrees.find_task_id(worktree_name) or worktree_name
    emit(ProgressEvent(ProgressKind.REFUSED, str(refusal), subject=subject, json_fields=details))


async def _report_unattended(client: AsyncClient, emit: Emit) -> None:
    server = with_timeout(client, REPLY_WITHIN_S)
    with suppress(ClaudeBenchError):  # the task loop reports an unreachable server
        records = await PullRequestRecords(server).list_active(writable=True)
        if unattended := await find_unattended(server, records):
            emit(ProgressEvent(ProgressKind.UNATTENDED, unattended.describe()))


async def _run_first_check(
    runner: MergeQueueRunner, repair: TargetRepair, plan: WorkerPlan, view: ProgressView
) -> None:
    """Report that the merge queue is ready. If it is not, pause it or begin the target's repair."""
    repository = runner.repository
    assert plan.worktrees
    try:
        series = await _verify_queue(runner, plan, view)
    except TargetFails as error:
        if plan.choice:
            if await plan.choice.offer_differences(error, plan.worktrees):
                raise ProjectChanged(plan.choice.project) from None
            await plan.choice.rule_out_sandbox(error, plan.worktrees, creates_repair_task=plan.repair_task == "")
        if plan.repair_task is None:
            runner.pause(plan.choice.differences.qualify(error) if plan.choice else error)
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
            repair.begin(task_id, error)
            text = f"the check fails on {repository.target_name} · {task_id} repairs it first"
            if runner.queues.mode:
                text += " · the other tasks wait until its pull request is merged"
            view.emit(ProgressEvent(ProgressKind.REPAIR, text))
    except (MergeQueuePaused, GitError, OSError) as error:
        runner.pause(error)
    else:
        branch = LANDED if series.commits else repository.project.target
        text = _describe_start(series.check, branch, repository.project.directory, plan.agent_names)
        view.emit(ProgressEvent(ProgressKind.READY, text))
        if limit := repository.checker.limits.describe():
            view.emit(ProgressEvent(ProgressKind.PARALLEL_CHECKS, limit))


async def _verify_queue(runner: MergeQueueRunner, plan: WorkerPlan, view: ProgressView) -> CheckedSeries:
    """Run the first check, and repeat it whenever the user allows something that the sandbox has refused."""
    repository = runner.repository
    assert plan.worktrees
    read_step = partial(plan.worktrees.check_progress.describe, repository.screener.mask)
    trial = plan.choice.trial if plan.choice else None
    while True:
        try:
            with view.progress(f"running {repository.project.check_name or 'git'}", read_step):
                return await runner.queues.verify(trial)
        except TargetFails:
            if not plan.choice or not await plan.choice.network.offer_refused(plan.worktrees):
                raise
        trial = None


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
