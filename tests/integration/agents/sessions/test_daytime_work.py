"""The user's own agent hands tasks to a run, reports on them, and passes on answers that the user approves."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.agent_sessions import AgentSession

from claudebench.errors import Conflict, Unauthorized
from claudebench.testing import eventually

if TYPE_CHECKING:
    from claudebench.testing import RawClient, Server

START = "claudebench work --agents 3 --budget 5M --detach"
QUESTION = "Soft delete, or remove the rows?"
ANSWER = {"id": "t-1", "text": "Soft delete"}
ANSWER_CALL: dict[str, Any] = {"tool_name": "mcp__claudebench__answer_task", "tool_input": ANSWER}


async def add_asking_task(client: RawClient, kind: str = "question") -> AgentSession:
    """Let t-1 wait for the user, and return the user's session."""
    await client.call("system.register", id="worker-1", roles=[])
    await client.call("task.create", text="Delete accounts")
    await client.call("task.claim", instanceId="worker-1")
    await client.call("task.ask", id="t-1", instanceId="worker-1", question=QUESTION, kind=kind)
    return await AgentSession(client).join()


def decision_in(reply: Any) -> str:
    return str(reply["hookSpecificOutput"]["permissionDecision"])


async def test_added_tasks_name_the_command_unless_a_worker_would_take_them(asking: RawClient) -> None:
    """Sessions and workers of other types do not count, and a task that has to wait gets the same reply."""
    session = await AgentSession(asking).join()
    await asking.call("system.register", id="resizer", roles=[], types=["resize"])
    task = {"text": "Add a footer", "description": "Log in with password=hunter2-of-prod"}

    alone = await session.use("add_tasks", tasks=[task])
    await asking.call("system.register", id="worker-1", roles=[])
    served = await session.use("add_tasks", tasks=[{"text": "Link it", "after": ["t-1"]}])

    assert "claudebench work --agents N --budget 5M --detach" in alone["hint"]
    assert served["hint"].startswith("A running worker")
    description = (await asking.call("task.get", id="t-1"))["description"]
    assert description.startswith("Log in with")
    assert "hunter2" not in description
    assert await session.hook("Stop") == {}


async def test_an_approved_answer_reaches_the_task_as_an_instruction(asking: RawClient) -> None:
    """The list shows the question until then, and the answer names the session, not the operator."""
    session = await add_asking_task(asking)
    listed = await session.use("list_tasks")

    assert decision_in(await session.hook("PreToolUse", **ANSWER_CALL)) == "ask"
    await session.use("answer_task", **ANSWER)

    assert listed["questions"] == [{"id": "t-1", "kind": "question", "text": QUESTION}]
    assert "questions" not in await session.use("list_tasks")
    comment = (await asking.call("task.get", id="t-1"))["comments"][-1]
    assert (comment["by"], comment["text"], comment["number"]) == (f"{session.name} (approved)", "Soft delete", 1)
    with pytest.raises(Unauthorized):
        await session.use("answer_task", **ANSWER)


async def test_only_the_answer_that_was_just_shown_is_accepted(asking: RawClient) -> None:
    """Another text, task or session is refused, and so is the same answer after another tool call."""
    session = await add_asking_task(asking)
    other = await AgentSession(asking).join()
    with pytest.raises(Unauthorized):
        await session.use("answer_task", **ANSWER)

    await session.hook("PreToolUse", **ANSWER_CALL)
    for sender, change in ((session, {"text": "Remove them"}), (session, {"id": "t-2"}), (other, {})):
        with pytest.raises(Unauthorized):
            await sender.use("answer_task", **ANSWER | change)
    await session.run("python3 answer.py")
    with pytest.raises(Unauthorized):
        await session.use("answer_task", **ANSWER)


async def test_an_answer_does_not_lift_a_budget(asking: RawClient) -> None:
    """Only an agent's own question can be answered through a session."""
    session = await add_asking_task(asking, kind="budget")
    await session.hook("PreToolUse", **ANSWER_CALL)

    with pytest.raises(Conflict):
        await session.use("answer_task", **ANSWER)


async def test_an_unattended_agent_is_denied_without_a_question(asking: RawClient) -> None:
    """It can neither start a run nor answer."""
    session = await add_asking_task(asking)
    session.headers["claudebench-task"] = "t-1"

    replies = [await session.run(START), await session.hook("PreToolUse", **ANSWER_CALL)]

    assert list(map(decision_in, replies)) == ["deny", "deny"]
    with pytest.raises(Unauthorized):
        await session.use("answer_task", **ANSWER)


@pytest.mark.parametrize("call", [{"tool_name": "Bash", "tool_input": {"command": START}}, ANSWER_CALL])
async def test_an_approval_covers_one_call(shared: Server, asking: RawClient, call: dict[str, Any]) -> None:
    """Without a dialog, the call waits in the queue, which refuses an answer for the session or for always."""
    session = await add_asking_task(asking)
    session.headers["claudebench-wait"] = "600"
    workspace = asking.path.split("/")[2]
    async with shared.client(workspace=workspace, token=shared.operator_token) as user:

        async def list_questions() -> Any:
            return (await user.call("approval.list"))["questions"]

        for decision in ("allow", "deny"):
            hook = asyncio.create_task(session.hook("PreToolUse", permission_mode="bypassPermissions", **call))
            (question,) = await eventually(list_questions)
            for scope in ("session", "always"):
                with pytest.raises(Conflict):
                    await user.call("approval.answer", id=question["id"], decision="allow", scope=scope)
            await user.call("approval.answer", id=question["id"], decision=decision)
            assert ("deny" in str(await hook)) == (decision == "deny")

    with pytest.raises(Unauthorized):
        await session.use("answer_task", **ANSWER)
