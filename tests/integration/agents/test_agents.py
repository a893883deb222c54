"""The guard judges the tool calls of every agent, under the names that the agent gives its tools."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio
from tests.support.tables import for_each_row

from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="module")
Json = dict[str, Any]
EVENTS = {"gemini": "BeforeTool"}
PATCH = "*** Begin Patch\n*** Update File: /etc/passwd\n@@\n+x\n*** End Patch"
STOPPED = [
    ("codex", "Bash", {"command": "rm -rf ~"}),
    ("codex", "Bash", {"command": "git push --force"}),
    ("codex", "apply_patch", {"command": PATCH}),
    ("gemini", "run_shell_command", {"command": "rm -rf ~", "description": "clean"}),
    ("gemini", "run_shell_command", {"command": "rm -rf .", "dir_path": "/"}),
    ("gemini", "write_file", {"file_path": "/etc/passwd", "content": "x"}),
    ("gemini", "replace", {"file_path": "/etc/passwd", "old_string": "x", "new_string": "y"}),
    ("opencode", "bash", {"command": "rm -rf ~", "description": "clean"}),
    ("opencode", "bash", {"command": "rm -rf .", "workdir": "/"}),
    ("opencode", "write", {"filePath": "/etc/passwd", "content": "x"}),
    ("opencode", "edit", {"filePath": "/etc/passwd", "oldString": "x", "newString": "y"}),
    ("opencode", "apply_patch", {"patchText": PATCH}),
    ("opencode", "files_write_file", {"path": "/etc/passwd", "content": "x"}),
]
PASSED = [
    ("codex", "Bash", {"command": "ls"}),
    ("codex", "spawn_agent", {"message": "Fix the login"}),
    ("gemini", "read_file", {"file_path": "cart.py"}),
    ("gemini", "write_file", {"file_path": "/srv/shop/cart.py", "content": "x"}),
    ("opencode", "read", {"filePath": "/srv/shop/cart.py"}),
    ("opencode", "edit", {"filePath": "/srv/shop/cart.py", "oldString": "x", "newString": "y"}),
    ("opencode", "todowrite", {"todos": []}),
]


@pytest_asyncio.fixture(loop_scope="module")
async def client(shared: Server) -> AsyncIterator[RawClient]:
    """A client with its own connection and a time limit."""
    async with shared.client(timeout_s=10.0) as connected:
        yield connected


async def decide(client: RawClient, agent: str, tool: str, tool_input: Json) -> Json:
    """Return the native reply to a tool call."""
    event = {"hook_event_name": EVENTS.get(agent, "PreToolUse"), "session_id": "s-1", "cwd": "/srv/shop"}
    answer = await client.post(
        f"/hooks/{agent}", json.dumps({**event, "tool_name": tool, "tool_input": tool_input}).encode()
    )
    assert answer.status == 200
    reply: Json = answer.json
    return reply


@for_each_row(("agent", "tool", "tool_input"), STOPPED)
async def test_dangerous_calls_are_denied(client: RawClient, agent: str, tool: str, tool_input: Json) -> None:
    """A dangerous command and a write to a system file are denied, and so is what needs approval."""
    reply = await decide(client, agent, tool, tool_input)
    decision = reply.get("hookSpecificOutput", {})

    assert "deny" in (decision.get("permissionDecision"), reply.get("decision"), *reply)


@pytest.mark.parametrize(("agent", "tool", "tool_input"), PASSED)
async def test_harmless_calls_are_allowed(client: RawClient, agent: str, tool: str, tool_input: Json) -> None:
    """A harmless call gets an empty reply."""
    assert await decide(client, agent, tool, tool_input) == {}


@pytest.mark.parametrize("agent", ["claude-code", "codex", "gemini", "opencode"])
async def test_an_unknown_event_is_recorded(client: RawClient, agent: str) -> None:
    """An event that the server does not know gets an empty reply and is recorded."""
    body = b'{"hook_event_name":"New%s","session_id":"s-1"}' % agent.encode()

    assert (await client.post(f"/hooks/{agent}", body)).json == {}
    events = (await client.call("event.list", types=["hook.received"], limit=200))["events"]
    (payload,) = [each["payload"] for each in events if each["payload"]["event"] == f"New{agent}"]
    assert payload == {"event": f"New{agent}", "bytes": len(body), "agent": agent}


@pytest.mark.parametrize(
    ("agent", "stop", "offer"),
    [
        ("claude-code", "Stop", ("hookSpecificOutput", "additionalContext")),
        ("codex", "Stop", ("reason",)),
        ("gemini", "AfterAgent", ("reason",)),
    ],
)
async def test_agents_receive_tasks(shared: Server, agent: str, stop: str, offer: tuple[str, ...]) -> None:
    """A new session reads that there are tasks. One that works through the list reads the next task when it stops."""
    async with shared.client(workspace=f"tasks-{agent}") as client:

        async def send(event: str) -> str:
            body = {"hook_event_name": event, "session_id": f"tasks-{agent}", "cwd": "/srv/shop", "source": "startup"}
            body["prompt"] = "go"
            path = f"{client.path.removesuffix('/rpc')}/hooks/{agent}"
            return json.dumps((await client.post(path, json.dumps(body).encode())).json)

        async def is_registered() -> bool:
            return bool((await client.call("instance.list"))["instances"])

        await client.call("task.create", text="Fix the login")
        context = await send("SessionStart")
        if agent == "gemini":  # it gets the context with its first prompt
            context = await send("BeforeAgent")
        assert "free tasks (1)" in context
        await eventually(is_registered)

        name = {"instanceId": f"{agent.partition('-')[0]}-1"}
        await client.call("session.next_task", name, keepGoing=True)
        await client.call("session.finish_task", name, outcome="completed", summary="It works")
        await client.call("task.create", text="Write the footer")
        reply = json.loads(await send(stop))
        for field in offer:
            reply = reply[field]
        assert "Write the footer" in reply
