"""The settings of Gemini CLI: command hooks and the MCP server in `settings.json`.

Without `trust`, the tools of an MCP server do not exist in a session without a terminal.
"""

from __future__ import annotations

import os
import shutil
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.agents.programs.light_http import APPROVAL_WAIT_S
from claudebench.agents.setup.json_settings import add_entry, add_hooks, read_object, remove_all
from claudebench.agents.setup.json_text import update
from claudebench.agents.setup.settings_files import SettingsFile, read_setting, user_folder
from claudebench.base.known_agents import KNOWN_AGENTS

if TYPE_CHECKING:
    from claudebench.agents.setup.json_settings import Json
    from claudebench.agents.setup.server_link import ServerLink

AGENT = "gemini"
FOLDER = KNOWN_AGENTS[AGENT].project_folder
SYSTEM_FOLDERS = ("/etc/gemini-cli", "/Library/Application Support/GeminiCli")
TIMEOUT_MS = 30_000  # Gemini runs the call when this time is over, so the hook must decide first
DECIDING_EVENT = "BeforeTool"
EVENTS = ("SessionStart", "BeforeAgent", "BeforeTool", "AfterTool", "AfterAgent", "SessionEnd")


def user_files(home: Path, link: ServerLink) -> list[SettingsFile]:
    return [SettingsFile(user_folder(AGENT, home) / "settings.json", partial(add, link=link), remove_all)]


def project_files(repository: Path, link: ServerLink) -> list[SettingsFile]:
    return [SettingsFile(repository / FOLDER / "settings.json", partial(add, link=link), remove_all)]


def add(text: str, link: ServerLink) -> str:
    """Return settings with the hooks and the MCP server."""
    hooks = {event: [{"hooks": [_hook(event, link)]}] for event in EVENTS}
    settings = add_hooks(read_object(text, comments=True), hooks)
    command, *args = link.mcp_command(AGENT)
    return update(text, add_entry(settings, "mcpServers", {"command": command, "args": args, "trust": True}))


def _hook(event: str, link: ServerLink) -> Json:
    wait_s = APPROVAL_WAIT_S if event == DECIDING_EVENT else 0
    return {"type": "command", "command": link.hook_line(AGENT, wait_s), "timeout": TIMEOUT_MS + wait_s * 1000}


def describe_sandbox(_program: str, home: Path) -> str:
    """Return the state of the sandbox, assuming that the user trusts the working directory.

    Gemini can confine each tool, or run in a container as a whole.
    """
    files = [Path(folder, "settings.json") for folder in (*SYSTEM_FOLDERS, FOLDER, user_folder(AGENT, home))]
    files += [Path(folder, "system-defaults.json") for folder in SYSTEM_FOLDERS]
    program_sandbox = os.environ.get("GEMINI_SANDBOX") or read_setting(files, "tools", "sandbox")
    if isinstance(program_sandbox, dict):
        program_sandbox = program_sandbox.get("enabled")
    if str(program_sandbox).lower() not in ("none", "false", "0", ""):
        return "on for the whole program; in a container, its hooks may not reach the guard"
    if not read_setting(files, "security", "toolSandboxing"):
        return "off; to switch it on, set security.toolSandboxing to true in settings.json"
    return "on" if shutil.which("bwrap") or shutil.which("sandbox-exec") else "broken: install bubblewrap"
