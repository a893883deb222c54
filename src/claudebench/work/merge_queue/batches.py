"""Lands the changes that wait in one worker, several with one check.

A batch takes what is waiting, and never waits for more. Its size limit doubles after a pass and halves after a failure,
like the window of Zuul.

The changes of a failed batch leave the queue, which continues without them. Each is checked alone, side by side. For
one that fails, `FailedChange` finds the cause. Those that pass return as the next batch. A batch is split into halves
instead if all its changes pass alone, or if too few checks may run at once.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Literal, NamedTuple

import msgspec

from claudebench.client.records.change import CheckResult
from claudebench.errors import Stale
from claudebench.work.commit_message import without_task_trailer
from claudebench.work.git.command import GitError
from claudebench.work.git.merging.three_way import find_markers
from claudebench.work.merge_queue.checking.blame import FailedChange, FailureCause
from claudebench.work.merge_queue.checking.checker import CheckRequest
from claudebench.work.merge_queue.history import SeriesCommit, read_merged_revisions
from claudebench.work.merge_queue.plan import CheckedSeries
from claudebench.work.merge_queue.refs import PushNeedsScope, PushRefused, SeriesBlocked
from claudebench.work.merge_queue.replay import ReplayStep
from claudebench.work.merge_queue.risks.rules import is_ci_file
from claudebench.work.merge_queue.series import RevisionsRefused, RevisionSubmission, Series
from claudebench.work.model import TaskStage, list_names
from claudebench.work.worktrees.check import CheckAborted

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Collection, Sequence

    from claudebench.work.merge_queue.plan import RebuildPlan
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.merge_queue.view import SeriesView

FIRST_BATCH_MIN = 4
BATCH_MAX = 64
SINGLES_PER_SLOT = 2  # with more changes for each check worktree, halving finds a failure sooner
ALL_PATHS = "/"  # stands for every path in a `RepairHold`; no file has this name


class LandingVerdict(NamedTuple):
    """The merge queue's answer to a submission.

    `overtaken` means that the revision passes on its own base, but not with newer work. `withdrawn` means that it is
    no longer wanted, because its task has ended, or has another worker or an unread instruction.
    """

    kind: Literal["landed", "unchanged", "conflict", "overtaken", "check failed", "push refused", "withdrawn"]
    check: CheckResult = CheckResult("unchecked")
    conflicts: Sequence[str] = ()


class RepairHold(NamedTuple):
    """The files in which a change is being repaired, and that change's tree before the repair."""

    paths: Collection[str]
    tree: str = ""


@dataclass(slots=True, eq=False)
class QueueEntry:
    """A submission that waits for its verdict.

    Args:
        commit: the revision as a commit that is not written yet.
        paths: the files that it changes.
        held_by: the repair that it had to wait for when it was last tried.
        is_examined: whether it is out of the queue, because it is checked alone after a failure.
        batchmates: the other changes of its last batch that has failed and was split.
        flaky_output: the output of a failure that has not happened again.
    """

    submission: RevisionSubmission
    commit: SeriesCommit
    paths: set[str]
    held_by: RepairHold | None = None
    is_examined: bool = False
    batchmates: list[QueueEntry] = field(default_factory=list)
    has_landed: bool = False
    flaky_output: str = ""
    verdict: asyncio.Future[LandingVerdict] = field(default_factory=asyncio.Future)

    def answer(self, verdict: LandingVerdict | Exception) -> None:
        """Give the submitter its verdict or an error, unless it has stopped waiting."""
        if self.verdict.done():
            return
        if isinstance(verdict, Exception):
            self.verdict.set_exception(verdict)
        else:
            self.verdict.set_result(verdict)

    def touches(self, paths: Collection[str]) -> bool:
        """Return whether the revision changes one of the paths."""
        return ALL_PATHS in paths or not self.paths.isdisjoint(paths)


class PlannedBatch(NamedTuple):
    """Changes of a failed batch that are checked together next, without newer arrivals.

    With `was_examined`, none has failed alone, so files that have failed before get a second try.
    """

    entries: list[QueueEntry]
    was_examined: bool = False


class BatchLander:
    """The waiting changes of one worker.

    They land in the background, so a cancelled task interrupts neither a push nor the wait of its batchmates. It only
    aborts a check that includes its revision. The others then get a new check.
    """

    def __init__(self, repository: Repository, series: Series, agents: int = 1) -> None:
        self._repository = repository
        self._series = series
        self._size_limit = min(max(agents, FIRST_BATCH_MIN), BATCH_MAX)
        self._waiting: list[QueueEntry] = []  # in order of arrival, including the current batch
        self._batch: list[QueueEntry] = []
        self._planned: list[PlannedBatch] = []  # these go first, in this order
        self._examinations: set[asyncio.Task[None]] = set()  # one for each failed batch
        self._has_base_failed = False
        self._holds: list[RepairHold] = []
        self._has_work = asyncio.Event()
        self._batch_ended = asyncio.Event()

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Land submissions during the block."""
        landing = asyncio.create_task(self._land_forever())
        try:
            yield
        finally:
            tasks = [landing, *self._examinations]
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)  # until the checks' processes have ended

    async def submit(self, submission: RevisionSubmission) -> LandingVerdict:
        """Queue a revision, and wait for its verdict.

        Raises:
            MergeQueuePaused: nothing can land, and this revision is not the cause.
            SeriesBlocked: this revision cannot be pushed without the user.
        """
        replayer = self._repository.replayer
        base, work = submission.snapshot
        tree, paths = await asyncio.gather(replayer.tree_of(work), replayer.list_paths(base, work))
        commit = SeriesCommit(
            id="",
            parent=base,
            tree=tree,
            message=submission.message,
            author={},
            change_id=submission.change_id,
            revision=submission.revision,
            task_id=submission.task_id,
        )
        entry = QueueEntry(submission, commit, paths)
        self._waiting.append(entry)
        self._has_work.set()
        try:
            return await entry.verdict
        finally:
            self._waiting.remove(entry)

    @asynccontextmanager
    async def hold_back(self, hold: RepairHold) -> AsyncIterator[None]:
        """Hold back the changes that conflict with a repair. The block starts after a running check of its files."""
        self._holds.append(hold)
        try:
            if any(entry.touches(hold.paths) for entry in self._batch):
                await self._batch_ended.wait()
            yield
        finally:
            self._holds.remove(hold)
            self._has_work.set()

    async def _land_forever(self) -> None:
        while True:
            self._has_work.clear()
            if not any(map(self._may_land, self._waiting)):
                if not self._examinations:
                    self._series.checks.forget_failures()
                await self._has_work.wait()
                continue
            try:
                # Someone else has moved the branch, or a submitter has stopped waiting, so start again.
                with suppress(Stale, CheckAborted):
                    async with self._series.take_turn() as view:
                        await self._land_batch(view)
            except Exception as error:  # noqa: BLE001 - the submitters handle it, and must not wait for ever
                self._answer_all(error)
            await _report_stage([entry for entry in self._batch if not entry.is_examined], TaskStage.QUEUED)
            self._batch = []
            self._batch_ended.set()
            self._batch_ended = asyncio.Event()

    def _answer_all(self, error: Exception) -> None:
        for entry in self._waiting:
            entry.answer(error)

    def _may_land(self, entry: QueueEntry) -> bool:
        if entry.verdict.done() or entry.is_examined:
            return False
        return entry.held_by not in self._holds

    async def _find_hold(self, entry: QueueEntry) -> RepairHold | None:
        """Return a repair that would need another repair if this revision landed first."""
        if entry.submission.is_repair:
            return None
        compared: list[RepairHold] = []
        # Read the list again in each iteration, because repairs begin and end while git runs.
        while hold := next((hold for hold in self._holds if hold not in compared), None):
            compared.append(hold)
            if ALL_PATHS in hold.paths:
                return hold
            if entry.touches(hold.paths):
                merged = await self._repository.replayer.apply(entry.commit, hold.tree)
                if any(path in hold.paths for path in merged.conflicts):
                    return hold
        return None

    async def _release_held(self) -> None:
        """Report the end of the wait to the submitters whose hold has ended."""
        released = [entry for entry in self._waiting if entry.held_by and self._may_land(entry)]
        for entry in released:
            entry.held_by = None
        await _report_stage(released, TaskStage.QUEUED)

    async def _land_batch(self, view: SeriesView) -> None:
        """Check one batch, and land it or narrow down its failure. Entries without a verdict keep waiting."""
        if self._has_base_failed:
            self._has_base_failed = False
            await self._series.handle_failed_base(view)
            return
        plan = await self._series.planner.plan(view)
        # An eviction can reopen tasks that wait here.
        if plan.removals and not self._repository.checker.is_repairing_target:
            await self._series.rebuild_in_turn(view)
            return
        await self._release_held()
        planned = self._planned.pop(0) if self._planned else None
        steps = await self._fill_batch(view, plan, planned)
        if not self._batch:
            return
        commits = await self._repository.replayer.write(view.tips.target, steps)
        check = await self._check_batch(view, commits[-1].id, planned)
        if check.has_failed:
            await self._trace_failure(view, plan, commits[-1].id)
            return

        if await self._has_outdated_correction(view):
            return
        flaky_output = check.flaky_output or max(entry.flaky_output for entry in self._batch)
        task_ids = [entry.submission.task_id for entry in self._batch]
        check = msgspec.structs.replace(check, flaky_output=flaky_output, batch=task_ids if len(task_ids) > 1 else [])
        await self._try_to_publish(view, CheckedSeries(commits, check, plan.removals))

    async def _check_batch(self, view: SeriesView, commit: str, planned: PlannedBatch | None) -> CheckResult:
        """Return the batch's result. If a full one passes, the next may be larger."""
        failure = await self._series.checks.find_failure(commit)  # as for a second half, once the first has landed
        if failure and (failure.timed_out or not planned or not planned.was_examined):
            for entry in self._batch:
                entry.batchmates = []  # these are the same files, so they have failed only once
            return failure
        await _report_stage(self._batch, TaskStage.CHECKING)
        names = list_names([entry.submission.task_id for entry in self._batch])
        request = CheckRequest(commit, names, view.target_tip, abort_on=[entry.verdict for entry in self._batch])
        request.raise_if_aborted()  # a task was taken back, so this tree cannot land, even if it has passed before
        check = await self._series.checks.try_once(request)
        if not planned and not check.has_failed and len(self._batch) >= self._size_limit:
            self._size_limit = min(2 * self._size_limit, BATCH_MAX)
        return check

    async def _try_to_publish(self, view: SeriesView, checked: CheckedSeries) -> None:
        """Land a batch that has passed, or find the change that the server or the remote refuses."""
        try:
            await self._publish(view, checked)
        except RevisionsRefused as error:
            for entry in self._batch:
                if entry.commit.change_id in error.change_ids:
                    entry.answer(LandingVerdict("withdrawn"))
        except (PushRefused, PushNeedsScope) as error:
            if await self._rebuild_if_outdated(view):
                return
            if len(self._batch) > 1:
                self._split_batch()
                return
            (culprit,) = self._batch
            # If the remote also declines an empty commit, this raises, and the merge queue pauses.
            await self._series.refs.try_push(
                await self._repository.replayer.write_empty(view.tips.published or view.tips.target)
            )
            if isinstance(error, PushNeedsScope):
                culprit.answer(SeriesBlocked(f"{error.reason} Then answer to try again."))
            else:
                refusal = CheckResult("failed", f"git push {self._repository.project.remote}", output=error.output)
                culprit.answer(LandingVerdict("push refused", refusal))

    async def _fill_batch(self, view: SeriesView, plan: RebuildPlan, planned: PlannedBatch | None) -> list[ReplayStep]:
        """Choose the next batch, and return the plan's steps with its revisions on top."""
        steps = plan.steps
        tried: set[QueueEntry] = set()
        while planned or len(self._batch) < self._size_limit:
            # Read the list again in each iteration, because more changes arrive while git runs.
            entries = [entry for entry in (planned.entries if planned else self._waiting) if entry not in tried]
            entry = max(filter(self._may_land, entries), key=lambda entry: entry.submission.is_repair, default=None)
            if entry is None:
                break
            tried.add(entry)
            try:
                steps = await self._add_to_batch(view, plan, steps, entry)
            except GitError as error:
                entry.answer(error)
        return steps

    async def _add_to_batch(
        self, view: SeriesView, plan: RebuildPlan, steps: list[ReplayStep], entry: QueueEntry
    ) -> list[ReplayStep]:
        """Return the steps with a revision on top. If it cannot join the batch, return them unchanged."""
        replayer = self._repository.replayer
        change_id = entry.commit.change_id
        record = view.records.get(change_id)
        if record and record.is_done:  # an earlier attempt has landed it, perhaps just before it was killed
            entry.answer(LandingVerdict("landed"))
            return steps
        if any(other.commit.change_id == change_id for other in self._batch):  # from an attempt that has just ended
            return steps

        tree = steps[-1].tree if steps else plan.tree
        merged = await replayer.apply(entry.commit, tree)
        unresolved = await self._find_unresolved(view, entry, merged.tree)
        # A conflict without markers, as in a binary file, can be resolved without an edit.
        is_resolution = not self._batch and view.base.conflicts
        is_empty = merged.tree == tree and not is_resolution and not await self._can_reword(view, entry)
        if merged.conflicts or unresolved or is_empty:
            # A conflict with the batch is no verdict, because the batch may never land.
            alone = await replayer.apply(entry.commit, plan.tree)
            if conflicts := alone.conflicts or await self._find_unresolved(view, entry, alone.tree):
                entry.answer(LandingVerdict("conflict", conflicts=conflicts))
            elif alone.tree == plan.tree:
                entry.answer(LandingVerdict("unchanged"))
            return steps

        if unscreened := await self._find_unscreened(entry, tree, merged.tree):
            entry.answer(LandingVerdict("conflict", conflicts=unscreened))  # its next round screens the new paths

        extended = [*steps, ReplayStep(entry.commit, merged.tree)]
        is_correction = any(step.source.change_id == change_id for step in steps)
        if is_correction and not await self._is_merged_locally(view, view.changes[change_id].commits[-1]):
            extended = await replayer.fold(view.tips.target, extended)
        entry.held_by = await self._find_hold(entry)
        if entry.held_by:
            await _report_stage([entry], TaskStage.WAITING_FOR_REPAIR)
            return steps
        if entry.verdict.done():  # it was just answered, or its submitter has stopped waiting meanwhile
            return steps
        self._batch.append(entry)
        return _mark_if_follow_up(extended, entry.submission, was_merged=bool(record and record.merged_revision))

    async def _can_reword(self, view: SeriesView, entry: QueueEntry) -> bool:
        """Return whether a revision has a new message for a commit that may still be rewritten."""
        commit = view.find_rewritable(entry.commit.change_id) if entry.submission.is_reworded else None
        if not commit or without_task_trailer(commit.message) == without_task_trailer(entry.submission.message):
            return False
        return not await self._is_merged_locally(view, commit)

    async def _find_unresolved(self, view: SeriesView, entry: QueueEntry, tree: str) -> list[str]:
        """Return a pull request's conflicts with its target that are new to a revision, or still have markers."""
        conflicts = view.base.conflicts
        marked = await find_markers(self._repository.git, tree, conflicts)
        return [path for path in conflicts if path in marked or path not in entry.submission.shown_conflicts]

    async def _find_unscreened(self, entry: QueueEntry, before: str, after: str) -> list[str]:
        """Return the CI files into which a merge has carried a revision's edits, by following a rename."""
        if not self._series.holds_ci_files or after == entry.commit.tree:
            return []
        changed = await self._repository.replayer.list_paths(before, after)
        return sorted(filter(is_ci_file, changed - entry.paths))

    async def _is_merged_locally(self, view: SeriesView, commit: SeriesCommit) -> bool:
        """Return whether the user has merged a revision, but not pushed it yet."""
        record = view.records.get(commit.change_id)
        if record and record.is_unpushed:
            return True
        local_target = await self._series.refs.read_local_target()
        if not local_target or not self._repository.project.remote:
            return False
        revisions = await read_merged_revisions(self._repository.git, local_target)
        return revisions.get(commit.change_id, 0) >= commit.revision

    async def _has_outdated_correction(self, view: SeriesView) -> bool:
        """Return whether a commit that the batch corrects has left the series, for example by a merge on the host."""
        change_ids = {entry.commit.change_id for entry in self._batch}
        corrected = {commit.id for commit in view.commits if commit.change_id in change_ids}
        if not corrected:
            return False
        latest = await self._series.read()
        return not corrected.issubset(commit.id for commit in latest.commits)

    async def _publish(self, view: SeriesView, checked: CheckedSeries) -> None:
        """Land the batch."""
        await self._series.publish(view, checked, [entry.submission for entry in self._batch])
        for entry in self._batch:
            entry.has_landed = True
            entry.answer(LandingVerdict("landed", checked.check))

    async def _rebuild_if_outdated(self, view: SeriesView) -> bool:
        """Rebuild the series if a moved target may be the cause of a failure. Return whether it was rebuilt."""
        if self._repository.checker.is_repairing_target or await self._series.is_up_to_date(view):
            return False
        await self._series.rebuild_in_turn(view)
        return True

    def _split_batch(self) -> None:
        middle = len(self._batch) // 2
        halves = (self._batch[:middle], self._batch[middle:])
        self._planned[:0] = [PlannedBatch(half) for half in halves]

    async def _trace_failure(self, view: SeriesView, plan: RebuildPlan, failed_commit: str) -> None:
        """Begin to examine the changes of the batch that has failed, or else split it."""
        if await self._rebuild_if_outdated(view):
            return
        checker = self._repository.checker
        if len(self._batch) > 1:
            await checker.finish_trial()  # single checks cost more than halves if they cannot overlap
        singles_max = SINGLES_PER_SLOT * await checker.expect_limit()
        self._size_limit = max(self._size_limit // 2, min(self._size_limit, singles_max))
        if checker.is_saturated:
            # This half explains why the whole batch has failed, so the other half returns to the ordinary queue.
            self._planned = [planned for planned in self._planned if planned.was_examined]
        if len(self._batch) == 1:
            singles = {self._batch[0]: failed_commit}
        else:
            singles = await self._write_singles(view, plan)
        if not singles:
            for entry in self._batch:
                entry.batchmates = [other for other in self._batch if other is not entry]
            self._split_batch()
            return
        for entry in self._batch:
            entry.is_examined = True
        examination = asyncio.create_task(self._examine(view, list(self._batch), singles))
        self._examinations.add(examination)
        examination.add_done_callback(self._end_examination)

    async def _write_singles(self, view: SeriesView, plan: RebuildPlan) -> dict[QueueEntry, str]:
        """Return a commit of each change alone on the series, for those that are worth checking like that."""
        limit = await self._repository.checker.expect_limit()
        if limit == 1 or len(self._batch) > SINGLES_PER_SLOT * limit:
            return {}
        replayer = self._repository.replayer
        singles = {}
        for entry in self._batch:
            merged = await replayer.apply(entry.commit, plan.tree)
            if merged.conflicts:  # it applies only on top of another change
                continue
            commits = await replayer.write(view.tips.target, [*plan.steps, ReplayStep(entry.commit, merged.tree)])
            if not await self._series.checks.find_pass(commits[-1].id):
                singles[entry] = commits[-1].id
        return singles

    async def _examine(self, view: SeriesView, entries: list[QueueEntry], singles: dict[QueueEntry, str]) -> None:
        """Check the changes of a failed batch alone. This runs without the series' turn, and moves no branch."""
        checks = self._series.checks
        unchecked = set(singles)
        cleared = list(entries)

        async def examine(entry: QueueEntry) -> None:
            request = CheckRequest(singles[entry], entry.submission.task_id, view.target_tip, abort_on=[entry.verdict])
            with suppress(CheckAborted):
                try:
                    result = await checks.find_failure(request.commit)
                    result = result or await checks.try_once(request._replace(may_wait=True))
                    if result.has_failed:
                        cleared.remove(entry)
                finally:
                    unchecked.remove(entry)
                    if not unchecked:  # they do not wait for the second tries of the others
                        await self._return_to_queue(cleared)
                if result.has_failed:
                    await self._act_on_failure(view, entry, request, result)

        try:
            await _report_stage(entries, TaskStage.CHECKING)
            await self._repository.checker.side_by_side(*(partial(examine, entry) for entry in singles))
        except Exception as error:  # noqa: BLE001 - the submitters handle it, and must not wait for ever
            self._answer_all(error)

    def _end_examination(self, examination: asyncio.Task[None]) -> None:
        self._examinations.remove(examination)
        self._has_work.set()

    async def _act_on_failure(
        self, view: SeriesView, entry: QueueEntry, request: CheckRequest, failure: CheckResult
    ) -> None:
        """Send a revision that has failed alone back to its agent, or return it to the queue if it is not at fault."""
        failed = FailedChange(
            self._repository.checker,
            self._series.checks,
            on_series=request,
            failure=failure,
            own_commit=entry.submission.snapshot.commit,
            base=self._series.choose_base(view, entry.submission.task_id)._replace(abort_on=request.abort_on),
        )
        batchmates = entry.batchmates
        entry.batchmates = []
        has_failed_twice = False
        if self._repository.checker.is_saturated:
            # Checks that must run anyway go first. A pass shows that the base works, and if all its batchmates land,
            # their batch was the entry's first failure. A later revision is worth a second try, to learn the cause.
            await self._wait_for_batches(batchmates)
            is_only_suspect = bool(batchmates) and all(other.has_landed for other in batchmates)
            has_failed_twice = is_only_suspect and entry.commit.revision == 1
        cause, check = await failed.find_cause(has_failed_twice=has_failed_twice)
        match cause:
            case FailureCause.CHANGE:
                entry.answer(LandingVerdict("check failed", check))
            case FailureCause.NEWER_WORK:
                entry.answer(LandingVerdict("overtaken", check))
            case FailureCause.CHANCE:
                entry.flaky_output = check.flaky_output
                await self._return_to_queue([entry])
            case FailureCause.BASE:
                self._has_base_failed = True
                await self._return_to_queue([entry])

    async def _wait_for_batches(self, entries: Sequence[QueueEntry]) -> None:
        """Wait until one more batch has been checked, if there is one, and until none of some entries is queued."""
        if any(map(self._may_land, self._waiting)):
            await self._batch_ended.wait()
        while any(map(self._may_land, entries)):
            await self._batch_ended.wait()

    async def _return_to_queue(self, entries: list[QueueEntry]) -> None:
        """Make examined entries the next batch, after those that are planned already."""
        if not entries:
            return
        await _report_stage(entries, TaskStage.QUEUED)
        for entry in entries:
            entry.is_examined = False
        if self._planned and self._planned[-1].was_examined:
            self._planned[-1].entries.extend(entries)
        else:
            self._planned.append(PlannedBatch(list(entries), was_examined=True))
        self._has_work.set()


async def _report_stage(entries: Sequence[QueueEntry], stage: TaskStage) -> None:
    """Report a stage to the entries' submitters. An error is the answer for that submitter alone."""
    entries = [entry for entry in entries if not entry.verdict.done()]
    results = await asyncio.gather(*(entry.submission.on_stage(stage) for entry in entries), return_exceptions=True)
    for entry, result in zip(entries, results, strict=True):
        if isinstance(result, Exception):
            entry.answer(result)


def _mark_if_follow_up(
    steps: list[ReplayStep], submission: RevisionSubmission, *, was_merged: bool
) -> list[ReplayStep]:
    """Return the steps with a change's last commit marked, if the series or the target has an earlier one."""
    *earlier, last = [index for index, step in enumerate(steps) if step.source.change_id == submission.change_id]
    if not earlier and not was_merged:
        return steps
    source, tree = steps[last]
    marked = replace(source, message=submission.follow_up_message or submission.message)
    return [*steps[:last], ReplayStep(marked, tree), *steps[last + 1 :]]
