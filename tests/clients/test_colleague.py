"""Real agents of a colleague, who has joined a server behind nginx with TLS."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, DANGEROUS, User, shell, tool
from tests.support.colleague import DocumentedProxy
from tests.support.team import open_team

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.clients


@pytest.mark.parametrize("agent", AGENTS)
async def test_the_agent_of_a_colleague_is_guarded_and_takes_a_task(agent: str, server: Server, tmp_path: Path) -> None:
    """The task is in the workspace of the repository, which the server cannot read."""
    alice = User(tmp_path / "alice", server)
    async with DocumentedProxy(tmp_path / "nginx", server) as nginx, open_team(server) as team:
        token = (await team.operator.call("member.add", name="alice", url=nginx.url))["token"]
        join = (sys.executable, "-m", "claudebench", "join", nginx.url, "--no-check", "--ca-file", nginx.certificate)
        await asyncio.to_thread(subprocess.check_output, join, input=token.encode(), env={"HOME": str(alice.home)})
        await team.client(token, alice.workspace).call("task.create", text="Fix the login")

        api = await alice.run(agent, shell(agent, DANGEROUS), tool(agent, "next_task"))

    assert "dangerous command" in api.results[0]
    assert "Fix the login" in api.results[1]
