"""Real agents of two vendors share one budget."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest
from tests.clients.agents import shell, tool
from tests.clients.scripted_apis import ScriptedApi
from tests.clients.test_presets import read_until
from tests.integration.repositories import scratch_repository

from claudebench.agents.domains.sessions.reports import WHAT_FOLLOWS
from claudebench.agents.setup.scripted_model import CACHED, INPUT, OUTPUT
from claudebench.base.machine.workspace import find_workspace

if TYPE_CHECKING:
    from tests.clients.agents import User
    from tests.clients.scripted_apis import Call, Json

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
AGENTS, ALLOWED = 3, 12  # requests
TOKENS = INPUT + CACHED + OUTPUT  # of a request


class TirelessApi(ScriptedApi):
    """Calls a tool in each request until it `may_end`. The first replies wait until all agents run."""

    def __init__(self) -> None:
        super().__init__([])
        self.may_end = False
        self.resumed = 0
        self.vendors: list[str] = []
        self._all_run = asyncio.Barrier(AGENTS)

    def next_step(self, request: Json, prompts: list[str], results: dict[str, Any]) -> Call | str:  # noqa: ARG002
        """Record the vendor of a request, or whether it continues a conversation."""
        agent = "codex" if "input" in request else "claude-code"
        if self.may_end:
            if any(WHAT_FOLLOWS["completed"] in result for result in results.values()):
                return "done"
            self.resumed += bool(results)
            return tool(agent, "finish_task", outcome="completed")
        self.vendors.append(agent)
        if not results:
            asyncio.run_coroutine_threadsafe(self._all_run.wait(), self._loop).result()
        return shell(agent, 'touch "$(basename "$PWD")"')


@pytest.mark.both_releases
async def test_three_agents_exceed_a_budget_by_at_most_two_requests_each(user: User, server: Server) -> None:
    """Each adds the request that it is making, and one that its transcript lacks. After a raise, each continues."""
    workspace = find_workspace(scratch_repository(user.repository))
    user.install("codex")
    await user.claudebench("budget", "set", "--day", str(ALLOWED * TOKENS))
    options = ("--agent", "codex", "--agents", str(AGENTS), "--check", "")
    async with server.client(workspace=workspace) as client:
        for number in range(AGENTS):
            await client.call("task.create", text=f"Write part {number}")
        with TirelessApi() as api:
            async with user.start_preset("claude-code", api, *options) as worker:
                await read_until(worker, "claudebench budget raise day")
                await read_until(worker, "this run: ")
                assert await worker.process.wait() == 1
            stopped = (await client.call("task.list"))["tasks"]
            print("requests:", api.vendors, "counted:", (await client.call("usage.list"))["total"])  # noqa: T201
            assert set(api.vendors) == {"claude-code", "codex"}
            assert ALLOWED <= len(api.vendors) <= ALLOWED + 2 * AGENTS
            assert [(each["status"], each["attempts"]) for each in stopped] == [("pending", 0)] * AGENTS

            api.may_end = True
            await user.claudebench("budget", "raise", "day")
            async with user.start_preset("claude-code", api, *options) as worker:
                await read_until(worker, "this run: ")
                assert await worker.process.wait() == 0
    assert api.resumed == AGENTS
