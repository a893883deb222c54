"""The user learns which agents a budget cannot stop, for as long as that is true."""

from __future__ import annotations

import json
from functools import partial
from time import time
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio
from tests.integration.agent_sessions import AgentSession
from tests.integration.agents.usage.test_usage_counting import CountedAgent
from tests.integration.command_line import run_command
from tests.integration.work.backlog import Backlog
from tests.support.pages import read_page
from tests.support.team import open_team
from tests.support.timeouts import PATIENT_BUDGETS

from claudebench.agents.domains.usage.overdue import CALLS_AFTER_COUNT_MAX, CALLS_MAX, SUBAGENT_CALLS_MAX
from claudebench.agents.domains.usage.uncounted import (
    NO_COUNTS,
    NO_HOOKS,
    NOT_REPORTED,
    REMOTE,
    SUBAGENTS,
    describe_reason,
)
from claudebench.agents.protocol.transcripts import MISSING
from claudebench.base.amounts import UNCOUNTED_PROGRAM
from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.support.team import Team

    from claudebench.testing import RawClient


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def uncounting_server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """The server of this file. Only one of its processes receives hooks, and every command must reach that one."""
    env = {"CLAUDEBENCH_PRICES": "m=1/1", "CLAUDEBENCH_PROCESSES": "4"} | PATIENT_BUDGETS
    async with serve(tmp_path_factory.mktemp("uncounted") / "data", env=env) as running:
        yield running


@pytest.fixture
async def team(uncounting_server: Server) -> AsyncIterator[Team]:
    """The people of a new workspace, under a daily budget in tokens."""
    async with open_team(uncounting_server) as opened:
        await opened.operator.call("budget.set", day="900M")
        yield opened


async def list_reasons(team: Team, at_least: int = 0) -> dict[str, str]:
    """Return the reason for each agent that needs the user, or {} while there are too few."""
    gaps = (await team.operator.call("problem.list")).get("unprotected", [])
    reasons = {gap["subject"]: gap["reason"] for gap in gaps if gap["feature"] == "budget" and "isExpected" not in gap}
    return reasons if len(reasons) >= at_least else {}


async def call_tools(agent: CountedAgent, count: int, **fields: Any) -> None:
    """Send the hooks of several tool calls."""
    for _ in range(count):
        await agent.hook(**fields)


async def send_mcp(client: RawClient, agent: str, method: str, **params: str) -> None:
    """Send the MCP request of a new session that has no hooks."""
    body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).encode()
    headers = {"claudebench-agent": agent, "claudebench-session": uuid4().hex}
    await client.post(client.path.replace("/rpc", "/mcp"), body, headers)


async def test_work_without_counts_is_reported_until_they_arrive(team: Team, tmp_path: Path) -> None:
    """Each cause is found in the middle of a turn, and agents that only report late raise no alarm."""
    ada = await team.add("ada")
    late_remote, tunnelled = (CountedAgent(ada.agents, team.workspace, tmp_path) for _ in range(2))
    updated, ephemeral, parent, pathless = (CountedAgent(team.agents, team.workspace, tmp_path) for _ in range(4))
    # The late ones come first, so that their deadlines would pass before those of the others.
    await late_remote.hook("Stop", claudebench_usage={})
    opencode = AgentSession(team.agents)
    opencode.agent = "opencode"
    for _ in range(5):
        await opencode.run("ls")

    updated.write(updated.line("a"))
    await updated.hook()
    await updated.hook("UserPromptSubmit", prompt="continue")
    updated.write('{"type": "a new format", "usage": 5}\n')
    await call_tools(updated, CALLS_MAX)
    await ephemeral.hook()
    parent.write(parent.line("b"))
    await call_tools(parent, SUBAGENT_CALLS_MAX, agent_id="elsewhere")
    await call_tools(pathless, CALLS_MAX, transcript_path=None)
    earlier = {"id": tunnelled.id, "atMs": int(time() * 1000), "model": "m", "output": 1}
    await tunnelled.hook("UserPromptSubmit", prompt="continue", claudebench_usage={"requests": [earlier]})
    await call_tools(tunnelled, CALLS_MAX)
    await send_mcp(team.agents, "codex", "tools/list")  # it waits for its first prompt
    await send_mcp(team.agents, "gemini", "tools/call", name="next_task")
    await send_mcp(ada.agents, "cursor", "tools/call", name="next_task")

    expected = [*map(describe_reason, (NO_COUNTS, MISSING, SUBAGENTS, NOT_REPORTED, REMOTE)), NO_HOOKS, NO_HOOKS]
    reasons = await eventually(partial(list_reasons, team, len(expected)))
    assert sorted(reasons.values()) == sorted(expected)
    notice = (await ephemeral.hook())["systemMessage"]
    assert f"{describe_reason(MISSING)}; let it save its session" in notice
    assert await ephemeral.hook() == {}
    for command in ("budget set", "usage"):
        assert notice in (await run_command(tmp_path, *command.split(), "--url", team.server.url)).err

    updated.write(updated.line("c"))
    await updated.hook()
    await ephemeral.hook("SessionEnd", reason="other")
    assert not {describe_reason(NO_COUNTS), describe_reason(MISSING)}.intersection((await list_reasons(team)).values())
    await team.operator.call("budget.set", day="none")
    assert await list_reasons(team) == {}


async def test_counts_that_stop_during_a_turn_are_reported(team: Team, tmp_path: Path) -> None:
    """One counted request does not cover the rest of a long turn."""
    agent = CountedAgent(team.agents, team.workspace, tmp_path)
    agent.write(agent.line("a"))
    await agent.hook()
    await agent.rows(total=245)

    await call_tools(agent, CALLS_AFTER_COUNT_MAX)

    assert list((await eventually(partial(list_reasons, team))).values()) == [describe_reason(NO_COUNTS)]


async def test_a_missing_price_matters_under_a_dollar_budget(team: Team, tmp_path: Path) -> None:
    """Setting the budget names the session, until it changes to a model that has a price."""
    agent = CountedAgent(team.agents, team.workspace, tmp_path)
    agent.write(agent.line("a").replace('"m"', '"home-made"'))
    await agent.hook()
    await agent.rows(total=245)
    assert await list_reasons(team) == {}

    reply = await team.operator.call("budget.set", day="100usd")
    assert "the model home-made has no price" in [gap["reason"] for gap in reply["uncounted"]]

    agent.write(agent.line("b"))
    await agent.hook()
    assert await list_reasons(team) == {}


async def test_work_reports_a_program_without_counts(team: Team, tmp_path: Path) -> None:
    """Under the budget of a run alone, the program is named at the start, after its run and among the problems."""
    await team.operator.call("budget.set", day="none")
    backlog = Backlog(tmp_path, team.server, team.operator)
    await backlog.add("touch done")

    printed = await work(backlog, "--budget", "1M")

    assert (
        printed.index("unless it starts an agent")
        < printed.index("t-1")
        < printed.index(describe_reason(UNCOUNTED_PROGRAM))
    )
    assert list((await list_reasons(team)).values()) == [describe_reason(UNCOUNTED_PROGRAM)]


async def test_the_summary_includes_a_request_after_the_last_hook(team: Team, tmp_path: Path) -> None:
    """A short run prints its tokens, although the server has yet to read them and to look up their price."""
    backlog = Backlog(tmp_path, team.server, team.operator)
    agent = CountedAgent(team.agents, team.workspace, tmp_path)
    event = {"hook_event_name": "SessionStart", "session_id": agent.id, "transcript_path": str(agent.transcript)}
    line = agent.line("a").replace('"m"', '"claude-sonnet-4-5"').strip()
    url = f"{team.server.url}/w/{team.workspace}/hooks/claude-code"
    hook = f"curl -H content-type:application/json -H claudebench-task:t-1 -d '{json.dumps(event)}' {url}"
    await backlog.add(f"{hook}; touch done; echo '{line}' > {agent.transcript}")

    printed = await work(backlog)

    assert "this run: 245 tokens" in printed
    assert describe_reason(UNCOUNTED_PROGRAM) not in printed


async def work(backlog: Backlog, *options: str) -> str:
    """Work through a backlog, and return the output."""
    words = ("work", "--until-empty", "--check", "", *options, *backlog.address, *backlog.program)
    return (await run_command(backlog.shop, *words, environment=backlog.variables)).out


async def test_the_screen_and_the_dashboard_name_the_agent(
    team: Team, uncounting_server: Server, tmp_path: Path
) -> None:
    """An agent that is not counted appears among the things that need the user."""
    await CountedAgent(team.agents, team.workspace, tmp_path).hook()
    (name,) = await eventually(partial(list_reasons, team))

    page = await read_page(team.operator, f"/w/{team.workspace}/")
    screen = await run_command(tmp_path, environment={"CLAUDEBENCH_URL": uncounting_server.url})

    assert "The budget cannot stop 1 agent" in page
    assert f"The budget cannot stop {name}" in page
    assert "The budget cannot stop" in screen.out + screen.err
