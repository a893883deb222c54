"""The session in which `claudebench doctor` tests the guard in Copilot CLI."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING

from claudebench.agents.adapters.copilot.settings import AGENT, HOOKS
from claudebench.agents.setup.canary import CanarySession
from claudebench.agents.setup.json_settings import our_entries, read_object
from claudebench.agents.setup.settings_files import decode, user_folder

if TYPE_CHECKING:
    from pathlib import Path

SERVERS = "mcp-config.json"


def session(home: Path, model_url: str) -> CanarySession:
    """Return a test session that has our entries from the settings in `home`, and uses the model at `model_url`."""
    folder = user_folder(AGENT, home)
    hooks = decode((folder / HOOKS).read_bytes())
    servers = decode((folder / SERVERS).read_bytes())
    our_servers = our_entries(read_object(servers, comments=True, commas=True))
    cache = {}
    if "COPILOT_CACHE_HOME" in os.environ:  # Copilot unpacks itself there
        cache["COPILOT_CACHE_HOME"] = os.environ["COPILOT_CACHE_HOME"]
    return CanarySession(
        settings={f".copilot/{HOOKS}": hooks, f".copilot/{SERVERS}": json.dumps(our_servers)},
        files={},
        arguments=["--allow-all-tools", "-p", "check"],
        variables={
            "COPILOT_PROVIDER_BASE_URL": f"{model_url}/v1",
            "COPILOT_MODEL": "scripted",
            "COPILOT_OFFLINE": "true",
            **cache,
        },
        shell_tool=("bash", "command"),
        list_tasks="claudebench-list_tasks",
    )
