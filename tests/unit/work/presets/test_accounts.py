"""The account that pays for an agent is named from the agent's own facts, or else as unknown."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import write_files

from claudebench.work.presets.unattended import AgentProgram

if TYPE_CHECKING:
    from pathlib import Path

CHATGPT = {".codex/auth.json": '{"auth_mode": "chatgpt"}'}
OWN_PROVIDER = {".codex/config.toml": 'model_provider = "own"\n[model_providers.own]\nenv_key = "OWN_KEY"'}
GOOGLE = {".gemini/settings.json": '{"security": {"auth": {"selectedType": "oauth-personal"}}}'}
DECLINED = {".claude.json": '{"customApiKeyResponses": {"rejected": ["secret"]}}'}
UNKNOWN = "uses an unknown account"


def claude_status(**fields: object) -> dict[str, str]:
    """Return the file that stands in for the output of `claude auth status`."""
    return {"status": json.dumps({"loggedIn": True, **fields})}


@pytest.mark.parametrize(
    ("agent", "files", "variable", "expected"),
    [
        ("claude-code", claude_status(authMethod="third_party", apiProvider="bedrock"), "", "the provider bedrock"),
        ("claude-code", claude_status(authMethod="oauth_token"), "ANTHROPIC_AUTH_TOKEN", "from ANTHROPIC_AUTH_TOKEN"),
        (
            "claude-code",
            claude_status(loggedIn=False, authMethod="none") | DECLINED,
            "ANTHROPIC_API_KEY",
            "is not logged in, and you have declined ANTHROPIC_API_KEY in it; type: claude auth login",
        ),
        ("claude-code", claude_status(authMethod="a new one"), "", UNKNOWN),
        ("claude-code", {"status": "no such command"}, "ANTHROPIC_API_KEY", UNKNOWN),
        ("codex", CHATGPT, "OPENAI_API_KEY", "your ChatGPT login"),
        ("codex", CHATGPT, "CODEX_API_KEY", "the API key from CODEX_API_KEY"),
        ("codex", CHATGPT | OWN_PROVIDER, "CODEX_API_KEY", "the provider own, with the API key from OWN_KEY"),
        ("codex", CHATGPT | {".codex/config.toml": 'cli_auth_credentials_store = "keyring"'}, "", UNKNOWN),
        ("codex", {".codex/config.toml": "broken"}, "", UNKNOWN),
        ("gemini", GOOGLE, "GEMINI_API_KEY", "your Google login"),
        ("gemini", {}, "GEMINI_API_KEY", UNKNOWN),
        ("copilot", {}, "GH_TOKEN", "the GitHub account of GH_TOKEN"),
    ],
)
def test_the_account_is_named(  # noqa: PLR0917 - the table's columns
    agent: str, files: dict[str, str], variable: str, expected: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The description follows the agent's order of logins, and has no secret."""
    write_files(tmp_path, {"agent": "#!/bin/sh\ncat ~/status", **files})
    (tmp_path / "agent").chmod(0o700)
    monkeypatch.setattr(os, "environ", {"HOME": str(tmp_path), "PATH": os.defpath, variable or "UNUSED": "secret"})

    description = AgentProgram(agent, agent, [str(tmp_path / "agent")]).describe_account()

    assert description.endswith(expected)
    assert "secret" not in description
