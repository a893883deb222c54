"""Reads the entries of the page Review: tasks with their changes."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from claudebench.client.records.change import ChangeRecord
from claudebench.core.domains.tasks import tasks as task_commands
from claudebench.core.domains.tasks.model import TaskGetRequest
from claudebench.errors import NotFound
from claudebench.server.dashboard.pages.task import as_client_task
from claudebench.server.dashboard.pages.tasks import NEWEST, ROWS_MAX, count_tasks, read_group
from claudebench.work.domains.changes import changes as change_commands
from claudebench.work.domains.changes.model import ChangeGetRequest, ChangeListRequest
from claudebench.work.review.items import TASK_STATUSES, add_forge_records, read_item
from claudebench.work.review.status import ChangeStatus

if TYPE_CHECKING:
    from claudebench.client.records.change import CodeChange
    from claudebench.core.domains.tasks.model import Task
    from claudebench.server.dashboard.page import PageRequest
    from claudebench.work.review.items import ReviewItem

CHANGE_PAGES_MAX = 5  # of each workspace; a page has up to 1 MiB


@dataclass(frozen=True, slots=True)
class ReviewEntry:
    """A task with its change. A task without a change has an empty record."""

    workspace: str
    task: Task | None
    record: ChangeRecord
    item: ReviewItem
    url: str

    @property
    def key(self) -> str:
        """A name that is unique in all workspaces. The browser stores drafts under it."""
        return f"{self.workspace}-{self.record.id or self.item.id}"

    @property
    def position(self) -> tuple[str, float]:
        """The sort key under a heading: the workspace, then the task number."""
        _, number = self.item.order
        return self.workspace, number

    @property
    def is_approved(self) -> bool:
        """Whether the change waits for a merge, and the user has approved it."""
        return self.item.is_mergeable and bool(self.record.approved_by)

    @property
    def is_undecided(self) -> bool:
        """Whether the change waits for the user's approval."""
        return self.item.is_mergeable and not self.record.approved_by

    @property
    def revision(self) -> int:
        """The landed revision to show, or 0 if the user must look at work that has not landed."""
        change = self.item.change
        has_failed_check = self.item.status is ChangeStatus.FAILED and change and change.check.has_failed
        is_stuck = has_failed_check or self.item.status is ChangeStatus.STOPPED or self.item.has_unfinished_work
        return 0 if is_stuck and not self.item.is_mergeable else self.record.landed_revision


async def list_entries(page: PageRequest) -> tuple[list[ReviewEntry], bool]:
    """Return the open changes and the latest tasks of each status in display order, and whether there are more."""
    workspaces = await page.workspaces()
    counts = await count_tasks(page, workspaces)
    groups = [await read_group(page, counts, status, NEWEST, ROWS_MAX) for status in TASK_STATUSES]
    tasks = {(row.workspace, row.task.id): row.task for group in groups for row in group.rows}
    is_cut = any(len(group.rows) < group.count for group in groups)
    entries = []
    for workspace in workspaces:
        records, has_more = await _list_records(page, workspace)
        is_cut |= has_more
        for record in records:
            task = tasks.pop((workspace, record.task_id), None)
            if not task and record.landed_revision:
                task = await _find_task(page, workspace, record.task_id)
            entries.append(make_entry(page, workspace, task, record))
    entries += [make_entry(page, workspace, task, None) for (workspace, _), task in tasks.items()]
    entries = [entry for entry in entries if entry.item.is_listed]
    for workspace in workspaces:
        items = [entry.item for entry in entries if entry.workspace == workspace]
        await add_forge_records(page.reader(workspace), items)
    return sorted(entries, key=_display_order), is_cut


async def read_entry(page: PageRequest, workspace: str, name: str) -> ReviewEntry:
    """Return a task or change in any state, with its description and comments.

    Raises:
        NotFound: there is neither.
    """
    try:
        record = await page.read(change_commands.get, ChangeGetRequest(id=name), workspace)
    except NotFound:
        if not name.startswith("t-"):
            raise
        return make_entry(page, workspace, await page.read(task_commands.get, TaskGetRequest(id=name), workspace), None)
    return make_entry(page, workspace, await _find_task(page, workspace, record.task_id), record)


async def read_revision(
    page: PageRequest, entry: ReviewEntry, revision: int, digest: str, *, diff: bool
) -> CodeChange | None:
    """Return the details of a landed revision, or with 0 of the latest work.

    Returns None if they are no longer kept, or if `digest` is given and a rebuild has since changed the patch.
    """
    if not entry.record.id:
        return entry.item.change
    if not entry.record.digest and revision == entry.revision:
        revision = 0  # without a digest, the details may not be stored under the revision
    try:
        record = await page.read(
            change_commands.get, ChangeGetRequest(id=entry.record.id, revision=revision, diff=diff), entry.workspace
        )
    except NotFound:
        return None
    is_replaced = revision and digest and record.digest != digest
    return None if is_replaced else record.details


def make_entry(page: PageRequest, workspace: str, task: Task | None, record: ChangeRecord | None) -> ReviewEntry:
    """Return the entry for a task, a change, or both."""
    item = read_item(as_client_task(task) if task else None, record)
    url = review_url(page, workspace, id=item.id)
    return ReviewEntry(workspace, task, record or ChangeRecord(id=""), item, url)


def review_url(page: PageRequest, workspace: str, path: str = "/review", **params: object) -> str:
    """Return the URL of something in one workspace, on a page that covers the same workspaces as this one."""
    return page.url(path, **params, workspace="" if page.workspace else workspace)


def requested_workspace(page: PageRequest) -> str:
    """Return the workspace that `review_url` has put into the URL, or else the reader's default."""
    return page.workspace or page.app.resolve_workspace(page.query.get("workspace", ""), page.identity)


def requested_revision(page: PageRequest, parameter: str) -> int:
    """Return a revision number from the query string, or 0."""
    try:
        return max(0, int(page.query.get(parameter, "")))
    except ValueError:
        return 0


def _display_order(entry: ReviewEntry) -> tuple[bool, int, tuple[str, float]]:
    heading_index, _ = entry.item.order
    # A change that the user has just sent back stays in sight.
    is_on_top = entry.item.heading in {ChangeStatus.LANDED, ChangeStatus.PULL_REQUEST, ChangeStatus.SENT_BACK}
    return not is_on_top, heading_index, entry.position


async def _list_records(page: PageRequest, workspace: str) -> tuple[list[ChangeRecord], bool]:
    records = []
    cursor = None
    for _ in range(CHANGE_PAGES_MAX):
        reply = await page.read(change_commands.list_, ChangeListRequest(details=True, cursor=cursor), workspace)
        records += reply.changes
        cursor = reply.next_cursor or None
        if not cursor:
            break
    return records, bool(cursor)


async def _find_task(page: PageRequest, workspace: str, task_id: str) -> Task | None:
    task: Task | None = None
    if task_id:
        with suppress(NotFound):
            task = await page.read(task_commands.get, TaskGetRequest(id=task_id), workspace)
    return task
