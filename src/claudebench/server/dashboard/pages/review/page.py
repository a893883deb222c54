"""The list of the page Review, and beside it a change, a merge's result or a summary."""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from claudebench.agents.domains.usage import usage as usage_commands
from claudebench.agents.domains.usage.model import ListUsage
from claudebench.base.agent_choice import AGENT_ALIASES, split_agent
from claudebench.client.records import old_sentences
from claudebench.client.records.change import (
    LINE_COMMENT_CODE_MAX,
    LINE_COMMENT_TEXT_MAX,
    SeriesRecord,
    saved_branch_name,
)
from claudebench.core.domains.tasks.model import TaskIdRequest
from claudebench.errors import Conflict, NotFound
from claudebench.server.dashboard.page import PageContent
from claudebench.server.dashboard.pages.review.diff_view import read_diff
from claudebench.server.dashboard.pages.review.entries import (
    list_entries,
    make_entry,
    read_entry,
    read_revision,
    requested_revision,
    requested_workspace,
    review_url,
)
from claudebench.server.dashboard.pages.task import as_client_task
from claudebench.work.domains.backlog import explanation as explanation_commands
from claudebench.work.domains.backlog import issues as issue_commands
from claudebench.work.domains.changes import changes as change_commands
from claudebench.work.domains.changes import previews as preview_commands
from claudebench.work.domains.changes.model import ChangeListRequest
from claudebench.work.forge.links import find_unattended
from claudebench.work.merge_queue.builds_on import BuildGraph, Dependants
from claudebench.work.review.items import NO_WORKER_REASONS, add_forge_records, count_by_heading
from claudebench.work.review.status import ChangeStatus

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.agents.domains.usage.model import UsageRow
    from claudebench.client.records.issue import UnapprovedText
    from claudebench.client.records.preview import PreviewStatus
    from claudebench.server.dashboard.page import PageRequest
    from claudebench.server.dashboard.pages.review.entries import ReviewEntry
    from claudebench.work.domains.backlog.explanation import TaskExplanation
    from claudebench.work.forge.links import UnattendedPulls

ENTRIES_SHOWN = 200  # under each heading, because an open page is requested again after every event


@dataclass(frozen=True, slots=True)
class ApprovedChanges:
    """The approved changes of one series, which one button merges. `url` shows the progress and the result.

    `unapproved_bases` are the changes that they build on, and that must be approved before they can be merged.
    """

    workspace: str
    series: SeriesRecord
    entries: list[ReviewEntry]
    url: str
    unapproved_bases: Sequence[str] = ()

    @property
    def params(self) -> dict[str, object]:
        """The parameters of `change.request_merge`."""
        return {"changes": [{"id": entry.record.id, "digest": entry.record.digest} for entry in self.entries]}


@dataclass(frozen=True, slots=True, kw_only=True)
class OpenChange:
    """The entry that the user is reading.

    Args:
        revision: the revision with which the page was opened. Decisions are sent with its `digest`.
        why: why no agent has begun the task, if it is pending.
        bases: the other landed changes without which it cannot be merged.
        dependants: the work that builds on it.
        rejection: the overall comment of the last rejection.
        issue_text: the outsider's text that waits for approval, if the user may approve it.
        preview: the viewer's latest preview of it.
        next_url: the next undecided change, or else the summary.
    """

    entry: ReviewEntry
    revision: int
    digest: str
    series: SeriesRecord
    usage: UsageRow | None
    why: TaskExplanation | None
    bases: list[str]
    dependants: Dependants
    rejection: str
    issue_text: UnapprovedText | None
    preview: PreviewStatus | None
    next_url: str
    refresh_url: str
    diff_url: str

    @property
    def is_outdated(self) -> bool:
        """Whether the change has other content than when the page was opened."""
        return self.revision != self.entry.revision or self.entry.record.digest not in {self.digest, ""}

    @property
    def drop_branch(self) -> str:
        """The branch that keeps the change after a drop; '' if it has not landed."""
        record = self.entry.record
        return saved_branch_name(record.task_id, record.id, record.landed_revision) if record.landed_revision else ""

    @property
    def is_revision_expected(self) -> bool:
        """Whether `review --web` is probably about to start the agent of a rejected change, as no worker will."""
        change = self.entry.item.change
        if not change or not self.why or not self.entry.record.awaits_revision:
            return False
        has_agent = not change.is_from_user and split_agent(change.agent).agent in AGENT_ALIASES
        return has_agent and self.series.has_executor and self.why.reason in NO_WORKER_REASONS


async def read_review(page: PageRequest) -> PageContent:
    """Return `/review?id=`, `/review?merge=` or `/review?summary=1`. By default, the first undecided change is open."""
    if page.path == "/review/diff":
        return await read_diff(page)
    counted, is_cut = await list_entries(page)
    entries = [entry for entry in counted if entry.item.heading is not ChangeStatus.NOT_FINISHED]  # only counted
    chosen = await _choose_entry(page, entries)
    values = {
        "titles": count_by_heading(entry.item for entry in counted),
        "entries": entries,
        "entries_shown": ENTRIES_SHOWN,
        "is_cut": is_cut,
        "approvals": await _group_approved(page, entries),
        "opened": await _open_change(page, chosen, counted) if chosen else None,
        "merging": await _read_merge(page),
        "unattended": await _list_unattended(page, counted),
        "code_max": LINE_COMMENT_CODE_MAX,
        "text_max": LINE_COMMENT_TEXT_MAX,
    }
    return PageContent("review/page.html", "Review", values)


async def _choose_entry(page: PageRequest, entries: list[ReviewEntry]) -> ReviewEntry | None:
    if name := page.query.get("id"):
        listed_in = [entry.workspace for entry in entries if name in {entry.item.id, entry.record.id}]
        workspace = listed_in[0] if listed_in and "workspace" not in page.query else requested_workspace(page)
        return await read_entry(page, workspace, name)
    first = next((entry for entry in entries if entry.is_undecided), None)
    if not first or "merge" in page.query or "summary" in page.query:
        return None
    return await read_entry(page, first.workspace, first.item.id)


async def _open_change(page: PageRequest, entry: ReviewEntry, entries: list[ReviewEntry]) -> OpenChange:
    is_update = "revision" in page.query
    revision = requested_revision(page, "revision") if is_update else entry.revision
    digest = page.query.get("digest", "") if is_update else entry.record.digest
    if revision != entry.record.revision:
        entry.item.change = await read_revision(page, entry, revision, digest, diff=False) or entry.item.change
    await add_forge_records(page.reader(entry.workspace), [entry.item])
    shown = {"id": entry.item.id, "revision": revision, "digest": digest}
    is_pending = entry.item.task_status == "pending"
    # A narrow window shows the list until the user has chosen a change, also after an update.
    shows_list = "list" in page.query or "id" not in page.query
    graph = _read_graph(entry.workspace, entries)
    return OpenChange(
        entry=entry,
        revision=revision,
        digest=digest,
        series=await _read_series(page, entry.workspace, entry.record.series),
        usage=await _read_usage(page, entry),
        why=await page.read(explanation_commands.why, TaskIdRequest(id=entry.item.id), entry.workspace)
        if is_pending
        else None,
        bases=graph.list_bases([entry.item.id]),
        dependants=graph.list_dependants(entry.item.id),
        rejection=_find_rejection(entry),
        issue_text=await _read_issue_text(page, entry),
        preview=await _read_preview(page, entry),
        next_url=_find_next_url(page, entry, entries),
        refresh_url=review_url(page, entry.workspace, "/review", **shown, list=1 if shows_list else ""),
        diff_url=review_url(page, entry.workspace, "/review/diff", **shown),
    )


async def _read_issue_text(page: PageRequest, entry: ReviewEntry) -> UnapprovedText | None:
    text: UnapprovedText | None = None
    issue = entry.item.issue
    if issue and issue.has_unapproved_text and page.may("issue.approve", issue.member):
        with suppress(Conflict, NotFound):  # it has just been approved
            text = await page.read(issue_commands.get_text, TaskIdRequest(id=issue.task_id), entry.workspace)
    return text


async def _read_preview(page: PageRequest, entry: ReviewEntry) -> PreviewStatus | None:
    preview: PreviewStatus | None = None
    if entry.record.landed_revision and page.may("change.request_preview"):
        request = preview_commands.ChangeGetPreviewRequest(id=entry.record.id)
        with suppress(NotFound):
            preview = await page.read(preview_commands.get_preview, request, entry.workspace)
    return preview


async def _list_unattended(page: PageRequest, entries: list[ReviewEntry]) -> dict[str, UnattendedPulls]:
    """Return the pull requests that have no worker, by workspace."""
    by_workspace = defaultdict(list)
    for entry in entries:
        if entry.item.pull_request:
            by_workspace[entry.workspace].append(entry.item.pull_request)
    unattended = {}
    for workspace, records in by_workspace.items():
        if pulls := await find_unattended(page.reader(workspace), records):
            unattended[workspace] = pulls
    return unattended


def _find_next_url(page: PageRequest, current: ReviewEntry, entries: list[ReviewEntry]) -> str:
    undecided = [entry for entry in entries if entry.is_undecided and entry.key != current.key]
    if not undecided:
        return page.url("/review", summary=1)
    return next((entry.url for entry in undecided if entry.position > current.position), undecided[0].url)


def _read_graph(workspace: str, entries: list[ReviewEntry]) -> BuildGraph:
    entries = [entry for entry in entries if entry.workspace == workspace]
    tasks = [as_client_task(entry.task) for entry in entries if entry.task]
    return BuildGraph([entry.record for entry in entries], tasks)


def _find_rejection(entry: ReviewEntry) -> str:
    if not entry.task or not entry.record.rejected_revision:
        return ""
    if entry.record.review_text is not None:
        return entry.record.review_text
    prefix = f"{old_sentences.REJECTION_START}: "
    for comment in reversed(entry.task.comments or []):
        if comment.cause and comment.text.startswith(prefix):
            reason = comment.text.removeprefix(prefix)
            return "" if reason == old_sentences.ONLY_LINE_COMMENTS else reason
    return ""


async def _read_usage(page: PageRequest, entry: ReviewEntry) -> UsageRow | None:
    if not entry.task:
        return None
    rows = (
        await page.read(usage_commands.list_usage, ListUsage(by=["task"], tasks=[entry.task.id]), entry.workspace)
    ).rows
    return rows[0] if rows else None


async def _read_series(page: PageRequest, workspace: str, name: str) -> SeriesRecord:
    if not name:
        return SeriesRecord(name="")
    return (
        await page.read(change_commands.list_, ChangeListRequest(series=name, ids=[]), workspace)
    ).series or SeriesRecord(name=name)


async def _group_approved(page: PageRequest, entries: list[ReviewEntry]) -> list[ApprovedChanges]:
    by_series = defaultdict(list)
    for entry in entries:
        if entry.is_approved:
            by_series[entry.workspace, entry.record.series].append(entry)
    groups = []
    for (workspace, name), approved in by_series.items():
        url = review_url(page, workspace, merge=" ".join(entry.item.id for entry in approved))
        bases = _read_graph(workspace, entries).list_bases(entry.item.id for entry in approved)
        groups.append(ApprovedChanges(workspace, await _read_series(page, workspace, name), approved, url, bases))
    return groups


async def _read_merge(page: PageRequest) -> ApprovedChanges | None:
    """Return the changes of the merge in the URL as they are now. Merged ones are no longer in the list."""
    ids = page.query.get("merge", "").split()
    if not ids:
        return None
    workspace = requested_workspace(page)
    records = (await page.read(change_commands.list_, ChangeListRequest(ids=ids), workspace)).changes
    if not records:
        return None
    # A reply with details can be cut short, so it cannot replace the first one.
    detailed = (await page.read(change_commands.list_, ChangeListRequest(ids=ids, details=True), workspace)).changes
    details = {record.id: record.details for record in detailed}
    for record in records:
        record.details = details.get(record.id)
    series = await _read_series(page, workspace, records[0].series)
    entries = [make_entry(page, workspace, None, record) for record in records]
    return ApprovedChanges(workspace, series, entries, review_url(page, workspace, merge=" ".join(ids)))
