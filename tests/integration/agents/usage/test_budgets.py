"""A budget warns an agent, ends its turn, and lets it continue when a user raises it."""

from __future__ import annotations

from datetime import UTC, datetime
from time import time
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio
from tests.integration.agent_sessions import AgentSession
from tests.integration.agents.usage.test_usage_counting import CountedAgent
from tests.integration.command_line import run_command
from tests.support.timeouts import PATIENT_BUDGETS

from claudebench.core.store.workspaces import CHECK_WORKSPACE
from claudebench.errors import Conflict, InvalidParams, Unauthorized
from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import RawClient

OTHER_TOKENS = 240  # of each request of a CountedAgent, beside its output


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def budget_server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """The server of this file. It is about noon there, so that no day ends during a test."""
    env = {"TZ": f"NOON{datetime.now(UTC).hour - 12:+d}", "CLAUDEBENCH_PRICES": "m=1/1"}
    async with serve(tmp_path_factory.mktemp("budgets") / "data", env=env | PATIENT_BUDGETS) as running:
        yield running


@pytest.fixture
async def agent(budget_server: Server, tmp_path: Path) -> AsyncIterator[CountedAgent]:
    """A session in a workspace of its own, which has the task t-1."""
    workspace = uuid4().hex
    async with budget_server.client(workspace=workspace) as client:
        await client.call("task.create", text="spend")
        yield CountedAgent(client, workspace, tmp_path)


@pytest.fixture
async def person(budget_server: Server, agent: CountedAgent) -> AsyncIterator[RawClient]:
    """A client with the operator token, which removes the budgets after the test."""
    async with budget_server.client(workspace=agent.workspace, token=budget_server.operator_token) as client:
        yield client
        await client.call("budget.set", task="none", day="none")


async def spend(agent: CountedAgent, tokens: int) -> Any:
    """Make a request and a tool call, and return the reply to its hook."""
    agent.write(agent.line(uuid4().hex, tokens - OTHER_TOKENS))
    return await agent.hook()


async def test_a_task_is_warned_once_then_stopped_and_goes_on(agent: CountedAgent, person: RawClient) -> None:
    """The call after the request that crosses the budget ends the turn. Notes pass, and the session keeps the task."""
    await person.call("budget.set", task="10k")
    await agent.client.call("session.next_task", {"instanceId": await eventually(agent.find_session)})

    below, warned, again, stopped = [await spend(agent, tokens) for tokens in (7_700, 300, 1_000, 1_000)]
    note = await agent.hook(tool_name="mcp__claudebench__comment_task", tool_input={"text": "half done"})
    foreign = await agent.hook(tool_name="mcp__tracker__finish_task", tool_input={})
    why = await person.call("task.why", id="t-1")
    page = await person.get(f"/?workspace={agent.workspace}")
    raised = await person.call("budget.raise", id="t-1")

    assert below == again == note == {}
    assert "80 % used" in warned["hookSpecificOutput"]["additionalContext"]
    assert (stopped["continue"], stopped["hookSpecificOutput"]["permissionDecision"]) == (False, "deny")
    assert foreign["continue"] is False
    assert why["nextStep"] == "claudebench budget raise t-1"
    assert why["nextStep"] in stopped["stopReason"]
    assert why["status"] == "in_progress"
    assert b'data-call="budget.raise"' in page.body
    assert raised["limit"] == "20 k tokens"
    assert await agent.hook() == {}
    events = (await person.call("event.list", types=["budget.*"]))["events"]
    assert [each["type"] for each in events] == ["budget.changed", "budget.reached", "budget.changed"]


@pytest.mark.usefixtures("person")
async def test_no_agent_starts_a_task_when_the_day_is_used_up(
    budget_server: Server, agent: CountedAgent, tmp_path: Path
) -> None:
    """A session gets no task until the day is raised, but a worker without a model and the setup check continue."""
    session = {"instanceId": await eventually(agent.find_session)}
    await agent.client.call("task.create", text="plain")
    await agent.client.call("system.register", id="plain", roles=["worker"])
    options = ("--url", budget_server.url, "--token-file", str(budget_server.data_dir / "token"))
    await run_command(tmp_path, "budget", "set", "--day", "1M", *options)
    await spend(agent, 1_000_000)

    refused = await agent.client.call("session.next_task", session)
    plain = await agent.client.call("task.claim", instanceId="plain")
    setup_check = await CountedAgent(agent.client, CHECK_WORKSPACE, tmp_path).hook()
    await run_command(tmp_path, "budget", "raise", "day", *options)

    assert "the budget of today is used up" in refused["hint"]
    assert plain["claimed"]
    assert setup_check == {}
    assert (await agent.client.call("session.next_task", session))["id"] == "t-2"


async def test_a_raise_answers_a_task_that_waits_for_it(agent: CountedAgent, person: RawClient) -> None:
    """A task that a worker has given back at its budget is free again after the raise."""
    await person.call("budget.set", task="3usd")
    await agent.client.call("system.register", id="w", roles=["worker"])
    await agent.client.call("task.claim", instanceId="w")
    await agent.client.call("task.ask", id="t-1", instanceId="w", question="used up", kind="budget")

    why = await person.call("task.why", id="t-1")
    page = await person.get(f"/?workspace={agent.workspace}")
    await person.call("budget.raise", id="t-1")

    assert why["nextStep"] == "claudebench budget raise t-1"
    assert b'data-call="budget.raise"' in page.body
    assert b'data-call="task.answer"' not in page.body
    assert (await agent.client.call("task.claim", instanceId="w"))["claimed"]


async def test_a_note_does_not_hide_a_stop_from_the_worker(agent: CountedAgent, person: RawClient) -> None:
    """An agent that writes a note after the denial and exits has not done its task."""
    await person.call("budget.set", task="2k")
    await agent.client.call("system.register", id="w", roles=["worker"])
    await agent.client.call("task.claim", instanceId="w")
    session = await AgentSession(agent.client).join()
    session.headers["claudebench-task"] = "t-1"
    request = {"id": agent.id, "atMs": int(time() * 1000), "model": "m", "output": 2_000}
    assert await session.run("ls", claudebench_usage={"requests": [request]})

    note = await session.hook("PreToolUse", tool_name="mcp__claudebench__comment_task", tool_input={"text": "half"})

    assert note == {}
    assert (await agent.client.call("agent.get_report", taskId="t-1", withinMs=600_000))["halted"]


async def test_a_member_cannot_raise_the_budget_of_operators(
    budget_server: Server, agent: CountedAgent, person: RawClient
) -> None:
    """The raise is refused with the reason, instead of a promise that the work continues."""
    await person.call("budget.set", task="2k")
    await agent.client.call("session.next_task", {"instanceId": await eventually(agent.find_session)})
    await spend(agent, 2_000)
    token = (await person.call("member.add", name="ada"))["token"]

    async with budget_server.client(workspace=agent.workspace, token=token) as ada:
        await ada.call("budget.set", task="1M")
        with pytest.raises(Conflict, match="only an operator can raise it"):
            await ada.call("budget.raise", id="t-1")
    await person.call("member.remove", name="ada")


async def test_a_budget_in_dollars_states_that_prices_are_missing(agent: CountedAgent, person: RawClient) -> None:
    """Requests to a model without a price do not look as if they were free."""
    await person.call("budget.set", task="3usd")
    await agent.client.call("session.next_task", {"instanceId": await eventually(agent.find_session)})

    agent.write(agent.line("unpriced", 1_000 - OTHER_TOKENS).replace('"m"', '"unlisted"'))
    await agent.hook()
    await agent.rows(total=1_000)

    uses = (await person.call("budget.get"))["uses"]
    assert "without a price" in next(each["notice"] for each in uses if each["workspace"] == agent.workspace)


async def test_only_a_person_sets_a_valid_budget(agent: CountedAgent, person: RawClient) -> None:
    """An agent changes no budget, and an amount without a unit changes none either."""
    for command in ("budget.set", "budget.raise"):
        with pytest.raises(Unauthorized):
            await agent.client.call(command)
    with pytest.raises(InvalidParams, match="write dollars as 3usd"):
        await person.call("budget.set", task="3usd", day="40")

    assert await agent.client.call("budget.get") == {"budgets": [], "uses": []}


@pytest.mark.parametrize("file", ["subagents/workflows/wf_1/agent-a1.jsonl", "teams/a/b/c/another-name.jsonl"])
async def test_a_subagent_is_stopped_wherever_it_writes(file: str, agent: CountedAgent, person: RawClient) -> None:
    """A subagent's transcript is found at any depth and under any name, beside a link that forms a cycle."""
    await person.call("budget.set", task="10k")
    await agent.client.call("session.next_task", {"instanceId": await eventually(agent.find_session)})
    folder = agent.transcript.with_suffix("")
    agent.write(agent.line("a", 15_000, agentId="a1"), path=folder / file)
    (folder / "cycle").symlink_to(folder)

    assert (await agent.hook(agent_id="a1"))["continue"] is False
