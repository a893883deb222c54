"""The settings of Copilot CLI: a file of its own with command hooks, and the MCP server in `mcp-config.json`."""

from __future__ import annotations

import json
import shlex
import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.agents.programs.light_http import APPROVAL_WAIT_S
from claudebench.agents.setup.json_settings import NAME, add_entry, read_object, remove_server
from claudebench.agents.setup.json_text import update
from claudebench.agents.setup.settings_files import UTF8, UTF8_BOM, SettingsFile, read_setting, user_folder

if TYPE_CHECKING:
    from claudebench.agents.setup.json_settings import Json
    from claudebench.agents.setup.server_link import ServerLink

AGENT = "copilot"
HOOKS = "hooks/claudebench.json"
TIMEOUT_S = 30  # Copilot runs the call when this time is over, so the hook must decide first
EVENTS = (
    "SessionStart", "UserPromptSubmit", "PreToolUse", "PreMcpToolCall", "PostToolUse", "PostToolUseFailure", "Stop",
    "SubagentStop", "SessionEnd",
)  # fmt: skip


def user_files(home: Path, link: ServerLink) -> list[SettingsFile]:
    return _files(user_folder(AGENT, home), "mcp-config.json", link)


def project_files(repository: Path, link: ServerLink) -> list[SettingsFile]:
    return _files(repository / ".github", "mcp.json", link)


def _files(folder: Path, servers: str, link: ServerLink) -> list[SettingsFile]:
    return [
        SettingsFile(folder / HOOKS, partial(_add_hooks, link=link), _remove_hooks),
        SettingsFile(folder / servers, partial(_add_server, link=link), remove_server, encodings=(UTF8, UTF8_BOM)),
    ]


def _add_hooks(_text: str, link: ServerLink) -> str:
    """Return the whole text of our hooks file. The old text is ignored, because nobody else writes this file."""
    hooks = {event: [_hook(event, link)] for event in EVENTS}
    return json.dumps({"version": 1, "description": _describe(link), "hooks": hooks}, indent=2) + "\n"


def _describe(link: ServerLink) -> str:
    """Return the hooks file's description. A project's hooks search the user's file for it, and then do not run."""
    return f"Written by claudebench init for {link.url} and replaced by it"


def _hook(event: str, link: ServerLink) -> Json:
    """Return the command hook that sends one kind of event to the server."""
    wait_s = APPROVAL_WAIT_S if event == "PreToolUse" else 0
    line = link.hook_line(AGENT, wait_s)
    if link.scope == "project":  # Copilot also runs the hooks of the user, and one server must get each event once
        line = f'grep -qsF {shlex.quote(_describe(link))} "${{COPILOT_HOME:-$HOME/.copilot}}/{HOOKS}" || {line}'
    if event == "PreMcpToolCall":  # the guard has already decided
        line += " || true"
    return {"type": "command", "bash": line, "timeoutSec": TIMEOUT_S + wait_s}


def _remove_hooks(text: str) -> str:
    """Return '' for a hooks file that we wrote, so that the whole file is deleted."""
    return "" if f"--agent {AGENT}" in text else text


def _add_server(text: str, link: ServerLink) -> str:
    """Return the text of an MCP configuration with our server added. Only the user's file may have comments."""
    command, *args = link.mcp_command(AGENT)
    server = {"type": "stdio", "command": command, "args": args, "tools": ["*"]}
    is_user = link.scope == "user"
    settings = read_object(text, comments=is_user, commas=is_user)
    has_top_level_servers = "mcpServers" not in settings and any(isinstance(value, dict) for value in settings.values())
    if not is_user and has_top_level_servers:
        return update(text, settings | {NAME: server})  # the key `mcpServers` would hide the servers at the top
    return update(text, add_entry(settings, "mcpServers", server))


def _is_sandbox_on(home: Path) -> bool:
    # A repository cannot change it, and an administrator can only switch it on.
    files = (Path("/etc/github-copilot/managed-settings.json"), user_folder(AGENT, home) / "settings.json")
    return any(read_setting([file], "sandbox", "enabled") is True for file in files)


def sandbox_blocks_hooks(home: Path) -> bool:
    """Return whether the sandbox is on, and known to block the hooks on this platform."""
    return sys.platform == "linux" and _is_sandbox_on(home)


def describe_sandbox(_program: str, home: Path) -> str:
    """Return the state of the sandbox."""
    if _is_sandbox_on(home):
        fix = "set sandbox.enabled to false, or run: claudebench uninstall --agent copilot"
        state = "broken: its sandbox blocks" if sandbox_blocks_hooks(home) else "unknown: its sandbox may block"
        return f"{state} the hooks, and thus every tool call; {fix}"
    return "off; sandbox.enabled switches it on, but it confines the hooks too, which can block every call"
