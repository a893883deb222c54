"""`claudebench task takeover` with each real agent, in a terminal."""

from __future__ import annotations

import asyncio
import sys
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, DANGEROUS, shell
from tests.clients.scripted_apis import ScriptedApi
from tests.clients.test_chosen_models import MODELS
from tests.integration.repositories import git, scratch_repository
from tests.support.terminal import AGENT_REACTS_WITHIN_S, open_terminal

from claudebench.base.machine.workspace import find_workspace
from claudebench.testing import eventually
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from tests.clients.agents import User
    from tests.support.terminal import Terminal

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
TAKEOVER = (sys.executable, "-m", "claudebench", "task", "takeover", "t-1")
PASTE_PROTECTION_S = 1
PERMISSION_QUESTIONS = {
    "claude-code": "Do you want to proceed",
    "gemini": "Allow execution",
    "copilot": "Do you want to run",
}
TURN_ENDS = {"gemini": "Finished .* Ready", "copilot": "Do you want to run .* Manual Approval"}


async def send_line(terminal: Terminal, line: str) -> None:
    """Paste a line, and confirm it."""
    await terminal.press(f"\x1b[200~{line}\x1b[201~")
    await terminal.has_shown(line)
    await asyncio.sleep(PASTE_PROTECTION_S)  # Gemini takes an earlier Enter for a line break, and shows no sign
    terminal.type("\r")


async def prompt_and_exit(agent: str, terminal: Terminal, api: ScriptedApi) -> None:
    """Send a prompt, permit its call, and leave the agent when its turn has ended."""

    def press_enter_again() -> bool:
        terminal.type("\r")
        return not api.steps

    await send_line(terminal, "Do the rest")
    if agent == "opencode2":  # it ignores the key while it starts
        await eventually(press_enter_again)
    if agent in PERMISSION_QUESTIONS:
        await terminal.has_shown(PERMISSION_QUESTIONS[agent])
        terminal.type("\r")
    if agent == "claude-code":  # a dialog that has just opened can ignore the key
        await eventually(press_enter_again)
    await eventually(lambda: not api.steps)
    await terminal.has_shown(TURN_ENDS.get(agent, "Finished"))
    await send_line(terminal, "/exit")


@pytest.mark.parametrize("agent", AGENTS)
async def test_the_user_continues_a_running_conversation(agent: str, user: User, server: Server) -> None:
    """The agent shows its earlier conversation, follows the user's prompt under the guard, and the work lands."""
    scratch_repository(user.repository)
    worktree = user.repository.with_name("shop.worktrees") / "t-1"
    async with server.client(workspace=find_workspace(user.repository)) as client:
        await client.call("task.create", text="Add the tax")
    model, _ = MODELS[agent]
    provider = "scripted/" if agent.startswith("opencode") else ""
    unattended = (shell(agent, "touch first-half"), shell(agent, "touch begun; tail -f /dev/null"))
    with ScriptedApi(unattended) as api:
        async with user.start_preset(agent, api, "--check", "true", model=provider + model) as worker:
            await eventually((worktree / "begun").exists, AGENT_REACTS_WITHIN_S)
            variables = user.preset_environment(agent, api)
            async with open_terminal(TAKEOVER, variables, user.repository, columns=160, rows=80) as terminal:
                worker_output, _ = await worker.process.communicate()
                await terminal.has_shown("Your task is t-1")
                api.steps.extend([shell(agent, DANGEROUS), shell(agent, "touch second-half"), "Finished"])
                await prompt_and_exit(agent, terminal, api)
                await terminal.has_shown("3 changed files .* What next")
                terminal.type("s\r")
                assert await terminal.process.wait() == 0

    assert set(api.model_names) == {model}
    assert b"taken over" in worker_output
    assert any("dangerous command" in result for result in api.results)
    assert git(user.repository, "diff", "--name-only", "HEAD", LANDED).split() == ["begun", "first-half", "second-half"]
