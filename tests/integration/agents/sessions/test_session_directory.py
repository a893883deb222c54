"""The directory of sessions, used by several servers on one store."""

from __future__ import annotations

import asyncio
import os
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any
from unittest.mock import patch
from uuid import uuid4

import pytest
from tests.integration.agent_sessions import agent_process

from claudebench.agents.domains.sessions import liveness
from claudebench.agents.domains.sessions.directory import SessionDirectory
from claudebench.agents.domains.sessions.store import SCRIPTS, SessionStore
from claudebench.agents.protocol.adapter import SessionClues
from claudebench.agents.repository.checkouts import CheckoutFinder
from claudebench.base.identity import Identity
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.origin import Origin
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

REMOTE = Identity(address="10.0.0.9")


@asynccontextmanager
async def directory(socket: str) -> AsyncIterator[SessionDirectory]:
    """The directory of another server."""
    connection = Connection(StoreAddress(socket=socket), SCRIPTS)
    await connection.open()
    found = SessionDirectory(SessionStore(connection, str), "default", CheckoutFinder("host"))
    running = asyncio.create_task(found.run())
    with patch("claudebench.agents.domains.sessions.directory.FIND_WITHIN_S", 15.0):  # the machine can be busy
        yield found
    running.cancel()
    with suppress(asyncio.CancelledError):
        await running
    await connection.close()


def clues(session_id: str = "", *pids: int, **more: Any) -> SessionClues:
    """Return the clues of a request from Claude Code."""
    return SessionClues(agent="claude-code", session_id=session_id, pids=pids, **more)


async def test_two_servers_find_the_same_session(store_socket: str) -> None:
    """Servers of one store find the same instance by session, by tool call and by process."""
    id_ = uuid4().hex
    async with directory(store_socket) as first, directory(store_socket) as second, agent_process() as process:
        session = await first.find(clues(id_, process.pid), "shop")
        subagent = await first.find(clues(id_, subagent_id="a-1"), "shop")
        assert await first.find_caller(clues(id_, subagent_id="a-1", tool_use_id=f"call-{id_}"), "shop") == subagent

        assert session.instance_id
        assert subagent.instance_id == f"{session.instance_id}.1"
        assert await second.find(clues(id_), "elsewhere") == session
        assert await second.find(clues(tool_use_id=f"call-{id_}"), "elsewhere") == subagent
        await first.find_caller(clues(id_, tool_use_id=f"call-{id_}"), "shop")  # a model can use an id again
        async with directory(store_socket) as third:
            assert await third.find(clues(tool_use_id=f"call-{id_}"), "elsewhere") == session
        assert await second.find(clues("", os.getpid(), process.pid), "elsewhere") == session


async def test_first_requests_at_once_register_one_instance(store_socket: str) -> None:
    """When the first requests of a session arrive at the same time at two servers, they get one instance."""
    async with directory(store_socket) as first, directory(store_socket) as second:
        for _ in range(5):
            id_ = uuid4().hex
            found = await asyncio.gather(*(each.find(clues(id_), "race") for each in (first, second) * 5))
            assert len(set(found)) == 1
            assert found[0].instance_id


async def test_a_session_keeps_its_workspace(store_socket: str, tmp_path: Path) -> None:
    """A new session belongs to the repository of its directory, and stays there in another directory."""
    for name in ("one", "two"):
        (tmp_path / name / ".git").mkdir(parents=True)
        (tmp_path / name / ".git" / "HEAD").write_text("ref: refs/heads/main")
        (tmp_path / name / ".git" / "config").write_text("")
    id_ = uuid4().hex
    async with directory(store_socket) as first, directory(store_socket) as second:
        session = await first.find(clues(id_, cwd=str(tmp_path / "one")), "default")

        assert session.workspace.startswith("one")
        assert await second.find(clues(id_, cwd=str(tmp_path / "two")), "default") == session
        remote = await first.find(clues(uuid4().hex, cwd=str(tmp_path / "two")), "default", REMOTE)
        named = await first.find(clues(uuid4().hex, cwd=str(tmp_path / "two"), workspace="team"), "default", REMOTE)
        assert (remote.workspace, named.workspace) == ("default", "team")


async def test_a_session_without_hooks_is_known_by_its_process(store_socket: str) -> None:
    """A session that sends no id gets an instance by its process. It keeps it when its id becomes known."""
    async with directory(store_socket) as sessions, agent_process() as process:
        unnamed = await sessions.find(clues("", process.pid), "mcp")
        assert unnamed.instance_id
        assert await sessions.find(clues("", process.pid), "mcp") == unnamed

        named = await sessions.find(clues(uuid4().hex, process.pid), "mcp")
        assert named.instance_id == unnamed.instance_id
        assert await sessions.find(clues("", process.pid), "mcp") == named


async def test_tools_and_hooks_that_connect_at_once_are_one_session(store_socket: str) -> None:
    """When the tools and the first hook of an agent connect at the same time, they get one instance."""
    async with directory(store_socket) as sessions:
        for is_hook_first in (True, False) * 3:
            async with agent_process() as process:
                requests = [clues(uuid4().hex, process.pid), clues("", process.pid)]
                requests.sort(key=lambda each: bool(each.session_id) != is_hook_first)
                found = await asyncio.gather(*(sessions.find(each, "both") for each in requests))
                assert found[0].instance_id
                assert found[0].instance_id == found[1].instance_id


async def test_process_ids_of_other_machines_are_ignored(store_socket: str) -> None:
    """The process ids of a client on another machine neither identify a session nor end one."""
    async with directory(store_socket) as sessions, agent_process() as process:
        session = await sessions.find(clues(uuid4().hex, process.pid), "far")
        assert (await sessions.find(clues("", process.pid), "far", REMOTE)).instance_id == ""
        assert session.instance_id


async def test_an_ended_session_returns_under_its_name(store_socket: str) -> None:
    """A session that ended on one server and continues at another one is registered again, under its old name."""
    id_ = uuid4().hex
    async with directory(store_socket) as first, directory(store_socket) as second:
        session = await first.find(clues(id_), "back")
        await second.find(clues(id_), "back")
        ended = await second.end(Origin("back"), session.instance_id, "logout")
        assert ended.position

        assert await second.find(clues(id_), "back", is_late=True) == session
        assert (await second.end(Origin("back"), session.instance_id, "again")).position == ""
        assert await second.find(clues(id_), "back") == session
        assert (await second.end(Origin("back"), session.instance_id, "logout")).position
        assert await first.find_caller(clues(id_), "back") == session
        assert (await second.end(Origin("back"), session.instance_id, "logout")).position


async def test_the_end_of_a_former_process_reaches_a_new_server(store_socket: str) -> None:
    """A server that has just started does not end a session when its former process reports the end."""
    id_ = uuid4().hex
    async with directory(store_socket) as first, agent_process() as former, agent_process() as current:
        session = await first.find(clues(id_, former.pid), "moved")
        await first.find(clues(id_, current.pid), "moved")
        async with directory(store_socket) as started:
            # This is its first request, before it has read the processes of the sessions.
            found = await started.find(clues(id_, former.pid), "moved", is_late=True)
            if found.instance_id:
                await started.end(Origin("moved"), found.instance_id, "other")
        assert (await first.end(Origin("moved"), session.instance_id, "logout")).position


async def test_a_replaced_session_is_replaced_on_all_servers(store_socket: str) -> None:
    """After one server has replaced the session of a process, another one finds the new session by the process."""
    async with directory(store_socket) as first, directory(store_socket) as second, agent_process() as process:
        former = await first.find(clues(uuid4().hex, process.pid), "clear")
        assert await second.find(clues("", process.pid), "clear") == former
        begun = clues(uuid4().hex, process.pid, replaces_former=True)
        current = await first.find(begun, "clear")

        assert current != former
        assert await second.find(clues("", process.pid), "clear") == current


async def test_an_idle_session_stays_alive_with_its_process(store_socket: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """While the process of an idle session runs, the server keeps extending the time until it counts as gone."""
    monkeypatch.setattr(liveness, "CHECK_EVERY_S", 0.01)
    monkeypatch.setattr(liveness, "POLL_EVERY_S", 0.01)
    monkeypatch.setattr(liveness, "RENEW_EVERY_S", 0.0)
    connection = Connection(StoreAddress(socket=store_socket))
    await connection.open()
    async with directory(store_socket) as sessions, agent_process() as process:
        session = await sessions.find(clues(uuid4().hex, process.pid), "idle")
        key = f"{prefix('idle')}{KEYS['alive'].tail}"
        first = float(await connection.command("ZSCORE", key, session.instance_id))

        async def is_extended() -> bool:
            return float(await connection.command("ZSCORE", key, session.instance_id)) > first + 50

        await eventually(is_extended)
    await connection.close()


@pytest.mark.parametrize("session_id", ["x" * 257, "a/b\nc", "\N{SNOWMAN}" * 200])
async def test_odd_session_ids_are_harmless(store_socket: str, session_id: str) -> None:
    """Every id up to 256 characters gets an instance with a plain name; a longer one gets none."""
    async with directory(store_socket) as sessions:
        found = await sessions.find(clues(session_id), "odd")
        assert found.instance_id.isascii()
        assert bool(found.instance_id) == (len(session_id) <= 256)
