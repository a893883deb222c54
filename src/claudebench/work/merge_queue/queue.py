"""The merge queue's series: the landing branch, which is the target followed by the unmerged changes.

Every move of the branch is a rebuild: replay changes on the target, check the result, and publish it. Publishing has a
fixed order, so that the next rebuild can continue after a kill at any step:

1. Changes that leave are saved on branches, and then recorded as removed. Every later rebuild omits them.
2. The server confirms that the new revisions are still wanted, and that nobody else has begun a rebuild.
3. The branch moves by compare-and-swap.
4. The landings are recorded. Until then, the commit trailers show them.
"""

from __future__ import annotations

import asyncio
import hashlib
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from math import inf
from typing import TYPE_CHECKING, NamedTuple, Protocol

from msgspec.structs import replace

from claudebench.client.records.change import ChangeOutcome, ChangeState, CodeChange
from claudebench.errors import Conflict, Stale
from claudebench.work.commit_message import CommitStyle, join_messages, read_summary
from claudebench.work.git.command import Git
from claudebench.work.leased_lock import hold_advisory_lock
from claudebench.work.merge_queue.changes import describe_change
from claudebench.work.merge_queue.checks import TreeChecker
from claudebench.work.merge_queue.commit_style import read_style
from claudebench.work.merge_queue.history import patch_digests, read_commits
from claudebench.work.merge_queue.local_notes import LocalNotes
from claudebench.work.merge_queue.plan import RebuildPlanner
from claudebench.work.merge_queue.records import ChangeRecords
from claudebench.work.merge_queue.refs import LandingRefs, queue_up
from claudebench.work.merge_queue.replay import Replayer, top_of
from claudebench.work.merge_queue.screening.screener import ChangeScreener
from claudebench.work.merge_queue.screening.series import SeriesScreening
from claudebench.work.merge_queue.view import ChangeRemoval, SeriesReader
from claudebench.work.model import DIFF_BYTES_MAX, LANDED, RoundState

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Collection, Sequence

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.records.change import ChangeRecord, CheckResult
    from claudebench.work.merge_queue.checks import CheckedCommit
    from claudebench.work.merge_queue.history import SeriesCommit
    from claudebench.work.merge_queue.plan import CheckedSeries
    from claudebench.work.merge_queue.records import RevisionClaim, ServerCall
    from claudebench.work.merge_queue.view import SeriesChange, SeriesView
    from claudebench.work.worktrees.worktrees import Worktree, Worktrees

OPTIONS = (
    "-c", "i18n.commitEncoding=UTF-8", "-c", "user.useConfigOnly=true", "-c", "core.quotePath=false",
    "-c", "lfs.allowIncompletePush=false",
)  # fmt: skip


class QueueReporter(Protocol):
    """The receiver of a merge queue's progress."""

    def set_check(self, description: str) -> None:
        """Show what is being checked, such as `t-2 and t-3`. The description is '' when the check has ended."""

    def announce(self, event: str, text: str) -> None:
        """Report an event, such as `evicted`, with a sentence for the user."""


class NewRevision(NamedTuple):
    """A revision that a rebuild adds to the series, the agent that wrote it, and the hooks that accepted it."""

    claim: RevisionClaim
    agent: str
    hooks: tuple[str, ...] = ()
    follow_up_message: str = ""


class RevisionsRefused(Exception):
    """Raised when new revisions are no longer wanted, for example because their tasks were cancelled."""

    def __init__(self, change_ids: list[str]) -> None:
        super().__init__(change_ids)
        self.change_ids = change_ids


class MergeQueue:
    """The series of one repository. `batches.py` adds changes to it, and `target.py` merges them.

    `call` replaces `client.call` for the records, for example to wait for an unavailable server.
    Methods that read or move a branch can raise `MergeQueuePaused`.
    A pull request has a subclass, in `pull_requests/branch_queue.py`.
    """

    holds_ci_files = False  # whether a change to CI files needs the user before it is pushed

    def __init__(
        self, worktrees: Worktrees, client: AsyncClient, reporter: QueueReporter, call: ServerCall | None = None
    ) -> None:
        self.checkout = worktrees.checkout
        self.project = worktrees.project
        self.client = client
        self.call: ServerCall = call or client.call
        self.git = Git(worktrees.checkout.top, OPTIONS)
        self.refs = self._create_refs(reporter)
        self.screener = ChangeScreener(worktrees.checkout, self.refs.target_ref)
        self.records = ChangeRecords(self.call, self.refs.series, self.refs.local_series, self.screener.mask)
        self._screening = SeriesScreening(self.git, self.screener, self.records, self.project.remote)
        self.replayer = Replayer(self.git)
        self.checks = TreeChecker(worktrees, self.replayer, self.refs.state_dir, reporter.set_check)
        self.planner = RebuildPlanner(self.replayer, self.checks, self._screening, self.refs.target_name)
        self._style: CommitStyle | None = None
        # The last state of each landed change's worktree, so that a rejection returns to the same conversation.
        self.conversations = LocalNotes(self.refs.state_dir / "conversations", RoundState)
        self.is_repairing_target = False  # the target fails the check, and the next change is meant to fix it
        self.on_pass: Callable[[CheckResult], None] = lambda _: None  # called before a series is published
        self.reporter = reporter
        self._reader = SeriesReader(self.git, self.refs, self.records)
        # Without this lock, a task that starts during a landing would find it unrecorded, and wait for a whole check.
        self._publishing = asyncio.Lock()

    def _create_refs(self, reporter: QueueReporter) -> LandingRefs:
        return LandingRefs(self.git, self.checkout.common_dir, self.project, reporter.announce)

    async def read(self, *, strict: bool = True, target: str = "") -> SeriesView:
        """Return the series without waiting for the turn. `SeriesReader.read` describes the arguments."""
        async with self._publishing:
            view = await self._reader.read(strict=strict, target=target)
        if not self.screener.is_loaded:  # only now has the target been fetched
            await self.screener.load_values()
        if self.project.remote:  # without a remote, this clone has run every check itself
            self.checks.published_digest = view.series.passed
        return view

    async def is_up_to_date(self, view: SeriesView) -> bool:
        """Return whether the landing branch needs neither a rebuild nor a check."""
        return not view.needs_rebuild and await self.checks.find_pass(view.tips.landed) is not None

    async def tip(self) -> str:
        """Return the commit from which new work starts. The series is rebuilt first if that is necessary."""
        view = await self.read()
        if not view.findings and await self.is_up_to_date(view):
            return view.tips.landed
        if self.is_repairing_target:  # this commit fails, so it is published only together with the fix
            plan = await self.planner.plan(view)
            return top_of(view.tips.target, await self.replayer.write(view.tips.target, plan.steps))
        view, series = await self._rebuild()
        return top_of(view.tips.target, series.commits)

    def has_unchecked_work(self, tip: str) -> bool:  # noqa: ARG002
        """Return whether a result of `tip` has work that may fail the setup, and that its task must repair."""
        return False

    def list_conflicts(self, tip: str) -> list[str]:  # noqa: ARG002
        """Return the conflicts in a result of `tip`. The landing branch has none, because it evicts such changes."""
        return []

    async def choose_hook_base(self, base: str) -> str:
        """Return the commit that the commit hooks see as HEAD, for work on top of `base`."""
        return base

    async def recheck_base(self, view: SeriesView, task_id: str) -> bool:
        """Return whether the series passes without a task's failed revision. If not, rebuild it, which may pause."""
        base = view.tips.landed or view.tips.target
        result = await self.checks.decide_again(base, f"the landed work without {task_id}")
        if result.has_failed:
            await self.rebuild_in_turn(view)
        return not result.has_failed

    async def read_removed(self, change: ChangeRecord) -> list[SeriesCommit]:
        """Return the commits of a change that has left the series."""
        await self.refs.fetch_saved(change.saved_branch)
        return await read_commits(self.git, change.commits)

    async def delete_restored(self, change: ChangeRecord, worktree: Worktree) -> None:
        """Delete the branch that kept a removed change, if the worktree that has just landed had its commits."""
        if worktree.has_restored(change.commits):
            await self.refs.delete_saved(change.saved_branch, change.commits[-1])

    async def verify(self, trial: CheckedCommit | None = None) -> CheckedSeries:
        """Make sure that work can land: commits can be signed, the branch can move, and the check passes now.

        `trial` is a check that has just run. It counts as the first try on its commit.
        """
        if trial:
            await self.checks.record(trial.commit, trial.result)
        await self.refs.require_not_checked_out()
        view = await self.read()
        await self.replayer.write_empty(view.tips.target)
        plan = await self.planner.plan(view)
        commits = await self.replayer.write(view.tips.target, plan.steps)
        top = top_of(view.tips.target, commits)
        is_tried = trial is not None and trial.commit == top
        if not is_tried and not await self.checks.has_recent_pass(top):
            await self.checks.decide_again(top, self.planner.describe(view, commits))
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

    async def rebuild(self) -> CheckedSeries:
        """Bring the landing branch up to date with the target and with the user's decisions."""
        _, series = await self._rebuild()
        return series

    async def _rebuild(self) -> tuple[SeriesView, CheckedSeries]:
        while True:
            with suppress(Stale):  # someone else has moved the branch, so start again from there
                async with self.take_turn() as view:
                    return view, await self.rebuild_in_turn(view)

    async def rebuild_in_turn(self, view: SeriesView) -> CheckedSeries:
        """Rebuild the series for a caller that has the turn. Raise `Stale` if someone else has moved it."""
        series = await self.planner.build_passing(view)
        await self.publish(view, series)
        return series

    @asynccontextmanager
    async def take_turn(self, *, wait: bool = True) -> AsyncIterator[SeriesView]:
        """Get exclusive use of the series, and yield a view whose findings are recorded.

        Raises:
            Conflict: another process has the turn, and `wait` is false.
        """
        async with AsyncExitStack() as locks:
            await locks.enter_async_context(queue_up(self.refs.turn_folder, wait=wait))
            await self.refs.require_idle_checkout(wait=wait)
            if self.project.remote:
                await locks.enter_async_context(
                    hold_advisory_lock(self.client, self.refs.turn_lock, inf if wait else 0)
                )
            # The locks avoid wasted checks. This fences a process that has lost them.
            await self.records.begin_rebuild()
            yield await self.record_findings()

    async def record_findings(self) -> SeriesView:
        """Record the landings and merges that the server has missed, and return the view. This needs the turn."""
        view = await self.read()
        if view.series.pending_drops:
            await self._finish_drops(view)
        if not view.findings:
            return view
        for finding in view.findings:
            if finding.state is ChangeState.LANDED:
                finding.details = await self.describe_for_record(view.changes[finding.id])
                finding.details.check = await self.checks.find_pass(view.tips.landed) or finding.details.check
        for change in view.unproven:
            if await self.refs.keep_locally(change.saved_branch, change.commits[-1].id):
                text = f"{change.name} was merged with other content. The original is saved on {change.saved_branch}."
                self.reporter.announce("kept", text)
        # An edited squash is only recognised as a whole, so record its merges and probable merges together.
        # If the host has deleted the branch, a second read would take the unrecorded ones for removed by hand.
        probable = [removal for removal in view.removals if removal.state is ChangeState.PROBABLY_MERGED]
        await self._remove(probable, view.findings)
        return await self.read()

    async def _finish_drops(self, view: SeriesView) -> None:
        """Save the changes dropped on the dashboard, and cancel their tasks unless the user had merged them."""
        pending = view.series.pending_drops
        merged = _list_merged(view)
        local_target = await self.refs.read_local_target()
        if local_target and await self.git.is_ahead(local_target, view.tips.target):  # it is not pushed yet
            merged |= _list_merged(await self.read(target=local_target))
        for removal in view.removals:
            change = removal.change
            if change.id in pending:
                await self.refs.keep_locally(change.saved_branch, change.commits[-1].id)
                self.reporter.announce("drop", f"{change.name} is dropped · its work is saved on {change.saved_branch}")
        for change_id in pending:
            await self.records.finish_drop(change_id, is_merged=change_id in merged)

    async def refresh_details(self, view: SeriesView, change_ids: Collection[str]) -> None:
        """Replace the stored diffs of changes with what git shows. This needs the turn."""
        for change in view.changes.values():
            if change.id in change_ids:
                await self.records.record([await self._describe_again(change)])

    async def publish(self, view: SeriesView, series: CheckedSeries, new: Sequence[NewRevision] = ()) -> None:
        """Move the landing branch to a series that has passed. `new` are its new revisions. This needs the turn.

        Raises:
            RevisionsRefused: the server no longer accepts some of the new revisions.
            PushRefused: the remote has declined the commits.
            Stale: someone else has moved the branch or begun a rebuild.
        """
        self.on_pass(series.check)
        new_by_id = {revision.claim["id"]: revision for revision in new}
        changes = view.group(series.commits).values()
        landings = await asyncio.gather(
            *(
                self._describe_new(change, series.check, new_by_id[change.id])
                for change in changes
                if change.id in new_by_id
            )
        )
        dropped_paths: set[str] = set()
        for removal in series.removals:
            if removal.state is ChangeState.DROPPED:
                dropped_paths |= await self._list_paths(removal.change)
        for change in changes:
            outcome = change.outcome(ChangeState.LANDED)
            is_outdated = change.record.commits != outcome.commits or change.record.series != self.records.series
            if is_outdated and change.id not in new_by_id:
                # The stored diff would still show dropped lines as its context.
                is_in_review = change.record.state is ChangeState.LANDED
                if is_in_review and dropped_paths and dropped_paths & await self._list_paths(change):
                    outcome = await self._describe_again(change)
                landings.append(outcome)
        if not view.is_linear:
            await self.refs.back_up(view.tips.landed, f"The merge commits of {LANDED} are left out")
        await self._remove(series.removals)

        top = top_of(view.tips.target, series.commits)
        async with self._publishing:
            if refused := await self.records.confirm([revision.claim for revision in new], base=view.tips.target):
                raise RevisionsRefused(refused)
            await self.refs.swap(view.tips.published, top)
            await self.records.record(landings, passed=await self.checks.digest(top))

    async def _list_paths(self, change: SeriesChange) -> set[str]:
        return {path for commit in change.commits for path in await self.git.changed_paths(commit.parent, commit.id)}

    async def _describe_new(self, change: SeriesChange, check: CheckResult, revision: NewRevision) -> ChangeOutcome:
        return await self.describe_landing(change, replace(check, hooks=list(revision.hooks)), revision.agent)

    async def _describe_again(self, change: SeriesChange) -> ChangeOutcome:
        """Return a landing with the diff that git shows now, and the stored check and agent."""
        stored = await self.records.read_details(change.id) or CodeChange()
        return await self.describe_landing(change, stored.check, stored.agent)

    async def describe_landing(self, change: SeriesChange, check: CheckResult, agent: str) -> ChangeOutcome:
        """Return the outcome that records a change as landed, with its diff from git."""
        outcome = change.outcome(ChangeState.LANDED)
        outcome.details = await self.describe_for_record(change)
        outcome.details.check = check
        outcome.details.agent = agent
        return outcome

    async def commit_style(self) -> CommitStyle:
        """Return how the project writes commit messages. It is read once."""
        if self._style is None:
            self._style = await read_style(self.git, self.refs.target_ref)
        return self._style

    async def describe(self, change: SeriesChange, diff_bytes_max: int = DIFF_BYTES_MAX) -> CodeChange:
        """Return a change's files, diff, summary and messages, as its commits have them."""
        ranges = [(commit.parent, commit.id) for commit in change.commits]
        details = await describe_change(self.git, self.project, ranges, diff_bytes_max)
        details.summary = read_summary(change.commits[-1].message, change.record.title or change.commits[0].subject)
        details.message = join_messages([commit.message for commit in change.commits])
        return details

    async def describe_for_record(self, change: SeriesChange) -> CodeChange:
        """Return `describe` with the digest of the patches, which also covers binary, masked and cut content."""
        details, patches = await asyncio.gather(self.describe(change), patch_digests(self.git, change.commits))
        details.patch_digest = hashlib.sha256(" ".join(patches.values()).encode()).hexdigest()
        return details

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
            self.reporter.announce(removal.state, _describe_removal(removal))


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
