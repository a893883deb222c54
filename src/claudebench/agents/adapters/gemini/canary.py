"""The session in which `claudebench doctor` tests the guard in Gemini CLI."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from claudebench.agents.adapters.gemini.settings import user_files
from claudebench.agents.setup.canary import CanarySession
from claudebench.agents.setup.json_settings import our_entries, read_object
from claudebench.agents.setup.server_link import ServerLink

if TYPE_CHECKING:
    from pathlib import Path

OFFLINE = {"security": {"auth": {"selectedType": "gemini-api-key"}}, "privacy": {"usageStatisticsEnabled": False}}


def session(home: Path, model_url: str) -> CanarySession:
    """Return a test session that has our entries from the settings in `home`, and uses the model at `model_url`."""
    (settings_file,) = user_files(home, ServerLink())
    our_settings = our_entries(read_object(settings_file.read(), comments=True), "hooksConfig", "mcp")
    return CanarySession(
        settings={".gemini/settings.json": json.dumps(our_settings | OFFLINE)},
        files={},
        arguments=["--approval-mode", "yolo", "-m", "gemini-2.5-pro", "-p", "check"],
        variables={
            "GOOGLE_GEMINI_BASE_URL": model_url,
            "GEMINI_API_KEY": "none",
            "GEMINI_CLI_NO_RELAUNCH": "true",
            "GEMINI_CLI_TRUST_WORKSPACE": "true",
        },
        shell_tool=("run_shell_command", "command"),
        list_tasks="mcp_claudebench_list_tasks",
    )
