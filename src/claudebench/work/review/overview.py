"""Collects what `claudebench review` shows.

Git decides what the series contains, and has the diffs. The server adds decisions, questions and the check output.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import msgspec
from msgspec import UNSET, UnsetType

from claudebench.client.records.change import ChangeRecord, change_id_of
from claudebench.client.typed_calls import as_async, prepare
from claudebench.client.worker.job import to_utf8
from claudebench.errors import NotFound
from claudebench.work.background_runs import recall_work_command
from claudebench.work.forge.links import find_unattended
from claudebench.work.git.command import GitError
from claudebench.work.merge_queue.builds_on import BuildGraph
from claudebench.work.merge_queue.history import read_commits
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.merge_queue.refs import LOCAL_LANDED_REF
from claudebench.work.merge_queue.target import digest_changes
from claudebench.work.merge_queue.view import SeriesChange
from claudebench.work.model import DIFF_BYTES_MAX, ReviewRemarks, list_names, read_metadata
from claudebench.work.programs.budgets import TASKS_MAX
from claudebench.work.review.diff.interdiff import interdiff
from claudebench.work.review.items import TASK_STATUSES, CloneFacts, ReviewItem, add_forge_records, read_item
from claudebench.work.review.lost_merges import find_lost
from claudebench.work.review.repository import (
    NamedChange,
    find_change,
    find_task,
    list_open_records,
    list_tasks,
)
from claudebench.work.review.status import ChangeStatus

if TYPE_CHECKING:
    from claudebench.client.client import Client
    from claudebench.client.records.change import CodeChange
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.review.diff.model import PatchFile
    from claudebench.work.review.repository import ReviewedSeries

FULL_DIFF_BYTES_MAX = 50_000_000


class ReviewOverview(msgspec.Struct):
    """The tasks and changes under review, and the state of the merge queue.

    Args:
        check: whether the check is known to pass on the landing branch.
        outdated_by: what has happened since a check that is `outdated`, such as `main has moved`.
        pauses: the reasons for which workers are paused.
        unattended: a sentence if no worker looks after the pull requests.
        usage: the total usage of `tasks`, as `usage.list` returns it.
    """

    check: Literal["passed", "outdated", "unchecked"] = "unchecked"
    outdated_by: str | UnsetType = UNSET
    pauses: list[str] = []
    unattended: str | UnsetType = UNSET
    usage: dict[str, Any] | UnsetType = UNSET
    tasks: list[ReviewItem] = []


class RevisionDiff(NamedTuple):
    """What has changed since an earlier revision."""

    old_revision: int
    files: list[PatchFile]


async def read_all(client: Client, series: ReviewedSeries | None, *, with_diffs: bool) -> ReviewOverview:
    """Return all that is under review. With `with_diffs`, the changes that can be merged have their whole diffs."""
    items = []
    for change in _list_changes(client, series):
        item = _read_local_item(series, change)
        if not item.is_listed:
            continue
        if item.awaits_revision:  # a list omits the user's reason
            item = _read_local_item(series, find_change(client, series, change.name))
        needs_diff = with_diffs and item.awaits_merge
        if series and change.id in series.unmerged and not item.has_unfinished_work:
            in_git = series.unmerged[change.id]
            await _load_commits(series.repository, item, in_git, FULL_DIFF_BYTES_MAX if needs_diff else DIFF_BYTES_MAX)
        elif needs_diff:
            item = _read_local_item(series, find_change(client, series, change.name))
        if item.change and not needs_diff:
            item.change.diff = ""
            item.change.is_diff_cut = False
        items.append(item)
    return await _build_overview(client, series, sorted(items, key=lambda item: item.order))


async def read_one(client: Client, series: ReviewedSeries | None, name: str) -> ReviewOverview:
    """Return one task or change with its diff, whether or not it is under review."""
    change = find_change(client, series, name)
    item = _read_local_item(series, change)
    if item.is_for_pull_request:  # its commits are not on the landing branch
        overview = await _build_overview(client, series, [item])
        if series and item.pull_request and item.status is ChangeStatus.STOPPED:
            await _load_stopped_work(series.repository, item, item.pull_request.target)
        return overview
    in_git = await _find_commits(series, change.record) if series and change.record else None
    if series and in_git and not item.has_unfinished_work:
        await _load_commits(series.repository, item, in_git, FULL_DIFF_BYTES_MAX)
    elif series and item.branch:
        await _load_worktree_branch(series.repository, item)
    if series:
        await _note_relations(series, item)
    return await _build_overview(client, series, [item])


async def _note_relations(series: ReviewedSeries, item: ReviewItem) -> None:
    """Add notes on the unmerged changes that an item builds on, and on a merge that the target has lost."""
    graph = BuildGraph(change.record for change in series.unmerged.values())
    if bases := graph.list_bases([item.id]):
        item.notes.append(f"it builds on {list_names(bases)}")
    kept = await series.landing.refs.read_merged()
    if item.change_id in kept and await find_lost(series, {item.change_id: kept[item.change_id]}, replaced_in={}):
        advice = f"; to restore it, type: claudebench task retry {item.id}" if item.task_status else ""
        item.notes.append(f"your {series.repository.project.target} no longer has the commit that you merged{advice}")


def list_items(client: Client, series: ReviewedSeries) -> list[ReviewItem]:
    """Return all that is under review, without reading any commits."""
    items = [_read_local_item(series, change) for change in _list_changes(client, series)]
    return sorted((item for item in items if item.is_listed), key=lambda item: item.order)


def compare_with_rejected(client: Client, item: ReviewItem) -> RevisionDiff | None:
    """Return what has changed since the last rejected revision, or None if there is none to compare with."""
    if not 0 < item.rejected_revision < item.revision:
        return None
    try:
        record = client.change.get(item.change_id, diff=True, revision=item.rejected_revision)
    except NotFound:
        return None
    if record.merged_revision >= item.rejected_revision:  # the whole diff is only the correction
        return None
    rejected = read_item(None, record)
    return RevisionDiff(item.rejected_revision, interdiff(rejected.parse_diff(), item.parse_diff()))


async def mark_shown(series: ReviewedSeries, items: list[ReviewItem]) -> None:
    """Remember that the items' diffs have been printed, so that a merge of these revisions needs no confirmation."""
    if os.environ.get("CLAUDEBENCH_TASK"):  # the reader is a worker's agent
        return
    complete = {item.change_id for item in items if item.change and not item.change.is_diff_cut}
    changes = [change for change in series.unmerged.values() if change.id in complete]
    digests = await digest_changes(series.repository.git, changes)
    with suppress(OSError):  # the repository may be read-only
        for change_id, digest in digests.items():
            series.shown.put(change_id, digest)


def _list_changes(client: Client, series: ReviewedSeries | None) -> list[NamedChange]:
    """Return the latest tasks and all open changes."""
    records = list_open_records(client)
    if series:
        records = series.correct(records)
    changes = {}
    for status in TASK_STATUSES:
        for task in list_tasks(client, status):
            change_id = change_id_of(task.id, task.created_at)
            changes[change_id] = NamedChange(change_id, task, records.get(change_id))
    for record in records.values():
        if record.id not in changes and record.landed_revision:
            unlisted_task = find_task(client, record.task_id) if record.task_id else None
            changes[record.id] = NamedChange(record.id, unlisted_task, record)
    return list(changes.values())


def _read_local_item(series: ReviewedSeries | None, change: NamedChange) -> ReviewItem:
    """Return a change's item, with what only this machine knows."""
    worktree = read_metadata(change.task).worktree if change.task else None
    has_worktree = os.path.isdir(worktree.path) if worktree else False  # noqa: PTH112 - `Path` raises for a long name
    if not series or not change.record:
        return read_item(change.task, change.record, CloneFacts(has_worktree=has_worktree))
    in_git = series.changes.get(change.id)
    is_unpushed = series.is_unpushed(change.id) if in_git and not series.merger.is_merged_elsewhere(in_git) else None
    clone = CloneFacts(
        is_unpushed=is_unpushed,
        is_elsewhere=_is_elsewhere(series, change.record),
        has_worktree=has_worktree,
        has_saved_branch=change.record.saved_branch in series.saved_branches,
    )
    item = read_item(change.task, change.record, clone)
    if clone.is_unpushed and item.status is not ChangeStatus.UNPUSHED:
        item.notes.append(f"your {series.repository.project.target} has it anyway, but that is not pushed")
    return item


def _is_elsewhere(series: ReviewedSeries, record: ChangeRecord) -> bool:
    if record.id in series.changes:
        return False
    return record.series != series.landing.name or any(other.id == record.id for other in series.view.elsewhere)


async def _find_commits(series: ReviewedSeries, record: ChangeRecord) -> SeriesChange | None:
    """Return a change as the series has it, or had it last. Return None if this clone lacks its commits."""
    if change := series.unmerged.get(record.id) or series.changes.get(record.id):
        return change
    commits = await read_commits(series.repository.git, record.commits)
    return SeriesChange(record, commits) if commits and len(commits) == len(record.commits) else None


async def _load_commits(repository: Repository, item: ReviewItem, change: SeriesChange, diff_bytes_max: int) -> None:
    _replace_content(item, await repository.describe(change, diff_bytes_max))
    item.subject = to_utf8(change.commits[0].subject)
    item.commit = change.commits[-1].id
    item.revision = change.revision
    if not item.task_status:
        author = change.commits[0].author
        signature = to_utf8(f"{author['GIT_AUTHOR_NAME']} <{author['GIT_AUTHOR_EMAIL']}>")
        item.notes.append(f"commit {item.commit[:8]} by {signature}")


async def _load_worktree_branch(repository: Repository, item: ReviewItem) -> None:
    """Load the work that has not landed from its branch, if this clone has it."""
    with suppress(GitError, ValueError):  # ValueError: a branch name with a null byte
        commit = await repository.git.resolve(f"refs/heads/{item.branch}")
        # The landing branch may have been rebuilt since the work began.
        base = await repository.git.run("merge-base", "--fork-point", LOCAL_LANDED_REF, commit)
        _replace_content(item, await repository.describe_ranges([(base, commit)], FULL_DIFF_BYTES_MAX))


async def _load_stopped_work(repository: Repository, item: ReviewItem, target: str) -> None:
    """Load what a pull request would have once the user allows it. The stored diff is masked, or withheld."""
    from claudebench.work.forge.pulls.branches import find_remote  # noqa: PLC0415 - only with a forge

    with suppress(GitError, ValueError):  # another clone has the work, or its branch name has a null byte
        remote = await find_remote(repository.git, repository.project)
        commit = await repository.git.resolve(f"refs/heads/{item.branch}")
        base = await repository.git.run("merge-base", f"refs/remotes/{remote}/{target}", commit)
        _replace_content(item, await repository.describe_ranges([(base, commit)], FULL_DIFF_BYTES_MAX))


def _replace_content(item: ReviewItem, in_git: CodeChange) -> None:
    """Give an item the files and the diff from git. What git does not have is kept."""
    if stored := item.change:
        in_git.check = stored.check
        in_git.summary = in_git.summary or stored.summary  # the stored one is masked
        in_git.set_author(stored.author)
        ReviewRemarks.of(stored).add_to(in_git)
    item.change = in_git


async def _find_news_since_check(series: ReviewedSeries) -> str:
    """Return why a merge would give other files than the landing branch has, or ''."""
    if await series.repository.git.is_ahead(series.latest_target, series.view.tips.landed):
        return f"{series.repository.project.target} has moved"
    return "a change was removed" if series.view.removals else ""


async def _build_overview(client: Client, series: ReviewedSeries | None, items: list[ReviewItem]) -> ReviewOverview:
    pauses = [pause.reason for pause in client.problem.list().pauses]
    overview = ReviewOverview(pauses=pauses, tasks=items)
    server = as_async(client)
    await add_forge_records(server, items)
    # A dropped change is not listed, but its pull request stays open until a worker closes it.
    pull_requests = await PullRequestRecords(server).list_active(writable=True)
    if unattended := await find_unattended(server, pull_requests):
        overview.unattended = unattended._replace(command=recall_work_command(unattended.command)).describe()
    if series and series.view.tips.landed:
        check = await series.landing.checks.find_pass(series.view.tips.landed)
        if check and check.state == "passed":
            overview.outdated_by = await _find_news_since_check(series) or UNSET
            overview.check = "outdated" if overview.outdated_by else "passed"
    if task_ids := [item.id for item in items if item.task_status]:
        # `--json` prints the rows as the server has sent them.
        call = prepare(lambda server: server.usage.list(by=["task"], tasks=task_ids[:TASKS_MAX]))
        usage = client.call(call.method, **call.params)
        rows = {row.group["task"]: sent for row, sent in zip(call.read(usage).rows, usage["rows"], strict=True)}
        overview.usage = usage["total"]
        for item in items:
            item.usage = rows.get(item.id, {})
    return overview
