"""The settings of Codex: the MCP server in `config.toml`, and hooks in `hooks.json` that call its tool `hook_event`.

A user must trust new hooks once in Codex; until then it ignores them without a message.
"""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.agents.programs.light_http import APPROVAL_WAIT_S
from claudebench.agents.programs.mcp_stdio import HOOK_TOOL
from claudebench.agents.setup.json_settings import NAME, add_hooks, read_object, remove_hooks
from claudebench.agents.setup.json_text import update
from claudebench.agents.setup.settings_files import SettingsFile
from claudebench.agents.setup.toml_text import add_table, remove_table
from claudebench.known_agents import KNOWN_AGENTS

if TYPE_CHECKING:
    from claudebench.agents.setup.json_settings import HookGroups, Json
    from claudebench.agents.setup.server_link import ServerLink

AGENT = "codex"
FOLDER = KNOWN_AGENTS[AGENT].user_folder
CONFIG = "config.toml"
TABLE = f"mcp_servers.{NAME}"
PASSED_VARIABLES = ["CLAUDEBENCH_TASK", "TRACEPARENT"]  # Codex passes only a few others, such as PATH
TIMEOUT_S = 20
WAITS_S = {"PreToolUse": APPROVAL_WAIT_S, "PermissionRequest": APPROVAL_WAIT_S}
"""How much longer the events can be held until a person has approved a call."""
DECIDING_EVENT = "PreToolUse"
_SESSION = ("hook_event_name", "session_id", "cwd")
_CALL = ("tool_name", "tool_input", "tool_use_id")
EVENT_FIELDS = {
    "PreToolUse": (*_SESSION, *_CALL),
    "PermissionRequest": (*_SESSION, "tool_name", "tool_input"),
    "PostToolUse": (*_SESSION, *_CALL, "tool_response"),
    "UserPromptSubmit": (*_SESSION, "prompt"),
    "SessionStart": (*_SESSION, "source"),
    "SubagentStart": (*_SESSION, "agent_id", "agent_type"),
    "SubagentStop": (*_SESSION, "agent_id", "agent_type"),
    "Stop": (*_SESSION, "stop_hook_active"),
    "Interrupt": _SESSION,
}
"""The fields of each event. Codex skips a hook without a message if the event lacks a field that its input names."""

HOOK_INPUTS = {
    event: {name: f"${{{name}}}" for name in fields} | ({"wait_s": str(WAITS_S[event])} if event in WAITS_S else {})
    for event, fields in EVENT_FIELDS.items()
}
"""The `input` of the handler of type `mcp_tool`, by event."""


def user_files(home: Path, link: ServerLink) -> list[SettingsFile]:
    return _files(user_folder(home), link)


def user_folder(home: Path) -> Path:
    folder = os.environ.get("CODEX_HOME")
    return Path(folder) if folder else home / FOLDER


def project_files(repository: Path, link: ServerLink) -> list[SettingsFile]:
    return _files(repository / FOLDER, link)


def _files(folder: Path, link: ServerLink) -> list[SettingsFile]:
    return [
        SettingsFile(folder / CONFIG, partial(add_server, link=link), partial(remove_table, name=TABLE)),
        SettingsFile(folder / "hooks.json", partial(add_guard, link=link), remove_guard),
    ]


def add_server(text: str, link: ServerLink) -> str:
    """Return a configuration with the MCP server."""
    command, *args = link.mcp_command(AGENT)
    return add_table(text, TABLE, {"command": command, "args": args, "env_vars": PASSED_VARIABLES})


def add_guard(text: str, link: ServerLink) -> str:
    """Return a file with the hooks."""
    return update(text, add_hooks(read_object(text), hooks(link)))


def remove_guard(text: str) -> str:
    """Return a file without the hooks."""
    return update(text, remove_hooks(read_object(text)))


def hooks(link: ServerLink) -> HookGroups:
    """Return the hooks of all events."""
    return {
        event: [{"hooks": [_hook(event, values, blocks=link.is_required and event == DECIDING_EVENT)]}]
        for event, values in HOOK_INPUTS.items()
    }


def _hook(event: str, values: dict[str, str], *, blocks: bool) -> Json:
    hook = {
        "type": "mcp_tool",
        "server": NAME,
        "tool": HOOK_TOOL,
        "input": values,
        "timeout": TIMEOUT_S + WAITS_S.get(event, 0),
    }
    return {**hook, "onFailure": "block"} if blocks else hook
