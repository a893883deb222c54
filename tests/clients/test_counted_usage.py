"""The totals of a real Claude Code equal those of its model."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.clients.agents import AGENTS, crash_server, shell

from claudebench.agents.setup.scripted_model import CACHED, INPUT, OUTPUT
from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients


@pytest.mark.both_releases
async def test_each_request_of_claude_code_counts_once(user: User, server: Server) -> None:
    """A subagent, a killed server, a resume and a fork neither lose a request nor count one twice."""
    agent = "claude-code"
    call = shell(agent, "true")
    first = await user.run(
        agent, call, AGENTS[agent].subagent, lambda: crash_server(server), call, subagent_calls=[call]
    )
    resumed = await user.run(agent, call, again=True)
    forked = await user.run(agent, call, again=True, options="--fork-session")
    count = len(first.requests + resumed.requests + forked.requests)

    async def list_usage() -> Any:
        async with server.client() as client:
            found = await client.call("usage.list", by=["subagent"], days=2, allWorkspaces=True)
        return found["total"]["requests"] >= count and found

    found = await eventually(list_usage)
    totals = [found["total"][name] for name in ("requests", "input", "cacheRead", "output", "unknown")]
    assert totals == [count, count * INPUT, count * CACHED, count * OUTPUT, []]
    assert [row["requests"] for row in found["rows"]] == [count - 2, 2]
