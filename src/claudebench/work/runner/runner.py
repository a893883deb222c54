"""Runs a task in a worktree, and completes it when the merge queue has landed its change."""

from __future__ import annotations

import asyncio
import shlex
from contextlib import suppress
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, NoReturn

from claudebench.base.retry import doubled_s
from claudebench.client.records.change import ChangeRecord, CodeChange
from claudebench.client.records.pull_request import branch_of, is_pull_series
from claudebench.client.typed_calls import ForwardedCommands
from claudebench.client.worker.job import AskUser, Paused, SplitTask
from claudebench.work.git.command import GitError
from claudebench.work.git.failures import explain_failure
from claudebench.work.merge_queue.refs import MergeQueuePaused, SeriesBlocked, SeriesEnded
from claudebench.work.merge_queue.view import WorkBase
from claudebench.work.model import (
    LANDED,
    NAME_BYTES_MAX,
    TaskResult,
    TaskStage,
    WorkerMetadata,
    describe_new_files,
    fit,
    is_taken_over,
    list_names,
    quote_output,
    read_metadata,
)
from claudebench.work.programs.runner import PARTS_COMPLETED, ProgramNotStarted, ProgramOutput, TaskInterrupted
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind
from claudebench.work.runner.attempt import CodingAttempt, read_change
from claudebench.work.runner.earlier_work import inherit_earlier_work
from claudebench.work.runner.prerequisites import require_prerequisites
from claudebench.work.runner.queues import LandingRoute, PullRequestMode, SeriesQueues
from claudebench.work.runner.rounds import TaskRounds
from claudebench.work.runner.user_work import returning_to_user
from claudebench.work.worktrees.check import SetupFailed
from claudebench.work.worktrees.hooks.commit_hooks import CommitHooks

if TYPE_CHECKING:
    from claudebench.client.worker.job import Job
    from claudebench.work.forge.api.model import Forge
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.programs.runner import ProgramRunner
    from claudebench.work.runner.slots import AgentSlots
    from claudebench.work.worktrees.worktrees import Worktree, Worktrees

REPAIR_CHECK_FIRST_S = 10.0  # the time between two checks of a paused merge queue, which doubles each time
REPAIR_CHECK_MAX_S = 600.0
REF_POLL_S = 1.0
SERIES_END_S = 60.0  # until the poller has recorded the end of a pull request
UNPOLLED_END_S = 3600.0  # there may be no poller, so this is longer than `--until-empty` waits
GIT_FAILURES_MAX = 3  # at this many releases, a task for which git fails becomes a question for the user
LAST_CALL_S = 5.0  # a worker that is stopping must not wait long for an absent server


class MergeQueueRunner:
    """Runs tasks in the worktrees of one repository, while `lander` is running.

    `mode` and `forge` are as for `SeriesQueues`.
    """

    def __init__(
        self,
        programs: ProgramRunner,
        worktrees: Worktrees,
        repository: Repository,
        emit: Emit,
        slots: AgentSlots,
        *,
        mode: PullRequestMode | None = None,
        forge: Forge | None = None,
    ) -> None:
        self.programs = programs
        self.repository = repository
        self.queues = SeriesQueues(
            repository,
            programs.client,
            emit,
            ForwardedCommands(programs.call_until_answered),
            agents=slots.agents,
            mode=mode,
            forge=forge,
        )
        self.lander = self.queues.lander
        self.hooks = CommitHooks(worktrees.checkout, worktrees.project, emit)
        self.slots = slots
        self._worktrees = worktrees
        self._emit = emit
        self._failed_repairs = 0  # checks of a paused merge queue since a task last succeeded; sets the backoff
        self._is_retry_due = False
        self._doubts_worktrees = False  # git or the system has failed, and no worktree has been created since

    async def run(self, job: Job) -> TaskResult:
        """Work on a task until its change has landed, and return the task's result.

        Raises:
            Exception: any other outcome, as `TaskLoop` expects it. The work then stays in its worktree.
        """
        self._emit(ProgressEvent(ProgressKind.STAGE, job=job, stage=TaskStage.PREPARING))
        job.set_mask(self.repository.screener.mask)
        try:
            pull_request = await self.queues.assign(job.task)
            has_ended_pull = bool(pull_request and not pull_request.is_active)
            async with self.queues.use_route(pull_request) as route:
                attempt = await self._land(job, route, has_ended_pull=has_ended_pull)
        except SeriesEnded as error:
            raise TaskInterrupted(error.reason, SERIES_END_S if self.queues.mode else UNPOLLED_END_S) from None
        except SeriesBlocked as error:
            raise AskUser(f"The change cannot be pushed without you. {error.reason}", is_private=True) from None
        except (MergeQueuePaused, SetupFailed) as error:
            self.pause(error)
            raise Paused("the queue is paused") from None
        except (GitError, OSError) as error:
            await self._conclude_failure(job, error)
        self._failed_repairs = 0
        change = attempt.change
        details = change.details or CodeChange()
        # The agent can plan subtasks, called parts. The task waits for them, and is then claimed again with `is_split`.
        if parts := attempt.planned_parts:
            if not job.task.is_split:
                raise SplitTask(parts, sandboxed=attempt.is_planned_in_sandbox)
            await attempt.save_parts(None)  # they have been created and completed
        if not change.is_done:
            return TaskResult(summary=PARTS_COMPLETED)
        return TaskResult(
            summary=details.summary or details.note,
            commit=change.commits[-1] if change.commits else change.merged_into,
            branch=branch_of(change.series) if is_pull_series(change.series) else LANDED,
            files=[file.path for file in details.files],
            check=details.check.state,
            reply=job.mask(attempt.reply) or None,
        )

    async def is_revision(self, job: Job) -> bool:
        """Return whether a task has come back because the user rejected its change."""
        was_held_before = job.epoch > 1
        return was_held_before and (await read_change(self.programs.server, job)).awaits_revision

    async def _conclude_failure(self, job: Job, error: GitError | OSError) -> NoReturn:
        """End an attempt for which git or the system has failed. A trial without the task shows whether all would."""
        reason = job.mask(explain_failure(error))
        try:
            await self._try_creating_worktrees()
        except (GitError, OSError) as general_error:
            self.pause(MergeQueuePaused(f"No worktree can be created. {explain_failure(general_error)}"))
            self._doubts_worktrees = True
            raise Paused("the queue is paused") from None
        if (job.task.releases or 0) + 1 >= GIT_FAILURES_MAX:
            raise AskUser(f"{reason} Then answer to try again.", is_private=True) from None
        raise ProgramNotStarted(job, reason) from None

    async def _try_creating_worktrees(self) -> None:
        tips = await self.repository.git.resolve_all(*self.queues.landing.refs.branch_refs, "HEAD")
        await self._worktrees.try_creating(next(filter(None, tips), "HEAD"))
        self._doubts_worktrees = False

    def pause(self, error: MergeQueuePaused | SetupFailed | GitError | OSError) -> None:
        """Stop claiming tasks until a problem that no task has caused is fixed."""
        if isinstance(error, SetupFailed):
            reason = f"The setup `{error.command}` fails. Repair it, or pass another --setup."
            output = error.output
        elif isinstance(error, MergeQueuePaused):
            reason = error.reason
            output = error.check.output if error.check else ""
        else:
            reason = f"Nothing can land. {explain_failure(error)}"
            output = ""
        self.programs.pool.pause_queue(
            self.repository.screener.mask(quote_output(reason, output)), self.wait_for_repair
        )

    def retry_now(self) -> None:
        """Check a paused merge queue at once, and restart the backoff, because its problem may have ended."""
        self._failed_repairs = 0
        self._is_retry_due = True

    async def wait_for_repair(self) -> None:
        """Return when the merge queue works again."""
        tips = await self._read_tips()
        while True:
            # A new commit may be the fix. Other fixes, such as a restarted database, are only found by retrying.
            self._failed_repairs += 1
            delay_s = doubled_s(REPAIR_CHECK_FIRST_S, REPAIR_CHECK_MAX_S, self._failed_repairs)
            tips = await self._wait_for_new_commit(tips, timeout_s=delay_s)
            self._is_retry_due = False
            with suppress(MergeQueuePaused, GitError, OSError):
                if self._doubts_worktrees:  # `verify` needs no worktree if there is no check, or it has passed
                    await self._try_creating_worktrees()
                await self.queues.verify()
                return

    async def _wait_for_new_commit(self, old_tips: str, timeout_s: float) -> str:
        """Poll until the target or the landing branch moves, or a retry is due. Return their current tips."""
        deadline_s = monotonic() + timeout_s
        while True:
            tips = await self._read_tips()
            if tips != old_tips or self._is_retry_due or monotonic() >= deadline_s:
                return tips
            await asyncio.sleep(REF_POLL_S)

    async def _read_tips(self) -> str:
        """Return a text that changes whenever the target or the landing branch moves."""
        target = self._worktrees.project.target
        refs = (f"refs/heads/{target}", f"refs/remotes/*/{target}", f"refs/heads/{LANDED}")
        try:
            return await self._worktrees.checkout.git.run("for-each-ref", *refs)
        except (GitError, OSError):  # this may be the reason for the pause
            return ""

    async def _land(self, job: Job, route: LandingRoute, *, has_ended_pull: bool) -> CodingAttempt:
        """Do whatever the task still needs, and return the attempt with its change's final record."""
        repository, series, lander = route
        job.set_mask(repository.screener.mask)
        if has_ended_pull and not _needs_work(job, await read_change(self.programs.server, job)):
            base = WorkBase(await repository.git.resolve("HEAD"))  # `read_base` would create the landing branch
        else:
            base = await series.read_base()
        await repository.screener.load_values()
        attempt = CodingAttempt(
            job=job,
            change=await read_change(self.programs.server, job),
            programs=self.programs,
            repository=repository,
            series=series,
            lander=lander,
            hooks=self.hooks,
            slots=self.slots,
            emit=self._emit,
        )
        change = attempt.change
        if series is self.queues.landing:
            await self._require_own_landing(change)
        if _needs_work(job, change):
            await self._work(attempt, base)
        elif change.is_done and await asyncio.to_thread(_has_local_worktree, job):
            async with self._worktrees.check_out(job.task, base.commit) as worktree:
                if not worktree.is_new:  # otherwise the task's worktree belongs to another clone on this machine
                    await self._clean_up(attempt, worktree)
        if change.is_done and job.task.is_split:  # its landing was reported before its parts ran
            attempt.report(ProgressKind.COMPLETED, PARTS_COMPLETED)
        elif attempt.change.is_done:
            kind = ProgressKind.PUSHED if is_pull_series(attempt.change.series) else ProgressKind.LANDED
            attempt.report(kind, _describe_landing(job, attempt.change))
        return attempt

    async def _require_own_landing(self, change: ChangeRecord) -> None:
        """Have a task done again if its unmerged landing is not in this clone, such as after a fresh clone."""
        is_unmerged = change.is_in_series and not change.is_unpushed and not is_pull_series(change.series)
        if is_unmerged and await self.queues.landing.find_missing([change.task_id]):
            await self.queues.landing.evict_missing(change)
            raise TaskInterrupted("its landed commit is not in this clone, so the task starts again")

    async def _work(self, attempt: CodingAttempt, base: WorkBase) -> None:
        """Open the task's worktree, run rounds until the change has landed, and clean up."""
        job = attempt.job
        await require_prerequisites(attempt)
        earlier = attempt.change
        setup_output = ProgramOutput(job, self._emit, kind="setup")
        worktree = None
        try:
            async with self._worktrees.check_out(
                job.task,
                base.commit,
                setup_output.add,
                is_base_unchecked=not base.is_checked,
                series_refs=attempt.series.refs.branch_refs,
            ) as worktree:
                await attempt.save_metadata(WorkerMetadata(worktree=worktree.describe_for_guard(job.epoch)))
                await inherit_earlier_work(self.repository, worktree, earlier)
                with returning_to_user(worktree):
                    await TaskRounds(attempt, worktree, base).run()
                await attempt.reload_change()
                if earlier.landed_revision and attempt.change.is_done:
                    await attempt.series.delete_restored(earlier, worktree)
                await self._clean_up(attempt, worktree)
        except (Exception, asyncio.CancelledError):
            if worktree and not worktree.path.exists():  # it was removed, because it had no change
                with suppress(TaskInterrupted, TimeoutError):
                    await asyncio.wait_for(self._forget_worktree(job), LAST_CALL_S)
            raise

    async def _forget_worktree(self, job: Job) -> None:
        """Take a removed worktree out of the task's metadata, where it would count as work that has not landed."""
        task = await self.programs.server.task.get(job.id)
        # A second Ctrl-C releases the task before its job has ended, which adds one to the epoch.
        has_new_holder = task.epoch > job.epoch + 1 or is_taken_over(task)
        if not has_new_holder:
            metadata = WorkerMetadata(worktree=None).to_json()
            await self.programs.server.task.update(job.id, epoch=task.epoch, metadata=metadata)

    async def _clean_up(self, attempt: CodingAttempt, worktree: Worktree) -> None:
        """Remove the worktree of a finished task, unless it has something that did not land."""
        change = attempt.change
        state = worktree.state
        self.repository.conversations.put(change.id, state)
        if change.is_done and state.revision != change.landed_revision:
            leftovers = ["another change for this task"]
        else:
            attempt.take_reply(state)
            worktree.save_state()
            leftovers = await worktree.list_late_edits() or await worktree.remove()
        if leftovers:
            path = shlex.quote(str(worktree.path))
            removal = f"git worktree remove --force {path} && git branch -D {worktree.branch}"
            text = f"{worktree.path} is kept, because it has {list_names(leftovers)} · to delete it: {removal}"
            attempt.report(ProgressKind.KEPT, text)
        else:
            await attempt.save_metadata(WorkerMetadata(worktree=None))


def _needs_work(job: Job, change: ChangeRecord) -> bool:
    is_only_split = job.task.is_split and not change.landed_revision and not change.rejections
    return not change.is_done and not is_only_split


def _describe_landing(job: Job, change: ChangeRecord) -> str:
    details = change.details or CodeChange()
    parts = [fit(job.mask(change.subject or job.text), NAME_BYTES_MAX), f"+{details.added} -{details.deleted}"]
    if details.check.state != "passed":
        parts.append("unchecked")
    if details.check.batch:
        parts.append(f"in a batch of {len(details.check.batch)}")
    if details.check.flaky_output:
        parts.append("passed at the second try")
    parts.append(describe_new_files(details))
    parts += [f"! {warning}" for warning in details.warnings]
    return "  ".join(filter(None, parts))


def _has_local_worktree(job: Job) -> bool:
    """Return whether the worktree that the task's metadata names exists on this machine."""
    worktree = read_metadata(job.task).worktree
    return bool(worktree and Path(worktree.path).is_dir())
