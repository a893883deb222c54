"""A budget stops the agents that Claude Code starts itself, wherever it puts their transcripts."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import User, shell
from tests.clients.scripted_apis import SUBAGENT, ScriptedApi
from tests.clients.test_budget_of_agents import TOKENS
from tests.clients.test_confined_agents import OPTIONS
from tests.clients.test_presets import read_until
from tests.integration.repositories import scratch_repository
from tests.support.colleague import DocumentedProxy
from tests.support.team import open_team

from claudebench.base.machine.workspace import find_workspace

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
AGENT = "claude-code"
ALLOWED = 6  # requests
HELPERS = 2
SCRIPT = f"""export const meta = {{ name: "helpers", description: "Run helpers", phases: [] }};
await parallel({json.dumps([f"{SUBAGENT} Part {part}" for part in range(HELPERS)])}.map((text) => () => agent(text)));
"""
WORKFLOW = ("Workflow", {"script": SCRIPT})
CALLS = [shell(AGENT, "sleep 0.3")] * 30  # a real model leaves Claude Code this much time to write its transcript


@pytest.fixture(autouse=True)
async def _budget(user: User) -> None:
    """Allow a few requests today."""
    await user.claudebench("budget", "set", "--day", str(ALLOWED * TOKENS))


async def test_a_budget_stops_the_agents_of_a_workflow(user: User) -> None:
    """Each agent exceeds the budget by at most two requests."""
    check_requests(await user.run(AGENT, WORKFLOW, subagent_calls=CALLS, options="--allowedTools=Workflow"))


async def test_a_budget_stops_the_workflow_of_a_colleague(server: Server, tmp_path: Path) -> None:
    """The hooks report the transcripts to a server on another machine."""
    alice = User(tmp_path / "alice", server)
    async with DocumentedProxy(tmp_path / "nginx", server) as nginx, open_team(server) as team:
        token = (await team.operator.call("member.add", name="alice", url=nginx.url))["token"]
        join = (sys.executable, "-m", "claudebench", "join", nginx.url, "--no-check", "--ca-file", nginx.certificate)
        await asyncio.to_thread(subprocess.check_output, join, input=token.encode(), env={"HOME": str(alice.home)})

        check_requests(await alice.run(AGENT, WORKFLOW, subagent_calls=CALLS, options="--allowedTools=Workflow"))


async def test_a_budget_stops_a_workflow_in_the_sandbox(user: User, server: Server) -> None:
    """The hooks report the transcripts that only the sandbox has."""
    settings = user.home / ".claude/settings.json"
    settings.write_text(json.dumps(json.loads(settings.read_text()) | {"permissions": {"allow": ["Workflow"]}}))
    async with server.client(workspace=find_workspace(scratch_repository(user.repository))) as client:
        await client.call("task.create", text="Run the helpers", maxAttempts=1)

    with ScriptedApi([WORKFLOW], CALLS) as api:
        async with user.start_preset(AGENT, api, *OPTIONS) as worker:
            await read_until(worker, "this run: ")

    check_requests(api)


def check_requests(api: ScriptedApi) -> None:
    """Assert that the agents have reached the budget, and stopped there."""
    made = len(api.model_names)
    print(f"requests: {made} made, {ALLOWED} allowed")  # noqa: T201
    assert ALLOWED <= made <= ALLOWED + 2 * (HELPERS + 1)
