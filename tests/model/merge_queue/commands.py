"""`claudebench work` and `claudebench review` in one clone. Only the agent, the check and the task loop are fakes."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, cast

from tests.model.merge_queue.simulation import current_process
from tests.model.merge_queue.toy_project import act_as_agent, passes_check, versions_in
from tests.support.git import git

from claudebench.client.generated.commands import BlockingCommands
from claudebench.client.records.change import CheckResult, ExecutorLease
from claudebench.client.typed_calls import ForwardedCommands
from claudebench.client.worker.job import AskUser, Job
from claudebench.errors import Conflict, Stale
from claudebench.work.merge_queue.landing import LandingSeries
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.merge_queue.repository import Repository, open_repository
from claudebench.work.programs.pool import ProgramPool
from claudebench.work.programs.program import Ending, Program
from claudebench.work.programs.runner import ProgramRunner, TaskInterrupted
from claudebench.work.progress import ProgressEvent, ProgressKind
from claudebench.work.review import decisions
from claudebench.work.review.executor import DecisionPass
from claudebench.work.review.repository import read_reviewed_series
from claudebench.work.runner.runner import MergeQueueRunner
from claudebench.work.runner.slots import AgentSlots
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from tests.model.merge_queue.invariants import GitAuditor
    from tests.model.merge_queue.toy_project import ToyWork

    from claudebench.base.machine.project import Project
    from claudebench.client.async_client import AsyncClient
    from claudebench.client.client import Client
    from claudebench.work.programs.program import Assignment
    from claudebench.work.review.repository import ReviewedSeries
    from claudebench.work.worktrees.checkout import Checkout

AGENTS = 4
CHECK_S = 0.5  # virtual; long enough for a batch to gather


@dataclass(frozen=True, slots=True, kw_only=True)
class ToyPrograms(ProgramRunner):
    """Runs the toy project's agent in this process."""

    works: dict[str, ToyWork]

    async def run_once(self, job: Job, _program: Program, assignment: Assignment, *_: Any, **_options: Any) -> Ending:  # type: ignore[override]
        """Edit the task's worktree."""
        act_as_agent(self.works[job.id], assignment.task_json or {}, assignment.directory)
        await current_process().step("during the agent's run")
        return Ending(answer="Done.")


class ToyWorktrees(Worktrees):
    """Runs the toy project's check in this process, and reports each pass to the auditor."""

    auditor: GitAuditor

    async def run_check(self, commit: str, **_options: object) -> CheckResult:
        """Check a commit's files without checking them out."""
        await asyncio.sleep(CHECK_S)
        await current_process().step("during the check")
        files = self.auditor.read_files(self.checkout.top, commit)
        if not passes_check(files):
            return CheckResult("failed", self.project.check)
        self.auditor.passed.append(files)
        return CheckResult("passed", self.project.check)


@dataclass(slots=True)
class NotingReporter:
    """Passes the events of the queue and of its tasks to `note`."""

    note: Callable[[str, str], None]

    def emit(self, event: ProgressEvent) -> None:
        """Note an event that has a line. The target is never broken, so the queue must never pause."""
        assert event.kind is not ProgressKind.PAUSED, event.text
        if event.kind in {ProgressKind.CHECKING, ProgressKind.CHECK_ENDED, ProgressKind.STAGE, ProgressKind.OUTPUT}:
            return
        if event.job:
            self.note("batch" if "in a batch" in event.text else event.label, f"{event.job.id} {event.text}")
        else:
            self.note(event.label, event.text)


@dataclass(slots=True, kw_only=True)
class CloneCommands:
    """The commands of one clone. Each runs in a `SimulatedProcess` of its own."""

    path: Path
    project: Project
    client: Client
    auditor: GitAuditor
    works: dict[str, ToyWork]
    reporter: NotingReporter
    _checkout: Checkout | None = None

    def forget_checkout(self) -> None:
        """Open the checkout again for the next command."""
        self._checkout = None

    async def work(self, instance_id: str) -> None:
        """Run tasks until none is ready."""
        worktrees = await self._open_worktrees()
        client = cast("AsyncClient", current_process())
        pool = ProgramPool([Program(["agent"])], client, self.reporter.emit)
        programs = ToyPrograms(pool=pool, client=client, works=self.works)
        runner = MergeQueueRunner(
            programs, worktrees, open_repository(worktrees, self.reporter.emit), self.reporter.emit, AgentSlots(AGENTS)
        )
        async with runner.lander.running():
            while tasks := (await client.call("task.claim", instanceId=instance_id, maxTasks=AGENTS))["tasks"]:
                await asyncio.gather(*(self._run_task(runner, Job(task), instance_id) for task in tasks))

    async def _run_task(self, runner: MergeQueueRunner, job: Job, instance_id: str) -> None:
        call = current_process().call
        holder = {"id": job.id, "epoch": job.epoch, "instanceId": instance_id}
        try:
            result = await runner.run(job)
        except (TaskInterrupted, AskUser) as error:
            self.reporter.note("released", f"{job.id} {vars(error)}")
            with suppress(Conflict, Stale):
                if isinstance(error, AskUser) and error.kind == "no change":
                    await call("task.ask", question=error.question, kind=error.kind, **holder)
                    self.client.call("task.answer", id=job.id, accept=True)
                    assert self.works[job.id].is_disguised, f"{job.id} ran again although its work was there"
                elif isinstance(error, AskUser):
                    await call("task.ask", question=error.question, **holder)
                else:
                    await call("task.release", counted=False, **holder)
        else:
            with suppress(Conflict, Stale):  # the task was taken back meanwhile
                await call("task.complete", result=result, **holder)

    async def rebuild(self) -> None:
        """Bring the landing branch up to date, as the start of a task does."""
        _, landing = await self._open_landing()
        await landing.read_base()

    async def reject(self, work: ToyWork) -> None:
        """Request the next version of the work."""
        series = await self._review()
        await decisions.reject(self.client, series, work.name, f"Write version {work.rejections + 1}", "user")
        work.rejections += 1
        work.is_dropped = False  # a rejection also brings a dropped change back

    async def drop(self, work: ToyWork) -> None:
        """Drop the work, whatever that evicts."""
        series = await self._review()
        preview = await decisions.foresee_drop(self.client, series, _find_id(series, work.name))
        await decisions.drop(cast("Client", DropWitness(self.client, work)), series, preview, "user")

    async def merge(self, names: Sequence[str]) -> None:
        """Merge the named work, or without names all."""
        series = await self._review()
        preview = await decisions.foresee_merge(self.client, series, [_find_id(series, name) for name in names])
        try:
            result = await decisions.merge(series, preview.proposal)
        except MergeQueuePaused as error:
            assert preview.proposal.is_exact and error.check, error  # noqa: PT017, PT018 - others omit what fails
            raise Conflict(error.reason) from None
        versions = versions_in(self.auditor.read_files(self.path, git(self.path, "rev-parse", "main")))
        for name in self.works.keys() & result.merged if not result.problem else ():
            self.works[name].reported_version = versions[name]
        if result.merged:
            self.reporter.note("merged some" if names else "merged all", f"{result.merged} {result.problem}")

    async def merge_on_dashboard(self, names: Sequence[str]) -> None:
        """Approve work, request its merge, and run an executor. That also finds the requests of killed commands."""
        series = await self._review()
        records = [self.client.call("change.get", id=_find_id(series, name)) for name in names]
        changes = [{"id": record["id"], "digest": record.get("digest", "")} for record in records]
        for change in changes:
            self.client.call("change.approve", **change)
        user = self.client.call("change.request_merge", changes=changes)["user"]
        lease = ExecutorLease(user, merge_clone=series.landing.refs.local_series, position="")
        await DecisionPass(
            series.repository,
            series.landing,
            lease,
            lambda event: self.reporter.note(f"dashboard {event.label}", event.text),
        ).run()

    async def _review(self) -> ReviewedSeries:
        return await read_reviewed_series(*await self._open_landing())

    async def _open_landing(self) -> tuple[Repository, LandingSeries]:
        repository = open_repository(await self._open_worktrees(), self.reporter.emit)
        client = cast("AsyncClient", current_process())
        return repository, LandingSeries(repository, client, self.reporter.emit, ForwardedCommands(client.call))

    async def _open_worktrees(self) -> Worktrees:
        self._checkout = self._checkout or await open_checkout(self.path)
        worktrees = ToyWorktrees(self._checkout, self.project)
        worktrees.auditor = self.auditor
        return worktrees


@dataclass(slots=True)
class DropWitness(BlockingCommands):
    """A client that notes the moment at which the server accepts a drop. The command may be killed afterwards."""

    client: Client
    work: ToyWork

    def call(self, method: str, /, **params: Any) -> Any:
        """Call a command of the server."""
        reply = self.client.call(method, **params)
        self.work.is_dropped |= method == "change.drop"
        return reply


def _find_id(series: ReviewedSeries, name: str) -> str:
    """Return the id under which review lists a piece of work."""
    if name.startswith("t-"):
        return name
    for change in series.changes.values():
        if change.commits[0].subject == f"Do {name}":
            return change.id
    raise Conflict(f"review does not list {name}")
