"""A budget reports the real agents that it cannot stop, and no others."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, shell
from tests.clients.test_terminals import SCREENS

from claudebench.agents.domains.usage.overdue import LATE_S
from claudebench.agents.domains.usage.uncounted import NO_HOOK_YET, describe_reason
from claudebench.agents.protocol.transcripts import MISSING
from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.clients


async def list_reasons(client: RawClient) -> list[str]:
    """Return why the budget cannot stop agents, without the remark on those that are still starting."""
    gaps = (await client.call("budget.get")).get("uncounted", [])
    return [gap["reason"] for gap in gaps if gap["reason"] != NO_HOOK_YET]


@pytest.mark.parametrize("agent", AGENTS)
async def test_a_counted_agent_is_never_reported(agent: str, user: User, server: Server) -> None:
    """Neither a slow first call, nor fast calls, nor a subagent raises an alarm at any time."""
    await user.claudebench("budget", "set", "--day", "900M")
    slow = shell(agent, f"sleep {LATE_S + 2}")
    fast = [shell(agent, f"echo {number}") for number in range(11)]
    steps = (slow, AGENTS[agent].subagent, *fast, slow)
    seen: set[str] = set()
    async with server.client() as client, user.start(agent, *steps, subagent_calls=fast) as session:

        async def has_ended() -> bool:
            seen.update(await list_reasons(client))
            return session.process.returncode is not None

        await eventually(has_ended, timeout_s=200)

    assert (session.process.returncode, seen) == (0, set())


@pytest.mark.parametrize(("agent", "option"), [("codex", "--ephemeral"), ("claude-code", "--no-session-persistence")])
async def test_an_agent_without_a_transcript_is_reported(
    agent: str, option: str, user: User, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is reported after its first tool call, and the notice in a hook's reply does not disturb its next call."""
    await user.claudebench("budget", "set", "--day", "900M")
    monkeypatch.setitem(AGENTS, agent, AGENTS[agent]._replace(once=f"{AGENTS[agent].once} {option}"))
    async with server.client() as client:
        until_reported = partial(eventually, partial(list_reasons, client))

        api = await user.run(agent, shell(agent, "true"), until_reported, shell(agent, "echo $((6 * 7))-works"))

        assert await list_reasons(client) == [describe_reason(MISSING)]
    assert "42-works" in api.results[1]


@pytest.mark.parametrize("agent", ["claude-code", "codex", "gemini"])
async def test_the_terminal_shows_the_notice(agent: str, user: User, server: Server) -> None:
    """The user reads the notice without leaving the agent."""
    await user.claudebench("budget", "set", "--day", "100usd")
    options = f"--model home-made {SCREENS[agent].options.replace('-m gemini-2.5-pro', '')}"
    async with server.client() as client:
        steps = (shell(agent, "true"), partial(eventually, partial(list_reasons, client)), shell(agent, "true"))
        async with user.open(agent, *steps, options=options) as (terminal, _):
            await terminal.has_shown("The budget cannot stop")
