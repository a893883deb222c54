"""Real agents call a command of an app, after `claudebench init`."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.clients.agents import AGENTS, User, tool

from claudebench.testing import serve

pytestmark = pytest.mark.clients
APP = Path(__file__).parents[2] / "examples" / "mcp_tool.py"


@pytest.mark.parametrize("agent", AGENTS)
async def test_an_agent_calls_the_tool_of_an_app(agent: str, tmp_path: Path) -> None:
    """The tool needs no further setting, and its command runs in the workspace of the agent's repository."""
    async with serve(tmp_path / "data", "--app", str(APP)) as server:
        user = User(tmp_path / "user", server)
        await user.claudebench("init", "--no-check")
        add = tool(agent, "add_tasks", tasks=[{"text": "Fix login"}])

        api = await user.run(agent, add, tool(agent, "next_task"), tool(agent, "standup"))

    assert "doing" in api.results[2]
    assert "Fix login" in api.results[2]
