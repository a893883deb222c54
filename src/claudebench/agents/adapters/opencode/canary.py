"""The session in which `claudebench doctor` tests the guard in OpenCode 1 and 2."""

from __future__ import annotations

import json
import os
import re
from typing import TYPE_CHECKING

from claudebench.agents.adapters.opencode.settings import FILE, user_files
from claudebench.agents.setup.canary import CanarySession
from claudebench.agents.setup.server_link import ServerLink
from claudebench.agents.setup.settings_files import decode

if TYPE_CHECKING:
    from pathlib import Path

FOLDER = ".config/opencode"
SUFFIXES = (".json", ".jsonc")
PACKAGE = "@opencode-ai/plugin"
_SWITCH = re.compile(r'"(-(?:claudebench|\*))"')  # in the list `plugins` of version 2


def session(home: Path, model_url: str) -> CanarySession:
    """Return a test session that has our entries from the settings in `home`, and uses the model at `model_url`."""
    provider = {
        "npm": "@ai-sdk/openai-compatible",
        "options": {"baseURL": f"{model_url}/v1", "apiKey": "none"},
        "models": {"scripted": {"tool_call": True}},
    }
    config = {"provider": {"scripted": provider}, "enabled_providers": ["scripted"], "autoupdate": False}
    (plugin,) = user_files(home, ServerLink())
    config_files = plugin.path.parents[1].glob("opencode.json*")
    user_config = "".join(decode(file.read_bytes()) for file in config_files if file.suffix in SUFFIXES)
    if switches := _SWITCH.findall(user_config):  # if the user has disabled our plugin, the canary must fail too
        config["plugins"] = switches
    return CanarySession(
        settings={f"{FOLDER}/{FILE}": plugin.read()},
        files={
            f"{FOLDER}/opencode.json": json.dumps(config),
            # Without these two, version 1 downloads the package.
            f"{FOLDER}/package-lock.json": json.dumps({"packages": {"": {"dependencies": {PACKAGE: "1"}}}}),
            f"{FOLDER}/node_modules/{PACKAGE}/package.json": "{}",
        },
        arguments=["run", "--auto", "--model", "scripted/scripted", "--title", "check", "check"],
        variables={"OPENCODE_DISABLE_MODELS_FETCH": "1", "OPENCODE_PURE": os.environ.get("OPENCODE_PURE") or "0"},
        shell_tool=("bash", "command"),
        new_shell_tool="shell",
        list_tasks="claudebench_list_tasks",
    )
