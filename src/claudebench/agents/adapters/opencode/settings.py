"""The settings of OpenCode: one plugin file, which also adds the MCP server to the configuration."""

from __future__ import annotations

import json
import re
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.agents.setup.settings_files import SettingsFile, user_folder
from claudebench.base.known_agents import KNOWN_AGENTS

if TYPE_CHECKING:
    from claudebench.agents.setup.server_link import ServerLink

AGENT = "opencode"
PLUGIN = Path(__file__).with_name("plugin.js")
FILE = "plugins/claudebench.js"
MARK = "`claudebench init` installs this file"  # a marker in installed copies of `PLUGIN`; do not reword it


def user_files(home: Path, link: ServerLink) -> list[SettingsFile]:
    return [SettingsFile(user_folder(AGENT, home) / FILE, partial(add, link=link), remove)]


def project_files(repository: Path, link: ServerLink) -> list[SettingsFile]:
    return [SettingsFile(repository / KNOWN_AGENTS[AGENT].project_folder / FILE, partial(add, link=link), remove)]


def add(_text: str, link: ServerLink) -> str:
    """Return the plugin with the constants for this server."""
    constants = {
        "SERVER": link.url,
        "TOKEN_FILE": str(link.token_file or ""),
        "IS_REQUIRED": link.is_required,
        "MCP_COMMAND": link.mcp_command(AGENT),
        "HOOK_COMMAND": link.hook_command(AGENT),
        "READING_TOOLS": KNOWN_AGENTS[AGENT].reading_tools,
    }
    text = PLUGIN.read_text(encoding="utf-8")
    for name, value in constants.items():
        line = re.search(rf"(?m)^const {name} = .*?(?=$| //)", text)
        assert line, f"the plugin has no constant {name}"
        text = text.replace(line[0], f"const {name} = {json.dumps(value)}", 1)
    return text


def remove(text: str) -> str:
    """Return '' for the plugin of claudebench, so that the whole file is deleted."""
    return "" if MARK in text else text


def describe_sandbox(_program: str, _home: Path) -> str:
    return "this agent has none"
