"""A halt stops the real agents, which read why."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import shell

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
REASON = "wrong branch, wait for me"
STOPPABLE = {"claude-code", "gemini"}
"""Agents that end their turn when the hook demands it. The others can call tools again, and are refused each time."""


@pytest.mark.parametrize("agent", ["claude-code", "codex", "gemini", "opencode", "opencode2", "copilot"])
async def test_a_halted_agent_stops(agent: str, user: User, server: Server) -> None:
    """After a halt no tool call runs, and the session continues when its user ends the halt and asks for it."""
    async with server.client(token=server.operator_token) as operator:
        halt = partial(operator.call, "agent.halt", reason=REASON)
        steps = [shell(agent, f"touch {name}") for name in ("one", "two", "three")]
        halted = await user.run(agent, steps[0], halt, *steps[1:])
        files = {each.name for each in user.repository.iterdir()}
        await operator.call("agent.resume")
        resumed = await user.run(agent, steps[1], again=True)

    assert files == {"one", ".git"}
    assert len(halted.steps) == (agent in STOPPABLE)
    assert any(REASON in result for result in resumed.results)
    assert (user.repository / "two").exists()
