"""The session in which `claudebench doctor` tests the guard in Codex."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import tomli

from claudebench.agents.adapters.codex.settings import AGENT, CONFIG
from claudebench.agents.setup.canary import CanarySession
from claudebench.agents.setup.json_settings import NAME, our_entries, read_object
from claudebench.agents.setup.settings_files import decode, user_folder

if TYPE_CHECKING:
    from pathlib import Path

SERVER_KEYS = ("command", "args", "enabled", "required")


def session(home: Path, model_url: str) -> CanarySession:
    """Return a test session that has our hooks and MCP server from the user's `home`, and the model at `model_url`.

    Codex ties the user's trust in a hook to its path, so the session bypasses trust for its copies. `is_trusted` checks
    the real hooks separately.
    """
    folder = user_folder(AGENT, home)
    config = tomli.loads(decode((folder / CONFIG).read_bytes()))
    entry = config["mcp_servers"][NAME]
    server = [f"{name} = {json.dumps(entry[name], ensure_ascii=False)}" for name in SERVER_KEYS if name in entry]
    hook_features = {name: value for name, value in config.get("features", {}).items() if "hooks" in name}
    overrides = [
        *(f"features.{name}={json.dumps(value)}" for name, value in hook_features.items()),
        "model_provider=scripted",
        f'model_providers.scripted={{name="scripted",base_url="{model_url}/v1",wire_api="responses"}}',
        "allow_login_shell=false",  # it would find the real sudo
        "analytics.enabled=false",
        "features.plugins=false",  # they are downloaded at the start
    ]
    exec_arguments = "exec --skip-git-repo-check --dangerously-bypass-hook-trust -s danger-full-access -m gpt-5.4 check"
    return CanarySession(
        settings={
            f".codex/{CONFIG}": "\n".join([f"[mcp_servers.{NAME}]", *server]),
            ".codex/hooks.json": json.dumps(our_entries(read_object(decode((folder / "hooks.json").read_bytes())))),
        },
        files={},
        arguments=[*(f"--config={override}" for override in overrides), *exec_arguments.split()],
        variables={},
        shell_tool=("exec_command", "cmd"),
        list_tasks="mcp__claudebench.list_tasks",
    )
