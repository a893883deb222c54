"""Each real agent uses the model that its run or its task has chosen."""

from __future__ import annotations

import json
from itertools import groupby
from typing import TYPE_CHECKING, Any

import pytest
from tests.clients.agents import AGENTS, DANGEROUS, report, shell
from tests.clients.scripted_apis import WRONG_MODEL, ScriptedApi
from tests.integration.repositories import scratch_repository

from claudebench.base.machine.workspace import find_workspace

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
MODELS = {
    "claude-code": ("claude-haiku-4-5", "claude-opus-4-6[1m]"),
    "codex": ("gpt-5.4-mini", "gpt-5.2"),
    "gemini": ("gemini-small", "gemini-large"),
    "opencode": ("small:8b", "vendor/large"),
    "opencode2": ("small:8b", "vendor/large"),
    "copilot": ("small:8b", "vendor/large@2026"),
}


@pytest.mark.parametrize("agent", AGENTS)
async def test_a_retry_continues_with_another_model(agent: str, user: User, server: Server) -> None:
    """The run's model gives up, a mistyped one fails once, and a stronger one ends the same guarded conversation."""
    scratch_repository(user.repository)
    small, large = MODELS[agent]
    provider = "scripted/" if agent.startswith("opencode") else ""
    first = (shell(agent, "touch first.py # First try"), *report(agent, "failed", summary="Too hard"))
    second = (shell(agent, DANGEROUS), shell(agent, "touch second.py"), *report(agent))

    async def work() -> Any:
        async with user.start_preset(agent, api, "--check", "", model=provider + small) as worker:
            output, _ = await worker.process.communicate()
        print(output.decode())  # noqa: T201 - shown if the test fails
        return await client.call("task.get", id="t-1")

    async with server.client(workspace=find_workspace(user.repository)) as client:
        await client.call("task.create", text="Fix the login", maxAttempts=1)
        with ScriptedApi([*first, *second]) as api:
            await work()
            await client.call("task.retry", id="t-1", agent=f"{agent}:{provider}{WRONG_MODEL}")
            mistyped = await work()
            output = await client.call("task.output", id="t-1")
            assert "To choose another model" in str(mistyped.get("error")), output["text"]
            await client.call("task.retry", id="t-1", agent=f"{agent}:{provider}{large}")
            landed = await work()
        change = await client.call("change.get", id="t-1")

    assert [name for name, _ in groupby(api.model_names)] == [small, large.removesuffix("[1m]")]
    assert landed["result"]["files"] == ["first.py", "second.py"]
    assert "First try" in json.dumps(api.request)
    assert any("dangerous command" in result for result in api.results)
    name = f"{agent.removesuffix('-code')}:{provider}{large}"
    assert landed["metadata"]["agent"] == change["details"]["agent"] == name
