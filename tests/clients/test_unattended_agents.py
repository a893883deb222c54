"""`claudebench worker` starts real agents for the tasks of a list, without a person."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import shell, tool
from tests.support.git import create_repository

from claudebench.machine.workspace import find_workspace

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients


@pytest.mark.parametrize("agent", ["claude-code", "codex", "copilot", "opencode2"])
async def test_an_agent_works_off_a_backlog(agent: str, user: User, server: Server) -> None:
    """Each task gets a session and a branch of its own. The result is the answer, and the agent takes no other task."""
    workspace = find_workspace(create_repository(user.repository))
    user.has_service = True  # the worker must avoid it by itself
    async with server.client(workspace=workspace) as client:
        for text in ("Fix the login", "Write a footer"):
            await client.call("task.create", text=text)

        note = tool(agent, "comment_task", id="t-1", text="the cause is the cache")
        api = await user.work(agent, note, shell(agent, "touch login.py"), "The login works", "There is a footer")

        tasks = [await client.call("task.get", id=each) for each in ("t-1", "t-2")]
    assert [each["status"] for each in tasks] == ["completed", "completed"]
    assert [each["assignedTo"].partition("-")[0] for each in tasks] == ["worker", "worker"]
    assert "The login works" in tasks[0]["result"]["output"]
    assert "There is a footer" in tasks[1]["result"]["output"]
    assert tasks[0]["comments"][0]["text"] == "the cause is the cache"
    assert (user.repository.parent / "shop.worktrees" / "t-1" / "login.py").exists()
    assert tasks[1]["metadata"] == {"worktree": None}
    assert "Fix the login" in api.prompts
    assert "free tasks" not in api.prompts
