"""A real agent that works unattended ends its tasks with a question, a split and a failure."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import shell, tool
from tests.clients.scripted_apis import ScriptedApi
from tests.integration.repositories import scratch_repository
from tests.support.git import git

from claudebench.base.machine.workspace import find_workspace

if TYPE_CHECKING:
    from tests.clients.agents import User
    from tests.clients.scripted_apis import Step

    from claudebench.testing import Server

pytestmark = pytest.mark.clients


async def work(user: User, agent: str, *steps: Step) -> ScriptedApi:
    """Run `claudebench work` until nothing can run any more."""
    with ScriptedApi(steps) as api:
        async with user.start_preset(agent, api, "--agents", "1", "--check", "true") as worker:
            await worker.process.communicate()
    return api


@pytest.mark.parametrize("agent", ["claude-code", "codex"])
async def test_an_agent_asks_and_goes_on_with_the_answer(agent: str, user: User, server: Server) -> None:
    """It gets no other task, reads the answer in the same conversation, and its parts end as their agents report."""
    scratch_repository(user.repository)
    question = tool(agent, "finish_task", outcome="question", summary="By default, or as an option?")
    parts = [{"text": "Add the option"}, {"text": "Publish it", "after": ["#1"]}]
    async with server.client(workspace=find_workspace(user.repository), token=server.operator_token) as client:
        await client.call("task.create", text="Replace umlauts")
        first = await work(user, agent, tool(agent, "next_task"), question, "I have asked")
        asked = await client.call("task.get", id="t-1")
        await client.call("task.answer", id="t-1", text="Only with --ascii")
        second = await work(
            user,
            agent,
            *(tool(agent, "finish_task", outcome="split", summary="Two steps", parts=parts), "It is split"),
            *(shell(agent, "touch option.py"), "The option exists"),
            *(tool(agent, "finish_task", outcome="failed", summary="There is no account"), "It has failed"),
        )
        parent, landed, failed = (await client.call("task.list", order="asc"))["tasks"]

    assert "take no other task" in first.results[0]
    assert "End your turn now" in first.results[1]
    assert (asked["question"]["text"], asked["attempts"]) == ("By default, or as an option?", 0)
    assert "Only with --ascii" in second.prompts
    assert any("the task waits for the user" in each for each in second.results)  # of the first run
    assert (landed["result"]["files"], failed["error"], parent["blocked"]) == (
        ["option.py"],
        "There is no account",
        True,
    )


async def test_claudes_last_words_do_not_strand_its_work(user: User, server: Server) -> None:
    """Finished work that sounds like giving up lands after an answer, and an offer to do more is no question."""
    scratch_repository(user.repository)
    agent = "claude-code"
    doubt = "The option exists, but I couldn't fix an unrelated warning."
    async with server.client(workspace=find_workspace(user.repository), token=server.operator_token) as client:
        await client.call("task.create", text="Add the option")
        await work(user, agent, shell(agent, "touch option.py"), doubt)
        asked = await client.call("task.get", id="t-1")
        await client.call("task.answer", id="t-1", text="That is fine")
        await work(user, agent, "Done. Would you like me to document it?")
        landed = await client.call("task.get", id="t-1")

    assert asked["question"]["text"] == doubt
    assert landed["status"] == "completed"
    assert landed["result"]["files"] == ["option.py"]


async def test_a_last_message_replaces_a_reported_reason(user: User, server: Server) -> None:
    """The commit gets the message that the prompt asks for, also if the agent has called `finish_task` before."""
    scratch_repository(user.repository)
    agent = "claude-code"
    report = tool(agent, "finish_task", outcome="completed", summary="No approval was needed")
    async with server.client(workspace=find_workspace(user.repository), token=server.operator_token) as client:
        await client.call("task.create", text="An option")
        await work(user, agent, shell(agent, "touch option.py"), report, "Add the option\n\nIt is off by default.")

    assert git(user.repository, "log", "-1", "--format=%s", "claudebench/landed") == "Add the option"
