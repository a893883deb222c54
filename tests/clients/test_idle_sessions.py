"""The real Claude Code in a terminal, while it waits for a file, a task or its user."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

import psutil
import pytest
from tests.clients.agents import tool, write
from tests.integration.agent_sessions import AgentSession
from tests.support.git import create_repository

from claudebench.base.machine.workspace import find_workspace
from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.clients.agents import User
    from tests.support.terminal import Terminal

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
AGENT = "claude-code"
OPTIONS = "--permission-mode acceptEdits go"


def waiting_hooks(terminal: Terminal) -> list[psutil.Process]:
    found = []
    for each in psutil.Process(terminal.process.pid).children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            if "-I" in (words := each.cmdline()) and "wake_hook" in " ".join(words):
                found.append(each)
    return found


async def test_a_free_file_wakes_the_agent(user: User, server: Server) -> None:
    """It writes the file that it was denied as soon as the other agent has ended its turn, without a human."""
    path = create_repository(user.repository) / "auth.py"
    call = write(AGENT, path, "mine")
    async with server.client(workspace=find_workspace(user.repository)) as client:
        holder = await AgentSession(client).join()
        await holder.hook("PreToolUse", cwd=str(user.repository), tool_name=call[0], tool_input=call[1])
        async with user.open(AGENT, call, "I wait", call, options=OPTIONS) as (terminal, api):
            await eventually(lambda: waiting_hooks(terminal))
            assert not path.exists()

            await holder.hook("Stop", background_tasks=[])

            await eventually(path.exists)
            await terminal.has_shown("that this session has waited for is free")
            assert "You can change auth.py now" in api.prompts


async def test_a_new_task_wakes_the_agent(user: User, server: Server) -> None:
    """An agent that was told to keep going takes a later task. Its hooks do not pile up, and end with it."""
    steps = (tool(AGENT, "next_task", keepGoing=True), "None yet", "Still none", tool(AGENT, "next_task"))
    more = (tool(AGENT, "finish_task", outcome="completed", summary="done"), "Finished")
    async with user.open(AGENT, *steps, *more, options=OPTIONS) as (terminal, api):
        (first,) = await eventually(lambda: waiting_hooks(terminal))
        await terminal.enter("anything new?")
        await eventually(lambda: not first.is_running() and waiting_hooks(terminal))
        assert len(api.results) == 1

        async with server.client(workspace=user.workspace) as client:
            await client.call("task.create", text="Fix the login")

        await terminal.has_shown("Finished")
        assert "Fix the login" in api.results[1]
        last = await eventually(lambda: waiting_hooks(terminal))
        terminal.process.kill()
        await eventually(lambda: not any(each.is_running() and each.status() != "zombie" for each in last))


async def test_a_question_of_the_model_needs_the_user(user: User, server: Server) -> None:
    """The dashboard shows the question until the user has answered it in the terminal."""
    options = [{"label": name, "description": name} for name in ("SQLite", "PostgreSQL")]
    question = {"question": "Which database?", "header": "Database", "multiSelect": False, "options": options}
    async with (
        user.open(AGENT, ("AskUserQuestion", {"questions": [question]}), options=OPTIONS) as (terminal, api),
        server.client() as client,
    ):

        async def shows(text: str) -> bool:
            return text in (await client.get("/")).body.decode()

        def has_answered() -> bool:
            terminal.type("\r")  # a dialog that has just opened ignores keys
            return bool(api.results)

        await eventually(lambda: shows("asks: <b>Which database?</b>"))
        await terminal.has_shown("PostgreSQL")
        await eventually(has_answered)
        await eventually(lambda: shows("Nothing needs you"))
