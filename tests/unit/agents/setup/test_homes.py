"""Tests of `init` and `uninstall` on the homes that users have, without a server."""

from __future__ import annotations

import json
import os
import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from claudebench.agents.claude_code import settings_check
from claudebench.agents.setup.server_link import ServerLink
from claudebench.agents.setup.settings_files import SettingsFiles
from claudebench.agents.supported import AGENTS, settings_files
from claudebench.errors import SettingsError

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
    "servers": {
        ".claude.json": '{"numStartups": 3, "mcpServers": {"github": {"command": "gh-mcp"}}}',
        ".codex/config.toml": '# mine\nmodel = "o5" # fast\n\n[mcp_servers.github]\ncommand = "gh-mcp"\n',
        ".gemini/settings.json": '{\n  "mcpServers": {"github": {"command": "gh-mcp"}}\n}',
    },
}
Home = dict[str, tuple[bytes | str, int]]


class Setup:
    """Adds to the settings of a home what `claudebench init` adds, and removes it again."""

    def __init__(self, home: Path, data: Path, url: str = "http://127.0.0.1:7420") -> None:
        self.home, self.backups = home, SettingsFiles(data)
        self.files = settings_files(AGENTS.values(), ServerLink(url), home, None)

    def add(self) -> list[SettingsChange]:
        """Run the part of `init` that writes settings."""
        with self.backups.locked():
            changes = self.backups.plan_additions(self.files)
            self.backups.write(changes)
        return changes

    def remove(self) -> None:
        """Run the part of `uninstall` that writes settings."""
        with self.backups.locked():
            self.backups.write(self.backups.plan_removals(self.files))


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty home."""
    monkeypatch.delenv("CLAUDE_CONFIG_DIR", raising=False)
    monkeypatch.delenv("CODEX_HOME", raising=False)
    monkeypatch.delenv("XDG_CONFIG_HOME", raising=False)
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


@pytest.mark.parametrize("text", ['{\n  // mine\n  "model": "opus"\n}', '{"model": ', "[]", '{"hooks": []}', "\udcff"])
def test_an_unreadable_file_changes_nothing(home: Path, text: str) -> None:
    """Comments, broken JSON and wrong types are refused with the path of the file, and no other file is written."""
    write(home, {".claude/settings.json": "{}"})
    (home / ".claude.json").write_bytes(text.encode(errors="surrogateescape"))
    (home / ".claude/settings.json").write_bytes(text.encode(errors="surrogateescape"))
    before = content(home)

    with pytest.raises(SettingsError, match=r"/\.claude/settings\.json cannot be changed: .*; correct this first$"):
        Setup(home, home.parent / "data").add()

    assert content(home) == before


def test_a_read_only_file_changes_nothing(home: Path) -> None:
    """Read-only files, such as those of Nix, and folders in the place of a file are refused."""
    write(home, {"store/claude.json": "{}", ".claude/settings.json": "{}"})
    (home / "store/claude.json").chmod(0o444)
    (home / ".claude.json").symlink_to(home / "store/claude.json")
    before = content(home)

    with pytest.raises(SettingsError, match=r"\.claude\.json \(a link to .*/store/claude\.json\) is read-only"):
        Setup(home, home.parent / "data").add()
    assert content(home) == before

    (home / ".claude.json").unlink()
    (home / ".claude.json").mkdir()
    with pytest.raises(SettingsError, match=r"\.claude\.json cannot be read: Is a directory"):
        Setup(home, home.parent / "data").add()
    assert (home / ".claude/settings.json").read_text() == "{}"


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
    with pytest.raises(SettingsError, match=r"read-only; run this command as root: sudo "):
        setup.remove()
    path.chmod(0o644)
    setup.remove()
    assert content(home) == {}
