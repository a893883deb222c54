"""What `claudebench doctor` reports about the settings of an agent, without its client."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from claudebench.agents.checks import check_installed, find_disabling_file
from claudebench.agents.programs import mcp_stdio
from claudebench.agents.setup.server_link import ServerLink
from claudebench.agents.supported import AGENTS

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.agents.supported import Agent


@pytest.mark.parametrize("agent", AGENTS.values(), ids=list(AGENTS))
def test_a_deleted_installation_is_reported(agent: Agent, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After claudebench was moved, the settings of an agent still start its old programs."""
    for name in ("CLAUDE_CONFIG_DIR", "CODEX_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(name, raising=False)
    for file in agent.user_files(tmp_path, ServerLink()):
        file.path.parent.mkdir(parents=True, exist_ok=True)
        file.path.write_text(file.add("").replace(mcp_stdio.__file__, "/deleted/mcp_stdio.py"))

    (check,) = [each for each in check_installed(tmp_path) if each.agent == agent.program]

    assert "/deleted/mcp_stdio.py was moved or deleted" in check.message
    assert (check.level, check.fix) == ("error", "claudebench init")


@pytest.mark.parametrize("agent", AGENTS.values(), ids=list(AGENTS))
def test_complete_settings_are_in_order(agent: Agent, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The settings that `claudebench init` writes need no repair."""
    monkeypatch.setattr(type(agent), "find_program", lambda _: None)
    for name in ("CLAUDE_CONFIG_DIR", "CODEX_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(name, raising=False)
    for file in agent.user_files(tmp_path, ServerLink()):
        file.path.parent.mkdir(parents=True, exist_ok=True)
        file.path.write_text(file.add(""))

    (check,) = [each for each in check_installed(tmp_path) if each.agent == agent.program]

    assert (check.message, check.fix) == ("set up, not checked: the program is not installed", "")
    assert check.level == "warning"


@pytest.mark.parametrize(
    ("agent", "name", "text", "is_off"),
    [
        ("codex", ".codex/config.toml", "[features]\nhooks = false\n", True),
        ("codex", ".codex/config.toml", "features = {codex_hooks=false}\n", True),
        ("codex", ".codex/config.toml", "[features]\nhooks = true\n", False),
        ("gemini", ".gemini/settings.json", '{"hooksConfig": {/* quiet */ "enabled": false}}', True),
        ("gemini", ".gemini/settings.json", '{"hooksConfig": {"enabled": true}, "ui": {"enabled": false}}', False),
        ("codex", ".codex/config.toml", "[features]\n# hooks = false\nplugin_hooks = false\n", False),
        ("gemini", ".gemini/settings.json", '{\n  // "hooksConfig": {"enabled": false}\n}', False),
        ("copilot", ".claude/settings.json", '{"disableAllHooks": true}', True),
        ("copilot", ".github/copilot/settings.local.json", '{"disableAllHooks": true}', True),
        ("opencode", ".codex/config.toml", "[features]\nhooks = false\n", False),
    ],
)
def test_a_repository_that_switches_hooks_off_is_found(
    tmp_path: Path, agent: str, name: str, text: str, *, is_off: bool
) -> None:
    """The settings that an agent reads from a trusted repository can switch the hooks of the user off."""
    file = tmp_path / name
    file.parent.mkdir(parents=True)
    file.write_text(text)
    (tmp_path / "src").mkdir()

    assert find_disabling_file(agent, tmp_path / "src") == (file if is_off else None)
