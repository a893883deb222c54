"""A series is a branch with the unmerged changes of a target: the landing branch, or the branch of a pull request.

`BatchLander` adds changes to either kind. This module has what the two kinds share.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.client.generated.types import ChangeRevision
from claudebench.client.records.change import ChangeAuthor
from claudebench.errors import Conflict
from claudebench.work.leased_lock import hold_advisory_lock
from claudebench.work.merge_queue.checking.checks import SeriesChecks
from claudebench.work.merge_queue.commit_style import read_style
from claudebench.work.merge_queue.history import read_commits, read_merged_revisions
from claudebench.work.merge_queue.plan import RebuildPlanner
from claudebench.work.merge_queue.recorded_merges import MergeLoss, RecordedMerge, find_losses
from claudebench.work.merge_queue.records import ChangeRecords
from claudebench.work.merge_queue.refs import queue_up
from claudebench.work.merge_queue.screening.series import SeriesScreening
from claudebench.work.model import ReviewRemarks

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.records.change import ChangeOutcome, ChangeRecord, CheckResult
    from claudebench.work.commit_message import CommitStyle
    from claudebench.work.merge_queue.checking.checker import CheckRequest
    from claudebench.work.merge_queue.history import SeriesCommit
    from claudebench.work.merge_queue.plan import CheckedSeries
    from claudebench.work.merge_queue.refs import LandingRefs
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.merge_queue.view import SeriesChange, SeriesView, WorkBase
    from claudebench.work.model import Snapshot, TaskStage
    from claudebench.work.worktrees.worktrees import Worktree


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
    skipped_hooks: tuple[str, ...] = ()
    shown_conflicts: Collection[str] = ()
    is_repair: bool = False
    is_reworded: bool = False
    on_stage: Callable[[TaskStage], Awaitable[None]]

    @property
    def claim(self) -> ChangeRevision:
        """What the server must confirm before the branch moves."""
        return ChangeRevision(id=self.change_id, revision=self.revision, epoch=self.epoch)


class RevisionsRefused(Exception):
    """Raised when new revisions are no longer wanted, for example because their tasks were cancelled."""

    def __init__(self, change_ids: list[str]) -> None:
        super().__init__(change_ids)
        self.change_ids = change_ids


class Series(ABC):
    """The branch, the records and the checks of one series. Reading or moving a branch can raise `MergeQueuePaused`.

    Args:
        client: holds the lock of the series' turn.
        server: reads and writes the records. It may wait for an unavailable server, for example.
        holds_ci_files: whether a change to CI files needs the user before it is pushed.
    """

    def __init__(
        self,
        repository: Repository,
        refs: LandingRefs,
        client: AsyncClient,
        server: AsyncCommands,
        *,
        holds_ci_files: bool,
    ) -> None:
        self.name = refs.series
        self.refs = refs
        self.records = ChangeRecords(server, refs.series, refs.local_series, repository.screener.mask)
        self.checks = SeriesChecks(repository.checker)
        self.holds_ci_files = holds_ci_files
        self._repository = repository
        self._client = client
        self._screening = SeriesScreening(repository.git, repository.screener, self.records, repository.project.remote)
        self.planner = RebuildPlanner(repository, self.checks, self._screening)
        self._style: CommitStyle | None = None
        # Without this lock, a task that starts during a landing would find it unrecorded, and wait for a whole check.
        self._publishing = asyncio.Lock()

    @abstractmethod
    async def read(self, *, strict: bool = True) -> SeriesView:
        """Return the series without waiting for the turn. Without `strict`, a failed fetch is ignored."""

    @abstractmethod
    async def read_base(self) -> WorkBase:
        """Return the commit from which new work starts. This also records a landing whose worker was killed."""

    @abstractmethod
    async def find_hook_base(self, base: str) -> str:
        """Return the commit that the commit hooks see as HEAD, for work on top of `base`."""

    @abstractmethod
    async def is_up_to_date(self, view: SeriesView) -> bool:
        """Return whether the branch needs neither a rebuild nor a check."""

    @abstractmethod
    def choose_base(self, view: SeriesView, task_id: str) -> CheckRequest:
        """Return what must pass the check before a task's failed revision is blamed."""

    @abstractmethod
    async def handle_failed_base(self, view: SeriesView) -> None:
        """Act on a failure of what `choose_base` has returned. This needs the turn, and may pause."""

    @abstractmethod
    async def record_findings(self) -> SeriesView:
        """Record what git shows and the server has missed, and return the view. This needs the turn."""

    @abstractmethod
    async def publish(self, view: SeriesView, checked: CheckedSeries, new: Sequence[RevisionSubmission] = ()) -> None:
        """Move the branch to commits that have passed. `new` are their new revisions. This needs the turn.

        Raises:
            RevisionsRefused: the server no longer accepts some of the new revisions.
            PushRefused: the remote has declined the commits.
            Stale: someone else has moved the branch or begun a rebuild.
        """

    @asynccontextmanager
    async def take_turn(self, *, wait: bool = True) -> AsyncIterator[SeriesView]:
        """Get exclusive use of the series, and yield a view whose findings are recorded.

        Raises:
            Conflict: another process has the turn, and `wait` is false.
        """
        async with AsyncExitStack() as locks:
            await locks.enter_async_context(queue_up(self.refs.turn_folder, wait=wait))
            await self.refs.require_idle_checkout(wait=wait)
            if self._repository.project.remote:
                await locks.enter_async_context(
                    hold_advisory_lock(self._client, self.refs.turn_lock, inf if wait else 0)
                )
            # The locks avoid wasted checks. This fences a process that has lost them.
            await self.records.begin_rebuild()
            yield await self.record_findings()

    async def is_turn_taken(self) -> bool:
        """Return whether another process on this machine has the turn."""
        try:
            async with queue_up(self.refs.turn_folder, wait=False):
                return False
        except Conflict:
            return True

    async def rebuild_in_turn(self, view: SeriesView) -> CheckedSeries:
        """Rebuild the series for a caller that has the turn. Raise `Stale` if someone else has moved it."""
        checked = await self.planner.build_passing(view)
        await self.publish(view, checked)
        return checked

    async def find_missing(self, task_ids: Collection[str]) -> dict[str, str]:  # noqa: ARG002
        """Return the reason for each given task whose change is missing. In a pull request, a task waits instead."""
        return {}

    async def read_removed(self, change: ChangeRecord) -> list[SeriesCommit]:
        """Return the commits of a change that has left the landing branch."""
        if change.saved_branch:
            await self.refs.fetch_saved(change.saved_branch)
        undone = await self._list_undone(change) if change.merged_revision >= change.landed_revision else []
        return await read_commits(self._repository.git, undone or change.commits)

    async def _list_undone(self, change: ChangeRecord) -> list[str]:
        """Return a change's merged commits that nothing on the target replaces. They can be of several revisions."""
        git = self._repository.git
        target = await git.resolve(self.refs.target_ref)
        named_revision = (await read_merged_revisions(git, target)).get(change.id, 0)
        kept = (await self.refs.read_merged()).get(change.id, {})
        commits = [commit for revision, commit in kept.items() if revision > named_revision]
        losses = await find_losses(git, [RecordedMerge(commit, commit, [commit]) for commit in commits], target)
        return [commit for commit in commits if losses.get(commit) is MergeLoss.UNDONE]

    async def delete_restored(self, change: ChangeRecord, worktree: Worktree) -> None:
        """Delete the branch or refs that kept a change, if the worktree that has just landed had its commits."""
        if change.merged_revision >= change.landed_revision and worktree.files.record.restored:
            await self.refs.forget_merged(change.id)
        if change.saved_branch and worktree.has_restored(change.commits):
            await self.refs.delete_saved(change.saved_branch, change.commits[-1])

    async def commit_style(self) -> CommitStyle:
        """Return how the target's commit messages are written. It is read once."""
        if self._style is None:
            self._style = await read_style(self._repository.git, self.refs.target_ref)
        return self._style

    async def _describe_new(
        self, change: SeriesChange, check: CheckResult, revision: RevisionSubmission
    ) -> ChangeOutcome:
        check = replace(check, hooks=list(revision.hooks), skipped_hooks=list(revision.skipped_hooks))
        return await self._repository.describe_landing(change, check, revision.author, revision.remarks)
