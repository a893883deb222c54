"""Sessions of the real agents while their server is away, and after it is back."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, DANGEROUS, crash_server, shell, tool, write
from tests.clients.test_terminals import SCREENS

if TYPE_CHECKING:
    from tests.clients.agents import User
    from tests.clients.scripted_apis import Step

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
HINTS = ("claudebench up --detach", "run-claudebench-up")  # Claude Code shows only the URL of the hook


async def check_work(agent: str, user: User, *first: Step) -> list[str]:
    """Run a session that works with a server after the first steps, and return the results of those."""
    api = await user.run(
        agent,
        *first,
        shell(agent, "echo works"),
        shell(agent, DANGEROUS),
        tool(agent, "add_tasks", tasks=[{"text": "Fix login"}]),
    )

    *earlier, works, denied, added = api.results
    assert "works" in works
    assert "dangerous command" in denied
    assert "t-1" in added
    return earlier


@pytest.mark.parametrize("agent", AGENTS)
async def test_a_session_survives_a_crash_of_the_server(agent: str, user: User, server: Server) -> None:
    """The server is back without the user. Only a call in the first moment of the crash can be denied."""
    await check_work(agent, user, lambda: crash_server(server))


@pytest.mark.parametrize("agent", AGENTS)
async def test_a_session_starts_the_server(agent: str, user: User, server: Server) -> None:
    """After a reboot, the first session works without a command of ours."""
    await server.kill()
    await check_work(agent, user)


@pytest.mark.parametrize("agent", AGENTS)
@pytest.mark.both_releases
async def test_a_session_can_begin_after_a_stop(agent: str, user: User, server: Server) -> None:
    """Nothing is changed, and the agent reads how to start the server. Then the same session works."""
    await server.stop()
    denied, no_task = await check_work(agent, user, shell(agent, "touch ran"), tool(agent, "next_task"), server.start)

    assert not (user.repository / "ran").exists()
    assert all(any(hint in result for hint in HINTS) for result in (denied, no_task))


@pytest.mark.parametrize("agent", ["claude-code", "codex", "gemini"])
async def test_the_person_reads_why_the_server_is_away(agent: str, user: User) -> None:
    """The terminal shows our name, the reason and the command, even if the agent calls no tool."""
    await user.claudebench("stop")
    async with user.open(agent, options=SCREENS[agent].options) as (terminal, _):
        await terminal.has_shown("ClaudeBench was stopped, so agents can only read; run in a terminal")


async def test_a_script_prints_why_the_server_is_away(user: User, capfd: pytest.CaptureFixture[str]) -> None:
    """`claude -p` prints the same sentence on standard error."""
    await user.claudebench("stop")
    await user.run("claude-code")

    assert "ClaudeBench was stopped, so agents can only read" in capfd.readouterr().err


async def test_a_halt_holds_without_a_server(user: User) -> None:
    """After `halt` and `stop`, Codex does not change a file of Claude Code, and reads that it is halted."""
    file = user.repository / "a.txt"

    async def overwrite() -> None:
        await user.claudebench("halt", "wrong branch")
        await user.claudebench("stop")
        api = await user.run("codex", shell("codex", "echo codex > a.txt"))
        assert "halted (wrong branch)" in api.results[0]

    writing = write("claude-code", file, "claude")
    await user.run("claude-code", writing, overwrite, options="--permission-mode acceptEdits")

    assert file.read_text() == "claude"
