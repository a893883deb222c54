"""The repository under review: its series, and which revisions the user has been shown."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.base.machine import project
from claudebench.client.records.change import CHANGE_ID_LENGTH, ChangeRecord, ChangeState, change_id_of
from claudebench.client.typed_calls import as_async
from claudebench.errors import Conflict, NotFound, SettingsError, Unauthorized
from claudebench.work.forge.issues.forge_tokens import withhold_tokens_from_review
from claudebench.work.git.command import GitError
from claudebench.work.merge_queue.local_notes import LocalNotes
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.merge_queue.repository import Repository, open_repository
from claudebench.work.merge_queue.target import TargetMerger
from claudebench.work.programs.sandbox.default import with_default
from claudebench.work.review.digest import digest_revision
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from claudebench.client.client import Client
    from claudebench.client.generated.types import Task
    from claudebench.work.merge_queue.landing import LandingSeries
    from claudebench.work.merge_queue.view import SeriesChange, SeriesView
    from claudebench.work.progress import Emit
    from claudebench.work.review.status import TaskState

PAGES_MAX = 20  # of a list; a page has at most 1 MiB


class ReviewedSeries(NamedTuple):
    """The series at one moment.

    Args:
        unmerged: its changes, except those that are merged here but not pushed.
        latest_target: the target's tip. With a remote, that is the local target if it has unpushed commits.
        saved_branches: the names of this clone's branches below `claudebench/`.
    """

    repository: Repository
    landing: LandingSeries
    view: SeriesView
    unmerged: dict[str, SeriesChange]
    latest_target: str
    saved_branches: frozenset[str]

    @property
    def changes(self) -> dict[str, SeriesChange]:
        """The changes that stay in the series and those that are about to leave it, by id."""
        leaving = {removal.change.id: removal.change for removal in self.view.removals}
        return leaving | self.view.changes

    @property
    def shown(self) -> LocalNotes[str]:
        """The digest of each change whose diff review has printed in this clone, by change id."""
        return LocalNotes(self.repository.state_dir / "shown", str)

    @property
    def merger(self) -> TargetMerger:
        """The object that merges its changes into the local target."""
        return TargetMerger(self.repository, self.landing)

    def is_unpushed(self, change_id: str) -> bool:
        """Return whether the local target has a change, and the remote's target does not."""
        return change_id in self.view.changes and change_id not in self.unmerged

    def correct(self, stored: dict[str, ChangeRecord]) -> dict[str, ChangeRecord]:
        """Return the server's records, updated with what git shows and nobody has been able to record yet."""
        records = dict(stored)
        removals = [removal for removal in self.view.removals if not removal.is_recorded]
        departures = [removal.change.outcome(removal.state, removal.reason) for removal in removals]
        for outcome in [*self.view.findings, *departures]:
            known = records.get(outcome.id) or self.view.records.get(outcome.id)
            record = msgspec.structs.replace(known) if known else ChangeRecord(id=outcome.id, title=outcome.title)
            record.landed_revision = max(record.landed_revision, outcome.revision)
            record.commits = outcome.commits or record.commits
            if record.accepts(outcome.revision):
                record.state = outcome.state
                record.reason = outcome.reason
            if outcome.state is ChangeState.MERGED:
                record.merged_revision = outcome.revision
            elif outcome.state is not ChangeState.LANDED:
                record.removed_revision = outcome.revision
            records[record.id] = record
        return records


class NamedChange(NamedTuple):
    """What an id on the command line stands for. It has a task, a record, or both."""

    id: str
    task: Task | None
    record: ChangeRecord | None

    @property
    def name(self) -> str:
        """The task's id, or the change's id if it has no task."""
        return self.task.id if self.task else self.id


async def open_saved_repository(directory: Path, client: Client, emit: Emit) -> Repository:
    """Return a repository with its saved settings. Raise `SettingsError` if `claudebench work` never ran there."""
    checkout = await open_checkout(directory)
    project.follow_move(checkout.main)
    settings = project.load(checkout.main)
    if not settings:
        raise SettingsError("no work has landed in this repository; to start agents, type: claudebench work")
    await withhold_tokens_from_review(as_async(client))
    worktrees = Worktrees(checkout, with_default(settings))
    await worktrees.follow_move(as_async(client))
    return open_repository(worktrees, emit)


async def read_reviewed_series(repository: Repository, landing: LandingSeries) -> ReviewedSeries:
    """Read the series, and record on the server what it has missed. This never waits for a check."""
    view = await landing.read(strict=False)
    if view.findings or not all(removal.is_recorded for removal in view.removals):
        # The remote may be down, or the caller may have no right to write.
        with suppress(MergeQueuePaused, Unauthorized, GitError, OSError):
            await landing.reconcile()
            view = await landing.read(strict=False)
    try:
        local_view = await TargetMerger(repository, landing).view_from_local_target(view)
    except Conflict:  # the targets have diverged, which only prevents a merge
        local_view = await landing.read(strict=False, target=await landing.refs.read_local_target())
    with suppress(GitError, OSError):  # this needs no turn, so a merge by hand is final even during a check
        await landing.keep_merged([*view.merged_commits, *local_view.merged_commits])
    unmerged = {change.id: change for change in local_view.changes.values() if change.id in view.changes}
    branches = await repository.git.run("for-each-ref", "--format=%(refname:lstrip=2)", "refs/heads/claudebench/")
    return ReviewedSeries(repository, landing, view, unmerged, local_view.tips.target, frozenset(branches.split()))


async def digest_from_git(repository: Repository, change: SeriesChange) -> str:
    """Return the digest that the server has for a change if its record is true to git."""
    details = repository.screener.mask(await repository.describe_for_record(change))
    return await asyncio.to_thread(digest_revision, change.revision, details)


def find_change(client: Client, series: ReviewedSeries | None, name: str) -> NamedChange:
    """Look up a task's id, or the start of a change id or commit id. The record includes the stored diff."""
    if name.startswith("t-"):
        task = find_task(client, name)
        if not task:
            raise NotFound(f"there is no task {name}; to list the changes, type: claudebench review")
        change_id = change_id_of(task.id, task.created_at)
    else:
        task = None
        change_id = _expand_id(client, series, name)
    records = {}
    with suppress(NotFound):
        records[change_id] = client.change.get(change_id, diff=True)
    if series:
        records = series.correct(records)
    record = records.get(change_id)
    if record and record.task_id and not task:
        task = find_task(client, record.task_id)
    if not task and not record:
        raise _unknown(name)
    return NamedChange(change_id, task, record)


def find_task(client: Client, task_id: str) -> Task | None:
    """Return a task, or None if it was deleted."""
    try:
        return client.task.get(task_id)
    except NotFound:
        return None


def list_tasks(client: Client, status: TaskState) -> Iterator[Task]:
    """Yield the tasks with a status, the latest first."""
    cursor = None
    for _ in range(PAGES_MAX):
        page = client.task.list(status=status, order_by="updatedAt", limit=500, cursor=cursor)
        yield from page.tasks
        cursor = page.next_cursor
        if not cursor:
            break


def list_open_records(client: Client) -> dict[str, ChangeRecord]:
    """Return the open changes of all series with their details, by id."""
    records: dict[str, ChangeRecord] = {}
    cursor = None
    for _ in range(PAGES_MAX):
        page = client.change.list(details=True, cursor=cursor)
        records |= {record.id: record for record in page.changes}
        cursor = page.next_cursor
        if not cursor:
            break
    return records


def _expand_id(client: Client, series: ReviewedSeries | None, prefix: str) -> str:
    """Return the id of the change whose own id, or one of whose commits, starts with a prefix."""
    commits = {record.id: record.commits for record in list_open_records(client).values()}
    if series:
        commits |= {change.id: [commit.id for commit in change.commits] for change in series.changes.values()}
    matches = []
    for change_id, commit_ids in commits.items():
        if any(candidate.startswith(prefix) for candidate in [change_id, *commit_ids]):
            matches.append(change_id)
    if len(matches) > 1:
        raise Conflict(f"{prefix} matches several changes; type more of the id")
    if matches:
        return matches[0]
    if len(prefix) == CHANGE_ID_LENGTH:  # it may be a merged or dropped change
        return prefix
    raise _unknown(prefix)


def _unknown(name: str) -> NotFound:
    return NotFound(f"no change has the id or commit {name}; to list the changes, type: claudebench review")
