"""The landing branch: the series that has the target, followed by the unmerged changes that wait for review.

Every move of the branch is a rebuild: replay changes on the target, check the result, and publish it. Publishing has a
fixed order, so that the next rebuild can continue after a kill at any step:

1. Changes that leave are saved on branches, and then recorded as removed. Every later rebuild omits them.
2. The server confirms that the new revisions are still wanted, and that nobody else has begun a rebuild.
3. The branch moves by compare-and-swap.
4. The landings are recorded. Until then, the commit trailers show them.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from claudebench.client.generated.types import ChangeRevision
from claudebench.client.records.change import (
    OVERLAPS_MAX,
    ChangeOutcome,
    ChangeRecord,
    ChangeState,
    CheckResult,
    CodeChange,
)
from claudebench.errors import Conflict, Stale
from claudebench.work.git.commit_log import read_paths
from claudebench.work.merge_queue.checking.checker import CheckRequest, CheckRun
from claudebench.work.merge_queue.overlaps import find_overlaps
from claudebench.work.merge_queue.refs import LandingRefs, MergedRevision
from claudebench.work.merge_queue.replay import ReplayStep, top_of, with_message
from claudebench.work.merge_queue.series import RevisionsRefused, RevisionSubmission, Series
from claudebench.work.merge_queue.view import ChangeRemoval, SeriesReader, WorkBase
from claudebench.work.model import LANDED, ReviewRemarks
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.work.merge_queue.checking.checks import CheckedCommit
    from claudebench.work.merge_queue.history import SeriesCommit
    from claudebench.work.merge_queue.plan import CheckedSeries
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.merge_queue.view import SeriesChange, SeriesView
    from claudebench.work.model import Revision

WAITS_FOR_TURN = "waiting for the merge queue, in which another `work` or `review` is checking or merging"


class LandingSeries(Series):
    """The landing branch of one repository. `batches.py` adds changes to it, and `target.py` merges them."""

    def __init__(
        self,
        repository: Repository,
        client: AsyncClient,
        emit: Emit,
        server: AsyncCommands,
        *,
        holds_ci_files: bool = False,
    ) -> None:
        """Create the series, as `Series` describes."""
        refs = LandingRefs(repository.git, repository.checkout.common_dir, repository.project, emit)
        super().__init__(repository, refs, client, server, holds_ci_files=holds_ci_files)
        self._emit = emit
        self._reader = SeriesReader(repository.git, refs, self.records)

    async def read(self, *, strict: bool = True, target: str = "", needed: Collection[str] = ()) -> SeriesView:
        """Return the series without waiting for the turn. `SeriesReader.read` describes the arguments."""
        async with self._publishing:
            view = await self._reader.read(strict=strict, target=target, needed=needed)
        if not self._repository.screener.is_loaded:  # only now has the target been fetched
            await self._repository.screener.load_values()
        if self._repository.project.remote:  # without a remote, this clone has run every check itself
            self.checks.trust(view.series.passed)
        return view

    async def is_up_to_date(self, view: SeriesView) -> bool:
        """Return whether the landing branch needs neither a rebuild nor a check."""
        return not view.needs_rebuild and await self.checks.find_pass(view.tips.landed) is not None

    async def read_base(self) -> WorkBase:
        """Return the commit from which new work starts. The series is rebuilt first if that is necessary."""
        view = await self.read()
        if not view.findings and await self.is_up_to_date(view):
            return view.base
        if self._repository.checker.is_repairing_target:  # this commit fails, so it is published only with the fix
            plan = await self.planner.plan(view)
            commits = await self._repository.replayer.write(view.tips.target, plan.steps)
            return WorkBase(top_of(view.tips.target, commits))
        view, checked = await self._rebuild()
        return WorkBase(top_of(view.tips.target, checked.commits))

    async def find_missing(self, task_ids: Collection[str]) -> dict[str, str]:
        """Return the reason for each given task whose change the series lacks, by task id."""
        if not task_ids:
            return {}
        view = await self.read(needed=task_ids)
        return {task_id: reason for task_id, reason in view.missing.items() if task_id in task_ids}

    async def find_hook_base(self, base: str) -> str:
        """Return `base` itself."""
        return base

    def choose_base(self, view: SeriesView, task_id: str) -> CheckRequest:
        """Return the tip of the series."""
        tip = view.tips.landed or view.tips.target
        return CheckRequest(tip, f"the landed work without {task_id}", view.tips.target, is_base=True)

    async def handle_failed_base(self, view: SeriesView) -> None:
        """Rebuild the series, which evicts the change that fails now, or finds that the target fails."""
        await self.rebuild_in_turn(view)

    async def verify(self, trial: CheckedCommit | None = None) -> CheckedSeries:
        """Make sure that work can land: commits can be signed, the branch can move, and the check passes now.

        `trial` is a check that has just run. It counts as the first try on its commit.
        """
        if trial:
            await self.checks.record(trial.commit, CheckRun(trial.result))
        await self.refs.require_not_checked_out()
        if await self.is_turn_taken():
            self._emit(ProgressEvent(ProgressKind.WAITS, WAITS_FOR_TURN))
        view = await self.read()
        await self._repository.replayer.write_empty(view.tips.target)
        plan = await self.planner.plan(view)
        commits = await self._repository.replayer.write(view.tips.target, plan.steps)
        top = top_of(view.tips.target, commits)
        if await self.checks.needs_first_check(top, trial):
            await self.checks.decide_again(self.planner.request_check(view, commits))
        return await self.rebuild()

    async def foresee_drop(self, view: SeriesView, change_ids: Collection[str]) -> list[ChangeRemoval]:
        """Return the other changes that a drop would evict, as far as that is known without a check."""
        dropped = [view.changes[change_id] for change_id in change_ids if change_id in view.changes]
        drops = [ChangeRemoval(change, ChangeState.DROPPED, "was dropped") for change in dropped]
        plan = await self.planner.plan(view, drops)
        return [removal for removal in plan.removals if removal not in drops and removal not in view.removals]

    async def reconcile(self) -> None:
        """Record on the server what git shows, without a check. Do nothing if another process has the turn."""
        with suppress(Conflict, Stale):
            async with self.take_turn(wait=False) as view:
                await self._remove(view.removals)

    async def evict_without_check(self) -> None:
        """Record the evictions that a replay shows, and move no branch. Do nothing if another process has the turn."""
        with suppress(Conflict, Stale):
            async with self.take_turn(wait=False) as view:
                plan = await self.planner.plan(view)
                await self._remove(plan.removals)

    async def rebuild(self) -> CheckedSeries:
        """Bring the landing branch up to date with the target and with the user's decisions."""
        _, checked = await self._rebuild()
        return checked

    async def _rebuild(self) -> tuple[SeriesView, CheckedSeries]:
        while True:
            with suppress(Stale):  # someone else has moved the branch, so start again from there
                async with self.take_turn() as view:
                    return view, await self.rebuild_in_turn(view)

    async def record_findings(self) -> SeriesView:
        """Record the landings and merges that the server has missed, and return the view. This needs the turn."""
        self._repository.require_current_target()
        view = await self.read()
        if view.series.pending_drops:
            await self._finish_drops(view)
        if not view.findings:
            return view
        if landings := [finding for finding in view.findings if finding.state is ChangeState.LANDED]:
            check = await self.checks.find_pass(view.tips.landed) or CheckResult("unchecked")
            overlaps = await self.read_overlaps(view, view.commits)
            for finding in landings:
                outcome = await self._repository.describe_missed_landing(view.changes[finding.id], check)
                finding.details = outcome.details
                finding.overlaps = overlaps[finding.id]
        await self.keep_merged(view.merged_commits)
        # An edited squash is only recognised as a whole, so record its merges and probable merges together.
        # If the host has deleted the branch, a second read would take the unrecorded ones for removed by hand.
        probable = [removal for removal in view.removals if removal.state is ChangeState.PROBABLY_MERGED]
        await self._remove(probable, view.findings)
        return await self.read()

    async def keep_merged(self, commits: Sequence[SeriesCommit]) -> None:
        """Keep commits that the target has received, whatever the user does to it afterwards."""
        await self.refs.keep_merged(MergedRevision(commit.change_id, commit.revision, commit.id) for commit in commits)

    async def read_overlaps(self, view: SeriesView, commits: Sequence[SeriesCommit]) -> dict[str, list[str]]:
        """Return the `overlaps` of the changes to which the commits of a series belong, by change id."""
        changes = view.group(commits)
        overlaps = await find_overlaps(self._repository.git, commits)
        return {
            change_id: sorted(changes[other].name for other in overlaps[change_id])[:OVERLAPS_MAX]
            for change_id in changes
        }

    async def evict_missing(self, record: ChangeRecord) -> None:
        """Reopen the task of a change that has landed where this clone cannot read it."""
        reason = "has landed in a clone that its worker cannot read"
        async with self.take_turn() as view:
            if record.id not in view.changes:
                state = ChangeState.EVICTED
                outcome = ChangeOutcome(id=record.id, state=state, revision=record.landed_revision, reason=reason)
                await self.records.record([outcome])

    async def _finish_drops(self, view: SeriesView) -> None:
        """Save the changes dropped on the dashboard, and cancel their tasks unless the user had merged them."""
        pending = view.series.pending_drops
        merged = _list_merged(view)
        local_target = await self.refs.read_local_target()
        if local_target and await self._repository.git.is_ahead(local_target, view.tips.target):  # it is not pushed yet
            merged |= _list_merged(await self.read(target=local_target))
        for removal in view.removals:
            change = removal.change
            if change.id in pending:
                await self.refs.keep_locally(change.saved_branch, change.commits[-1].id)
                self._emit(
                    ProgressEvent(
                        ProgressKind.DROP, f"{change.name} is dropped · its work is saved on {change.saved_branch}"
                    )
                )
        for change_id in pending:
            await self.records.finish_drop(change_id, is_merged=change_id in merged)

    async def refresh_details(self, view: SeriesView, change_ids: Collection[str]) -> None:
        """Replace the stored diffs of changes with what git shows. This needs the turn."""
        for change in view.changes.values():
            if change.id in change_ids:
                await self.records.record([await self._describe_again(change)])

    async def publish(self, view: SeriesView, checked: CheckedSeries, new: Sequence[RevisionSubmission] = ()) -> None:
        """Move the landing branch, in the order that the top of this module describes."""
        self._repository.checker.on_pass(checked.check)
        new_by_id = {revision.change_id: revision for revision in new}
        changes = view.group(checked.commits).values()
        landings = await asyncio.gather(
            *(
                self._describe_new(change, checked.check, new_by_id[change.id])
                for change in changes
                if change.id in new_by_id
            )
        )
        git = self._repository.git
        dropped_paths: set[str] = set()
        for removal in checked.removals:
            if removal.state is ChangeState.DROPPED:
                dropped_paths |= await read_paths(git, removal.change.commits)
        overlaps = await self.read_overlaps(view, checked.commits)
        for change in changes:
            outcome = change.outcome(ChangeState.LANDED)
            record = change.record
            recorded = (record.commits, record.series, record.overlaps)
            is_outdated = recorded != (outcome.commits, self.name, overlaps[change.id])
            if is_outdated and change.id not in new_by_id:
                # The stored diff would still show dropped lines as its context.
                is_in_review = record.state is ChangeState.LANDED
                if is_in_review and dropped_paths and dropped_paths & await read_paths(git, change.commits):
                    outcome = await self._describe_again(change)
                landings.append(outcome)
        for landing in landings:
            landing.overlaps = overlaps[landing.id]
        if not view.is_linear:
            await self.refs.back_up(view.tips.landed, f"The merge commits of {LANDED} are left out")
        await self._remove(checked.removals)

        top = top_of(view.tips.target, checked.commits)
        async with self._publishing:
            if refused := await self.records.confirm([revision.claim for revision in new], base=view.tips.target):
                raise RevisionsRefused(refused)
            await self.refs.swap(view.tips.published, top)
            await self.records.record(landings, passed=await self._repository.checker.digest(top))

    async def reword(self, view: SeriesView, change: SeriesChange, revision: Revision) -> None:
        """Give a change's commits the messages of `revision`. This needs the turn, and an intact branch.

        The branch stays on its base even if the target has moved, so that no tree changes and no check is due.
        """
        steps = []
        for commit in view.commits:
            source = commit
            if commit.change_id == change.id:
                is_follow_up = commit is not change.commits[0] or change.record.merged_revision > 0
                source = with_message(commit, revision.follow_up_message if is_follow_up else revision.message)
            steps.append(ReplayStep(source, commit.tree))
        commits = await self._repository.replayer.write(view.commits[0].parent, steps)
        outcomes = []
        for rewritten in view.group(commits).values():
            outcome = rewritten.outcome(ChangeState.LANDED)
            if rewritten.id == change.id:
                outcomes.append(await self._describe_again(rewritten))
            elif outcome.commits != rewritten.record.commits:
                outcomes.append(outcome)
        async with self._publishing:
            if await self.records.confirm([ChangeRevision(id=change.id, revision=change.revision)], base=""):
                raise Stale(f"someone has rejected or dropped {change.name}")
            await self.refs.swap(view.tips.published, commits[-1].id)
            await self.records.record(outcomes)

    async def _describe_again(self, change: SeriesChange) -> ChangeOutcome:
        """Return a landing with the diff that git shows now, and the stored check and author."""
        stored = await self.records.read_details(change.id) or CodeChange()
        return await self._repository.describe_landing(change, stored.check, stored.author, ReviewRemarks.of(stored))

    async def _remove(self, removals: Sequence[ChangeRemoval], findings: Sequence[ChangeOutcome] = ()) -> None:
        """Save changes on their branches, and then record that they leave the series, together with `findings`."""
        for removal in removals:
            branch = removal.change.saved_branch
            commit = removal.change.commits[-1].id
            if removal.is_recorded:  # it is saved already, or it was dropped and must not be pushed again
                is_kept = await self.refs.keep_locally(branch, commit)
                if not is_kept and commit not in removal.change.record.commits:  # someone may have edited it
                    await self.refs.back_up(commit, f"{removal.change.name} was put back on {LANDED}, and leaves again")
            else:
                await self.refs.save(branch, commit, push=await self._screening.may_push(commit))
        unrecorded = [removal for removal in removals if not removal.is_recorded]
        outcomes = [removal.change.outcome(removal.state, removal.reason) for removal in unrecorded]
        await self.records.record([*findings, *outcomes])
        for removal in unrecorded:
            self._emit(ProgressEvent(ProgressKind.REMOVED, _describe_removal(removal), state=removal.state))


def _list_merged(view: SeriesView) -> set[str]:
    """Return the ids of the changes that the target has, or probably has, but that are not recorded as merged."""
    states = {finding.id: finding.state for finding in view.findings}
    states |= {removal.change.id: removal.state for removal in view.removals}
    return {
        change_id for change_id, state in states.items() if state in {ChangeState.MERGED, ChangeState.PROBABLY_MERGED}
    }


def _describe_removal(removal: ChangeRemoval) -> str:
    if removal.state is not ChangeState.EVICTED:
        outcome = "needs you"
    elif removal.needs_answer:
        outcome = "waits for your decision"
    elif removal.conflicts:
        outcome = "goes back to its agent"
    else:
        outcome = "returns to the queue"
    return f"{removal.change.name} {removal.reason}. It {outcome}, and is saved on {removal.change.saved_branch}."
