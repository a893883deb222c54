"""Reads and writes the server's records of pull requests."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from claudebench.client.records.change import LINE_COMMENT_TEXT_MAX
from claudebench.client.records.pull_request import FEEDBACK_BYTES_MAX, FEEDBACK_KEYS_MAX, PullRequestRecord
from claudebench.work.model import fit

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from claudebench.client.records.change import LineComment
    from claudebench.client.records.pull_request import FeedbackResult, PullRequestFeedback

IDS_MAX = 1_000  # in one call
COMMENTS_MAX = 1_000
COMMENTS_BYTES_MAX = 400_000  # so that the request stays below the server's limit
PLACE_BYTES_MAX = 4_000  # of a comment's path, and also of its code


@dataclass(frozen=True, slots=True)
class PullRequestRecords:
    """The client of the `pull_request` commands. `assign`, `record` and `deliver` need the user's personal token."""

    call: Callable[..., Awaitable[Any]]

    async def assign(self, task_id: str, epoch: int, repository: str, target: str) -> PullRequestRecord | None:
        """Return the active record for a held task, and create it if there is none.

        Return None if the task stays in its change's series: its work has landed elsewhere, or is merged already.
        """
        reply = await self.call(
            "pull_request.assign", taskId=task_id, epoch=epoch, repository=repository, target=target
        )
        return msgspec.convert(reply["pullRequest"], PullRequestRecord) if reply["pullRequest"] else None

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
        self, seen: PullRequestRecord, *, merged_into: str = "", merged_revisions: Mapping[str, int] | None = None
    ) -> PullRequestRecord:
        """Store a record's `state`, `reason`, `number`, `url`, `head`, `ci` and `is_approved`, and return the new one.

        A merge needs `merged_revisions`: for each change id, the latest revision that the merged head has.

        Raises:
            Stale: another process has stored something else since this record was read.
        """
        reply = await self.call(
            "pull_request.record",
            series=seen.series,
            version=seen.version,
            state=seen.state.value,
            reason=fit(seen.reason, FEEDBACK_BYTES_MAX),
            number=seen.number,
            url=seen.url,
            head=seen.head,
            ci=seen.ci,
            isApproved=seen.is_approved,
            mergedInto=merged_into,
            mergedRevisions=merged_revisions,
        )
        return msgspec.convert(reply, PullRequestRecord)

    async def deliver(self, series: str, feedback: PullRequestFeedback) -> FeedbackResult:
        """Send feedback of any size to a pull request's top-level task. Record its head first."""
        reply = await self.call("pull_request.deliver", series=series, feedback=msgspec.to_builtins(_shorten(feedback)))
        result: FeedbackResult = reply["result"]
        return result

    async def _read_pages(self, **filters: Any) -> list[PullRequestRecord]:
        records = []
        cursor = None
        while True:
            page = await self.call("pull_request.list", cursor=cursor, **filters)
            records += msgspec.convert(page["pullRequests"], list[PullRequestRecord])
            cursor = page.get("nextCursor")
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
        output=fit(feedback.output, FEEDBACK_BYTES_MAX, keep_end=True),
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
