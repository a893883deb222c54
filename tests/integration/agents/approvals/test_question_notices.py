"""A user sees each question of an agent: in the screen, in a terminal beside it, in the status and on the desktop."""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from msgspec import UNSET
from tests.integration.agents.approvals.test_approvals import PUSH, Agent, Person, started
from tests.integration.command_line import run_command
from tests.support.terminal import run_on_terminal

from claudebench.agents.domains.approvals.approvals import QuestionStore
from claudebench.agents.domains.approvals.coverage import Coverage
from claudebench.agents.domains.approvals.model import AskedCall, Covers
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.origin import Origin
from claudebench.core.store.workspaces import Workspaces
from claudebench.server.app import SCRIPTS
from claudebench.testing import eventually, faults, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from pathlib import Path

    from tests.support.terminal import Terminal

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server without the questions of other tests."""
    async with serve(tmp_path_factory.mktemp("questions") / "data") as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def person(server: Server) -> AsyncIterator[Person]:
    """A user with a workspace for this test."""
    someone = Person(server)
    yield someone
    someone.client.abort()


async def press(terminal: Terminal, key: str, has_effect: Callable[[], bool]) -> None:
    """Press a key until it has an effect. A key that comes too early is ignored."""

    def try_once() -> bool:
        terminal.type(key)
        return has_effect()

    await eventually(try_once)


async def test_one_key_of_the_screen_answers_a_question(server: Server, person: Person) -> None:
    """The screen shows the question of an agent first, and a key lets its call run."""
    async with run_on_terminal("--url", server.url) as terminal, started(Agent(person).run()) as call:
        await terminal.shows("asks for your approval")
        shown = terminal.lines
        await press(terminal, "y", call.done)

    assert shown[1].strip() == PUSH
    assert (await call)["decision"] == "allow"


async def test_the_screen_halts_all_agents(server: Server, person: Person) -> None:
    """The key `h` asks what the agents should read, and then no agent can call a tool."""
    async with run_on_terminal("--url", server.url) as terminal:
        await terminal.shows("h halt")
        terminal.type("h")
        await terminal.shows("Halt all agents")
        terminal.type("wrong branch\r")
        await terminal.shows("claudebench resume")
        refused = await Agent(person).run("ls")
        await person.client.call("agent.resume")

    assert "wrong branch" in refused["reason"]


async def test_the_watch_asks_about_each_question(server: Server, person: Person) -> None:
    """`approval watch` prints a question when it comes, and sends the typed reason to the agent."""
    async with (
        run_on_terminal("approval", "watch", "--url", server.url) as terminal,
        started(Agent(person).run()) as call,
    ):
        await terminal.has_shown(PUSH)
        await press(terminal, "r", lambda: "Reason" in terminal.output)
        terminal.type("\x7f" * 9 + "use staging\r")
        decision = await call
        terminal.type("q")
        assert await terminal.process.wait() == 0

    assert decision["decision"] == "deny"
    assert "use staging" in decision["reason"]


async def test_open_screens_survive_a_store_that_hangs(server: Server) -> None:
    """They state the problem, and continue as soon as the store replies."""
    async with (
        run_on_terminal("--url", server.url) as screen,
        run_on_terminal("approval", "watch", "--url", server.url) as watch,
    ):
        for terminal in (screen, watch):
            await terminal.has_shown("quit|q ends this")
        async with faults.pause(server.store_pid):
            for terminal in (screen, watch):
                await terminal.has_shown("did not reply in time|does not reply")
        for terminal in (screen, watch):
            terminal.output = ""
            await terminal.has_shown("h halt|Waiting for approval requests")


async def test_a_script_can_read_the_questions(server: Server, person: Person) -> None:
    """In a pipe, `approval watch --json` prints one document for each question."""
    command = (sys.executable, "-m", "claudebench", "approval", "watch", "--json", "--url", server.url)
    async with started(Agent(person).run()):
        process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
        assert process.stdout
        question = json.loads(await process.stdout.readline())
        process.kill()
        await process.wait()

    assert (question["workspace"], question["call"]) == (person.workspace, PUSH)


async def test_the_status_names_what_waits_for_the_user(server: Server, person: Person, tmp_path: Path) -> None:
    """`claudebench status` reports halted agents and open questions, and how to continue."""
    halted = Person(server)
    await halted.client.call("task.create", text="a change makes the workspace known")
    async with started(Agent(person).run()):
        await eventually(person.questions)
        await halted.client.call("agent.halt", reason="wrong branch", workspace=halted.workspace)
        result = await run_command(tmp_path, "status", "--data-dir", server.data_dir)
        await halted.client.call("agent.resume")
    halted.client.abort()

    assert "wrong branch" in result.out
    assert "claudebench approval watch" in result.out


async def test_the_desktop_shows_a_question_that_waits(tmp_path: Path, store_socket: str) -> None:
    """With `--notify on`, the server shows a notification for the owner's questions that have waited for 20 s."""
    program = tmp_path / "notify-send"
    shown = tmp_path / "shown"
    program.write_text(f'#!/bin/sh\nprintf "%s\\n" "$@" > {shown}.new && mv {shown}.new {shown}\n')
    program.chmod(0o755)
    connection = Connection(StoreAddress(socket=store_socket), SCRIPTS)
    await connection.open()
    await connection.command("HSET", f"{prefix('shop')}{KEYS['meta'].tail}", "test", 1)  # to set its clock
    await ask_earlier(connection, "git push", member="ada")
    await ask_earlier(connection, "echo '<b>' | sh")

    env = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    async with serve(tmp_path / "data", "--redis-url", f"unix://{store_socket}", "--notify", "on", env=env):
        await eventually(shown.exists)
    await connection.close()

    assert shown.read_text().splitlines()[2:4] == ["claude-1 in shop asks for your approval", "echo '&lt;b&gt;' | sh"]


async def ask_earlier(connection: Connection, command: str, member: str = "") -> None:
    """Add a question that is a minute old."""
    covers = Covers("", "")
    asked = AskedCall(
        agent="claude-code", repository="shop", cwd="/srv/shop", tool="Bash", call=command, reason="", covers=covers
    )
    asked.member = member or UNSET
    Workspaces(connection).add("shop")
    origin = Origin("shop", actor="claude-1", given_ms=str(round(time.time() * 1000) - 60_000))
    await QuestionStore(connection).request(origin, asked, Coverage(command, "b", "c", covers))
