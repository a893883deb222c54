"""The account that pays for Copilot CLI. It has no status command; `copilot help environment` has these rules."""

from __future__ import annotations

import os

TOKEN_VARIABLES = ("COPILOT_GITHUB_TOKEN", "GH_TOKEN", "GITHUB_TOKEN")  # the first wins, also over a stored login


def describe_account() -> str | None:
    """Return the provider or the GitHub account that the variables select."""
    if os.environ.get("COPILOT_PROVIDER_BASE_URL"):
        return "uses the provider at COPILOT_PROVIDER_BASE_URL"
    variable = next(filter(os.environ.get, TOKEN_VARIABLES), None)
    if variable == "GITHUB_TOKEN" and os.environ.get("CODESPACES"):  # the token that a codespace sets does not win
        return None
    return f"uses the GitHub account of {variable}" if variable else "uses your GitHub login"
