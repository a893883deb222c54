"""Reads and writes the server's records of pull requests."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from claudebench.client.records.change import IDS_MAX, LINE_COMMENT_TEXT_MAX
from claudebench.client.records.pull_request import (
    FAILED_RUNS_MAX,
    FEEDBACK_BYTES_MAX,
    FEEDBACK_KEYS_MAX,
    PullRequestRecord,
)
from claudebench.work.model import fit, fit_failure

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.records.change import LineComment
    from claudebench.client.records.pull_request import FeedbackResult, PullRequestFeedback

COMMENTS_MAX = 1_000
COMMENTS_BYTES_MAX = 200_000  # so that the request stays below the server's limit
PLACE_BYTES_MAX = 4_000  # of a comment's path, and also of its code


@dataclass(frozen=True, slots=True)
class PullRequestRecords:
    """The client of the `pull_request` commands. `assign`, `record` and `deliver` need the user's personal token."""

    server: AsyncCommands

    async def assign(self, task_id: str, epoch: int, repository: str, target: str) -> PullRequestRecord | None:
        """Return the active record for a held task, and create it if there is none.

        Return None if the task stays in its change's series: its work has landed elsewhere, or is merged already.
        """
        assignment = await self.server.pull_request.assign(task_id, epoch, repository, target)
        return assignment.pull_request

    async def find(self, task_or_series: str) -> PullRequestRecord | None:
        """Return a series' record, or the latest record of a task or part. It can be merged or closed."""
        records = await self.find_many([task_or_series])
        return records[0] if records else None

    async def find_many(self, tasks_or_series: Sequence[str]) -> list[PullRequestRecord]:
        """Return what `find` returns for each name, without the unknown ones."""
        records = []
        for start in range(0, len(tasks_or_series), IDS_MAX):
            records += await self._read_pages(ids=tasks_or_series[start : start + IDS_MAX])
        return records

    async def list_active(self, repository: str | None = None, *, writable: bool = False) -> list[PullRequestRecord]:
        """Return the unopened and open records, oldest first. `writable` omits other users' records."""
        return await self._read_pages(repository=repository, writable=writable)

    async def record(
        self,
        seen: PullRequestRecord,
        *,
        merged_into: str = "",
        merged_revisions: Mapping[str, int] | None = None,
        is_retargeted: bool = False,
    ) -> PullRequestRecord:
        """Store the fields that `pull_request.record` has, and return the new record.

        A merge needs `merged_revisions`: for each change id, the latest revision that the merged head has.

        Raises:
            Stale: another process has stored something else since this record was read.
        """
        return await self.server.pull_request.record(
            seen.series,
            seen.version,
            seen.state,
            reason=fit(seen.reason, FEEDBACK_BYTES_MAX),
            step=seen.step,
            number=seen.number,
            url=seen.url,
            head=seen.head,
            ci=seen.ci,
            is_approved=seen.is_approved,
            merged_into=merged_into,
            merged_revisions=merged_revisions,
            is_retargeted=is_retargeted or None,
        )

    async def deliver(self, series: str, feedback: PullRequestFeedback) -> FeedbackResult:
        """Send feedback of any size to a pull request's top-level task. Record its head first."""
        delivery = await self.server.pull_request.deliver(series, _shorten(feedback))
        return delivery.result

    async def _read_pages(
        self, *, ids: Sequence[str] | None = None, repository: str | None = None, writable: bool = False
    ) -> list[PullRequestRecord]:
        records = []
        cursor = None
        while True:
            page = await self.server.pull_request.list(ids=ids, repository=repository, writable=writable, cursor=cursor)
            records += page.pull_requests
            cursor = page.next_cursor
            if not cursor:
                return records


def _shorten(feedback: PullRequestFeedback) -> PullRequestFeedback:
    """Return feedback that fits into one request. Its reason states how many line comments are missing."""
    comments = [_shorten_comment(comment) for comment in feedback.comments if comment.text]
    kept = []
    size = 0
    for comment in comments[:COMMENTS_MAX]:
        size += len(msgspec.json.encode(comment))
        if size <= COMMENTS_BYTES_MAX:
            kept.append(comment)
    reason = feedback.reason
    if missing := len(comments) - len(kept):
        reason = f"{missing} line comments did not fit; mention that in your summary.\n\n{reason}"
    return replace(
        feedback,
        keys=feedback.keys[:FEEDBACK_KEYS_MAX],
        reason=fit(reason, FEEDBACK_BYTES_MAX),
        failures=[fit_failure(failure) for failure in feedback.failures[:FAILED_RUNS_MAX]],
        comments=kept,
    )


def _shorten_comment(comment: LineComment) -> LineComment:
    return replace(
        comment,
        path=fit(comment.path, PLACE_BYTES_MAX) or ".",
        line=max(comment.line, 0),
        code=fit(comment.code, PLACE_BYTES_MAX),
        text=fit(comment.text[:LINE_COMMENT_TEXT_MAX], FEEDBACK_BYTES_MAX),
    )
