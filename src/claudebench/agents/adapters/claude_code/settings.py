"""The settings of Claude Code: hooks in `settings.json`, the MCP server in `.claude.json`.

Tool calls are blocked while the server is down, except for tools that only read. The guard allows the tools of
claudebench. The settings do not, because a permission there would also apply to a server of the same name from a
repository.
"""

from __future__ import annotations

import os
import shlex
import sys
from functools import partial
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.agents.adapters.claude_code.mods import run_claude
from claudebench.agents.adapters.claude_code.settings_check import CURL, MANAGED_SETTINGS
from claudebench.agents.programs.light_http import is_local
from claudebench.agents.programs.wake_hook import WAKE
from claudebench.agents.setup.json_settings import add_entry, add_hooks, read_object, remove_all, remove_server
from claudebench.agents.setup.json_text import update
from claudebench.agents.setup.settings_files import UTF8, UTF8_BOM, UTF16, SettingsFile, user_folder
from claudebench.base.known_agents import KNOWN_AGENTS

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
"""Events that use a command hook, because an http hook can neither start the server nor show why it is down."""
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
    """Return the file with the user's MCP servers. Claude Code prefers the legacy file if that exists."""
    legacy_file = user_folder(AGENT, home) / ".config.json"
    if os.path.exists(legacy_file):  # noqa: PTH110 - never raises
        return legacy_file
    return Path(os.environ.get("CLAUDE_CONFIG_DIR") or home) / ".claude.json"


def user_files(home: Path, link: ServerLink) -> list[SettingsFile]:
    """Return the user's hooks file and MCP servers file. CLAUDE_CONFIG_DIR moves both."""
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
    # A user's hooks for a remote server are commands, which read the token from its file. Other hooks contain it.
    is_secret = bool(link.token) and (is_local(link.url) or link.scope != "user")
    return SettingsFile(path, add, remove_all, is_secret=is_secret, encodings=(UTF8, UTF8_BOM, UTF16))


def _servers_file(path: Path, link: ServerLink) -> SettingsFile:
    return SettingsFile(path, partial(add_server, link=link), remove_server, encodings=(UTF8, UTF8_BOM))


def add_guard(text: str, link: ServerLink) -> str:
    """Return the text of a settings file with our hooks added."""
    wanted = hooks(link)
    if link.scope == "project":
        del wanted["PermissionRequest"]  # with it, Copilot ignores other hooks that allow the tool of an MCP server
        for group in chain.from_iterable(wanted.values()):
            group["hooks"] = [_hidden_from_copilot(hook) for hook in group["hooks"]]
    token_folder = ""  # sandboxed commands must not read the user's token in it
    if link.scope == "user":
        if link.data_dir:
            token_folder = str(link.data_dir)
        elif link.token_file:
            token_folder = str(link.token_file.parent)
    return update(text, add_hooks(read_object(text), wanted, token_folder))


def _hidden_from_copilot(hook: Json) -> Json:
    """Convert a hook into one that Claude Code runs and Copilot CLI skips.

    Copilot also reads a project's `.claude/settings.json`, and rejects the whole file if a hook has an `http://` URL.
    """
    if hook["type"] == "http":
        # Leave out CLAUDECODE: it is always set for a command hook, so it would mark every session as nested.
        headers = " ".join(f'-H "{name}: {value}"' for name, value in hook["headers"].items() if value != "$CLAUDECODE")
        line = f"{CURL} {shlex.quote(hook['url'])} {headers} || true"
        hook = {"type": "command", "command": line, "timeout": hook["timeout"]}
    return {**hook, "bash": "exit 0", "powershell": "exit 0"}  # Copilot prefers these to `command`


def hooks(link: ServerLink) -> HookGroups:
    """Return our entries for the `hooks` section of `settings.json`, by event.

    If the link requires a server, hooks that decide on a change block it when they fail. Read-only tools have a hook
    that never blocks, so they work during an outage. Managed settings get only the guard's hooks.
    """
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
    stop_groups = [{"hooks": [report]}]
    if link.scope == "user":
        stop_groups.append({"hooks": [_wake_hook(link)]})
    return {
        **guard,
        "PermissionRequest": [{"hooks": [_hook(link, DIALOG_WAIT_S)]}],  # a failure leaves the dialog open
        **{event: [{"hooks": [report]}] for event in REPORTED_EVENTS},
        **{event: [{"hooks": [start]}] for event in COMMAND_EVENTS},
        "Stop": stop_groups,
    }


def _hook(link: ServerLink, wait_s: int = 0) -> Json:
    """Return a hook that sends an event. Its reply can take `wait_s` longer, until a user has approved the call."""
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
    """Return the hook that wakes an idle session. It runs only in a terminal, since `claude -p` would wait for it.

    Claude Code runs it in the background, and starts a turn if it exits with 2. The shell line maps only `WAKE` to 2,
    so that a crash of the program wakes nobody.
    """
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
    """Return the text of a settings file with our MCP server added."""
    command, *args = link.mcp_command(AGENT)
    server = {"type": "stdio", "command": command, "args": args, "alwaysLoad": True}
    return update(text, add_entry(read_object(text), "mcpServers", server))


def describe_sandbox(program: str, _home: Path) -> str:
    """Return the state of the sandbox, as `claude sandbox status` reports it."""
    # A version without this subcommand would send it to the model as a prompt. The invalid id prevents that.
    status = read_object(run_claude(program, "--session-id=none", "sandbox", "status"))
    if not status:
        return "unknown: this version does not report it; enter /sandbox in a session"
    if reason := status.get("unavailableReason"):
        return f"broken: {reason}"
    if status["enabled"]:
        return "on; if it blocks the hooks with HTTP 403, run: claudebench init"
    return "off; to switch it on, set sandbox.enabled to true in settings.json"
