"""Tests of `init` and `uninstall` on the homes that users have, without a server."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from claudebench.agents.adapters.claude_code import settings_check
from claudebench.agents.doctor.supported import AGENTS, settings_files
from claudebench.agents.setup.server_link import ServerLink
from claudebench.agents.setup.settings_files import SettingsFiles
from claudebench.base.known_agents import KNOWN_AGENTS

if TYPE_CHECKING:
    from claudebench.agents.setup.settings_files import SettingsChange

OWN_HOOK = {"type": "command", "command": "notify-send done"}
OWN_SETTINGS = {
    "none": {},
    "settings": {".claude/settings.json": '{\n    "model": "opus",\n    "permissions": {"allow": ["Bash(ls:*)"]}\n}\n'},
    "hooks": {
        ".claude/settings.json": json.dumps(
            {"hooks": {"PreToolUse": [{"matcher": "Bash", "hooks": [OWN_HOOK]}]}}, indent=1
        )
    },
    "comments": {
        ".gemini/settings.json": '/* opus */ {\r\n  "hooks": {"enabled": true} // notify-send done\r\n}',
        ".codex/config.toml": 'mcp_servers = {\r\n  github = {command = "gh-mcp"}, # fast\r\n}\r\n',
    },
    "copilot": {".copilot/mcp-config.json": '\ufeff{"mcpServers": {"a": {"command": "gh-mcp"},}} // opus'},
    "servers": {
        ".claude.json": '{"numStartups": 3, "mcpServers": {"github": {"command": "gh-mcp"}}}',
        ".codex/config.toml": '# mine\nmodel = "o5" # fast\n\n[mcp_servers.github]\ncommand = "gh-mcp"\n',
        ".gemini/settings.json": '{\n  "mcpServers": {"github": {"command": "gh-mcp"}}\n}',
    },
}
Home = dict[str, tuple[bytes | str, int]]


class Setup:
    """Adds to the settings of a home what `claudebench init` adds, and removes it again."""

    def __init__(self, home: Path, data: Path, url: str = "http://127.0.0.1:7420", token: str = "") -> None:
        self.home = home
        self.backups = SettingsFiles(data)
        self.files = settings_files(AGENTS.values(), ServerLink(url, token), home, None)
        self.failures: dict[str, str] = {}

    def add(self) -> list[SettingsChange]:
        """Run the part of `init` that writes settings."""
        with self.backups.locked():
            changes, self.failures = self.backups.add(self.files)
        return changes

    def remove(self) -> None:
        """Run the part of `uninstall` that writes settings."""
        with self.backups.locked():
            self.failures = self.backups.remove(self.files).failures


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty home."""
    for name in (name for agent in KNOWN_AGENTS.values() for name in agent.folder_variables):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (tmp_path / "home").mkdir()
    return tmp_path / "home"


def write(home: Path, files: dict[str, str]) -> None:
    """Write files of a home."""
    for name, text in files.items():
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text(text)


def content(home: Path) -> Home:
    """Return everything in a home, with modes and the targets of links."""
    found: Home = {}
    for path in sorted(home.rglob("*")):
        text: bytes | str = str(path.readlink()) if path.is_symlink() else path.read_bytes() if path.is_file() else ""
        found[str(path.relative_to(home))] = (text, path.lstat().st_mode)
    return found


@pytest.mark.parametrize("files", OWN_SETTINGS.values(), ids=OWN_SETTINGS)
def test_a_home_is_as_before(home: Path, files: dict[str, str]) -> None:
    """After `init` the user's own settings are still there, and after `uninstall` every file is byte-identical."""
    write(home, files)
    before = content(home)
    setup = Setup(home, home.parent / "data")

    assert setup.add()
    after = {name: (home / name).read_text() for name in files}
    assert setup.add() == []
    setup.remove()

    assert all("claudebench" in text for text in after.values())
    for name, text in files.items():
        for word in re.findall(r"notify-send done|gh-mcp|opus|Bash\(ls:\*\)|# fast", text):
            assert word in after[name]
    assert content(home) == before


def changed_paths(home: Path, before: Home) -> set[str]:
    """Return the files that are new or differ."""
    return {name for name, state in content(home).items() if before.get(name) != state and (home / name).is_file()}


@pytest.mark.parametrize(
    ("name", "data", "reason"),
    [
        (".claude/settings.json", b"{\n// mine\n}", "line 2 is not valid JSON (the agent accepts no comments or"),
        (".claude/settings.json", b'{"hooks": []}', "'hooks' has an invalid value; correct this first"),
        (".claude.json", b"[]", "does not contain a JSON object"),
        (".claude.json", b"\xff", "line 1 is not valid JSON"),
        (".claude.json", "{}".encode("utf-16"), "save it as UTF-8"),
        (".codex/hooks.json", "{}".encode("utf-8-sig"), "without a byte order mark"),
        (".codex/config.toml", b"model = ", "cannot be changed"),
        (".gemini/settings.json", b'{"a": 1,}', "(the agent accepts no trailing commas)"),
    ],
)
def test_a_file_that_its_agent_cannot_read_stops_only_this_agent(
    home: Path, name: str, data: bytes, reason: str
) -> None:
    """The file is named, no file of its agent is written, and the others are set up and restored."""
    write(home, {name: ""})
    (home / name).write_bytes(data)
    before = content(home)
    setup = Setup(home, home.parent / "data")

    setup.add()

    ((agent, message),) = setup.failures.items()
    assert str(home / name) in message
    assert reason in message
    assert changed_paths(home, before) == {
        str(file.path.relative_to(home)) for file in setup.files if file.agent != agent
    }
    setup.remove()
    assert (setup.failures, content(home)) == ({}, before)


def test_a_read_only_file_stops_only_its_agent(home: Path) -> None:
    """Codex gets no hooks without their MCP server; once Nix has added what a dry run shows, it gets them."""
    write(home, {"store/config.toml": 'model = "x"\n', ".codex/auth.json": "{}", ".claude.json/file": ""})
    stored = home / "store/config.toml"
    stored.chmod(0o444)
    (home / ".codex/config.toml").symlink_to(stored)
    setup = Setup(home, home.parent / "data")

    setup.add()

    assert f"config.toml (a link to {stored}) is read-only; " in setup.failures["codex"]
    assert ".claude.json cannot be read: Is a directory" in setup.failures["claude-code"]
    assert [(home / name).exists() for name in (".codex/hooks.json", ".claude", ".gemini")] == [False, False, True]
    (shown,) = [each.after for each in setup.backups.add(setup.files, dry_run=True).changes if each.path == stored]
    stored.unlink()
    stored.write_bytes(shown or b"")
    stored.chmod(0o444)
    assert [change.path.name for change in setup.add()] == ["hooks.json"]


def test_hooks_never_lose_their_server(home: Path) -> None:
    """If the hooks of Codex cannot be removed, its MCP server stays; the other agents are restored."""
    setup = Setup(home, home.parent / "data")
    setup.add()
    (home / ".codex/hooks.json").chmod(0o444)

    setup.remove()

    assert setup.failures.keys() == {"codex"}
    assert changed_paths(home, {}) == {".codex/hooks.json", ".codex/config.toml"}


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "latin-1"])
def test_the_encoding_stays(home: Path, encoding: str) -> None:
    """Settings in another encoding that Claude Code reads get hooks that the check finds, and keep the encoding."""
    write(home, {".claude/settings.json": ""})
    path = home / ".claude/settings.json"
    path.write_text('{\n  "language": "français"\n}', encoding)
    setup = Setup(home, home.parent / "data")

    setup.add()
    assert settings_check.find_problem([str(path)], "127.0.0.1:7420") is None
    path.write_text(path.read_text(encoding).replace("français", "español"), encoding)
    setup.remove()

    assert path.read_bytes() == '{\n  "language": "español"\n}'.encode(encoding)


def test_variables_move_the_files(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Agents are found and set up where their variables point, and renewed and restored there without the variables."""
    with monkeypatch.context() as variables:
        for agent in KNOWN_AGENTS.values():
            for name, rest in agent.folder_variables.items():
                variables.setenv(name, str(home / "moved" / name))
                (home / "moved" / name / rest).mkdir(parents=True, exist_ok=True)
        variables.setattr("shutil.which", lambda *_, **__: None)
        before = content(home)
        assert all(agent.is_installed(home) for agent in AGENTS.values())
        moved = {change.path for change in Setup(home, home.parent / "data").add()}
    assert [path.name for path in home.iterdir()] == ["moved"]
    setup = Setup(home, home.parent / "data")

    assert {file.path for file in setup.backups.find_installed(setup.files)} == moved
    setup.remove()

    assert content(home) == before


@pytest.mark.parametrize(
    ("commands", "is_refused"),
    [
        ("git init dotfiles; git -C dotfiles add .", True),
        ("git init dotfiles; rm dotfiles/settings.json", True),
        ("git init; git add dotfiles; echo '*' > .gitignore", True),
        ("git init --bare .cfg; git --git-dir=.cfg --work-tree=. add dotfiles", True),
        ("git init --bare .cfg; touch a; git --git-dir=.cfg --work-tree=. add a", False),
        ("git init dotfiles; echo settings.json > dotfiles/.gitignore", False),
    ],
)
def test_no_token_is_written_where_git_sees_it(home: Path, commands: str, *, is_refused: bool) -> None:
    """Claude Code is refused if git tracks its settings or would do so; no other file contains the token."""
    write(home, {"dotfiles/settings.json": "{}", ".claude/CLAUDE.md": ""})
    (home / ".claude/settings.json").symlink_to(home / "dotfiles/settings.json")
    subprocess.run(("sh", "-ec", commands), cwd=home, check=True, capture_output=True)
    setup = Setup(home, home.parent / "data", token="made-up-token")

    with_token = [change.path for change in setup.add() if b"made-up-token" in change.path.read_bytes()]

    assert with_token == ([] if is_refused else [home / "dotfiles/settings.json"])
    assert ("git can publish it" in setup.failures.get("claude-code", "")) == is_refused


def test_a_second_init_keeps_what_was_added(home: Path) -> None:
    """Options in the entry of the MCP server, the positions of the user's hooks and a new mode stay."""
    write(home, {".gemini/settings.json": "{}"})
    path = home / ".gemini/settings.json"
    Setup(home, home.parent / "data").add()
    settings = json.loads(path.read_text())
    settings["mcpServers"]["claudebench"]["timeout"] = 5
    settings["hooks"]["BeforeTool"].append({"hooks": [OWN_HOOK]})
    path.write_text(json.dumps(settings))
    setup = Setup(home, home.parent / "data", "http://127.0.0.1:7555")

    setup.add()

    settings = json.loads(path.read_text())
    assert settings["mcpServers"]["claudebench"]["timeout"] == 5
    assert settings["hooks"]["BeforeTool"][1:] == [{"hooks": [OWN_HOOK]}]
    path.chmod(0o600)
    setup.remove()
    assert path.stat().st_mode & 0o777 == 0o600


def test_files_of_servers_keep_their_form(home: Path) -> None:
    """Servers at the top of Copilot's file stay visible, and `uninstall` leaves the key that Claude Code requires."""
    servers = {"team": {"command": "gh-mcp"}}
    write(home, {".github/mcp.json": json.dumps(servers), ".mcp.json": json.dumps({"mcpServers": servers})})
    setup = Setup(home, home.parent / "data")
    setup.files = settings_files(AGENTS.values(), ServerLink(scope="project"), home, home)

    setup.add()
    added = json.loads((home / ".github/mcp.json").read_text())
    assert added.keys() == {"team", "claudebench"}
    only_ours = {"mcpServers": {"claudebench": added["claudebench"]}}
    write(home, {".github/mcp.json": json.dumps(added), ".mcp.json": json.dumps(only_ours)})
    setup.remove()

    assert json.loads((home / ".github/mcp.json").read_text()) == servers
    assert json.loads((home / ".mcp.json").read_text()) == {"mcpServers": {}}


def test_links_stay_links(home: Path) -> None:
    """A file in a repository of dotfiles is changed there."""
    write(home, {"dotfiles/claude/settings.json": '{\n\t"model": "opus"\n}\n'})
    (home / ".claude").symlink_to("dotfiles/claude")
    before = content(home)
    setup = Setup(home, home.parent / "data")

    setup.add()
    assert (home / ".claude").is_symlink()
    assert '\n\t"hooks": {\n\t\t"PreToolUse": [\n' in (home / "dotfiles/claude/settings.json").read_text()
    setup.remove()

    assert content(home) == before


def test_later_changes_of_the_user_stay(home: Path) -> None:
    """`uninstall` removes only the entries of claudebench from a file that has changed since `init`."""
    write(home, {".claude/settings.json": '{\n  "model": "opus"\n}\n'})
    setup = Setup(home, home.parent / "data")
    setup.add()
    settings: dict[str, Any] = json.loads((home / ".claude/settings.json").read_text())
    settings["hooks"]["PreToolUse"][0]["hooks"].append(OWN_HOOK)
    settings["language"] = "french"
    write(home, {".claude/settings.json": json.dumps(settings, indent=2), ".claude.json": '{"numStartups": 1}'})

    setup.remove()

    reading = {"matcher": "Read|Grep|Glob|ToolSearch", "hooks": [OWN_HOOK]}
    expected = {"model": "opus", "hooks": {"PreToolUse": [reading]}, "language": "french"}
    assert json.loads((home / ".claude/settings.json").read_text()) == expected
    assert json.loads((home / ".claude.json").read_text()) == {"numStartups": 1}


def test_another_address_replaces_the_first(home: Path) -> None:
    """`init` for another server replaces the hooks of the first, and `uninstall` still restores the first text."""
    write(home, {".claude/settings.json": '{\n  "model": "opus"\n}\n'})
    before = content(home)
    Setup(home, home.parent / "data").add()
    setup = Setup(home, home.parent / "data", "http://127.0.0.1:7555")

    setup.add()

    text = (home / ".claude/settings.json").read_text()
    assert ":7555/" in text
    assert ":7420/" not in text
    setup.remove()
    assert content(home) == before


def test_an_interrupted_init_is_repaired(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the process is killed between two files, the next `init` completes and the next `uninstall` restores."""
    write(home, {".claude/settings.json": '{"model": "opus"}', ".claude.json": '{"numStartups": 3}'})
    before = content(home)
    setup = Setup(home, home.parent / "data")
    replace = Path.replace
    for steps in ([setup.remove], [setup.add, setup.remove]):
        killed = os.fork()
        if killed == 0:
            monkeypatch.setattr(
                Path,
                "replace",
                lambda path, target: os._exit(9) if target.name == ".claude.json" else replace(path, target),
            )
            setup.add()
            os._exit(0)
        assert os.waitstatus_to_exitcode(os.waitpid(killed, 0)[1]) == 9
        assert content(home) != before

        for step in steps:
            step()

        assert content(home) == before


def test_managed_settings_contain_only_the_guard(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The settings for all users check tool calls. All users can read them, and `uninstall` deletes them."""
    path = home / "etc" / "managed-settings.json"
    monkeypatch.setitem(settings_check.MANAGED_SETTINGS, sys.platform, str(path))
    setup = Setup(home, home.parent / "data")
    setup.files = settings_files([], ServerLink(scope="managed"), home, None)

    setup.add()

    settings = json.loads(path.read_text())
    assert settings["hooks"].keys() == {"PreToolUse", "PreSkillShellCommand", "ConfigChange"}
    assert (path.stat().st_mode & 0o777, path.parent.stat().st_mode & 0o777) == (0o644, 0o755)
    path.chmod(0o444)
    setup.remove()
    assert "read-only; run this command as root: sudo " in setup.failures["claude-code"]
    path.chmod(0o644)
    setup.remove()
    assert content(home) == {}
