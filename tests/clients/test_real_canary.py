"""`claudebench doctor` tries the guard in every real agent."""

from __future__ import annotations

import asyncio
import json
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS

from claudebench.agents.setup.canary import CanaryResult, run_canary

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
PLUGIN = ".config/opencode/plugins/claudebench.js"


@pytest.fixture(autouse=True)
def settings_in_home(monkeypatch: pytest.MonkeyPatch) -> None:
    """OpenCode has its settings in the home of the user."""
    monkeypatch.delenv("XDG_CONFIG_HOME")


@pytest.mark.parametrize("agent", AGENTS)
@pytest.mark.both_releases
async def test_the_canary_is_denied_and_leaves_nothing(agent: str, user: User, server: Server) -> None:
    """The check succeeds after `init`. It changes no file of the user, and is in no list of sessions."""
    user.install(agent)
    program = user.home / ".local/bin" / agent.removesuffix("-code")
    before = {each: each.stat().st_mtime_ns for each in user.home.rglob("*")}

    result = await asyncio.to_thread(run_canary, agent.removesuffix("2"), str(program), user.home)

    assert result == CanaryResult(denies=True, rewrites=True, has_tools=True)
    assert {each: each.stat().st_mtime_ns for each in user.home.rglob("*")} == before
    async with server.client() as client:
        assert await client.call("session.list", allWorkspaces=True) == {"sessions": []}


@pytest.mark.parametrize(
    ("agent", "name", "switch"),
    [
        ("claude-code", ".claude/settings.json", {"disableAllHooks": True}),
        ("gemini", ".gemini/settings.json", {"hooksConfig": {"enabled": False}}),
        ("opencode2", ".config/opencode/opencode.json", {"plugins": ["-claudebench"]}),
    ],
)
async def test_the_canary_notices_a_missing_guard(agent: str, name: str, switch: dict[str, object], user: User) -> None:
    """The check fails if the user's settings switch the hooks off."""
    user.install(agent)
    settings = user.home / name
    program = user.home / ".local/bin" / agent.removesuffix("-code")
    settings.write_text(json.dumps(json.loads(settings.read_text()) | switch))

    assert await asyncio.to_thread(run_canary, agent.removesuffix("2"), str(program), user.home) == CanaryResult()


async def test_doctor_fails_for_agents_that_are_not_guarded(user: User) -> None:
    """A plugin that only OpenCode 1 loads is an error in version 2, and hooks that Codex does not trust are not ok."""
    plugin = user.home / PLUGIN
    plugin.write_text(plugin.read_text().partition("export default")[0] + "export const ClaudeBench = server\n")

    with pytest.raises(subprocess.CalledProcessError) as failure:
        await user.doctor(user.install("codex", "opencode", "opencode2"))

    report = json.loads(failure.value.output)
    checks = {each["name"]: each for each in report["checks"]}
    assert [checks[name]["level"] for name in ("codex", "opencode", "opencode2")] == ["unchecked", "ok", "error"]
    assert checks["opencode2"]["message"] == "not guarded: the real client runs commands that the guard has not checked"
    assert not report["ok"]
