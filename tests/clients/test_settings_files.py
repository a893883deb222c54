"""Unusual settings files at other places, as the real agents read them after `claudebench init`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, DANGEROUS, User, shell

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
MOVED = {
    "CLAUDE_CONFIG_DIR": (".claude", "claude"),
    "CODEX_HOME": (".codex", "codex"),
    "GEMINI_CLI_HOME": (".gemini", "gemini/.gemini"),
    "COPILOT_HOME": (".copilot", "copilot"),
    "OPENCODE_CONFIG_DIR": (".config/opencode", "opencode"),
}
"""The usual folder, and the folder below the home to which the variable moves it."""
STARTS = {
    "claude/settings.json": ('{"language": "français"}', "utf-16"),
    "codex/config.toml": (
        'mcp_servers = {\r\n  mine = {command = "true", enabled = false}, # mine\r\n}\r\n',
        "utf-8-sig",
    ),
    "gemini/.gemini/settings.json": ("// café\n", "latin-1"),
    "copilot/mcp-config.json": ('{"mcpServers": { /* none */ },}', "utf-8-sig"),
}
"""How each file begins, and its encoding."""


@pytest.mark.parametrize("agent", AGENTS)
async def test_unusual_settings_are_guarded_and_restored(agent: str, tmp_path: Path, server: Server) -> None:
    """The agent reads the hooks in such files, and `uninstall` finds them again without the variables."""
    user = User(tmp_path / "user", server)
    (user.home / ".claude/settings.json").unlink()
    (user.home / ".claude.json").rename(user.home / ".claude/.claude.json")
    for variable, (usual, moved) in MOVED.items():
        for folder in (usual, moved):
            (user.home / folder).mkdir(parents=True, exist_ok=True)
        (user.home / usual).rename(user.home / moved)
        user.variables[variable] = str(user.home / moved.partition("/")[0])
    files = [user.home / name for name in STARTS]
    for file, (start, encoding) in zip(files, STARTS.values(), strict=True):
        file.write_text(start + (file.read_text() if file.exists() else ""), encoding)
    before = [file.read_bytes() for file in files]

    await user.claudebench("init", "--no-check")
    api = await user.run(agent, shell(agent, DANGEROUS))
    user.variables.clear()
    await user.claudebench("uninstall")

    assert "dangerous command" in api.results[0]
    assert [file.read_bytes() for file in files] == before
    assert not list(user.home.glob("*/plugins/claudebench.js"))
