"""The session in which `claudebench doctor` tests the guard in Codex."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import tomli

from claudebench.agents.canary import CanarySession
from claudebench.agents.codex.settings import AGENT, CONFIG
from claudebench.agents.setup.json_settings import NAME, our_entries, read_object
from claudebench.agents.setup.settings_files import decode, user_folder

if TYPE_CHECKING:
    from pathlib import Path

SERVER_KEYS = ("command", "args", "enabled")


def session(home: Path, model_url: str) -> CanarySession:
    """Trust belongs to the path of a hook, so this session bypasses it; `is_trusted` checks that of the user."""
    folder = user_folder(AGENT, home)
    config = tomli.loads(decode((folder / CONFIG).read_bytes()))
    entry = config["mcp_servers"][NAME]
    server = [f"{name} = {json.dumps(entry[name], ensure_ascii=False)}" for name in SERVER_KEYS if name in entry]
    overrides = [
        *(f"features.{name}={json.dumps(on)}" for name, on in config.get("features", {}).items() if "hooks" in name),
        "model_provider=scripted",
        f'model_providers.scripted={{name="scripted",base_url="{model_url}/v1",wire_api="responses"}}',
        "allow_login_shell=false",  # it would find the real sudo
        "analytics.enabled=false",
        "features.plugins=false",  # they are downloaded at the start
    ]
    once = "exec --skip-git-repo-check --dangerously-bypass-hook-trust -s danger-full-access -m gpt-5.4 check"
    return CanarySession(
        settings={
            f".codex/{CONFIG}": "\n".join([f"[mcp_servers.{NAME}]", *server]),
            ".codex/hooks.json": json.dumps(our_entries(read_object(decode((folder / "hooks.json").read_bytes())))),
        },
        files={},
        arguments=[*(f"--config={each}" for each in overrides), *once.split()],
        variables={},
        shell_tool=("exec_command", "cmd"),
        list_tasks="mcp__claudebench.list_tasks",
    )
