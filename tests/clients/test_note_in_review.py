"""A real agent's note and refused call reach the reviewer, and stay out of the commit."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import DANGEROUS, shell, tool
from tests.clients.test_honest_outcomes import work
from tests.integration.command_line import run_command
from tests.integration.repositories import git, scratch_repository

from claudebench.base.machine.workspace import find_workspace
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
AGENT = "claude-code"
NOTE = "I could not measure this on PostgreSQL."


async def test_review_shows_what_the_agent_has_said_besides_its_message(user: User, server: Server) -> None:
    """`claudebench review t-1` has the note and the call that the guard has refused."""
    scratch_repository(user.repository)
    workspace = find_workspace(user.repository)
    async with server.client(workspace=workspace) as client:
        await client.call("task.create", text="Make the timeline faster")
    report = tool(AGENT, "finish_task", outcome="completed", commitMessage="Load the authors in one query", note=NOTE)
    await work(user, AGENT, shell(AGENT, DANGEROUS), shell(AGENT, "touch fast"), report)

    shown = await run_command(user.repository, "review", "t-1", "--url", server.url, "--workspace", workspace)
    for text in ("Load the authors in one query", NOTE, DANGEROUS):
        assert text in shown.out
    assert NOTE not in git(user.repository, "log", LANDED)
