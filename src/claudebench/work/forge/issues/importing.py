"""Sends an issue to the server, which creates or updates its task."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from claudebench.client.records.issue import BODY_LENGTH_MAX, COMMENTS_MAX, TITLE_LENGTH_MAX, IssueUpdate
from claudebench.work.forge.issues.comments import to_task_comment

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.work.forge.api.model import ForgeComment, ForgeIssue, ForgeRepository
    from claudebench.work.merge_queue.records import ServerCall


async def import_issue(
    call: ServerCall,
    repository: ForgeRepository,
    issue: ForgeIssue,
    comments: Sequence[ForgeComment],
    **origin: str | bool,
) -> IssueUpdate:
    """Import an open issue with its writers' comments. `origin` is `label`, or `isPinned` and `isForeign`."""
    for_task = list(filter(None, map(to_task_comment, comments)))
    reply = await call(
        "issue.import",
        repository=repository.key,
        number=issue.number,
        url=issue.url,
        title=issue.title[:TITLE_LENGTH_MAX],
        body=issue.body[:BODY_LENGTH_MAX],
        author=issue.author.login,
        isFromWriter=issue.author.is_writer,
        updatedAt=int(issue.updated_at),
        comments=msgspec.to_builtins(for_task[-COMMENTS_MAX:]),
        **origin,
    )
    return msgspec.convert(reply, IssueUpdate)
