"""The user's own session starts a run and passes on an answer, each after a question in its dialog."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import shell, tool
from tests.clients.test_terminals import SCREENS
from tests.support.terminal import AGENT_REACTS_WITHIN_S

from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
START = "claudebench work --agents 3 --budget 5M --detach"


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    """A server at which the calls of agents without a dialog wait for an answer."""
    async with serve(tmp_path / "data", env={"CLAUDEBENCH_DIALOG_AFTER": "0"}) as running:
        yield running


async def test_a_denied_start_runs_nothing(user: User, server: Server) -> None:
    """Claude Code shows the question although the user allows every command, and a no leaves no worker."""
    agent = "claude-code"
    steps = (tool(agent, "add_tasks", tasks=[{"text": "Fix login", "description": "See auth.py"}]), shell(agent, START))
    async with user.open(agent, *steps, options=SCREENS[agent].options) as (terminal, api):
        await terminal.has_shown("This starts agents")
        await terminal.has_shown(SCREENS[agent].question)
        terminal.type("\x1b")
        await terminal.has_shown("Interrupted")

    assert "No worker is running" in api.results[0]
    async with server.client(workspace=user.workspace) as client:
        assert (await client.call("task.get", id="t-1"))["attempts"] == 0
        events = (await client.call("event.list", types=["hook.tool_used"]))["events"]
    assert "Bash" not in {event["payload"]["tool"] for event in events}


@pytest.mark.parametrize("agent", SCREENS)
async def test_an_answer_is_passed_on_after_the_users_yes(agent: str, user: User, server: Server) -> None:
    """An agent that has no dialog for this tool waits for the queue. The task keeps its question until then."""
    async with server.client(workspace=user.workspace, token=server.operator_token) as client:
        await client.call("system.register", id="worker-1", roles=[])
        await client.call("task.create", text="Delete accounts")
        await client.call("task.claim", instanceId="worker-1")
        await client.call("task.ask", id="t-1", instanceId="worker-1", question="Remove the rows?")

        async def is_asking() -> bool:
            return "question" in await client.call("task.get", id="t-1")

        async def list_questions() -> list[dict[str, str]]:
            return list((await client.call("approval.list"))["questions"])

        answer = tool(agent, "answer_task", id="t-1", text="Soft delete")
        async with user.open(agent, answer, options=SCREENS[agent].options) as (terminal, api):
            if agent in {"claude-code", "copilot"}:
                await terminal.has_shown('t-1 in your name: "Soft delete"')
                await terminal.has_shown(SCREENS[agent].question)
                assert await is_asking()

                def has_answered() -> bool:
                    terminal.type("\r")  # a dialog that has just opened ignores keys
                    return bool(api.results)

                await eventually(has_answered)
            else:
                (question,) = await eventually(list_questions, AGENT_REACTS_WITHIN_S)
                assert await is_asking()
                await client.call("approval.answer", id=question["id"], decision="allow")
            await eventually(lambda: api.results)

        assert not await is_asking()
