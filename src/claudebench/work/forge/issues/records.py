"""Reads the server's records of issues."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.client.records.issue import PAGE_MAX, IssueRecord

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.work.merge_queue.records import ServerCall


async def find_issues(call: ServerCall, task_ids: Sequence[str]) -> dict[str, IssueRecord]:
    """Return the issue of each task that has one, by task id. A part has its top-level task's issue."""
    found: dict[str, IssueRecord] = {}
    for start in range(0, len(task_ids), PAGE_MAX):
        found |= _read_page(await call("issue.list", taskIds=task_ids[start : start + PAGE_MAX]))
    return found


async def find_issue(call: ServerCall, task_id: str) -> IssueRecord | None:
    """Return the issue of a task or of a part, if it has one."""
    return (await find_issues(call, [task_id])).get(task_id)


async def find_by_number(call: ServerCall, repository: str, number: int) -> IssueRecord | None:
    """Return an issue's record, if it has ever been imported."""
    page = await call("issue.list", repository=repository, number=number)
    return next(iter(_read_page(page).values()), None)


async def list_open_issues(call: ServerCall, repository: str) -> dict[int, IssueRecord]:
    """Return a repository's records whose state is `open`, by issue number."""
    pages = [await call("issue.list", repository=repository)]
    while cursor := pages[-1].get("nextCursor"):
        pages.append(await call("issue.list", repository=repository, cursor=cursor))
    return {record.number: record for page in pages for record in _read_page(page).values()}


def _read_page(page: dict[str, Any]) -> dict[str, IssueRecord]:
    return msgspec.convert(page["issues"], dict[str, IssueRecord])
