"""The server gives each issue one task, and keeps an outsider's text from agents."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest

from claudebench.client.async_client import AsyncClient
from claudebench.client.records.issue import PAGE_MAX
from claudebench.errors import Conflict, Unauthorized
from claudebench.work.forge.issues.closing import find_closing_line
from claudebench.work.forge.issues.records import find_issue, list_open_issues

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import Server

SHOP = "example.com/acme/shop"


@pytest.fixture
async def user(shared: Server) -> AsyncIterator[AsyncClient]:
    """The operator in a new workspace, which has the instance `w`."""
    async with AsyncClient(shared.url, workspace=uuid4().hex, token=shared.operator_token) as client:
        await client.call("system.register", id="w", roles=["worker"])
        yield client


async def send(client: AsyncClient, number: int = 1, **fields: Any) -> Any:
    """Import a writer's issue."""
    issue = {"repository": SHOP, "url": f"https://{SHOP}", "title": "Fix it", "author": "ada", "isFromWriter": True}
    params: dict[str, Any] = {**issue, **fields}
    return await client.call("issue.import", number=number, **params)


async def close(client: AsyncClient, number: int = 1, **fields: Any) -> Any:
    """Withdraw an issue."""
    return await client.call("issue.withdraw", repository=SHOP, number=number, **{"state": "closed"} | fields)


async def statuses(client: AsyncClient) -> list[str]:
    """Return each task's status, oldest first."""
    return [task["status"] for task in (await client.call("task.list", order="asc"))["tasks"]]


async def claim(client: AsyncClient) -> str | None:
    """Claim a task, and return its id."""
    task_id: str | None = (await client.call("task.claim", instanceId="w")).get("taskId")
    return task_id


async def test_issue_gets_one_task(user: AsyncClient) -> None:
    """Simultaneous imports in any letter case create one task, and its deletion does not allow another."""
    await asyncio.gather(send(user, label="a"), send(user, isPinned=True), send(user, repository=SHOP.upper()))
    assert await statuses(user) == ["pending"]
    await user.call("task.complete", id=await claim(user))
    await user.call("task.delete", id="t-1")
    assert (await send(user, title="Edited", isPinned=True))["issue"]["taskStatus"] == "gone"
    assert await statuses(user) == []


async def test_agent_cannot_read_or_approve(user: AsyncClient, shared: Server) -> None:
    """An outsider's text is in nothing that an agent can read, and only the approval starts its task."""
    await send(user, title="EVIL", body="EVIL", author="EVIL", isFromWriter=False)
    digest = (await user.call("issue.get_text", id="t-1"))["digest"]
    async with AsyncClient(shared.url, workspace=user.workspace) as agent:
        replies = [await agent.call(method, id="t-1") for method in ("task.get", "task.why", "task.history")]
        replies += [await agent.call("event.list"), await agent.call("issue.list", repository=SHOP)]
        assert "task.asked" in str(replies)
        assert "EVIL" not in str(replies)
        for refused in (
            agent.call("issue.get_text", id="t-1"),
            agent.call("issue.approve", id="t-1", digest=digest),
            send(agent),
            close(agent),
        ):
            with pytest.raises(Unauthorized):
                await refused
    for refused in (user.call("task.answer", id="t-1", text="yes"), user.call("change.take_over", id="t-1")):
        with pytest.raises(Conflict, match="review allow"):
            await refused
    await close(user)
    with pytest.raises(Conflict, match="review allow"):
        await user.call("task.retry", id="t-1")
    await send(user, isFromWriter=False)
    assert await statuses(user) == ["pending"]
    assert not await claim(user)


async def test_approval_is_for_one_text(user: AsyncClient) -> None:
    """An edit before the approval makes it fail, and an edit after it does not reach the task."""
    await send(user, body="first", isFromWriter=False)
    first = await user.call("issue.get_text", id="t-1")
    await send(user, body="second", isFromWriter=False)
    with pytest.raises(Conflict, match="has changed"):
        await user.call("issue.approve", id="t-1", digest=first["digest"])
    await user.call("issue.approve", id="t-1", digest=(await user.call("issue.get_text", id="t-1"))["digest"])
    await send(user, body="third", isFromWriter=False)
    assert (await user.call("task.get", id=await claim(user)))["description"].startswith("second")


async def test_only_a_withdrawal_is_reverted(user: AsyncClient) -> None:
    """Reopening an issue revives its task, unless the user has cancelled it before or since."""
    for number in (1, 2, 3):
        await send(user, number)
    await user.call("task.cancel", id="t-2")
    for number in (1, 2, 3):
        await close(user, number)
    await user.call("task.retry", id="t-3")
    await user.call("task.cancel", id="t-3")
    for number in (1, 2, 3):
        await send(user, number)
    assert await statuses(user) == ["pending", "cancelled", "cancelled"]


async def test_late_worker_changes_nothing(user: AsyncClient) -> None:
    """An older version of an issue neither edits nor cancels its task."""
    await send(user, updatedAt=20)
    assert (await send(user, title="Old", updatedAt=10))["outcome"] == "unchanged"
    assert (await close(user, updatedAt=10))["outcome"] == "unchanged"


async def test_parts_follow_their_issue(user: AsyncClient) -> None:
    """Parts get comments once, are cancelled and revived with their task, and only the last one closes the issue."""
    await send(user)
    await user.call("task.split", id=await claim(user), instanceId="w", parts=[{"text": "a"}, {"text": "b"}])
    await close(user)
    assert await statuses(user) == ["cancelled"] * 3
    for _ in range(2):
        await send(user, comments=[{"key": "1", "text": "Use tabs"}])
    issue = await find_issue(user, "t-1")
    assert issue
    for closing_line in ("", "Closes #1"):
        part = await user.task.get(str(await claim(user)))
        assert [comment.text for comment in part.comments or ()] == ["Use tabs"]
        assert await find_closing_line(user, part, issue) == closing_line
        await user.call("task.complete", id=part.id, instanceId="w")
    assert await claim(user) == "t-1"


async def test_dependencies_follow_edits(user: AsyncClient) -> None:
    """Edits add and remove dependencies, but never form a cycle, and a closed issue blocks nothing."""

    async def waiting() -> list[str]:
        return [task["id"] for task in (await user.call("task.list", status="blocked"))["tasks"]]

    await send(user, 1)
    await send(user, 2, body="Depends on #1")
    await send(user, 1, body="Depends on #2 and #1")
    assert await waiting() == ["t-2"]
    await send(user, 2)
    await send(user, 1, body="Blocked by #2")
    assert await waiting() == ["t-1"]
    await close(user, 2)
    assert await claim(user) == "t-1"


async def test_open_issues_have_pages(user: AsyncClient) -> None:
    """A repository's issues are found behind a full page of another repository's."""
    for number in range(1, PAGE_MAX + 1):
        await send(user, number, repository="example.com/acme/other")
    await send(user, 7)
    assert list(await list_open_issues(user, SHOP)) == [7]


async def test_member_changes_only_own_issues(user: AsyncClient, shared: Server) -> None:
    """A member imports issues as their own tasks, and cannot edit, approve or cancel a colleague's."""
    await send(user, 1, isFromWriter=False)
    token = (await user.call("member.add", name="ada"))["token"]
    async with AsyncClient(shared.url, workspace=user.workspace, token=token) as ada:
        await send(ada, 2, comments=[{"key": "1", "text": "Use tabs"}])
        task = await ada.call("task.get", id="t-2")
        assert task["member"] == "ada"
        assert task["comments"][0]["isInstruction"]
        assert (await close(ada, 2))["outcome"] == "cancelled"
        assert (await send(ada, 1))["issue"]["needsApproval"]
        digest = (await ada.call("issue.get_text", id="t-1"))["digest"]
        for refused in (close(ada, 1), ada.call("issue.approve", id="t-1", digest=digest)):
            with pytest.raises(Unauthorized):
                await refused
