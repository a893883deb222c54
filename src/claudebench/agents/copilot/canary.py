"""The session in which `claudebench doctor` tests the guard in Copilot CLI."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING

from claudebench.agents.canary import CanarySession
from claudebench.agents.copilot.settings import AGENT, HOOKS
from claudebench.agents.setup.json_settings import our_entries, read_object
from claudebench.agents.setup.settings_files import decode, user_folder

if TYPE_CHECKING:
    from pathlib import Path

SERVERS = "mcp-config.json"


def session(home: Path, model_url: str) -> CanarySession:
    hooks, servers = (decode((user_folder(AGENT, home) / name).read_bytes()) for name in (HOOKS, SERVERS))
    ours = our_entries(read_object(servers, comments=True, commas=True))
    cache = {name: os.environ[name] for name in ("COPILOT_CACHE_HOME",) if name in os.environ}  # it unpacks itself
    return CanarySession(
        settings={f".copilot/{HOOKS}": hooks, f".copilot/{SERVERS}": json.dumps(ours)},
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
