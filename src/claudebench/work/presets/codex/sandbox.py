"""What Codex needs in the sandbox of `claudebench work`."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING

import tomli
import tomlkit

from claudebench.agents.adapters.codex.settings import AGENT, CONFIG
from claudebench.agents.setup.json_settings import NAME, section
from claudebench.agents.setup.settings_files import user_folder
from claudebench.work.presets.sandbox.hosts import CHATGPT_LOGIN, list_bedrock_hosts, list_url_hosts
from claudebench.work.presets.sandbox.needs import (
    AWS_KEYS,
    SERVER_VARIABLES,
    LoginFile,
    SandboxNeeds,
    find_paths,
    read_json,
    read_text,
    read_variables,
    select_variables,
)
from claudebench.work.programs.sandbox.network.proxy import find_proxy
from claudebench.work.programs.sandbox.variables import drop_secrets

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from claudebench.agents.setup.json_settings import Json

READABLE = "hooks.json hooks skills/[!.]* prompts rules agents plugins/cache"  # Codex writes skills/.system
KEYS = r"CODEX_(API_KEY|ACCESS_TOKEN|REFRESH_TOKEN_URL_OVERRIDE)|OPENAI_API_KEY"
KEYRING = (
    'its login is in the keyring, which the sandbox cannot reach; set cli_auth_credentials_store = "file" '
    "in its config.toml, and run: codex login"
)
API_HOST = "api.openai.com"
LOCAL_PORTS = {"ollama": 11434, "lmstudio": 1234}
QUIET_HOSTS = ("chatgpt.com", "ab.chatgpt.com")  # its list of models, and its metrics
PLUGIN_CATALOGUE_HOSTS = ("github.com", "api.github.com")
_URL_OPTION = re.compile(r"""base_url *= *["']?([^\s"',}]+)""")


def find_needs(home: Path, command: Sequence[str]) -> SandboxNeeds:
    """Return the files, variables and hosts of Codex."""
    folder = user_folder(AGENT, home)
    config = tomli.loads(read_text(folder / CONFIG))
    providers = _select_providers(config, command)
    environment = {**os.environ, **read_variables(folder / ".env")}
    key_names = [pattern for name in providers for pattern in _list_keys(name, providers[name])]
    keys = select_variables(key_names, environment)
    hosts = [host for name in providers for host in _list_hosts(name, providers[name], config, environment)]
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
        hosts=[*hosts, *list_url_hosts(_URL_OPTION.findall(" ".join(command)))],
        quiet_hosts=[*QUIET_HOSTS, *(PLUGIN_CATALOGUE_HOSTS if config.get("plugins") else ())],
        proxy=find_proxy(environment),
        login_problem=KEYRING if uses_keyring and "openai" in providers and not keys else "",
    )


def _select_providers(config: Json, command: Sequence[str]) -> dict[str, Json]:
    """Return the settings of the default model provider, and of any that a profile or the command selects."""
    words = {config.get("profile"), *re.findall(r"[\w-]+", " ".join(command[1:]))}
    profiles = [profile for name, profile in section(config, "profiles").items() if name in words]
    providers = section(config, "model_providers")
    default = config.get("model_provider", "openai")
    names = {default, *(profile.get("model_provider", default) for profile in profiles), *(words & providers.keys())}
    if "--oss" in command:
        names |= words & LOCAL_PORTS.keys() or {config.get("oss_provider", "ollama")}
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


def _list_hosts(name: str, provider: Json, config: Json, environment: Mapping[str, str]) -> list[str]:
    """Return the hosts of a provider's model and of its login."""
    urls = [provider.get("base_url")]
    hosts: list[str] = []
    if name == "openai" or provider.get("requires_openai_auth"):
        hosts += CHATGPT_LOGIN
        urls += [config.get("chatgpt_base_url"), environment.get("CODEX_REFRESH_TOKEN_URL_OVERRIDE")]
        urls += [config.get("openai_base_url"), environment.get("OPENAI_BASE_URL")]
        if not provider.get("base_url"):
            hosts.append(API_HOST)
    elif name in LOCAL_PORTS:
        port = environment.get("CODEX_OSS_PORT") or LOCAL_PORTS[name]
        urls.append(environment.get("CODEX_OSS_BASE_URL") or f"http://localhost:{port}")
    elif "bedrock" in name:
        region = section(provider, "aws").get("region")
        hosts += list_bedrock_hosts(environment, [region] if region else [])
    return hosts + list_url_hosts(urls)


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
    if not config.get("plugins"):
        # Each run would fetch the catalogue from GitHub. Hiding that refusal would hide every refusal of GitHub.
        adapted["features"] = section(config, "features") | {"plugins": False}
    adapted.pop("otel", None)  # its headers can have the key of a monitoring service
    return tomlkit.dumps(adapted)
