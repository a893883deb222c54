"""The files of `claudebench init --project` in the real agents, for colleagues with and without claudebench."""

from __future__ import annotations

import json
import os
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.clients.agents import AGENTS, DANGEROUS, User, shell, tool
from tests.support.git import create_repository

from claudebench.base.machine.workspace import find_workspace

if TYPE_CHECKING:
    from claudebench.testing import Server

pytestmark = pytest.mark.clients
TEAM_HOOK = {"matcher": "Bash", "hooks": [{"type": "command", "command": "! grep -q forbidden || exit 2"}]}


@pytest.fixture
async def colleague(tmp_path: Path, server: Server, monkeypatch: pytest.MonkeyPatch) -> User:
    """A user without claudebench, in a repository with a hook of its team and the files of `init --project`."""
    folders = [each for each in os.environ["PATH"].split(os.pathsep) if not shutil.which("claudebench", path=each)]
    monkeypatch.setenv("PATH", os.pathsep.join(folders))
    user = User(tmp_path / "user", server)
    user.workspace = find_workspace(create_repository(user.repository))
    (user.repository / ".claude").mkdir()
    (user.repository / ".claude/settings.json").write_text(json.dumps({"hooks": {"PreToolUse": [TEAM_HOOK]}}))
    await user.claudebench("init", "--project", "--server", server.url, "--no-check")
    # OpenCode would try to install its plugin package here, too.
    shutil.copytree(user.home / ".config/opencode", user.repository / ".opencode", dirs_exist_ok=True)
    return user


@pytest.fixture
def member(colleague: User, monkeypatch: pytest.MonkeyPatch) -> User:
    """The same user with claudebench in PATH."""
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    return colleague


async def read_log(server: Server, user: User, *types: str) -> list[dict[str, Any]]:
    """Return the events of these types in the workspace of the repository."""
    async with server.client(workspace=user.workspace) as client:
        return list((await client.call("event.list", types=types, limit=200))["events"])


@pytest.mark.parametrize("agent", AGENTS)
async def test_a_colleague_without_claudebench_works_as_before(agent: str, colleague: User, server: Server) -> None:
    """Commands run, and the hook of the team holds in both agents that read it."""
    await server.stop()

    await colleague.run(agent, shell(agent, "touch allowed"), shell(agent, "touch forbidden"))

    assert (colleague.repository / "allowed").exists()
    assert (colleague.repository / "forbidden").exists() == (agent not in ("claude-code", "copilot"))


@pytest.mark.parametrize(("agent", "has_own"), [("claude-code", False), ("copilot", False), ("copilot", True)])
async def test_a_call_is_judged_once(agent: str, *, has_own: bool, member: User, server: Server) -> None:
    """The guard and the hook of the team both decide, and the server sees one session, of the right agent."""
    if has_own:
        await member.claudebench("init", "--no-check")
    (member.repository / ".claude/settings.local.json").write_text('{"enableAllProjectMcpServers": true}')
    take = (tool(agent, "add_tasks", tasks=[{"text": "Fix login"}]), tool(agent, "next_task"))
    steps = (shell(agent, "touch allowed"), shell(agent, DANGEROUS), shell(agent, "touch forbidden"), *take)

    api = await member.run(agent, *steps, options="--allowedTools=mcp__claudebench" * (agent == "claude-code"))

    assert "dangerous command" in api.results[1]
    assert not (member.repository / "forbidden").exists()
    events = await read_log(server, member, "hook.decided", "task.claimed")
    assert [each["payload"].get("command") for each in events].count("touch allowed") == 1
    assert "task.claimed" in {each["type"] for each in events}
    assert {each["actor"] for each in events} == {f"{agent.removesuffix('-code')}-1"}
