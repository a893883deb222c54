"""`claudebench doctor` reports the sandbox of every real agent."""

from __future__ import annotations

import json
import subprocess
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from tests.clients.agents import User

pytestmark = pytest.mark.clients


async def sandbox_of(agent: str, user: User) -> str:
    """Return what `doctor` reports in the repository."""
    try:
        report = await user.claudebench("doctor", "--json", PATH=user.install(agent))
    except subprocess.CalledProcessError as failure:  # Codex does not trust the hooks yet
        report = failure.output
    name = f"{agent.removesuffix('-code')} sandbox"
    return str(next(each["message"] for each in json.loads(report)["checks"] if each["name"] == name))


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
    without_tmp = "[sandbox_workspace_write]\nexclude_slash_tmp = true\nexclude_tmpdir_env_var = true"  # home is there
    config.write_text(f'sandbox_mode = "workspace-write"\n{usual}\n{without_tmp}')
    assert await sandbox_of("codex", user) == "on"

    for setting in ('sandbox_mode = "danger-full-access"', 'default_permissions = ":danger-full-access"'):
        config.write_text(f"{setting}\n{usual}")
        assert (await sandbox_of("codex", user)).startswith("off; ")
