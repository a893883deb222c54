"""What only Copilot CLI does, after `claudebench init`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, tool, write
from tests.support.git import create_repository

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients


async def test_each_tool_that_writes_respects_leases(user: User) -> None:
    """Copilot cannot create, edit or patch a file that another agent has, and reads who has it."""
    cart = create_repository(user.repository) / "cart.py"
    results = []
    edit = ("edit", {"path": str(cart), "old_str": "first", "new_str": "second"})
    patch = ("apply_patch", {"input": "*** Begin Patch\n*** Update File: cart.py\n@@\n-first\n+second\n*** End Patch"})

    async def change() -> None:
        results.extend((await user.run("copilot", write("copilot", cart, "second"), edit)).results)
        results.extend((await user.run("copilot", patch, options="--model gpt-5.4")).results)

    await user.run("claude-code", write("claude-code", cart, "first"), change, options="--permission-mode acceptEdits")

    assert ["claude-1" in result for result in results] == [True] * 3
    assert cart.read_text() == "first"


async def test_a_subagent_takes_a_task_of_its_own(user: User, server: Server) -> None:
    """A tool call of a subagent does not count as one of its session."""
    add = tool("copilot", "add_tasks", tasks=[{"text": "a"}, {"text": "b"}])
    take = tool("copilot", "next_task")

    await user.run("copilot", add, take, AGENTS["copilot"].subagent, subagent_calls=[take])

    async with server.client(workspace=user.workspace) as client:
        events = (await client.call("event.list", types=["task.claimed"]))["events"]
    assert sorted(each["actor"] for each in events) == ["copilot-1", "copilot-1.1"]
