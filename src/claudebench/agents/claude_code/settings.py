"""The settings of Claude Code: hooks in `settings.json`, the MCP server in `.claude.json`.

Tool calls are blocked while the server is away, except for tools that only read. The guard allows the tools of
claudebench. A permission in the settings would also apply to a server of the same name from a repository.
"""

from __future__ import annotations

import os
import shlex
import sys
from functools import partial
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.agents.claude_code.mods import run_claude
from claudebench.agents.claude_code.settings_check import CURL, MANAGED_SETTINGS
from claudebench.agents.programs.light_http import is_local
from claudebench.agents.programs.wake_hook import WAKE
from claudebench.agents.setup.json_settings import add_entry, add_hooks, read_object, remove_all, remove_server
from claudebench.agents.setup.json_text import update
from claudebench.agents.setup.settings_files import UTF8, UTF8_BOM, UTF16, SettingsFile, user_folder
from claudebench.known_agents import KNOWN_AGENTS

if TYPE_CHECKING:
    from claudebench.agents.setup.json_settings import HookGroups, Json
    from claudebench.agents.setup.server_link import ServerLink

AGENT = "claude-code"
READING = "|".join(KNOWN_AGENTS[AGENT].reading_tools)
OTHER_TOOLS = f"^(?!({READING})$)"
TIMEOUT_S = 5
START_TIMEOUT_S = 20  # of the hooks that start the server if necessary
CALL_WAIT_S = 25
"""How long a hook before a tool call can be held; the agent then repeats the call. It is short, since Claude Code waits
as long for each call if the server is frozen or behind a lost network."""
DIALOG_WAIT_S = 3600
IDLE_WAIT_S = 86_400
BLOCKING_EVENTS = ("PreSkillShellCommand", "ConfigChange")
COMMAND_EVENTS = ("SessionStart", "UserPromptSubmit", "SessionEnd")
"""An http hook can neither start the server nor show why it is away."""
REPORTED_EVENTS = (
    "PostToolUse",
    "PostToolUseFailure",
    "Interrupt",
    "StopFailure",
    "SubagentStart",
    "SubagentStop",
    "FileChanged",  # of the files that the server names, since there is no matcher
)
VARIABLES = {
    "claudebench-socket": "CLAUDE_CODE_MESSAGING_SOCKET",  # a path that contains the process id of the client
    "claudebench-entrypoint": "CLAUDE_CODE_ENTRYPOINT",  # whether the session has a terminal
    "claudebench-nested": "CLAUDECODE",  # likewise
    "claudebench-task": "CLAUDEBENCH_TASK",  # set by `claudebench worker`
    "traceparent": "TRACEPARENT",  # likewise, and by programs with OpenTelemetry
}
"""The environment variable that an http hook sends in each header."""


def user_settings(home: Path) -> Path:
    """Return the file with the user's hooks."""
    return user_folder(AGENT, home) / "settings.json"


def user_servers(home: Path) -> Path:
    """Return the file with the user's MCP servers. Claude Code prefers the file of its first versions."""
    old = user_folder(AGENT, home) / ".config.json"
    return old if os.path.exists(old) else Path(os.environ.get("CLAUDE_CONFIG_DIR") or home) / ".claude.json"  # noqa: PTH110 - never raises


def user_files(home: Path, link: ServerLink) -> list[SettingsFile]:
    """Return the user's files. CLAUDE_CONFIG_DIR replaces both places."""
    return [_hooks_file(user_settings(home), link), _servers_file(user_servers(home), link)._replace(name="servers")]


def project_files(repository: Path, link: ServerLink) -> list[SettingsFile]:
    """Return the files of a repository."""
    return [_hooks_file(repository / ".claude" / "settings.json", link), _servers_file(repository / ".mcp.json", link)]


def managed_files(link: ServerLink) -> list[SettingsFile]:
    """Return the settings that apply to all users of this machine and that no repository can switch off."""
    path = Path(MANAGED_SETTINGS["darwin" if sys.platform == "darwin" else "linux"])
    return [_hooks_file(path, link)._replace(is_shared=True, needs_root=True)]


def _hooks_file(path: Path, link: ServerLink) -> SettingsFile:
    add = partial(add_guard, link=link)
    is_secret = bool(link.token) and (is_local(link.url) or link.scope != "user")
    return SettingsFile(path, add, remove_all, is_secret=is_secret, encodings=(UTF8, UTF8_BOM, UTF16))


def _servers_file(path: Path, link: ServerLink) -> SettingsFile:
    return SettingsFile(path, partial(add_server, link=link), remove_server, encodings=(UTF8, UTF8_BOM))


def add_guard(text: str, link: ServerLink) -> str:
    """Return settings with the hooks."""
    wanted = hooks(link)
    if link.scope == "project":
        del wanted["PermissionRequest"]  # with it, Copilot ignores other hooks that allow the tool of an MCP server
        for group in chain.from_iterable(wanted.values()):
            group["hooks"] = [_hidden_from_copilot(hook) for hook in group["hooks"]]
    hidden = link.data_dir or (link.token_file and link.token_file.parent)  # has the token of the person
    return update(text, add_hooks(read_object(text), wanted, str(hidden or "") if link.scope == "user" else ""))


def _hidden_from_copilot(hook: Json) -> Json:
    """Return a hook for a file that Copilot CLI also reads, and rejects as a whole for one hook with `http://`."""
    if hook["type"] == "http":
        # Claude Code sets CLAUDECODE for each command, so it would mean nothing.
        headers = " ".join(f'-H "{name}: {value}"' for name, value in hook["headers"].items() if value != "$CLAUDECODE")
        line = f"{CURL} {shlex.quote(hook['url'])} {headers} || true"
        hook = {"type": "command", "command": line, "timeout": hook["timeout"]}
    return {**hook, "bash": "exit 0", "powershell": "exit 0"}  # Copilot prefers these to `command`


def hooks(link: ServerLink) -> HookGroups:
    """Return the hooks of all events, in groups."""
    report = _hook(link)
    blocking = {"onFailure": "block"} if link.is_required else {}
    guard: HookGroups = {
        "PreToolUse": [
            {"matcher": READING, "hooks": [report]},
            {"matcher": OTHER_TOOLS, "hooks": [_hook(link, CALL_WAIT_S) | blocking]},
        ],
        **{event: [{"hooks": [report | blocking]}] for event in BLOCKING_EVENTS},
    }
    if link.scope == "managed":  # the user's settings report the other events
        return guard
    start = {"type": "command", "command": link.hook_line(AGENT), "timeout": START_TIMEOUT_S}
    return {
        **guard,
        "PermissionRequest": [{"hooks": [_hook(link, DIALOG_WAIT_S)]}],  # a failure leaves the dialog open
        **{event: [{"hooks": [report]}] for event in REPORTED_EVENTS},
        **{event: [{"hooks": [start]}] for event in COMMAND_EVENTS},
        "Stop": [{"hooks": [report]}, *([{"hooks": [_wake_hook(link)]}] if link.scope == "user" else [])],
    }


def _hook(link: ServerLink, wait_s: int = 0) -> Json:
    """Return a hook that sends an event. Its reply can take `wait_s` longer, until a person has approved the call."""
    if link.scope != "project" and not is_local(link.url):  # Claude Code sends no http hook to a private address
        return {"type": "command", "command": link.hook_line(AGENT, wait_s), "timeout": wait_s + START_TIMEOUT_S}
    headers = {header: f"${variable}" for header, variable in VARIABLES.items()}
    if link.token:
        headers["Authorization"] = f"Bearer {link.token}"
    if wait_s:
        headers["claudebench-wait"] = str(wait_s)
    return {
        "type": "http",
        "url": link.hook_url(AGENT),
        "timeout": wait_s + TIMEOUT_S,
        "headers": headers,
        "allowedEnvVars": [*VARIABLES.values()],
    }


def _wake_hook(link: ServerLink) -> Json:
    """Return the hook that wakes an idle session in a terminal. `claude -p` would wait for its end."""
    command = shlex.join(link.wake_command(AGENT))
    return {
        "type": "command",
        "command": f'[ "$CLAUDE_CODE_ENTRYPOINT" = cli ] || exit 0; {command}; [ $? != {WAKE} ] || exit 2',
        "timeout": IDLE_WAIT_S,
        "asyncRewake": True,
        "rewakeSummary": "ClaudeBench: a file or task that this session has waited for is free",
        "rewakeMessage": "ClaudeBench:",
    }


def add_server(text: str, link: ServerLink) -> str:
    """Return a file with the MCP server."""
    command, *args = link.mcp_command(AGENT)
    server = {"type": "stdio", "command": command, "args": args, "alwaysLoad": True}
    return update(text, add_entry(read_object(text), "mcpServers", server))


def describe_sandbox(program: str, _home: Path) -> str:
    # A version without this subcommand would send it to the model as a prompt. The invalid id prevents that.
    if not (status := read_object(run_claude(program, "--session-id=none", "sandbox", "status"))):
        return "unknown: this version does not report it; enter /sandbox in a session"
    if reason := status.get("unavailableReason"):
        return f"broken: {reason}"
    on = "on; if it blocks the hooks with HTTP 403, run: claudebench init"
    return on if status["enabled"] else "off; to switch it on, set sandbox.enabled to true in settings.json"
