"""What OpenCode 1 and 2 need in the sandbox of `claudebench work`."""

from __future__ import annotations

import json
import os
import re
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.agents.adapters.opencode.settings import AGENT
from claudebench.agents.setup.settings_files import user_folder
from claudebench.work.presets.opencode.credentials import DATABASE, copy_credentials
from claudebench.work.presets.opencode.hosts import list_hosts
from claudebench.work.presets.sandbox.needs import (
    AWS_KEYS,
    GOOGLE_KEY_FILE,
    LoginFile,
    SandboxNeeds,
    find_paths,
    read_json,
    read_text,
    select_variables,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.agents.setup.json_settings import Json

READABLE = "plugin plugins agent agents command commands skill skills tool tools themes tui.json node_modules"
CACHED = "packages/* node_modules bin/* models.json"
USUAL_PROVIDERS = ("opencode", "anthropic", "openai", "google", "openrouter")
PROVIDER_KEYS = {
    "google": r"(GEMINI|GOOGLE_GENERATIVE_AI)_API_KEY",
    "google-vertex": GOOGLE_KEY_FILE,
    "google-vertex-anthropic": GOOGLE_KEY_FILE,
    "amazon-bedrock": AWS_KEYS,
}
"""The providers whose key is not in `PROVIDER_API_KEY`."""
_PROVIDER = re.compile(r'(?:model": "|--model[= ]|-m )([\w-]+)/')


def find_needs(home: Path, command: Sequence[str]) -> SandboxNeeds:
    """Return the files, variables and hosts of OpenCode."""
    folder = user_folder(AGENT, home)
    data = Path(os.environ.get("XDG_DATA_HOME") or home / ".local/share", "opencode")
    state = Path(os.environ.get("XDG_STATE_HOME") or home / ".local/state", "opencode")
    cache = home / ".cache/opencode"  # it has the code of plugins
    configs = {file: _read_config(file) for file in _find_configs(folder, home)}
    text = json.dumps(list(configs.values()))
    named_files = re.findall(r"\{file:([^}]+)}", text)
    named_files += [name for config in configs.values() for name in config.get("instructions", ())]
    is_version_2 = "--standalone" in command
    database = data / (os.environ.get("OPENCODE_DB") or DATABASE)
    conversations = data / "conversations"
    selection = f"{text} {' '.join(command)}"
    providers = _PROVIDER.findall(selection) or _list_usable_providers(data, state)
    return SandboxNeeds(
        folders=[folder, data, state, cache],
        sealed=[home / ".opencode"],
        settings={file: json.dumps(config) for file, config in configs.items()},
        state={
            **{file: read_text(file) for file in find_paths(folder, "package*.json") + find_paths(state, "model.json")},
            home / ".opencode/.gitignore": "",  # version 1 fails if it cannot create this file
        },
        instructions=[folder / "AGENTS.md", home / ".claude/CLAUDE.md"],
        readable=[
            *find_paths(folder, READABLE),
            *find_paths(cache, CACHED),
            *find_paths(home, ".agents/skills .claude/skills .opencode"),
            *(folder / Path(name).expanduser() for name in named_files),
        ],
        hooks=[config.get("plugin") or config.get("plugins") for config in configs.values()],
        conversations=conversations,
        prepare_conversations=partial(copy_credentials, database) if is_version_2 else None,
        login=None if is_version_2 else LoginFile(data / "auth.json"),
        variables={
            **select_variables(_list_keys(selection)),
            **select_variables([r"XDG_(CONFIG|DATA|STATE)_HOME"]),
            "OPENCODE_DB": str(conversations / (DATABASE if is_version_2 else "version-1.db")),
            "OPENCODE_DISABLE_AUTOUPDATE": "1",
        },
        hosts=list_hosts(providers, list(configs.values()), cache / "models.json"),
    )


def _find_configs(folder: Path, home: Path) -> list[Path]:
    files = find_paths(folder, "config.json opencode.json opencode.jsonc")
    files += find_paths(home / ".opencode", "opencode.json opencode.jsonc")
    named = Path(os.environ.get("OPENCODE_CONFIG", ""))
    return [*files, named] if named.is_absolute() else files


def _read_config(file: Path) -> Json:
    """Return the settings in a file without their MCP servers. Our plugin adds ours."""
    return {name: value for name, value in read_json(file).items() if name != "mcp"}


def _list_usable_providers(data: Path, state: Path) -> list[str]:
    """Return the providers among which OpenCode chooses if no model is set: its own, and those that the user has."""
    with_key = [name for name in USUAL_PROVIDERS if select_variables([_name_key(name)])]
    recent = re.findall(r'"providerID": *"([\w-]+)"', read_text(state / "model.json"))
    return ["opencode", *with_key, *recent, *read_json(data / "auth.json")]


def _name_key(provider: str) -> str:
    """Return a pattern for the variables with a provider's key."""
    return PROVIDER_KEYS.get(provider, f"{provider.upper().replace('-', '_')}_API_KEY")


def _list_keys(text: str) -> list[str]:
    """Return patterns for the variables that settings name, and for the keys of the providers that they select."""
    providers = _PROVIDER.findall(text) or USUAL_PROVIDERS
    keys = [_name_key(name) for name in providers]
    return keys + re.findall(r"\{env:(\w+)}", text)
