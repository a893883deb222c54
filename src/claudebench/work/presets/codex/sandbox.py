"""What Codex needs in the sandbox of `claudebench work`."""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

import tomli
import tomlkit

from claudebench.agents.adapters.codex.settings import AGENT, CONFIG
from claudebench.agents.setup.json_settings import NAME, section
from claudebench.agents.setup.settings_files import user_folder
from claudebench.work.presets.sandbox.needs import (
    AWS_KEYS,
    SERVER_VARIABLES,
    LoginFile,
    SandboxNeeds,
    find_paths,
    read_json,
    read_text,
    select_variables,
)
from claudebench.work.programs.sandbox.variables import drop_secrets

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.agents.setup.json_settings import Json

READABLE = "hooks.json hooks skills/[!.]* prompts rules agents plugins/cache"  # Codex writes skills/.system
KEYS = r"CODEX_(API_KEY|ACCESS_TOKEN|REFRESH_TOKEN_URL_OVERRIDE)|OPENAI_API_KEY"
KEYRING = (
    'its login is in the keyring, which the sandbox cannot reach; set cli_auth_credentials_store = "file" '
    "in its config.toml, and run: codex login"
)


def find_needs(home: Path, command: Sequence[str]) -> SandboxNeeds:
    """Return the files and variables of Codex."""
    folder = user_folder(AGENT, home)
    config = tomli.loads(read_text(folder / CONFIG))
    providers = _select_providers(config, command)
    keys = select_variables([pattern for name in providers for pattern in _list_keys(name, providers[name])])
    login = folder / "auth.json"
    uses_keyring = config.get("cli_auth_credentials_store") in ("keyring", "auto") and not login.exists()
    named_files = [config[name] for name in ("model_instructions_file", "model_catalog_json") if name in config]
    return SandboxNeeds(
        folders=[folder],
        settings={folder / CONFIG: _adapt_config(config, providers)},
        instructions=find_paths(folder, "AGENTS.md AGENTS.override.md"),
        readable=[
            *find_paths(folder, READABLE),
            *(folder / Path(file).expanduser() for file in named_files),
            home / ".agents/skills",
        ],
        hooks=[read_json(folder / "hooks.json"), config.get("hooks"), config.get("notify")],
        conversations=folder / "sessions",
        login=LoginFile(login),
        variables={**keys, "CODEX_HOME": str(folder)},
        login_problem=KEYRING if uses_keyring and "openai" in providers and not keys else "",
    )


def _select_providers(config: Json, command: Sequence[str]) -> dict[str, Json]:
    """Return the settings of the default model provider, and of any that a profile or the command selects."""
    words = {config.get("profile"), *re.findall(r"[\w-]+", " ".join(command[1:]))}
    profiles = [profile for name, profile in section(config, "profiles").items() if name in words]
    providers = section(config, "model_providers")
    default = config.get("model_provider", "openai")
    names = {default, *(profile.get("model_provider", default) for profile in profiles), *(words & providers.keys())}
    return {name: providers.get(name, {}) for name in names}


def _list_keys(name: str, provider: Json) -> list[str]:
    """Return patterns for the variables with which Codex logs in to a provider."""
    variables = [provider.get("env_key", ""), *section(provider, "env_http_headers").values()]
    patterns = [re.escape(variable) for variable in variables]
    if name == "openai" or provider.get("requires_openai_auth"):
        patterns.append(KEYS)
    if "bedrock" in name:
        patterns.append(AWS_KEYS)
    return patterns


def _adapt_config(config: Json, providers: dict[str, Json]) -> str:
    """Return the text of `config.toml` without other MCP servers, unused providers and secret variables."""
    server = section(section(config, "mcp_servers"), NAME)
    shell = section(config, "shell_environment_policy")
    adapted = config | {
        "mcp_servers": {NAME: server | {"env_vars": [*server.get("env_vars", ()), *SERVER_VARIABLES]}},
        "model_providers": {name: provider for name, provider in providers.items() if provider},
        "shell_environment_policy": shell | {"set": drop_secrets(section(shell, "set"), kept=())},
        "cli_auth_credentials_store": "file",
    }
    adapted.pop("otel", None)  # its headers can have the key of a monitoring service
    return tomlkit.dumps(adapted)
