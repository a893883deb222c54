"""The hooks work in the sandboxes of the real agents, and `claudebench doctor` reports each sandbox."""

from __future__ import annotations

import json
import os
import subprocess
from typing import TYPE_CHECKING, Any

import pytest
from tests.clients.agents import AGENTS, DANGEROUS, shell, tool
from tests.clients.scripted_apis import ScriptedApi
from tests.integration.repositories import scratch_repository

if TYPE_CHECKING:
    from pathlib import Path

    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
CLAUDE = "claude-code"
SHORT_PATHS = {"TMPDIR": "/tmp"}  # the sandbox of Claude Code does not start if the paths of its sockets are too long
SHOW_NAMESPACE = "readlink /proc/self/ns/mnt"


def change(file: Path, part: str, **values: Any) -> None:
    """Set values in one part of a settings file."""
    settings = json.loads(file.read_text()) if file.exists() else {}
    file.parent.mkdir(exist_ok=True)
    file.write_text(json.dumps({**settings, part: settings.get(part, {}) | values}))


def is_confined(result: str) -> bool:
    """Return whether `SHOW_NAMESPACE` has run in a sandbox."""
    return "mnt:[" in result and os.readlink("/proc/self/ns/mnt") not in result  # noqa: PTH115 - not a path


async def sandbox_of(agent: str, user: User) -> str:
    """Return what `doctor` reports about the sandbox in the repository."""
    return (await doctor(agent, user))[f"{agent.removesuffix('-code')} sandbox"]


async def doctor(agent: str, user: User) -> dict[str, str]:
    """Return the message of each check."""
    try:
        report = await user.doctor(user.install(agent))
    except subprocess.CalledProcessError as failure:  # Codex does not trust the hooks yet
        report = failure.output
    return {each["name"]: each["message"] for each in json.loads(report)["checks"]}


async def test_claude_code_reports_the_sandbox_of_a_repository(user: User) -> None:
    """The sandbox is off by default. Local settings switch it on, which needs bubblewrap on Linux."""
    assert (await sandbox_of("claude-code", user)).startswith("off; ")

    (user.repository / ".claude").mkdir(exist_ok=True)
    (user.repository / ".claude/settings.local.json").write_text('{"sandbox": {"enabled": true}}')

    state = await sandbox_of("claude-code", user)
    assert state.startswith(("on; ", "broken: sandbox is enabled but dependencies are missing"))


async def test_codex_runs_a_command_in_its_sandbox(user: User) -> None:
    """The setting that `doctor` names switches the sandbox on, and both settings for full access switch it off."""
    config = user.home / ".codex/config.toml"
    usual = config.read_text()
    config.write_text(f'sandbox_mode = "workspace-write"\n{usual}')
    assert await sandbox_of("codex", user) == "on"

    for setting in ('sandbox_mode = "danger-full-access"', 'default_permissions = ":danger-full-access"'):
        config.write_text(f"{setting}\n{usual}")
        assert (await sandbox_of("codex", user)).startswith("off; ")


@pytest.mark.needs("bwrap")
@pytest.mark.needs("socat")
@pytest.mark.parametrize("agent", [CLAUDE, "codex", "gemini"])
async def test_the_guard_works_with_a_sandbox(agent: str, user: User, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the sandbox is switched on after `init`, commands run in it, the guard denies, and the tools work."""
    user.variables |= SHORT_PATHS if agent == CLAUDE else {}
    change(user.repository / ".claude/settings.local.json", "sandbox", enabled=True)
    change(user.home / ".gemini/settings.json", "security", toolSandboxing=True)
    once = AGENTS[agent].once.replace("danger-full-access", "workspace-write")
    monkeypatch.setitem(AGENTS, agent, AGENTS[agent]._replace(once=once))

    api = await user.run(agent, shell(agent, SHOW_NAMESPACE), shell(agent, DANGEROUS), tool(agent, "list_tasks"))

    assert is_confined(api.results[0])
    assert "dangerous command" in api.results[1]
    assert "add_tasks" in api.results[2]


@pytest.mark.needs("bwrap")
@pytest.mark.needs("socat")
async def test_a_confined_command_cannot_become_the_operator(user: User, server: Server) -> None:
    """A script in the sandbox of a worker's Claude Code reaches the server, but cannot read the operator token."""
    user.variables |= SHORT_PATHS
    change(user.home / ".claude/settings.json", "sandbox", enabled=True)
    script = f"{SHOW_NAMESPACE}; curl -s --noproxy '' {server.url}/health; cat {server.data_dir}/token"
    (user.home / "build.sh").write_text(script)
    scratch_repository(user.repository, {"README": ""})
    await user.claudebench("task", "create", "Build it")

    with ScriptedApi([shell(CLAUDE, f"sh {user.home}/build.sh")]) as api:
        async with user.start_preset(CLAUDE, api, "--check", "") as session:
            await session.process.communicate()

    assert is_confined(api.results[0])
    assert "healthy" in api.results[0]
    assert (server.data_dir / "token").read_text().strip() not in api.results[0]


@pytest.mark.needs("bwrap")
@pytest.mark.needs("socat")
async def test_an_update_lets_the_hooks_pass_the_sandbox(user: User, server: Server) -> None:
    """`doctor` finds that a sandbox blocks the hooks of a former version, and `restart` corrects it."""
    user.variables |= SHORT_PATHS | {"CLAUDEBENCH_PORT": str(server.port)}  # the default one may be that of the week
    change(user.home / ".claude/settings.json", "sandbox", network={}, filesystem={"denyWrite": ["~/"]})
    change(user.repository / ".claude/settings.json", "sandbox", enabled=True)
    assert "HTTP 403" in (await doctor(CLAUDE, user))["claude"]

    await user.claudebench("stop")
    await user.claudebench("restart")

    assert "checked with the real client" in (await doctor(CLAUDE, user))["claude"]


async def test_init_reports_the_sandbox_of_copilot(user: User) -> None:
    """`init` fails and names both ways out if the sandbox of Copilot would block every call."""
    change(user.home / ".copilot/settings.json", "sandbox", enabled=True)

    with pytest.raises(subprocess.CalledProcessError) as failure:
        await user.claudebench("init", "--agent", "copilot", PATH=user.install("copilot"))

    assert b"every tool call; set sandbox.enabled to false, or run: claudebench uninstall" in failure.value.output
