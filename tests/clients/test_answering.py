"""A user answers a real agent in the screen of ClaudeBench."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import shell
from tests.support.terminal import run_on_terminal

from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.clients.agents import User
    from tests.support.terminal import Terminal

    from claudebench.testing import Server

pytestmark = pytest.mark.clients


async def test_a_key_of_the_screen_closes_the_dialog_of_the_agent(user: User, server: Server) -> None:
    """The dialog of Claude Code and the screen are open together, and the key that is pressed first counts."""
    options = "--permission-mode default go"
    calls = (shell("claude-code", "touch one"), shell("claude-code", "touch two"))
    async with (
        user.open("claude-code", *calls, options=options) as (agent, api),
        run_on_terminal("--url", server.url) as screen,
    ):
        await agent.has_shown("Do you want to proceed")
        await screen.shows("touch one")

        def is_answered(terminal: Terminal, key: str, count: int) -> bool:
            terminal.type(key)  # a key that comes too early is ignored
            return len(api.results) == count

        await eventually(lambda: is_answered(screen, "y", 1))
        await screen.shows("touch two")
        await agent.has_shown("touch two .* Do you want to proceed")
        await eventually(lambda: is_answered(agent, "\r", 2))
        await eventually(lambda: "asks for your approval" not in screen.text)

    assert {each.name for each in user.repository.iterdir()} >= {"one", "two"}
