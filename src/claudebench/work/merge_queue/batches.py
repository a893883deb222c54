"""Lands the changes that wait in one worker, several with one check.

A batch takes what is waiting, and never waits for more. Its size limit doubles after a pass and halves after a failure,
like the window of Zuul. A failed batch is bisected: its first half is tried next, until one change is left.

A change goes back to its agent only after two failures that no other change explains, so one flaky check costs no agent
run. Its failed batch counts as one of them if all other members have landed since.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Literal, NamedTuple

import msgspec

from claudebench.client.generated.types import ChangeRevision
from claudebench.client.records.change import ChangeAuthor, CheckResult
from claudebench.errors import Stale
from claudebench.work.commit_message import without_task_trailer
from claudebench.work.git.command import GitError
from claudebench.work.git.merging.three_way import find_markers
from claudebench.work.merge_queue.history import SeriesCommit, read_merged_revisions
from claudebench.work.merge_queue.plan import CheckedSeries
from claudebench.work.merge_queue.refs import PushNeedsScope, PushRefused, SeriesBlocked
from claudebench.work.merge_queue.replay import ReplayStep
from claudebench.work.merge_queue.risks.rules import is_ci_file
from claudebench.work.merge_queue.series import NewRevision, RevisionsRefused, Series
from claudebench.work.model import ReviewRemarks, TaskStage, list_names
from claudebench.work.worktrees.check import CheckAborted

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence

    from claudebench.work.merge_queue.plan import RebuildPlan
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.merge_queue.view import SeriesView
    from claudebench.work.model import Snapshot

FIRST_BATCH_MIN = 4
BATCH_MIN = 2  # even if a third of the changes fail, pairs need fewer checks than single changes
BATCH_MAX = 64
ALL_PATHS = "/"  # stands for every path in a `RepairHold`; no file has this name


class LandingVerdict(NamedTuple):
    """The merge queue's answer to a submission.

    `overtaken` means that the revision passes on its own base, but not with newer work. `withdrawn` means that it is
    no longer wanted, because its task has ended, or has another worker or an unread instruction. With
    `may_be_overtaken`, the check has failed, but was not tried on the revision's own base.
    """

    kind: Literal["landed", "unchanged", "conflict", "overtaken", "check failed", "push refused", "withdrawn"]
    check: CheckResult = CheckResult("unchecked")
    conflicts: Sequence[str] = ()
    may_be_overtaken: bool = False


class RepairHold(NamedTuple):
    """The files in which a change is being repaired, and that change's tree before the repair."""

    paths: Collection[str]
    tree: str = ""


class LoneFailure(NamedTuple):
    """A failed check of a commit that has one new revision."""

    commit: str
    check: CheckResult


@dataclass(frozen=True, slots=True, kw_only=True)
class RevisionSubmission:
    """A revision that a worker wants to land.

    Args:
        epoch: the epoch in which the worker holds the task.
        follow_up_message: replaces `message` if the revision becomes a further commit of its change.
        shown_conflicts: the conflicts of a pull request with its target that the revision's author was given.
        is_repair: whether other repairs wait for this one. It then goes first.
        is_reworded: whether its message replaces the landed one, even if it changes no file.
        on_stage: is awaited when the revision enters a batch, is held back, or waits for a batch again.
    """

    task_id: str
    epoch: int
    change_id: str
    revision: int
    snapshot: Snapshot
    message: str
    follow_up_message: str = ""
    author: ChangeAuthor = ChangeAuthor()  # noqa: RUF009 - it is immutable
    remarks: ReviewRemarks = ReviewRemarks()  # noqa: RUF009 - it is immutable
    hooks: tuple[str, ...] = ()
    shown_conflicts: Collection[str] = ()
    is_repair: bool = False
    is_reworded: bool = False
    on_stage: Callable[[TaskStage], Awaitable[None]]


@dataclass(slots=True, eq=False)
class QueueEntry:
    """A submission that waits for its verdict.

    Args:
        commit: the revision as a commit that is not written yet.
        paths: the files that it changes.
        held_by: the repair that it had to wait for when it was last tried.
        batchmates: the other members of its last failed batch.
        failure: its failed check in a batch of one, until `_judge` has found the cause.
        flaky_output: that check's output, if the second try has passed.
    """

    submission: RevisionSubmission
    commit: SeriesCommit
    paths: set[str]
    held_by: RepairHold | None = None
    batchmates: list[QueueEntry] = field(default_factory=list)
    failure: LoneFailure | None = None
    flaky_output: str = ""
    has_landed: bool = False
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
        self._suspects: list[QueueEntry] = []  # the last batch that failed, until its culprit is found
        self._holds: list[RepairHold] = []
        self._was_last_verdict_bad = False
        self._has_work = asyncio.Event()
        self._batch_ended = asyncio.Event()

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Land submissions during the block."""
        landing = asyncio.create_task(self._land_forever())
        try:
            yield
        finally:
            landing.cancel()
            await asyncio.wait([landing])  # until the check's processes have ended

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
            if not self._find_unjudged() and not any(map(self._may_land, self._waiting)):
                self._series.checks.forget_failures()
                await self._has_work.wait()
                continue
            try:
                # Someone else has moved the branch, or a submitter has stopped waiting, so start again.
                with suppress(Stale, CheckAborted):
                    async with self._series.take_turn() as view:
                        await self._take_step(view)
            except Exception as error:  # noqa: BLE001 - the submitters handle it, and must not wait for ever
                for entry in self._waiting:
                    entry.answer(error)
            await _report_stage(self._batch, TaskStage.QUEUED)
            self._batch = []
            self._batch_ended.set()
            self._batch_ended = asyncio.Event()

    async def _take_step(self, view: SeriesView) -> None:
        """Judge a revision that has failed, or else try a batch."""
        entry = self._find_unjudged()
        if not entry or not entry.failure:
            await self._land_batch(view)
            return
        await self._judge(view, entry, entry.failure)
        await self._series.checks.forget_failure(entry.failure.commit)  # the agent may submit the same tree again
        entry.failure = None
        entry.batchmates = []

    def _find_unjudged(self) -> QueueEntry | None:
        """Return an entry that has failed alone, once its batchmates have had their check."""
        for entry in self._waiting:
            if entry.failure and not entry.verdict.done() and not any(map(self._may_land, entry.batchmates)):
                return entry
        return None

    def _may_land(self, entry: QueueEntry) -> bool:
        if entry.verdict.done() or entry.failure:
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
        plan = await self._series.planner.plan(view)
        if (
            plan.removals and not self._repository.checker.is_repairing_target
        ):  # an eviction can take back tasks that wait here
            await self._series.rebuild_in_turn(view)
            return
        await self._release_held()
        steps = await self._fill_batch(view, plan)
        if not self._batch:
            return
        commits = await self._repository.replayer.write(view.tips.target, steps)
        if failure := await self._series.checks.find_failure(commits[-1].id):
            # The rest of a failed batch has landed, so this is the same tree, and the same single failure.
            for entry in self._batch:
                entry.batchmates = []
            await self._note_failure(view, commits[-1].id, failure)
            return
        await _report_stage(self._batch, TaskStage.CHECKING)
        if any(entry.verdict.done() for entry in self._batch):  # its task was taken back, so this tree cannot land
            return
        task_ids = [entry.submission.task_id for entry in self._batch]
        verdicts = [entry.verdict for entry in self._batch]
        check = await self._series.checks.try_once(commits[-1].id, list_names(task_ids), abort_on=verdicts)
        if check.has_failed:
            await self._note_failure(view, commits[-1].id, check)
            return

        if await self._has_outdated_correction(view):
            return
        flaky_output = check.flaky_output or max(entry.flaky_output for entry in self._batch)
        check = msgspec.structs.replace(check, flaky_output=flaky_output, batch=task_ids if len(task_ids) > 1 else [])
        await self._try_to_publish(view, CheckedSeries(commits, check, plan.removals))

    async def _try_to_publish(self, view: SeriesView, checked: CheckedSeries) -> None:
        """Land a batch that has passed, or find the member that the server or the remote refuses."""
        try:
            await self._publish(view, checked)
        except RevisionsRefused as error:
            for entry in self._batch:
                if entry.commit.change_id in error.change_ids:
                    entry.answer(LandingVerdict("withdrawn"))
        except (PushRefused, PushNeedsScope) as error:
            culprit = await self._narrow_down(view)
            if not culprit:
                return
            # If the remote also declines an empty commit, this raises, and the merge queue pauses.
            await self._series.refs.try_push(
                await self._repository.replayer.write_empty(view.tips.published or view.tips.target)
            )
            if isinstance(error, PushNeedsScope):
                culprit.answer(SeriesBlocked(f"{error.reason} Then answer to try again."))
            else:
                refusal = CheckResult("failed", f"git push {self._repository.project.remote}", output=error.output)
                self._send_back(culprit, LandingVerdict("push refused", refusal))

    async def _fill_batch(self, view: SeriesView, plan: RebuildPlan) -> list[ReplayStep]:
        """Choose the next batch, and return the plan's steps with its revisions on top."""
        self._suspects = [entry for entry in self._suspects if self._may_land(entry)]
        size_limit = max(len(self._suspects) // 2, 1) if self._suspects else self._size_limit
        steps = plan.steps
        tried: set[QueueEntry] = set()
        while len(self._batch) < size_limit:
            # Read the list again in each iteration, because more changes arrive while git runs.
            entries = [entry for entry in self._suspects or self._waiting if entry not in tried]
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
        if any(member.commit.change_id == change_id for member in self._batch):  # from an attempt that has just ended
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
        if is_correction and not await self._is_merged_locally(view.changes[change_id].commits[-1]):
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
        return not await self._is_merged_locally(commit)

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

    async def _is_merged_locally(self, commit: SeriesCommit) -> bool:
        """Return whether the user has merged a revision, but not pushed it yet."""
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
        """Land the batch, and allow a larger one."""
        revisions = []
        for entry in self._batch:
            submission = entry.submission
            claim = ChangeRevision(id=submission.change_id, revision=submission.revision, epoch=submission.epoch)
            revisions.append(
                NewRevision(
                    claim, submission.author, submission.hooks, submission.follow_up_message, submission.remarks
                )
            )
        await self._series.publish(view, checked, revisions)
        for entry in self._batch:
            entry.has_landed = True
            entry.answer(LandingVerdict("landed", checked.check))
        self._was_last_verdict_bad = False
        if not self._suspects and len(self._batch) >= self._size_limit:
            self._size_limit = min(2 * self._size_limit, BATCH_MAX)

    async def _note_failure(self, view: SeriesView, commit: str, check: CheckResult) -> None:
        """Remember the batch's failed check as evidence against its members."""
        if culprit := await self._narrow_down(view):
            culprit.failure = LoneFailure(commit, check)
        elif self._suspects == self._batch:
            for entry in self._batch:
                entry.batchmates = [other for other in self._batch if other is not entry]

    async def _narrow_down(self, view: SeriesView) -> QueueEntry | None:
        """Take the next step after a failure. Return the only possible culprit, once there is just one."""
        if not self._repository.checker.is_repairing_target and not await self._series.is_up_to_date(view):
            await self._series.rebuild_in_turn(view)  # the moved target may be the cause
            return None
        if not self._suspects:
            self._size_limit = max(self._size_limit // 2, BATCH_MIN)
        self._suspects = list(self._batch)
        return self._batch[0] if len(self._batch) == 1 else None

    async def _judge(self, view: SeriesView, entry: QueueEntry, failure: LoneFailure) -> None:
        """Find out why a single revision has failed. If it is not at fault, it keeps waiting."""
        checks = self._series.checks
        task_id = entry.submission.task_id
        check = failure.check
        has_newer_work = entry.commit.tree != await self._repository.replayer.tree_of(failure.commit)
        has_failed_twice = entry.batchmates and all(other.has_landed for other in entry.batchmates)
        if has_failed_twice and entry.commit.revision == 1:  # a later revision is worth more checks, to find the cause
            entry.answer(LandingVerdict("check failed", check, may_be_overtaken=has_newer_work))
            return

        # The second try is on the agent's own files. That also tells a bug from a clash with newer work.
        passes_alone = False
        if has_newer_work and not check.timed_out:
            own_commit = entry.submission.snapshot.commit
            alone = await checks.try_once(own_commit, f"{task_id} without newer work", abort_on=[entry.verdict])
            passes_alone = not alone.has_failed
        if passes_alone or not has_newer_work:
            check = await checks.decide(failure.commit, task_id, abort_on=[entry.verdict])
        if not check.has_failed:
            entry.flaky_output = check.flaky_output
        elif passes_alone:
            self._send_back(entry, LandingVerdict("overtaken", check))
        elif await self._is_base_sound(view, task_id):
            self._send_back(entry, LandingVerdict("check failed", check))

    async def _is_base_sound(self, view: SeriesView, task_id: str) -> bool:
        """Return whether the series still passes without a failed revision. If not, rebuild it, which may pause."""
        # The base has passed before. While others wait, it is checked again only after two failures in a row.
        is_queue_busy = any(map(self._may_land, self._waiting))
        if self._repository.checker.is_repairing_target or (is_queue_busy and not self._was_last_verdict_bad):
            return True
        return await self._series.recheck_base(view, task_id)

    def _send_back(self, entry: QueueEntry, verdict: LandingVerdict) -> None:
        entry.answer(verdict)
        self._was_last_verdict_bad = True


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
