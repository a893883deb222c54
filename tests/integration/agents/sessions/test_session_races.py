"""Sessions keep one instance, and lose no task, when servers, stores and agents fail at bad moments."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING
from uuid import uuid4

from tests.integration.agent_sessions import AgentSession, agent_process
from tests.integration.agents.sessions.test_session_directory import clues, directory

from claudebench.agents.protocol.adapter import SessionClues
from claudebench.testing import eventually

if TYPE_CHECKING:
    from claudebench.testing import Server

SESSIONS = 100


async def test_a_call_that_a_killed_agent_left_behind_has_no_session(store_socket: str) -> None:
    """A tool call that outlives its agent belongs to no session, and not to the terminal of the agent."""
    async with directory(store_socket) as sessions, agent_process() as killed, agent_process() as terminal:
        killed.kill()
        await killed.wait()
        found = await sessions.find(clues("", killed.pid, terminal.pid), "late")
    assert found.instance_id == ""


async def test_an_agent_that_another_one_starts_has_its_own_instance(store_socket: str) -> None:
    """An agent without hooks that runs in the shell of another agent is not taken for it."""
    async with directory(store_socket) as sessions, agent_process() as outer, agent_process() as inner:
        session = await sessions.find(clues(uuid4().hex, outer.pid), "nested")
        called = SessionClues(agent="gemini", pids=(inner.pid, outer.pid))
        nested = await sessions.find(called, "nested")
    assert (session.instance_id, nested.instance_id) == ("claude-1", "gemini-1")


async def test_tools_at_one_server_and_hooks_at_another_are_one_session(store_socket: str) -> None:
    """An agent whose tools and hooks use different servers of one store has one instance, also when it is resumed."""
    id_ = uuid4().hex
    async with (
        directory(store_socket) as first,
        directory(store_socket) as second,
        agent_process() as old,
        agent_process() as new,
    ):
        found = [
            await first.find(clues("", old.pid), "two"),
            await second.find(clues(id_, old.pid), "two"),
            await first.find(clues(id_, new.pid), "two"),
            await second.find(clues("", new.pid), "two"),
        ]
    (name,) = {each.instance_id for each in found}
    assert name.startswith("claude-")


async def test_clear_releases_the_task_although_the_server_was_away(server: Server) -> None:
    """If the hook at the end of a session is lost, the next session of its process releases the task."""
    async with agent_process() as process:
        async with server.client() as client:
            cleared = await AgentSession(client, pid=process.pid).join()
            await cleared.use("add_tasks", tasks=[{"text": "a"}])
            await cleared.use("next_task")
        await server.kill()
        await server.start()
        async with server.client() as client:
            fresh = AgentSession(client, pid=process.pid)
            await fresh.hook("SessionStart", source="clear")
            await fresh.join()
            assert (await fresh.use("next_task"))["id"] == "t-1"


async def test_many_sessions_that_start_at_once_are_registered(server: Server) -> None:
    """When many agents start at the same time, the first hook of each one registers it."""
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(server.client()) for _ in range(SESSIONS)]
        processes = [await stack.enter_async_context(agent_process()) for _ in range(SESSIONS)]
        sessions = [AgentSession(client, pid=process.pid) for client, process in zip(clients, processes, strict=True)]
        await asyncio.gather(*(each.hook("UserPromptSubmit", prompt="go") for each in sessions))

        async def are_registered() -> bool:
            return len((await clients[0].call("instance.list", limit=2 * SESSIONS))["instances"]) == SESSIONS

        await eventually(are_registered)
