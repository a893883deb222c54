"""Agents in a terminal, after `claudebench init`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, NamedTuple

import pytest
from tests.clients.agents import AGENTS, DANGEROUS, MODULES, shell, tool

from claudebench.agents.adapters.codex.settings import is_trusted
from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients


class Screen(NamedTuple):
    """What an agent shows.

    Args:
        options: how to start it with a first prompt.
        question: a pattern: the question whether a call may run, or the denial where the guard cannot ask.
        idle: what it shows when a turn has ended.
        compacted: what it shows after a compaction.
    """

    options: str
    question: str
    idle: str = ""
    compacted: str = ""


SCREENS = {
    "claude-code": Screen(
        "--permission-mode default --allowedTools=Bash go", "Do you want to proceed", "· done", "Compacted"
    ),
    "codex": Screen(
        "--dangerously-bypass-hook-trust -s danger-full-access -a never go",
        "claudebench approval allow q-1",
        "state=done",
        # The title can change before the text or after it.
        "/compact.*(Context compacted.*state=done|state=done.*Context compacted)",
    ),
    "gemini": Screen("--approval-mode yolo -m gemini-2.5-pro -i go", "Allow execution"),
    "opencode": Screen("--prompt go", "rm -rf .git", r"· [\d.]+s", "Compaction"),
    "opencode2": Screen("--prompt go", "rm -rf .git", r"· [\d.]+m?s", "Compaction"),
    "copilot": Screen("--allow-all -i go", "Do you want to allow"),
}
ASKING = ("claude-code", "gemini", "copilot")
COMPACTING = ("claude-code", "codex", "opencode", "opencode2")  # Gemini does not report it


@pytest.mark.parametrize("agent", SCREENS)
async def test_a_person_decides_on_questions(agent: str, user: User) -> None:
    """Claude Code, Gemini and Copilot show the question, and the call runs after a yes. The others deny the call."""
    async with user.open(agent, shell(agent, "rm -rf .git"), options=SCREENS[agent].options) as (terminal, api):
        await terminal.has_shown(SCREENS[agent].question)
        if agent in ASKING:
            terminal.type("\r")
        await eventually(lambda: api.results)

    assert (user.repository / ".git").exists() == (agent not in ASKING)


@pytest.mark.parametrize("agent", ["claude-code", "codex", "gemini", "copilot"])
async def test_a_person_reads_denials(agent: str, user: User) -> None:
    """The terminal shows why a call was denied."""
    async with user.open(agent, shell(agent, DANGEROUS), options=SCREENS[agent].options) as (terminal, _):
        await terminal.has_shown("dangerous command")


@pytest.mark.parametrize("agent", COMPACTING)
async def test_a_compacted_session_keeps_its_task(agent: str, user: User) -> None:
    """After a compaction, the agent reads which task it has and what it noted."""
    steps = (
        tool(agent, "add_tasks", tasks=[{"text": "Fix login"}]),
        tool(agent, "next_task"),
        tool(agent, "comment_task", text="look at auth.py"),
    )
    async with user.open(agent, *steps, options=SCREENS[agent].options) as (terminal, api):
        await terminal.has_shown(SCREENS[agent].idle)
        if agent == "opencode2":  # it refuses a summary without one of its headings
            api.steps.append("## Objective\nnone")
        await terminal.enter("/compact")
        await terminal.has_shown(SCREENS[agent].compacted)
        await terminal.enter("continue")
        await eventually(lambda: "What you did before, newest first:\n- look at auth.py" in api.prompts)


@pytest.mark.parametrize("agent", ["claude-code", "codex"])
async def test_an_interrupted_agent_waits_for_its_user(agent: str, user: User, server: Server) -> None:
    """After Escape, the session is shown as idle, not as an agent that has become silent."""
    options = SCREENS[agent].options
    async with user.open(agent, shell(agent, "sleep 60"), options=options) as (terminal, _), server.client() as client:

        async def has_state(state: str) -> bool:
            sessions = (await client.call("session.list", allWorkspaces=True))["sessions"]
            return [each["state"] for each in sessions] == [state]

        await eventually(lambda: has_state("working"))
        terminal.type("\x1b")
        await eventually(lambda: has_state("idle"))


async def test_codex_asks_whether_to_trust_its_hooks(user: User, monkeypatch: pytest.MonkeyPatch) -> None:
    """The guard is in force as soon as the user has confirmed it, and `doctor` notices this."""
    settings = user.home / ".codex"
    monkeypatch.setenv("CODEX_HOME", str(settings))
    (program,) = MODULES.glob(AGENTS["codex"].program)

    async def is_guarded() -> bool:
        return await asyncio.to_thread(is_trusted, str(program), settings / "config.toml", user.repository)

    assert not await is_guarded()
    async with user.open("codex", shell("codex", DANGEROUS), options="-s danger-full-access -a never go") as (
        terminal,
        _,
    ):
        await terminal.has_shown("2. Trust all and continue")
        terminal.output = ""

        def has_selected() -> bool:
            """Select the choice. The dialog ignores early keys, and prints its choices again after a selection."""
            terminal.type("2")
            return "Review" in terminal.output

        await eventually(has_selected)
        terminal.type("\r")
        await terminal.has_shown("dangerous command")
    assert await is_guarded()
