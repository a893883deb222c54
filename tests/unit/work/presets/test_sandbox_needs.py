"""What each agent gets in the sandbox, and what it does not."""

from __future__ import annotations

import json
import os
import sqlite3
from contextlib import closing
from importlib import import_module
from typing import TYPE_CHECKING
from unittest.mock import patch

import pytest
from tests.integration.repositories import write_files

from claudebench.agents.adapters.claude_code.settings import add_guard
from claudebench.agents.setup.server_link import ServerLink
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.work.presets.opencode.credentials import DATABASE, copy_credentials
from claudebench.work.presets.sandbox.access import provide_access
from claudebench.work.programs.sandbox.admission import FileAdmission

if TYPE_CHECKING:
    from pathlib import Path

SERVERS = {"other": {"command": "other", "args": ["CANARY"]}}
FILES = {
    ".claude/settings.json": add_guard('{"env": {"NPM_TOKEN": "CANARY"}}', ServerLink(token="CANARY")),
    ".claude/.credentials.json": '{"claudeAiOauth": {}, "mcpOAuth": "CANARY"}',
    ".claude/projects/other/1.jsonl": "CANARY",
    ".claude.json": json.dumps({"mcpServers": SERVERS, "projects": {"/other": {"history": "CANARY"}}}),
    ".codex/config.toml": 'model_provider = "own"\nmodel_providers.own.env_key = "OWN_KEY"\n'
    'model_providers.other.experimental_bearer_token = "CANARY"\nmcp_servers.other.url = "CANARY"',
    ".gemini/settings.json": json.dumps({"mcpServers": SERVERS}),
    ".gemini/.env": "GEMINI_API_KEY='own-key'\nNPM_TOKEN=CANARY",
    ".gemini/extensions/other/.env": "CANARY",
    ".config/opencode/opencode.json": json.dumps({"model": "groq/large", "mcp": {"other": "{env:GH_TOKEN} CANARY"}}),
    ".copilot/mcp-config.json": json.dumps({"mcpServers": SERVERS}),
    ".copilot/config.json": '{"authTokens": "CANARY"}',
}


def read_inside(agent: str, home: Path, **variables: str) -> dict[str, str]:
    """Return an agent's variables, and the text of each mounted file by its path in the sandbox."""
    with patch.dict(os.environ, {"HOME": str(home), **variables}, clear=True):
        needs = import_module(f"{KNOWN_AGENTS[agent].preset_package}.sandbox").find_needs(home, [agent])
        with provide_access(needs, home / "scratch", home / "conversations", FileAdmission()) as access:
            texts = dict(access.variables)
            for path, target, _ in access.mounts:
                source = path.resolve()
                for file in (source, *source.rglob("*")):
                    if file.is_file() and not file.is_symlink():
                        texts[os.path.relpath(target / file.relative_to(source), home)] = file.read_text()
            return texts


@pytest.mark.parametrize(
    ("agent", "variables"),
    [
        ("claude-code", {"ANTHROPIC_API_KEY": "own-key"}),
        ("claude-code", {"CLAUDE_CODE_USE_BEDROCK": "1", "AWS_SECRET_ACCESS_KEY": "own-key"}),
        ("codex", {"OWN_KEY": "own-key"}),
        ("gemini", {}),
        ("opencode", {"GROQ_API_KEY": "own-key"}),
        ("copilot", {"COPILOT_GITHUB_TOKEN": "own-key"}),
    ],
)
def test_an_agent_gets_only_its_own_key(agent: str, variables: dict[str, str], tmp_path: Path) -> None:
    """Other keys, our hook token, other MCP servers and other projects' history stay outside."""
    write_files(tmp_path, FILES)
    others = dict.fromkeys(("GH_TOKEN", "AWS_SECRET_ACCESS_KEY", "OPENAI_API_KEY"), "CANARY")

    inside = read_inside(agent, tmp_path, **(others | variables))

    assert "own-key" in inside.values()
    assert [name for name, text in inside.items() if "CANARY" in text] == []


def test_imports_links_and_hook_scripts_are_readable(tmp_path: Path) -> None:
    """Each appears where the agent looks for it, and the rest of the dotfiles and of the home does not."""
    hooks = {"Stop": [{"hooks": [{"command": 'python3 "$HOME/notify.py" --key ~/dotfiles/key'}]}]}
    files = {
        ".claude/settings.json": json.dumps({"hooks": hooks}),
        "dotfiles/CLAUDE.md": "See @style.md, but never `cat @~/dotfiles/key`.",
        "dotfiles/style.md": "@~/notes.md @CLAUDE.md",
        "dotfiles/key": "CANARY",
    }
    write_files(tmp_path, files | dict.fromkeys(("notes.md", "notify.py", "dotfiles/deploy/SKILL.md"), "text"))
    (tmp_path / ".claude/skills").mkdir()
    links = {"CLAUDE.md": "../dotfiles/CLAUDE.md", "skills/deploy": "../../dotfiles/deploy", "skills/home": "../.."}
    for name, target in links.items():
        (tmp_path / ".claude" / name).symlink_to(target)

    inside = read_inside("claude-code", tmp_path)

    assert {".claude/CLAUDE.md", ".claude/style.md", "notes.md", "notify.py", "dotfiles/deploy/SKILL.md"} < set(inside)
    assert "CANARY" not in inside.values()


@pytest.mark.parametrize(
    ("agent", "remedy"), [("codex", "codex login"), ("gemini", "GEMINI_API_KEY"), ("copilot", "COPILOT_GITHUB_TOKEN")]
)
def test_a_login_in_the_keyring_is_explained(agent: str, remedy: str, tmp_path: Path) -> None:
    """The agent is not started, and the message names the remedy."""
    gemini = '{"security": {"auth": {"selectedType": "oauth-personal"}}}'
    codex = 'cli_auth_credentials_store = "keyring"'
    write_files(tmp_path, {".codex/config.toml": codex, ".gemini/settings.json": gemini})

    with pytest.raises(ValueError, match=f"keyring.*{remedy}"):
        read_inside(agent, tmp_path, GH_TOKEN="can push")


def test_opencode_2_gets_logins_that_it_cannot_use_up(tmp_path: Path) -> None:
    """Its database has no refresh token, MCP login or conversation of the user, and a planted link is not followed."""
    original = tmp_path / DATABASE
    with closing(sqlite3.connect(original)) as database:
        database.executescript("""
            CREATE TABLE migration AS SELECT 'first' AS id;
            CREATE TABLE session AS SELECT 'CANARY' AS text;
            CREATE TABLE credential AS SELECT 'mcp_1' AS integration_id, '{"key": "CANARY"}' AS value;
            INSERT INTO credential VALUES ('openai', '{"access": "own-key", "refresh": "CANARY", "expires": 5}');
        """)
    before = original.read_bytes()
    copy = tmp_path / "task" / DATABASE
    copy.parent.mkdir()
    copy.symlink_to(original)

    copy_credentials(original, copy.parent)

    assert b"own-key" in copy.read_bytes()
    assert b"CANARY" not in copy.read_bytes()
    assert original.read_bytes() == before
