"""Sends an issue to the server, which creates or updates its task."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.client.records.issue import BODY_LENGTH_MAX, COMMENTS_MAX, TITLE_LENGTH_MAX, IssueUpdate
from claudebench.work.forge.issues.comments import to_task_comment

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.work.forge.api.model import ForgeComment, ForgeIssue, ForgeRepository


async def import_issue(
    server: AsyncCommands,
    repository: ForgeRepository,
    issue: ForgeIssue,
    comments: Sequence[ForgeComment],
    *,
    label: str = "",
    is_pinned: bool = False,
    is_foreign: bool = False,
) -> IssueUpdate:
    """Import an open issue with its writers' comments. `issue.import` describes the keyword arguments."""
    for_task = list(filter(None, map(to_task_comment, comments)))
    return await server.issue.import_(
        repository=repository.key,
        number=issue.number,
        url=issue.url,
        title=issue.title[:TITLE_LENGTH_MAX],
        body=issue.body[:BODY_LENGTH_MAX],
        author=issue.author.login,
        is_from_writer=issue.author.is_writer,
        updated_at=int(issue.updated_at),
        comments=for_task[-COMMENTS_MAX:],
        label=label,
        is_pinned=is_pinned,
        is_foreign=is_foreign,
    )
