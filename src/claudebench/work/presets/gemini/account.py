"""The account that pays for Gemini CLI. It has no status command, but its settings have the user's choice."""

from __future__ import annotations

import os
from pathlib import Path

from claudebench.agents.adapters.gemini.settings import AGENT
from claudebench.agents.setup.json_settings import section
from claudebench.agents.setup.settings_files import user_folder
from claudebench.work.presets.sandbox.needs import read_json

METHODS = {
    "oauth-personal": "uses your Google login",
    "gemini-api-key": "uses a Gemini API key",
    "vertex-ai": "uses your account at Vertex AI",
}


def describe_account() -> str | None:
    """Return the login method that the project's or the user's settings select."""
    method = _read_method(Path.cwd() / ".gemini") or _read_method(user_folder(AGENT, Path.home()))
    if method == "gemini-api-key" and os.environ.get("GEMINI_API_KEY"):
        return "uses the API key from GEMINI_API_KEY"
    return METHODS.get(method)


def _read_method(folder: Path) -> str:
    security = section(read_json(folder / "settings.json"), "security")
    return str(section(security, "auth").get("selectedType", ""))
