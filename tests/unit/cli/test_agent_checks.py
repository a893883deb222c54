"""What `claudebench doctor` reports about the settings of an agent, without its client."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

import pytest

from claudebench.agents.doctor.checks import check_installed, check_sandbox, find_disabling_file
from claudebench.agents.doctor.supported import AGENTS
from claudebench.agents.programs import mcp_stdio
from claudebench.agents.setup.server_link import ServerLink
from claudebench.base.known_agents import KNOWN_AGENTS

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.agents.doctor.supported import Agent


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


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A home in which all agents are set up, above the working directory. Their programs print the file `output`."""
    for name in ("GEMINI_SANDBOX", *(name for agent in KNOWN_AGENTS.values() for name in agent.folder_variables)):
        monkeypatch.delenv(name, raising=False)
    for agent in AGENTS.values():
        for file in agent.user_files(tmp_path, ServerLink()):
            file.path.parent.mkdir(parents=True, exist_ok=True)
            file.path.write_text(file.add(""))
        (tmp_path / agent.program).write_text("#!/bin/sh\nread a; read b; read c  # the requests\n/bin/cat output\n")
        (tmp_path / agent.program).chmod(0o700)
    (tmp_path / "shop/.gemini").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "shop")
    monkeypatch.setenv("PATH", str(tmp_path))
    return tmp_path


def sandbox_of(agent: str, home: Path) -> str:
    """Return the level and the message of the sandbox of an agent."""
    check = check_sandbox(AGENTS[agent], home)
    return f"{check.level} {check.message}" if check else "no line"


OUTPUT = "shop/output"
GEMINI = "shop/.gemini/settings.json"
COPILOT = ".copilot/settings.json"
EXECUTED = '{{"id": 2, "result": {{"stdout": "{}", "stderr": "{}"}}}}'.format
SANDBOXES = (
    ("claude-code", OUTPUT, '{"enabled": true}', "ok on; "),
    ("claude-code", OUTPUT, '{"enabled": false}', "ok off; "),
    ("claude-code", OUTPUT, '{"enabled": false, "unavailableReason": "no socat"}', "warning broken: no socat"),
    ("claude-code", OUTPUT, "", "warning unknown: this version"),
    ("codex", OUTPUT, EXECUTED(r"1\n", ""), "ok on"),
    ("codex", OUTPUT, EXECUTED(r"0\n", ""), "ok off; "),
    ("codex", OUTPUT, EXECUTED("", "bwrap: no namespace"), "warning broken: bwrap: no namespace"),
    ("codex", OUTPUT, "", "warning unknown: command/exec failed"),
    ("gemini", GEMINI, "", "ok off; "),
    ("gemini", GEMINI, '{"tools": {"sandbox": "docker"}} // mine', "ok on for the whole program"),
    ("gemini", GEMINI, '{"tools": {"sandbox": {"enabled": false}}}', "ok off; "),
    ("gemini", GEMINI, '{"security": {"toolSandboxing": true}}', "warning broken: install bubblewrap"),
    ("gemini", GEMINI, '{"tools": 1}', "warning unknown: .gemini/settings.json cannot be read"),
    ("gemini", GEMINI, "[" * 100_000, "warning unknown: .gemini/settings.json cannot be read"),
    ("copilot", COPILOT, "{}", "ok off; "),
    (
        "copilot",
        COPILOT,
        '{"sandbox": {"enabled": true}}',
        f"warning {'broken' if sys.platform == 'linux' else 'unknown'}",
    ),
    ("opencode", OUTPUT, "", "ok this agent has none"),
    ("opencode", ".config/opencode/plugins/claudebench.js", "", "no line"),
)


def test_the_sandbox_of_each_agent_is_reported(home: Path) -> None:
    """A sandbox that is off is no warning, but one that cannot work or whose state is unknown is."""
    for agent, name, text, expected in SANDBOXES:
        (home / name).write_text(text)

        assert sandbox_of(agent, home).startswith(expected), (agent, text[:80])


def test_the_sandbox_of_gemini_follows_its_order_of_settings(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A repository overrides the user, and the variable overrides both. A pipe in place of a file does not block."""
    (user,) = AGENTS["gemini"].user_files(home, ServerLink())
    user.path.write_text(user.add('{"tools": {"sandbox": true}}'))
    assert sandbox_of("gemini", home).startswith("ok on")

    (home / GEMINI).write_text('{"tools": {"sandbox": false}}')
    assert sandbox_of("gemini", home).startswith("ok off")

    monkeypatch.setenv("GEMINI_SANDBOX", "podman")
    assert sandbox_of("gemini", home).startswith("ok on")

    monkeypatch.setenv("GEMINI_SANDBOX", "0")
    (home / GEMINI).unlink()
    os.mkfifo(home / GEMINI)
    assert "is not a file" in sandbox_of("gemini", home)
