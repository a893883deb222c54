"""Sessions of agents become instances, and end with their process or by a hook."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.agent_sessions import AgentSession, agent_process
from tests.support.timeouts import PATIENT_STORE

from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server


async def registered(client: RawClient) -> set[str]:
    """Return the ids of all registered instances."""
    return {each["instanceId"] for each in (await client.call("instance.list"))["instances"]}


async def claim(client: RawClient, instance: str) -> str:
    """Create a task, let an instance claim it, and return its id."""
    await client.call("task.create", text=f"for {instance}")
    return str((await client.call("task.claim", instanceId=instance))["task"]["id"])


async def task(client: RawClient, id_: str) -> Any:
    """Return a task."""
    return await client.call("task.get", id=id_)


async def test_sessions_and_subagents_are_numbered_instances(asking: RawClient) -> None:
    """Each session is an instance from its first hook on, and each subagent is a child of its session."""
    first = AgentSession(asking)
    second = AgentSession(asking)

    assert await first.instance() == "claude-1"
    assert await second.instance("a-7") == "claude-2.1"
    assert await second.instance("a-8") == "claude-2.2"
    assert await second.instance() == "claude-2"
    assert await second.instance("a-7") == "claude-2.1"
    assert await registered(asking) == {"claude-1", "claude-2", "claude-2.1", "claude-2.2"}


async def test_a_restarted_server_finds_the_same_instances(server: Server) -> None:
    """After a restart of the server, a session and its subagent still are the instances that they were."""
    async with server.client() as client:
        session = AgentSession(client)
        before = [await session.instance(), await session.instance("a-1")]
        held = await claim(client, before[0])
    await server.kill()
    await server.start()

    async with server.client() as client:
        session = AgentSession(client, session_id=session.session_id)
        assert [await session.instance(), await session.instance("a-1")] == before
        assert (await task(client, held))["assignedTo"] == before[0]


async def test_a_killed_agent_loses_its_tasks(asking: RawClient) -> None:
    """When the process of an agent is killed, its tasks and those of its subagents are free."""
    async with agent_process() as process:
        session = AgentSession(asking, pid=process.pid)
        held = [await claim(asking, await session.instance()), await claim(asking, await session.instance("a-1"))]
        process.kill()

        await eventually(lambda: _are_free(asking, held))
    assert await registered(asking) == set()


async def _are_free(client: RawClient, ids: list[str]) -> bool:
    tasks = [await task(client, id_) for id_ in ids]
    return all((each["status"], each.get("assignedTo")) == ("pending", None) for each in tasks)


async def test_an_agent_that_ends_while_the_server_is_down_is_noticed_at_its_start(server: Server) -> None:
    """A server that starts ends the sessions whose process has ended in the meantime, and no others."""
    async with agent_process() as ending, agent_process() as lasting:
        async with server.client() as client:
            gone = AgentSession(client, pid=ending.pid)
            kept = AgentSession(client, pid=lasting.pid)
            held = [await claim(client, await gone.instance()), await claim(client, await kept.instance())]
        await server.kill()
        ending.kill()
        await ending.wait()
        await server.start()

        async with server.client() as client:
            await eventually(lambda: _are_free(client, held[:1]))
            assert (await task(client, held[1]))["assignedTo"] == "claude-2"
            lasting.kill()
            await eventually(lambda: _are_free(client, held))


async def test_the_end_of_a_session_releases_its_tasks(asking: RawClient) -> None:
    """The end of a session frees its tasks at once, without an attempt or a lost worker."""
    session = AgentSession(asking)
    held = await claim(asking, await session.instance())

    ended = await asking.call("hook.session_end", sessionId=session.session_id, instanceId="claude-1", reason="logout")

    assert ended == {"released": [held]}
    freed = await task(asking, held)
    assert (freed["status"], freed["attempts"], freed.get("lost")) == ("pending", 0, None)
    assert await asking.call("hook.session_end", instanceId="claude-1") == {"released": []}


async def test_the_end_of_a_subagent_leaves_its_session_alone(asking: RawClient) -> None:
    """A subagent that ends frees its own tasks only, and never ends the session itself."""
    session = AgentSession(asking)
    held = [await claim(asking, await session.instance()), await claim(asking, await session.instance("a-1"))]

    assert await asking.call("hook.subagent_end", instanceId="claude-1.1") == {"released": [held[1]]}
    assert await asking.call("hook.subagent_end", instanceId="claude-1") == {"released": []}
    assert (await task(asking, held[0]))["assignedTo"] == "claude-1"


async def test_a_late_hook_does_not_revive_a_session(asking: RawClient) -> None:
    """A hook that arrives after the end of its session is recorded for it, but does not register it again."""
    session = AgentSession(asking)
    await session.instance()
    await asking.call("hook.session_end", instanceId="claude-1")

    await session.hook("PostToolUse", tool_name="Bash", tool_response={}, tool_use_id="late")

    events = (await asking.call("event.list", limit=50))["events"]
    assert next(each for each in events if each["payload"].get("toolUseId") == "late")["actor"] == "claude-1"
    assert await registered(asking) == set()


async def test_clear_gives_the_process_another_session(asking: RawClient) -> None:
    """After /clear, the new session of the process is an instance of its own, and ends with the process."""
    async with agent_process() as process:
        cleared = AgentSession(asking, pid=process.pid)
        fresh = AgentSession(asking, pid=process.pid)
        held = await claim(asking, await cleared.instance())
        await asking.call("hook.session_end", instanceId="claude-1", reason="clear")
        assert await _are_free(asking, [held])

        assert await fresh.instance() == "claude-2"
        assert await registered(asking) == {"claude-2"}
        process.kill()
        await eventually(lambda: _is_empty(asking))


async def _is_empty(client: RawClient) -> bool:
    return not await registered(client)


async def test_a_resumed_session_survives_its_old_process(asking: RawClient) -> None:
    """A session that another process resumes keeps its instance and task when the old process ends."""
    async with agent_process() as old, agent_process() as new, agent_process() as other:
        session = AgentSession(asking, pid=old.pid)
        witness = AgentSession(asking, pid=other.pid)
        held = await claim(asking, await session.instance())
        resumed = AgentSession(asking, pid=new.pid, session_id=session.session_id)
        assert await resumed.instance() == "claude-1"
        await witness.instance()
        old.kill()
        other.kill()
        await eventually(lambda: _lacks(asking, "claude-2"))

        assert (await task(asking, held))["assignedTo"] == "claude-1"
        new.kill()
        await eventually(lambda: _are_free(asking, [held]))


async def _lacks(client: RawClient, instance: str) -> bool:
    return instance not in await registered(client)


async def test_a_tool_call_that_cannot_be_remembered_is_denied(server: Server) -> None:
    """While the store is away, no subagent calls a tool of ours, because it could get the task of its session."""
    async with server.client() as client:
        session = await AgentSession(client).join()
        call = {"tool_name": "mcp__claudebench__next_task", "tool_input": {}, "tool_use_id": "call-1"}
        server.pause_store()
        denied = await session.hook("PreToolUse", "a-1", **call)
        server.resume_store()

        assert denied["hookSpecificOutput"]["permissionDecision"] == "deny"
        assert await eventually(lambda: _passes(session, call))


async def _passes(session: AgentSession, call: dict[str, Any]) -> bool:
    return bool(await session.hook("PreToolUse", "a-1", **call) == {})


@pytest.mark.parametrize("is_killed", [True, False])
async def test_the_guard_answers_new_sessions_without_the_store(tmp_path: Path, *, is_killed: bool) -> None:
    """While the store is away, a new session gets its decisions at once, and is registered afterwards."""
    async with serve(tmp_path / "data", env=PATIENT_STORE) as server, server.client() as client:
        if is_killed:
            server.kill_store()
        else:
            server.pause_store()
        session = AgentSession(client)
        denied = await session.run("rm -rf /")
        assert denied["hookSpecificOutput"]["permissionDecision"] == "deny"
        assert await session.run("ls") == {}

        if not is_killed:
            server.resume_store()
        await eventually(client.is_healthy)
        assert await session.instance() == "claude-1"
