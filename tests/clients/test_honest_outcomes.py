"""The task of a real agent ends as the agent reports, and in no other way."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, report, shell, tool
from tests.clients.scripted_apis import Call, ScriptedApi
from tests.integration.repositories import scratch_repository
from tests.support.git import git

from claudebench.agents.protocol.instructions import OR_WAIT
from claudebench.base.machine.workspace import find_workspace
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from tests.clients.agents import User
    from tests.clients.scripted_apis import Step

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
BACKGROUND: dict[str, dict[str, object]] = {
    "claude-code": {"run_in_background": True},
    "codex": {"yield_time_ms": 250},
    "gemini": {"is_background": True},
    "opencode2": {"background": True},
    "copilot": {"mode": "async"},
}
"""The parameters with which an agent leaves a command running. OpenCode 1 has none, and uses its shell."""
UNFINISHED = ("partial", "no_change", "question", "failed")


async def work(user: User, agent: str, *steps: Step, check: str = "true") -> ScriptedApi:
    """Run `claudebench work` until nothing can run any more."""
    with ScriptedApi(steps) as api:
        async with user.start_preset(agent, api, "--agents", "1", "--check", check) as worker:
            output, _ = await worker.process.communicate()
    print(output.decode())  # noqa: T201 - shown if the test fails
    return api


@pytest.mark.parametrize("agent", ["claude-code", "codex"])
async def test_an_agent_asks_and_goes_on_with_the_answer(agent: str, user: User, server: Server) -> None:
    """It gets no other task, reads the answer in the same conversation, and its parts end as their agents report."""
    scratch_repository(user.repository)
    question = report(agent, "question", summary="By default, or as an option?")
    parts = [{"text": "Add the option"}, {"text": "Publish it", "after": ["#1"]}]
    async with server.client(workspace=find_workspace(user.repository), token=server.operator_token) as client:
        await client.call("task.create", text="Replace umlauts")
        first = await work(user, agent, tool(agent, "next_task"), *question)
        asked = await client.call("task.get", id="t-1")
        await client.call("task.answer", id="t-1", text="Only with --ascii")
        second = await work(
            user,
            agent,
            *report(agent, "split", parts=parts),
            *(shell(agent, "touch option.py"), *report(agent)),
            *report(agent, "failed", summary="There is no account"),
        )
        parent, landed, failed = (await client.call("task.list", order="asc"))["tasks"]

    assert "take no other task" in first.results[0]
    assert (asked["question"]["text"], asked["attempts"]) == ("By default, or as an option?", 0)
    assert "Only with --ascii" in second.prompts
    assert any("the task waits for the user" in each for each in second.results)  # of the first run
    assert (landed["result"]["files"], failed["error"], parent["blocked"]) == (
        ["option.py"],
        "There is no account",
        True,
    )


def leave_running(agent: str, command: str) -> Call:
    """Return a call that starts a command in the background."""
    if agent not in BACKGROUND:
        return shell(agent, f"{command} > /dev/null 2>&1 &")
    name, parameters = shell(agent, command)
    return name, parameters | BACKGROUND[agent]


@pytest.mark.parametrize("agent", AGENTS)
async def test_each_outcome_is_what_the_agent_reports(agent: str, user: User, server: Server) -> None:
    """Only completed work lands. An agent that does not report is asked once, whatever its last words are."""
    scratch_repository(user.repository)
    completed = report(agent, commitMessage="Add the tax\n\nIt is 20 percent.", note="Not tried on PostgreSQL")
    steps: list[Step] = [shell(agent, "touch tax.py"), *completed]
    steps += [shell(agent, "touch half.py"), *report(agent, "partial", summary="The migration is left")]
    steps += report(agent, "no_change", summary="It exists")
    steps += report(agent, "question", summary="Which rate?")
    steps += report(agent, "failed", summary="There is no account")
    steps += [shell(agent, "touch other.py"), "Add the rest\n\nAll tests pass.", "As I said, it is done."]
    steps += [shell(agent, "touch late.py"), "It is done", *report(agent, commitMessage="Add it late")]
    async with server.client(workspace=find_workspace(user.repository)) as client:
        for text in ("completed", *UNFINISHED, "no report", "late report"):
            await client.call("task.create", text=text)
        api = await work(user, agent, *steps)
        tasks = [await client.call("task.get", id=f"t-{number}") for number in range(1, 8)]
        note = (await client.call("change.get", id="t-1"))["details"]["note"]
        counted = (await client.call("usage.list"))["total"]["requests"]

    endings = [task["question"]["kind"] if "question" in task else task["status"] for task in tasks]
    assert endings == ["completed", "partial", "no change", "question", "failed", "no report", "completed"]
    assert [task["question"]["text"] for task in tasks[1:4]] == ["The migration is left", "It exists", "Which rate?"]
    assert tasks[5]["question"]["text"].endswith("As I said, it is done.")
    assert git(user.repository, "diff", "--name-only", "HEAD", LANDED).split() == ["late.py", "tax.py"]
    assert git(user.repository, "log", "--format=%s", f"HEAD..{LANDED}").splitlines() == ["Add it late", "Add the tax"]
    assert note == "Not tried on PostgreSQL"
    assert len(api.model_names) == len(steps) <= counted


@pytest.mark.parametrize("agent", AGENTS)
async def test_a_server_that_is_left_running_ends_with_the_run(agent: str, user: User, server: Server) -> None:
    """It holds up neither the check nor the repair, for which the conversation is resumed."""
    scratch_repository(user.repository)
    lock = user.home.parent / "server.lock"
    lock.touch()
    serve = leave_running(agent, f"flock {lock} tail -f /dev/null")
    wait = shell(agent, f"while flock --nonblock {lock} true; do sleep 0.1; done")
    first = (shell(agent, "touch broken page.html"), serve, wait, *report(agent, commitMessage="Add the page"))
    second = (shell(agent, "rm broken"), serve, wait, *report(agent))
    async with server.client(workspace=find_workspace(user.repository)) as client:
        await client.call("task.create", text="A page", maxAttempts=1)
        api = await work(user, agent, *first, *second, check=f"flock --nonblock {lock} test ! -e broken")

    assert git(user.repository, "log", "--format=%s", f"HEAD..{LANDED}") == "Add the page"
    assert "touch broken" in json.dumps(api.request)
    assert len(api.model_names) == len(first) + len(second)


async def test_claude_code_can_wait_for_a_background_job(user: User, server: Server) -> None:
    """An agent that ends its turn to wait for its tests is not stopped, and reports when they have ended."""
    agent = "claude-code"
    scratch_repository(user.repository)
    signal = user.home.parent / "asked"
    tests = leave_running(agent, f"until test -e {signal}; do sleep 0.1; done; sleep 1; touch tested")

    async def end_tests() -> None:
        signal.touch()

    async with server.client(workspace=find_workspace(user.repository)) as client:
        await client.call("task.create", text="Test it")
        api = await work(user, agent, tests, "I wait", end_tests, "I still wait", *report(agent))
        task = await client.call("task.get", id="t-1")

    assert OR_WAIT in json.dumps(api.request)
    assert task["result"]["files"] == ["tested"]


@pytest.mark.parametrize("agent", ["claude-code", "opencode", "copilot"])
async def test_a_subagent_cannot_finish_the_task(agent: str, user: User, server: Server) -> None:
    """Its report is refused. OpenCode 1 does not name the caller, so the hook after the call withdraws the report."""
    scratch_repository(user.repository)
    finish = tool(agent, "finish_task", outcome="failed", summary="My part cannot be done")
    async with server.client(workspace=find_workspace(user.repository)) as client:
        await client.call("task.create", text="Add the tax")
        with ScriptedApi([shell(agent, "touch half.py"), AGENTS[agent].subagent], [finish]) as api:
            async with user.start_preset(agent, api, "--check", "true") as worker:
                await worker.process.communicate()
        task = await client.call("task.get", id="t-1")

    assert agent == "opencode" or "the agent that started you" in json.dumps(api.requests)
    assert task["question"]["kind"] == "no report"
