"""Compares a repository's issues with their tasks, and removes the differences.

A pass reads the label's list, and then only the issues that have changed. What it remembers between passes only saves
requests and repeated messages, so any worker can continue after a kill.
"""

from __future__ import annotations

from collections import defaultdict
from contextlib import contextmanager
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import TYPE_CHECKING, Literal

from claudebench.base.identity import OWNER
from claudebench.client.records.issue import IssueUpdate, describe_ended_task
from claudebench.client.records.pull_request import PULL_BRANCH_PREFIX
from claudebench.errors import Conflict, InvalidParams, LimitReached, NotFound, count_noun
from claudebench.work.forge.api.model import ForgeError
from claudebench.work.forge.issues.importing import import_issue
from claudebench.work.forge.issues.questions import QuestionMirror, public_question_key
from claudebench.work.forge.issues.records import find_by_number, find_issues, list_open_issues
from claudebench.work.forge.issues.text import find_dependencies
from claudebench.work.forge.markdown import CLOSING_REFERENCE
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.model import list_names
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.generated.types import Task
    from claudebench.client.records.issue import IssueRecord, IssueState
    from claudebench.work.forge.api.model import Forge, ForgeComment, ForgeIssue, ForgePullRequest

REREADS_MAX = 10  # in one pass, of issues that must be polled one by one
ASKING_MAX = 1_000
UPDATE_KINDS = {
    "created": ProgressKind.CREATED,
    "edited": ProgressKind.EDITED,
    "revived": ProgressKind.REVIVED,
    "cancelled": ProgressKind.CANCELLED,
}
WITHDRAWALS = {"closed": "is closed", "unlabelled": "has lost its label", "deleted": "was deleted or moved"}


@dataclass(slots=True)
class IssuePass:
    """What one pass knows, by issue number. `asking` has the tasks with a question that may be published."""

    member: str
    records: dict[int, IssueRecord]
    listed: dict[int, ForgeIssue]
    asking: dict[int, list[Task]]
    visited: set[int] = field(default_factory=set)
    pull_requests: list[ForgePullRequest] | None = None  # the open ones, which are read only for a new issue


class IssueSync:
    """Follows the issues with a label, and the issues that were imported by URL.

    `server` needs the user's token, and `mask` hides secrets.
    """

    def __init__(
        self,
        forge: Forge,
        server: AsyncCommands,
        *,
        label: str | None,
        mask: Callable[[str], str],
        emit: Emit,
    ) -> None:
        self._forge = forge
        self._server = server
        self._label = label or ""
        self._emit = emit
        self._questions = QuestionMirror(forge, server, mask, self._report_answer)
        self._is_first_pass = True
        self._synced: dict[int, tuple[ForgeIssue, list[str]]] = {}  # each issue with its question keys
        self._unlisted: dict[int, ForgeIssue | None] = {}  # the least recently read comes first
        self._notes: dict[int, str] = {}

    async def run_pass(self) -> None:
        """Bring all tasks up to date. The caller must hold the poller's pass lock.

        Raises:
            ForgeError: the label is unknown, or the forge cannot be used at all.
        """
        known = await self._begin_pass()
        self._expire_oldest(known)
        for record in list(known.records.values()):
            if record.number not in known.listed and record.member == known.member:
                with self._isolating(record.number):
                    await self._sync_unlisted(known, record)
        for issue in self._in_import_order(known):
            with self._isolating(issue.number):
                await self._sync_listed(known, issue)
        if self._is_first_pass and self._label:
            self._report("", ProgressKind.ISSUES, self._summarise(known))
        self._is_first_pass = False
        self._forget_others(known)

    async def _begin_pass(self) -> IssuePass:
        repository = self._forge.repository.key
        caller = await self._server.member.get_own()
        records = await list_open_issues(self._server, repository)
        issues = await self._forge.list_issues(self._label) if self._label else []
        listed = {issue.number: issue for issue in issues if issue.is_open and issue.has_label(self._label)}
        page = await self._server.task.list(status="asking", order="asc", limit=ASKING_MAX)
        tasks = {task.id: task for task in page.tasks if public_question_key(task)}
        asking = defaultdict(list)
        for task_id, record in (await find_issues(self._server, list(tasks))).items():
            if record.repository == repository:
                asking[record.number].append(tasks[task_id])
        return IssuePass(caller.member, records, listed, asking)

    def _expire_oldest(self, known: IssuePass) -> None:
        """Make this pass read again some of the issues whose changes the list does not show."""
        for number in list(self._unlisted)[:REREADS_MAX]:
            del self._unlisted[number]
        # On Gitea, editing a comment does not change its issue.
        running = {number for number, record in known.records.items() if record.task_status == "in_progress"}
        commented = [number for number, (issue, _) in self._synced.items() if issue.comment_count and number in running]
        for number in commented[:REREADS_MAX]:
            del self._synced[number]

    def _forget_others(self, known: IssuePass) -> None:
        current = known.records.keys() | known.listed.keys()
        self._synced = {number: state for number, state in self._synced.items() if number in known.records}
        self._notes = {number: note for number, note in self._notes.items() if number in current}

    @contextmanager
    def _isolating(self, number: int) -> Iterator[None]:
        """Report an error that concerns only one issue, so that the pass continues."""
        try:
            yield
        except ForgeError as error:
            is_for_all = error.is_temporary and error.status != HTTPStatus.INTERNAL_SERVER_ERROR
            if is_for_all:
                raise
            self._note(number, ProgressKind.SKIPPED, str(error))
        except (Conflict, InvalidParams, LimitReached, NotFound) as error:
            self._note(number, ProgressKind.SKIPPED, error.message)

    def _in_import_order(self, known: IssuePass) -> list[ForgeIssue]:
        """Return the listed issues that need work: oldest first, but each after its dependencies."""
        unvisited = {number for number, issue in known.listed.items() if not self._is_synced(known, issue)}
        dependencies = {number: _list_dependencies(known.listed[number]) for number in unvisited}
        ordered = []
        for oldest in sorted(unvisited):
            path = [oldest] if oldest in unvisited else []
            while path:
                unvisited.discard(path[-1])
                if earlier := unvisited.intersection(dependencies[path[-1]]):
                    path.append(min(earlier))
                else:
                    ordered.append(known.listed[path.pop()])
        return ordered

    def _is_synced(self, known: IssuePass, issue: ForgeIssue) -> bool:
        return issue.number in known.records and self._synced.get(issue.number) == _sync_state(known, issue)

    async def _sync_listed(self, known: IssuePass, issue: ForgeIssue) -> None:
        number = issue.number
        known.visited.add(number)
        record = known.records.get(number) or await find_by_number(self._server, self._forge.repository.key, number)
        if record and record.member != known.member:
            self._synced[number] = _sync_state(known, issue)
            self._note(number, ProgressKind.TAKEN, f"{record.task_id} belongs to {record.member or OWNER}")
        elif record and record.state != "open":  # the list may be older than the record
            current = await self._forge.get_issue(number)
            if current and self._state_of(current, record) == "open":
                await self._update(known, current)
        elif record:
            await self._update(known, issue)
        elif blocker := await self._find_blocker(known, issue):
            self._note(number, ProgressKind.WAITS, f"for #{blocker}, which is open and has no task")
        elif pull := await self._find_pull_request(known, number):
            self._note(
                number, ProgressKind.TAKEN, f"it already has the pull request #{pull.number}; close that to start again"
            )
        else:
            await self._update(known, issue)

    async def _find_pull_request(self, known: IssuePass, number: int) -> ForgePullRequest | None:
        """Return a worker's open pull request for an issue. A colleague's server, or a lost one, has its task."""
        if known.pull_requests is None:
            known.pull_requests = await self._forge.list_open_pull_requests(PULL_BRANCH_PREFIX)
        for pull in known.pull_requests:
            if any(closed["issue"] == f"#{number}" for closed in CLOSING_REFERENCE.finditer(pull.body)):
                return pull
        return None

    async def _find_blocker(self, known: IssuePass, issue: ForgeIssue) -> int | None:
        """Return an open issue without a task on which an issue depends. A person may be working on it."""
        for number in _list_dependencies(issue):
            # Dependencies come first, so one that is still to come closes a cycle.
            is_cycle = number == issue.number or (number in known.listed and number not in known.visited)
            if number in known.records or is_cycle:
                continue
            other = known.listed.get(number) or await self._poll(number)
            if other and other.is_open:
                return number
        return None

    async def _poll(self, number: int) -> ForgeIssue | None:
        """Return an issue that is in no list. With many of them, it can be some passes old."""
        if number not in self._unlisted:
            self._unlisted[number] = await self._forge.get_issue(number)
        return self._unlisted[number]

    async def _sync_unlisted(self, known: IssuePass, record: IssueRecord) -> None:
        """Follow an issue that was imported by URL, or find out why one has left the list."""
        is_followed = record.is_pinned or self._label.casefold() in record.labels
        if not is_followed:
            return
        was_polled = record.number in self._unlisted
        issue = await self._poll(record.number)
        if was_polled and issue and self._is_synced(known, issue):
            return
        if was_polled:  # nothing is decided on an old copy
            issue = await self._forge.get_issue(record.number)
            self._unlisted[record.number] = issue
        state = self._state_of(issue, record)
        if state != "open":
            await self._withdraw(known, record, issue, state)
        elif issue and not self._is_synced(known, issue):
            await self._update(known, issue)

    def _state_of(self, issue: ForgeIssue | None, record: IssueRecord) -> IssueState:
        if not issue:
            return "deleted"
        if not issue.is_open:
            return "closed"
        is_wanted = record.is_pinned or any(map(issue.has_label, [self._label, *record.labels]))
        return "open" if is_wanted else "unlabelled"

    async def _update(self, known: IssuePass, issue: ForgeIssue) -> None:
        """Create or update an open issue's task."""
        comments = await self._sync_thread(issue, known.asking.get(issue.number, []))
        label = self._label if issue.has_label(self._label) else ""
        update = await import_issue(self._server, self._forge.repository, issue, comments, label=label)
        self._report_update(issue, update, known.records.get(issue.number))
        known.records[issue.number] = update.issue
        self._synced[issue.number] = _sync_state(known, issue)

    async def _sync_thread(self, issue: ForgeIssue, asking: list[Task]) -> list[ForgeComment]:
        if not issue.comment_count and not asking:
            return []
        return await self._questions.sync(issue.number, asking, await self._forge.list_comments(issue.number))

    async def _withdraw(
        self,
        known: IssuePass,
        record: IssueRecord,
        issue: ForgeIssue | None,
        state: Literal["closed", "deleted", "unlabelled"],
    ) -> None:
        if not issue:
            await self._forge.check_access()  # without access, every issue seems to be deleted
        update = await self._server.issue.withdraw(
            repository=record.repository,
            number=record.number,
            state=state,
            updated_at=int(issue.updated_at) if issue else None,
            cancels=await self._choose_cancellation(record),
        )
        del known.records[record.number]
        if update.outcome == "cancelled":
            text = f"{record.task_id}: the issue {WITHDRAWALS[state]}"
            self._report(f"#{record.number}", ProgressKind.CANCELLED, text)
            if issue:
                await self._sync_thread(issue, [])

    async def _choose_cancellation(self, record: IssueRecord) -> Literal["all", "nothing", "uncompleted"]:
        """Return which tasks a withdrawal cancels. Cancelling a completed task closes its pull request."""
        recorded = await PullRequestRecords(self._server).find(record.task_id)
        if not recorded or not recorded.is_active:
            return "uncompleted"
        # The merge that has closed the issue may not be recorded yet.
        if recorded.number:
            pull_request = await self._forge.get_pull_request(recorded.number)
            return "all" if pull_request.state == "open" else "nothing"
        unrecorded = await self._forge.find_pull_request(recorded.branch, recorded.target)
        return "nothing" if unrecorded and unrecorded.state != "open" else "all"

    def _report_update(self, issue: ForgeIssue, update: IssueUpdate, before: IssueRecord | None) -> None:
        record = update.issue
        subject = f"#{issue.number}"
        ending = describe_ended_task(record)
        had_unapproved_text = before and before.has_unapproved_text
        if update.outcome == "created" and not record.needs_approval:
            if not self._is_first_pass:  # the summary covers it
                self._report(subject, ProgressKind.IMPORTED, f"{record.task_id}  {issue.title}")
        elif ending:
            if not before or update.comments or update.outcome == "edited":
                self._report(subject, ProgressKind.TASK_ENDED, ending)
        elif record.needs_approval and not before:
            self._report(
                subject,
                ProgressKind.NEEDS_APPROVAL,
                f"by an outsider; to read it: claudebench review allow {record.task_id}",
            )
        elif update.outcome != "unchanged":
            self._report(subject, UPDATE_KINDS[update.outcome], record.task_id)
        elif record.has_unapproved_text and not had_unapproved_text:
            self._report(
                subject, ProgressKind.EDIT_IGNORED, f"to read and approve it: claudebench task import {record.url}"
            )
        elif update.comments:
            text = f"added to {record.task_id}"
            self._emit(ProgressEvent(ProgressKind.COMMENTS, text, subject=subject, count=update.comments))

    def _report(self, subject: str, kind: ProgressKind, text: str) -> None:
        self._emit(ProgressEvent(kind, text, subject=subject))

    def _report_answer(self, number: int, reply: ForgeComment) -> None:
        self._report(f"#{number}", ProgressKind.ANSWERED, f"by {reply.author.login}")

    def _note(self, number: int, kind: ProgressKind, text: str) -> None:
        """Report a lasting condition of an issue once."""
        if self._notes.get(number) != text:
            self._notes[number] = text
            self._report(f"#{number}", kind, text)

    def _summarise(self, known: IssuePass) -> str:
        count = count_noun(len(known.listed), "issue")
        summary = f'{count} with the label "{self._label}" in {self._forge.repository.full_name}'
        waiting = [
            f"#{record.number}"
            for record in known.records.values()
            if record.needs_approval and record.task_status == "pending" and record.member == known.member
        ]
        if len(waiting) == 1:
            return f"{summary} · {waiting[0]} was written by an outsider and needs you"
        if waiting:
            return f"{summary} · {list_names(waiting)} were written by outsiders and need you"
        return summary


def _sync_state(known: IssuePass, issue: ForgeIssue) -> tuple[ForgeIssue, list[str]]:
    """Return a value that changes whenever an issue or its task needs attention."""
    return issue, [public_question_key(task) for task in known.asking.get(issue.number, [])]


def _list_dependencies(issue: ForgeIssue) -> list[int]:
    # An outsider's text must cause no requests. The server applies its dependencies at the approval.
    return find_dependencies(issue.body) if issue.author.is_writer else []
