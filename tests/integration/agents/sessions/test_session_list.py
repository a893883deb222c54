"""`session.list` shows what each session does, with its task."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any
from uuid import uuid4

from tests.integration.agent_sessions import AgentSession, agent_process

from claudebench.testing import eventually

if TYPE_CHECKING:
    from claudebench.testing import RawClient, Server


async def listed(client: RawClient, **params: Any) -> dict[str, dict[str, Any]]:
    """Return the sessions by instance."""
    return {each["instanceId"]: each for each in (await client.call("session.list", **params))["sessions"]}


async def shows(client: RawClient, instance: str, **expected: Any) -> bool:
    """Whether a session has these values."""
    session = (await listed(client))[instance]
    assert session | expected == session, session
    return True


async def test_a_session_shows_its_activity_and_task(asking: RawClient) -> None:
    """A session shows its newest activity, its task and whether it works."""
    session = await AgentSession(asking).join()
    await asking.call("task.create", text='Fix the "login" \N{LATIN SMALL LETTER E WITH ACUTE}' + "x" * 480)
    await session.use("next_task")
    await eventually(lambda: shows(asking, "claude-1", state="working", activity="thinking", guarded=True))

    await session.hook("PreToolUse", tool_name="Edit", tool_input={"file_path": "/tmp/src/auth.py"})
    await eventually(lambda: shows(asking, "claude-1", activity="editing src/auth.py", directory="/tmp"))
    await session.run("curl -u me:hunter2pass https://x.example")
    await eventually(lambda: shows(asking, "claude-1", activity="running curl -u me:*** https://x.example"))
    await session.hook("PostToolUse", tool_name="Bash", tool_response="ok")
    await eventually(lambda: shows(asking, "claude-1", state="working", activity="thinking"))

    task = (await listed(asking))["claude-1"]["task"]
    assert task["id"] == "t-1"
    assert task["text"].startswith('Fix the "login" \N{LATIN SMALL LETTER E WITH ACUTE}xxx')
    assert len(task["text"]) < 401
    await session.hook("Stop")
    await eventually(lambda: shows(asking, "claude-1", state="idle", activity="waiting for the user"))


async def test_ended_sessions_and_running_subagents_are_listed(asking: RawClient) -> None:
    """A session that has just ended is listed, a subagent only while it runs."""
    session = AgentSession(asking)
    other = AgentSession(asking)
    await session.instance("a-1")
    await session.instance("a-2")
    await other.instance()
    await session.hook("SubagentStop", "a-1")
    await other.hook("SessionEnd", reason="logout")

    found = await listed(asking)

    assert list(found) == ["claude-1", "claude-1.2", "claude-2"]
    assert (found["claude-1.2"]["parent"], found["claude-1.2"]["kind"]) == ("claude-1", "Explore")
    assert found["claude-2"]["state"] == "ended"


async def test_a_session_without_hooks_is_not_guarded(asking: RawClient) -> None:
    """A session that connects to the tools only is listed as not guarded, until its first hook."""
    async with agent_process() as process:
        request = {"jsonrpc": "2.0", "id": 1, "method": "tools/list", "params": {}}
        headers = {"claudebench-agent": "claude-code", "claudebench-pids": str(process.pid)}
        await asking.post(asking.path.replace("/rpc", "/mcp"), json.dumps(request).encode(), headers)
        await eventually(lambda: shows(asking, "claude-1", guarded=False, state="idle"))

        await AgentSession(asking, pid=process.pid).instance()
        await eventually(lambda: shows(asking, "claude-1", guarded=True, activity="running ls"))
    await eventually(lambda: shows(asking, "claude-1", state="ended"))
    assert len(await listed(asking)) == 1


async def test_codex_without_a_prompt_is_no_session(asking: RawClient) -> None:
    """It connects to the tools long before its first hook, so that is no sign of a missing guard."""
    async with agent_process() as process:
        request = {"jsonrpc": "2.0", "id": 1, "method": "tools/list", "params": {}}
        headers = {"claudebench-agent": "codex", "claudebench-pids": str(process.pid)}
        await asking.post(asking.path.replace("/rpc", "/mcp"), json.dumps(request).encode(), headers)

        assert not await listed(asking)


async def test_people_are_not_reported_as_unguarded(asking: RawClient) -> None:
    """A user who takes a task in a terminal is listed like a session, and needs no guard."""
    request = {"jsonrpc": "2.0", "id": 1, "method": "session.next_task", "params": {}}
    headers = {"claudebench-session": "ann@host", "claudebench-agent": "ann"}
    await asking.post(asking.path, json.dumps(request).encode(), headers)

    await eventually(lambda: shows(asking, "ann", guarded=True, agent="ann"))


async def test_all_workspaces_are_listed_together(shared: Server) -> None:
    """With `allWorkspaces`, the sessions of other workspaces are included."""
    names = {uuid4().hex, uuid4().hex}
    for name in names:
        async with shared.client(workspace=name) as client:
            await AgentSession(client).instance()

    async with shared.client() as client:
        sessions = (await client.call("session.list", allWorkspaces=True, limit=500))["sessions"]
        assert names <= {each["workspace"] for each in sessions}


async def test_memory_has_files_and_denied_commands_once(asking: RawClient) -> None:
    """Files that a session edits and commands that were denied reach its memory, each one once."""
    session = await AgentSession(asking).join()
    await asking.call("task.create", text="Fix it")
    await session.use("next_task")
    for path in ("/tmp/a.py", "/tmp/b.py", "/tmp/a.py"):
        await session.hook("PreToolUse", tool_name="Edit", tool_input={"file_path": path})
    await session.run("rm -rf ~")

    async def is_stored() -> bool:
        calls = (await asking.call("session.list_denied"))["calls"]
        return any(f"/{each['workspace']}/" in asking.path for each in calls)

    await eventually(is_stored)
    await session.use("finish_task", outcome="given_back", summary="too hard")
    heir = await AgentSession(asking).join()
    earlier = (await heir.use("next_task"))["earlierWork"]

    assert (earlier.count("a.py"), earlier.count("b.py"), earlier.count("rm -rf ~")) == (1, 1, 1)
