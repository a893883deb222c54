"""The account that pays for Codex. `codex login status` ignores the provider and the variables, so it cannot tell."""

from __future__ import annotations

import os
from pathlib import Path

import tomli

from claudebench.agents.adapters.codex.settings import AGENT, CONFIG
from claudebench.agents.setup.json_settings import section
from claudebench.agents.setup.settings_files import user_folder
from claudebench.work.presets.sandbox.needs import read_json, read_text

STORED_LOGINS = {"chatgpt": "uses your ChatGPT login", "apikey": "uses the API key from codex login"}


def describe_account() -> str | None:
    """Return the account that Codex's settings, its variables and its stored login select, in that order."""
    folder = user_folder(AGENT, Path.home())
    config = tomli.loads(read_text(folder / CONFIG))
    if "profile" in config:  # it can select another provider
        return None
    name = config.get("model_provider", "openai")
    provider = section(section(config, "model_providers"), name)
    if "env_key" in provider:
        return f"uses the provider {name}, with the API key from {provider['env_key']}"
    if name != "openai" and not provider.get("requires_openai_auth"):
        return f"uses the provider {name}"
    if os.environ.get("CODEX_API_KEY"):
        return "uses the API key from CODEX_API_KEY"
    if os.environ.get("CODEX_ACCESS_TOKEN") or config.get("cli_auth_credentials_store", "file") != "file":
        return None
    return STORED_LOGINS.get(read_json(folder / "auth.json").get("auth_mode", ""))
