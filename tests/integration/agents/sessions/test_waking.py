"""An idle Claude Code is woken for a free file or task and never otherwise, and its questions need the user."""

from __future__ import annotations

import asyncio
import json
import os
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
from tests.integration.agent_sessions import AgentSession
from tests.support.git import create_repository

from claudebench.agents.adapters.claude_code.settings import hooks
from claudebench.agents.setup.server_link import ServerLink
from claudebench.testing import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server

WAKES = 2


class IdleSession(AgentSession):
    """A session whose turns have ids."""

    turn = ""

    async def prompt(self) -> None:
        """Begin a turn."""
        self.turn = uuid4().hex
        await self.hook("UserPromptSubmit", prompt="go on", prompt_id=self.turn)

    async def stop(self) -> None:
        """End a turn, and wait until the server shows that."""
        await self.prompt()
        assert await self.hook("Stop", prompt_id=self.turn, background_tasks=[]) == {}

        async def is_idle() -> bool:
            return bool((await self.client.call("session.get", id=self.name))["session"]["state"] == "idle")

        await eventually(is_idle)

    async def check(self, turn: str = "") -> str:
        """Return the state that the hook would read now."""
        return str((await self.hook("Idle", prompt_id=turn or self.turn))["state"])

    async def write(self, path: Path) -> Any:
        """Send the hook before a change of a file."""
        call: dict[str, Any] = {"tool_name": "Write", "tool_input": {"file_path": str(path), "content": ""}}
        return await self.hook("PreToolUse", cwd=str(path.parent), **call)

    async def start_hook(self, url: str, entrypoint: str = "cli") -> asyncio.subprocess.Process:
        """Start the command of the settings, as Claude Code does after a turn."""
        command = hooks(ServerLink(url))["Stop"][-1]["hooks"][0]["command"]
        variables = {"CLAUDE_CODE_ENTRYPOINT": entrypoint, "CLAUDE_PID": str(os.getpid())}
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_shell(command, env=variables, stdin=pipe, stderr=pipe)
        assert process.stdin
        process.stdin.write(json.dumps({"session_id": self.session_id, "prompt_id": self.turn}).encode())
        process.stdin.close()
        return process


async def deny_a_file(client: RawClient, tmp_path: Path) -> tuple[IdleSession, IdleSession]:
    """Return a session that has a file, and an idle one that was denied it."""
    path = create_repository(tmp_path / "shop") / "auth.py"
    holder = await IdleSession(client).join()
    waiter = await IdleSession(client).join()
    await holder.write(path)
    assert "deny" in str(await waiter.write(path))
    await waiter.stop()
    return holder, waiter


async def test_a_free_file_wakes_once(asking: RawClient, tmp_path: Path) -> None:
    """The session that was denied a file is woken once. One that waits for nothing does not wait at all."""
    holder, waiter = await deny_a_file(asking, tmp_path)
    assert await waiter.check() == "waiting"

    await holder.stop()

    assert [await holder.check(), await waiter.check(), await waiter.check()] == ["over", "woken", "over"]


async def test_a_new_prompt_ends_the_wait(asking: RawClient, tmp_path: Path) -> None:
    """The hook of a former turn wakes nobody, and neither does that of a session that has ended."""
    holder, waiter = await deny_a_file(asking, tmp_path)
    former = waiter.turn
    await waiter.prompt()
    assert await waiter.check(former) == "unknown"
    await waiter.stop()
    await holder.stop()
    assert await waiter.check(former) == "unknown"
    await waiter.hook("SessionEnd", reason="clear")
    assert await waiter.check() == "over"


async def test_a_task_wakes_one_session_that_was_told_to_keep_going(shared: Server) -> None:
    """Nobody is woken during a halt, and a session that ignores the task is not woken again."""
    workspace = uuid4().hex
    async with shared.client(workspace=workspace, token=shared.operator_token) as client:
        sessions = [await IdleSession(client).join() for _ in range(3)]
        for each, keep_going in zip(sessions, (False, True, True), strict=True):
            await each.use("next_task", keepGoing=keep_going)
            await each.stop()
        await client.call("task.create", text="Fix the login")

        await client.call("agent.halt", reason="wait", workspace=workspace)
        assert [await each.check() for each in sessions] == ["over", "waiting", "waiting"]
        await client.call("agent.resume", workspace=workspace)
        assert [await each.check() for each in sessions] == ["over", "woken", "waiting"]
        await sessions[1].stop()
        assert await sessions[1].check() == "over"


async def test_the_hook_outlasts_a_restart(server: Server, tmp_path: Path) -> None:
    """It exits with 2 only for its reason. In a script, or without a server at its start, it ends at once."""
    async with server.client() as client:
        holder, waiter = await deny_a_file(client, tmp_path)
        assert await (await waiter.start_hook(server.url, "sdk-cli")).wait() == 0
        process = await waiter.start_hook(server.url)

        async def is_confirmed() -> bool:
            counts = (await client.get("/metrics")).body.decode().splitlines()
            return any('"hook.idle"' in each and not each.endswith(" 0") for each in counts)

        await eventually(is_confirmed)
    await server.stop()
    assert await (await waiter.start_hook(server.url)).wait() == 0
    await server.start()
    async with server.client() as holder.client:
        assert process.returncode is None
        await holder.stop()

    _, reason = await process.communicate()
    assert (await process.wait(), reason) == (WAKES, b"You can change auth.py now. Read the latest version first.")


@pytest.mark.parametrize("end", ["PostToolUse", "Interrupt"])
async def test_a_question_of_the_model_needs_the_user(asking: RawClient, end: str) -> None:
    """It is under `Needs you` until it is answered or interrupted, and the queue of approvals leaves it alone."""
    session = await AgentSession(asking).join()
    call: dict[str, Any] = {
        "tool_name": "AskUserQuestion",
        "tool_input": {"questions": [{"question": "Which database?"}]},
    }

    async def is_shown(*, expected: bool) -> bool:
        page = (await asking.get(asking.path.removesuffix("rpc"))).body.decode()
        return ("asks: <b>Which database?</b>" in page and "Answer in the window of Claude Code" in page) == expected

    assert await session.hook("PreToolUse", tool_use_id="toolu_1", **call) == {}
    assert await session.hook("PermissionRequest", **call) == {}
    await eventually(lambda: is_shown(expected=True))
    await session.hook(end, tool_use_id="toolu_1", **call)
    await eventually(lambda: is_shown(expected=False))
