"""`claudebench` without arguments shows what all agents do."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.integration.agent_sessions import AgentSession, agent_process
from tests.integration.command_line import run_command
from tests.support.terminal import NORMAL_SCREEN, run_on_terminal

from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from pathlib import Path

    from tests.support.terminal import Terminal

    from claudebench.testing import RawClient, Server

DONE = 0
INTERRUPTED = 130
TERMINATED = 143
HOSTILE = "before\x1b[2J\x1b]0;title\x07after"


@pytest.fixture
async def shop(server: Server) -> AsyncIterator[RawClient]:
    """A client in the workspace of a repository."""
    async with server.client(workspace="shop-c56680") as connected:
        yield connected


async def test_the_screen_follows_the_sessions(server: Server, shop: RawClient) -> None:
    """The screen shows each session with its workspace, task and activity, until the session ends."""
    await shop.call("task.create", text="Fix login")
    session = await AgentSession(shop).join()
    await session.use("next_task")
    await session.run("npm test")

    async with run_on_terminal("--url", server.url) as terminal:
        await terminal.shows("running npm test")
        first = terminal.lines[0]
        await session.hook("PreToolUse", tool_name="Edit", tool_input={"file_path": "/tmp/src/auth.py"})
        await terminal.shows("editing src/auth.py")
        await session.hook("SessionEnd", reason="logout")
        await terminal.shows("No agent is running")

    assert first.split()[:5] == ["claude-1", "shop", "t-1", "Fix", "login"]


async def test_a_session_without_hooks_is_marked(server: Server, shop: RawClient) -> None:
    """A session that uses the tools but sends no hooks is shown as not guarded."""
    async with agent_process() as process, run_on_terminal("--url", server.url) as terminal:
        call = {"jsonrpc": "2.0", "id": 1, "method": "session.list_tasks", "params": {}}
        headers = {"claudebench-agent": "codex", "claudebench-pids": str(process.pid)}
        await shop.post(shop.path, json.dumps(call).encode(), headers)

        await terminal.shows("not guarded")
        assert terminal.lines[0].split()[:2] == ["codex-1", "shop"]
        assert "claudebench doctor" in terminal.text


@pytest.mark.parametrize(
    ("end", "code"),
    [
        (lambda terminal: terminal.type("q"), DONE),
        (lambda terminal: terminal.type("\x1a\x03"), INTERRUPTED),  # Ctrl-Z has no effect
        (lambda terminal: terminal.process.terminate(), TERMINATED),
    ],
)
async def test_the_terminal_is_restored(server: Server, end: Callable[[Terminal], None], code: int) -> None:
    """After q, Ctrl-C and SIGTERM, the terminal has its former settings and content."""
    async with run_on_terminal("--url", server.url) as terminal:
        before = terminal.settings
        await terminal.shows("q quit")
        assert terminal.settings != before
        end(terminal)
        assert await terminal.process.wait() == code

        await eventually(lambda: terminal.output.endswith(NORMAL_SCREEN))
        assert terminal.settings == before


async def test_the_keys_select_a_page(server: Server, shop: RawClient) -> None:
    """The tasks and the denied calls have pages of their own, and text of agents controls no terminal."""
    await shop.call("task.create", text=HOSTILE)
    session = await AgentSession(shop).join()
    await session.run(f"rm -rf ~ # {HOSTILE}")

    async with run_on_terminal("--url", server.url) as terminal:
        await terminal.shows("claude-1")
        terminal.type("t")
        await terminal.shows(r"before\x1b[2J\x1b]0;title\x07after")
        terminal.type("d")
        await terminal.shows("rm -rf ~")

    assert "\x1b[2J" not in terminal.output
    assert "\x07" not in terminal.output


async def test_long_texts_are_cut_at_any_size(server: Server, shop: RawClient) -> None:
    """Every row takes one line, also after the terminal has changed its size."""
    await shop.call("task.create", text="Fix login " * 50)
    for _ in range(30):
        await (await AgentSession(shop).join()).run("npm test " * 50)

    async with run_on_terminal("--url", server.url, columns=100, rows=20) as terminal:
        await terminal.shows("q quit")
        wide = terminal.lines
        terminal.resize(56, 10)
        await eventually(lambda: len(terminal.lines) == 10 and "q quit" in terminal.text)

    assert (len(wide), max(map(len, wide)) <= 100) == (20, True)
    assert max(map(len, terminal.lines)) <= 56
    assert terminal.lines[0].startswith("  claude-1")


async def test_a_new_user_sees_what_to_do(tmp_path: Path) -> None:
    """The screen states the next step without a server, without agents and without tasks, and continues by itself."""
    async with serve(tmp_path / "data") as server:
        await server.stop()
        async with run_on_terminal("--url", server.url) as terminal:
            await terminal.shows("claudebench init")
            await server.start()
            await terminal.shows("No agent is running")
            async with server.client() as client:
                task = await client.call("task.create", text="Fix login")
                await terminal.shows("type in the repository: claudebench work")
                await client.call("task.delete", id=task["id"])
                await AgentSession(client).join()
                await terminal.shows("claudebench task create")
                await client.call("task.create", text="Fix login")
                await terminal.shows("take the next task")


async def test_the_user_is_no_agent(server: Server, tmp_path: Path) -> None:
    """A user who has used the task list in a terminal is shown only while they have a task."""
    server_url = {"CLAUDEBENCH_URL": server.url, "CLAUDEBENCH_WORKSPACE": "shop"}

    async def show_after(*words: str) -> str:
        assert (await run_command(tmp_path, "task", *words, environment=server_url)).code == 0
        shown = await run_command(tmp_path, environment=server_url)
        return shown.out + shown.err

    assert "No agent is running" in await show_after("next")
    await run_command(tmp_path, "task", "create", "Fix login", environment=server_url)
    assert "t-1 Fix login" in await show_after("next")
    assert "No agent is running" in await show_after("finish", "completed", "fixed")


async def test_without_a_terminal_the_sessions_are_printed_once(
    server: Server, shop: RawClient, tmp_path: Path
) -> None:
    """In a pipe, `claudebench` prints one line for each session, or with `--json` the reply of the server."""
    await AgentSession(shop).join()

    text = await run_command(tmp_path, "--url", server.url)
    reply = await run_command(tmp_path, "--url", server.url, "--json")

    assert [line.split("\t")[:2] for line in text.out.splitlines()] == [["session", "workspace"], ["claude-1", "shop"]]
    assert [each["workspace"] for each in json.loads(reply.out)["sessions"]] == ["shop-c56680"]


async def test_options_of_the_screen_are_refused_before_a_command(tmp_path: Path) -> None:
    """`claudebench --url URL task list` fails, since the command would use another server."""
    result = await run_command(tmp_path, "--url", "http://127.0.0.1:1", "task", "list")

    assert (result.code, "claudebench task list --" in result.err) == (2, True)
