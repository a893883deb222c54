"""The user's corrections reach the model of each real agent."""

from __future__ import annotations

import asyncio
import json
import re
import signal
import sys
from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, report, shell, tool
from tests.clients.scripted_apis import ScriptedApi
from tests.integration.repositories import git, scratch_repository

from claudebench.base.machine.workspace import find_workspace
from claudebench.testing import eventually
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
LINE_COMMENT = {"path": "tax.js", "line": 1, "side": "new", "code": "rate=19", "text": "Read it from the settings"}
CORRECTIONS = ["Call it vat", "Round down", "Use cents", "Keep the API", "Add no test"]


@pytest.mark.parametrize("agent", AGENTS)
async def test_corrections_and_line_comments_reach_the_model(agent: str, user: User, server: Server) -> None:
    """Corrections before a command, a failure, an MCP call, a subagent and a report arrive once, like line comments."""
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
            tool(agent, "finish_task", outcome="completed", commitMessage="Add the tax"),
            *report(agent, commitMessage="Add the vat"),  # the last correction has withdrawn the first report
            *report(agent),  # Codex does not wait for its subagent, whose call can withdraw the second
        )
        with ScriptedApi(steps, [shell(agent, "ls")]) as api:
            conversation = await work(api)
        await client.call("change.reject", id="t-1", reason="Nearly right", comments=[LINE_COMMENT])
        with ScriptedApi([shell(agent, "echo rate=setting > tax.js"), *report(agent)]) as revising:
            revision = await work(revising)
        task = await client.call("task.get", id="t-1")

    after_write = json.dumps([request for request in api.requests if request.get("tools")][1])
    (code,) = re.findall(r"heading with the code (\w+)", after_write)
    assert f"instruction from your user, code {code}]\\nCall it vat" in after_write
    assert re.findall("|".join(CORRECTIONS), conversation) == CORRECTIONS
    assert re.findall("|".join(CORRECTIONS), revision) == CORRECTIONS
    assert revision.count("Nearly right") == revision.count("Read it from the settings") == 1
    assert '"tax.js", line 1 after your change\n  Code: "rate=19"' in revising.prompts
    assert git(user.repository, "log", "-1", "--format=%s", LANDED) == "Add the vat"
    assert [comment["delivered"] for comment in task["comments"] if "delivered" in comment] == [True] * 6


async def test_a_review_in_the_browser_needs_no_worker(user: User, server: Server) -> None:
    """`review --web` revises waiting and new rejections with the same model, starts no other task, and stops."""
    agent = "claude-code"
    scratch_repository(user.repository)
    is_revising_again = user.home.parent / "revising"
    first_run = (shell(agent, "echo rate=19 > tax.js"), *report(agent))
    revision = (shell(agent, "echo rate=setting > tax.js"), *report(agent))
    endless_revision = [shell(agent, f"touch {is_revising_again}; tail -f tax.js")]

    async def is_completed() -> bool:
        return bool((await client.call("task.get", id="t-1"))["status"] == "completed")

    async with server.client(workspace=find_workspace(user.repository), token=server.operator_token) as client:
        with ScriptedApi([*first_run, *revision, *endless_revision]) as api:
            environment = user.preset_environment(agent, api)
            await client.call("task.create", text="Add the tax")
            await user.claudebench("work", "--agent", "claude:haiku", "--check", "", "--until-empty", **environment)
            await client.call("task.create", text="Add the receipt", priority=100)
            await client.call("change.reject", id="t-1", comments=[LINE_COMMENT])
            command = (sys.executable, "-m", "claudebench", "review", "--web")
            review = await asyncio.create_subprocess_exec(*command, cwd=user.repository, env=environment)
            try:
                await eventually(is_completed)
                await client.call("change.reject", id="t-1", reason="Use cents")
                await eventually(is_revising_again.exists)
            finally:
                review.send_signal(signal.SIGINT)
                exit_code = await review.wait()
        revised = await client.call("task.get", id="t-1")
        other = await client.call("task.get", id="t-2")

    assert exit_code == 0
    assert git(user.repository, "show", f"{LANDED}:tax.js") == "rate=setting"
    assert "haiku" in api.request["model"]
    assert (revised["status"], revised["attempts"]) == ("pending", 0)
    assert (other["status"], other["epoch"]) == ("pending", 0)
