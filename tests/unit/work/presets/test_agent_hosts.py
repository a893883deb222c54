"""Which hosts and which proxy each agent gets in the sandbox."""

from __future__ import annotations

import json
import os
from importlib import import_module
from typing import TYPE_CHECKING, NamedTuple
from unittest.mock import patch

import pytest
from tests.integration.repositories import write_files
from tests.unit.work.presets.test_sandbox_needs import read_inside

from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.work.programs.sandbox.network.destinations import parse_entry

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.work.presets.sandbox.needs import SandboxNeeds

PROXY = "http://ada:CANARY@127.0.0.1:3128"
OPENCODE_SETTINGS = ".config/opencode/opencode.json"


class HostCase(NamedTuple):
    """An agent's command line and the user's setup, with the entries that must be open and one that must not."""

    command: str
    variables: dict[str, str]
    files: dict[str, str]
    opened: str
    closed: str


CASES = {
    "claude-subscription": HostCase(
        "claude-code", {}, {".claude/.credentials.json": "{}"}, "api.anthropic.com platform.claude.com", "claude.ai"
    ),
    "claude-gateway": HostCase(
        "claude-code",
        {},
        {".claude/settings.json": '{"env": {"ANTHROPIC_BASE_URL": "http://10.0.0.5:4000"}}'},
        "10.0.0.5:4000",
        "api.anthropic.com",
    ),
    "claude-bedrock": HostCase(
        "claude-code",
        {"CLAUDE_CODE_USE_BEDROCK": "1", "AWS_REGION": "eu-west-3"},
        {".aws/config": "[sso-session work]\nsso_region = eu-north-1\n"},
        "bedrock-runtime.eu-west-3.amazonaws.com portal.sso.eu-north-1.amazonaws.com",
        "s3.eu-west-3.amazonaws.com",
    ),
    "claude-vertex": HostCase(
        "claude-code",
        {"CLAUDE_CODE_USE_VERTEX": "1", "CLOUD_ML_REGION": "europe-west1"},
        {},
        "europe-west1-aiplatform.googleapis.com oauth2.googleapis.com",
        "storage.googleapis.com",
    ),
    "claude-foundry": HostCase(
        "claude-code",
        {"CLAUDE_CODE_USE_FOUNDRY": "1", "ANTHROPIC_FOUNDRY_RESOURCE": "shop"},
        {},
        "shop.services.ai.azure.com",
        "api.anthropic.com",
    ),
    "codex-login": HostCase("codex", {}, {}, "api.openai.com chatgpt.com auth.openai.com", "github.com"),
    "codex-profile": HostCase(
        "codex --profile own",
        {},
        {
            ".codex/config.toml": 'profiles.own.model_provider = "a"\nmodel_providers.a.base_url = "https://a.test"\n'
            'model_providers.b.base_url = "https://b.test"'
        },
        "a.test",
        "b.test",
    ),
    "codex-option": HostCase("codex -c openai_base_url=http://localhost:4000/v1", {}, {}, "localhost:4000", "a.test"),
    "codex-local": HostCase("codex --oss --local-provider lmstudio", {}, {}, "localhost:1234", "localhost:11434"),
    "gemini-login": HostCase(
        "gemini",
        {},
        {".gemini/oauth_creds.json": "{}"},
        "cloudcode-pa.googleapis.com oauth2.googleapis.com",
        "play.googleapis.com",
    ),
    "gemini-vertex": HostCase(
        "gemini",
        {},
        {".gemini/.env": "GOOGLE_GENAI_USE_VERTEXAI=true\nGOOGLE_CLOUD_LOCATION=asia-east1"},
        "asia-east1-aiplatform.googleapis.com",
        "cloudcode-pa.googleapis.com",
    ),
    "opencode-catalogue": HostCase(
        "opencode --model a/large",
        {"REGION": "eu"},
        {".cache/opencode/models.json": '{"a": {"api": "https://${REGION}.a.test"}, "b": {"api": "https://b.test"}}'},
        "eu.a.test",
        "b.test",
    ),
    "opencode-no-model": HostCase(
        "opencode",
        {"ANTHROPIC_API_KEY": "own-key"},
        {".local/share/opencode/auth.json": '{"groq": {}}'},
        "opencode.ai api.anthropic.com api.groq.com",
        "api.openai.com",
    ),
    "opencode-settings": HostCase(
        "opencode",
        {},
        {
            OPENCODE_SETTINGS: json.dumps(
                {"provider": {"own": {"options": {"baseURL": "http://gpu:8000"}}}, "mcp": {"api": "https://b.test"}}
            )
        },
        "gpu:8000",
        "b.test",
    ),
    "copilot": HostCase(
        "copilot", {"COPILOT_GITHUB_TOKEN": "own-key"}, {}, "api.github.com api.githubcopilot.com", "github.com"
    ),
    "copilot-enterprise": HostCase(
        "copilot",
        {"COPILOT_GITHUB_TOKEN": "own-key", "GH_HOST": "shop.ghe.com"},
        {},
        "api.shop.ghe.com copilot-api.shop.ghe.com",
        "api.github.com",
    ),
    "copilot-provider": HostCase(
        "copilot", {"COPILOT_PROVIDER_BASE_URL": "http://127.0.0.1:11434/v1"}, {}, "localhost:11434", "api.github.com"
    ),
}


def find_needs(command: str, home: Path, **variables: str) -> SandboxNeeds:
    """Return what the agent of a command line needs, for a user who has only these variables."""
    words = command.split()
    module = import_module(f"{KNOWN_AGENTS[words[0]].preset_package}.sandbox")
    with patch.dict(os.environ, {"HOME": str(home), **variables}, clear=True):
        needs: SandboxNeeds = module.find_needs(home, words)
    return needs


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_only_the_selected_model_is_open(case: HostCase, tmp_path: Path) -> None:
    """An agent gets the hosts of its model and its login, and no other host of that vendor or of its settings."""
    write_files(tmp_path, case.files)

    entries = [parse_entry(host) for host in find_needs(case.command, tmp_path, **case.variables).hosts]

    assert set(case.opened.split()) <= set(map(str, entries))
    assert not any(entry.covers(parse_entry(case.closed)) for entry in entries)


@pytest.mark.parametrize(
    ("agent", "file", "text"),
    [
        ("claude-code", ".claude/settings.json", json.dumps({"env": {"HTTPS_PROXY": PROXY}})),
        ("codex", ".codex/.env", f"https_proxy={PROXY}"),
        ("gemini", ".gemini/.env", f"export HTTPS_PROXY='{PROXY}'"),
        ("copilot", ".copilot/settings.json", json.dumps({"proxyUrl": PROXY})),
    ],
)
def test_the_gate_gets_the_agents_own_proxy(agent: str, file: str, text: str, tmp_path: Path) -> None:
    """A proxy that only the agent's settings name is used, and its password is in no file or variable inside."""
    write_files(tmp_path, {file: text})

    proxy = find_needs(agent, tmp_path).proxy

    assert proxy
    assert (str(proxy.address), proxy.login) == ("localhost:3128", "ada:CANARY")
    assert "CANARY" not in str(read_inside(agent, tmp_path, COPILOT_GITHUB_TOKEN="own-key"))
