"""The user's corrections reach the model of each real agent."""

from __future__ import annotations

import json
import re
from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, shell, tool
from tests.clients.scripted_apis import ScriptedApi
from tests.integration.repositories import scratch_repository

from claudebench.machine.workspace import find_workspace

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
LINE_COMMENT = {"path": "tax.js", "line": 1, "side": "new", "code": "rate=19", "text": "Read it from the settings"}
CORRECTIONS = ["Call it vat", "Round down", "Use cents", "Keep the API", "Add no test"]


@pytest.mark.parametrize("agent", AGENTS)
async def test_corrections_and_line_comments_reach_the_model(agent: str, user: User, server: Server) -> None:
    """Corrections before a command, a failure, an MCP call, a subagent and the stop arrive once, like line comments."""
    scratch_repository(user.repository)

    async def work(api: ScriptedApi) -> str:
        async with user.start_preset(agent, api, "--check", "") as worker:
            output, _ = await worker.process.communicate()
        assert worker.process.returncode == 0, output
        return json.dumps(api.request)

    async with server.client(workspace=find_workspace(user.repository), token=server.operator_token) as client:
        await client.call("task.create", text="Add the tax")
        first, second, third, fourth, last = (
            partial(client.call, "task.comment", id="t-1", text=text) for text in CORRECTIONS
        )
        write = shell(agent, "echo rate=19 > tax.js")
        note = tool(agent, "comment_task", text="It is written")
        steps = (
            first,
            write,
            second,
            shell(agent, "exit 3"),
            third,
            note,
            fourth,
            AGENTS[agent].subagent,
            last,
            "Done",
        )
        with ScriptedApi(steps, [shell(agent, "ls")]) as api:
            conversation = await work(api)
        await client.call("change.reject", id="t-1", reason="Nearly right", comments=[LINE_COMMENT])
        with ScriptedApi([shell(agent, "echo rate=setting > tax.js"), "Add the vat"]) as revising:
            revision = await work(revising)
        task = await client.call("task.get", id="t-1")

    after_write = json.dumps([request for request in api.requests if request.get("tools")][1])
    (code,) = re.findall(r"heading with the code (\w+)", after_write)
    assert f"instruction from your user, code {code}]\\nCall it vat" in after_write
    assert re.findall("|".join(CORRECTIONS), conversation) == CORRECTIONS
    assert re.findall("|".join(CORRECTIONS), revision) == CORRECTIONS
    assert revision.count("Nearly right") == revision.count("Read it from the settings") == 1
    assert '"tax.js", line 1 after your change\n  Code: "rate=19"' in revising.prompts
    assert [comment["delivered"] for comment in task["comments"] if "delivered" in comment] == [True] * 6
