"""Reads the server's records of issues."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.client.records.issue import PAGE_MAX, IssueRecord

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.client.generated.async_commands import AsyncCommands


async def find_issues(server: AsyncCommands, task_ids: Sequence[str]) -> dict[str, IssueRecord]:
    """Return the issue of each task that has one, by task id. A part has its top-level task's issue."""
    found: dict[str, IssueRecord] = {}
    for start in range(0, len(task_ids), PAGE_MAX):
        page = await server.issue.list(task_ids=task_ids[start : start + PAGE_MAX])
        found |= page.issues
    return found


async def find_issue(server: AsyncCommands, task_id: str) -> IssueRecord | None:
    """Return the issue of a task or of a part, if it has one."""
    return (await find_issues(server, [task_id])).get(task_id)


async def find_by_number(server: AsyncCommands, repository: str, number: int) -> IssueRecord | None:
    """Return an issue's record, if it has ever been imported."""
    page = await server.issue.list(repository=repository, number=number)
    return next(iter(page.issues.values()), None)


async def list_open_issues(server: AsyncCommands, repository: str) -> dict[int, IssueRecord]:
    """Return a repository's records whose state is `open`, by issue number."""
    pages = [await server.issue.list(repository=repository)]
    while cursor := pages[-1].next_cursor:
        pages.append(await server.issue.list(repository=repository, cursor=cursor))
    return {record.number: record for page in pages for record in page.issues.values()}
