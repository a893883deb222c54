"""The settings of Codex: the MCP server in `config.toml`, and hooks in `hooks.json` that call its tool `hook_event`.

A user must trust new hooks once in Codex; until then Codex ignores them without a message.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
from contextlib import suppress
from functools import partial
from pathlib import Path
from threading import Timer
from typing import IO, TYPE_CHECKING, Any

from claudebench.agents.adapters.codex.config_text import add_entry, remove_entry
from claudebench.agents.programs.light_http import APPROVAL_WAIT_S
from claudebench.agents.programs.mcp_stdio import HOOK_TOOL
from claudebench.agents.setup.json_settings import NAME, add_hooks, read_object, remove_all
from claudebench.agents.setup.json_text import update
from claudebench.agents.setup.settings_files import UTF8, UTF8_BOM, SettingsFile, user_folder
from claudebench.base.known_agents import KNOWN_AGENTS

if TYPE_CHECKING:
    from claudebench.agents.setup.json_settings import HookGroups, Json
    from claudebench.agents.setup.server_link import ServerLink

AGENT = "codex"
FOLDER = KNOWN_AGENTS[AGENT].project_folder
CONFIG = "config.toml"
PASSED_VARIABLES = ["CLAUDEBENCH_TASK", "TRACEPARENT"]  # Codex passes only a few others, such as PATH
TIMEOUT_S = 20
END_TIMEOUT_S = 3  # the most that Codex allows for SessionEnd
WAITS_S = {"PreToolUse": APPROVAL_WAIT_S, "PermissionRequest": APPROVAL_WAIT_S}
"""How much longer the events can be held until a user has approved a call."""
DECIDING_EVENT = "PreToolUse"
_SESSION = ("hook_event_name", "session_id", "cwd", "transcript_path")
_CALL = ("tool_name", "tool_input", "tool_use_id")
EVENT_FIELDS = {
    "PreToolUse": (*_SESSION, *_CALL),
    "PermissionRequest": (*_SESSION, "tool_name", "tool_input"),
    "PostToolUse": (*_SESSION, *_CALL, "tool_response"),
    "UserPromptSubmit": (*_SESSION, "prompt", "turn_id"),
    "SessionStart": (*_SESSION, "source"),
    "SubagentStart": (*_SESSION, "agent_id", "agent_type"),
    "SubagentStop": (*_SESSION, "agent_id", "agent_type", "agent_transcript_path"),
    "Stop": (*_SESSION, "stop_hook_active", "turn_id"),
    "Interrupt": (*_SESSION, "turn_id"),
}
"""The fields of each event. Codex skips a hook without a message if the event lacks a field that its input names."""


def _hook_input(event: str) -> dict[str, str]:
    """Return the arguments of the hook tool for an event. Codex replaces each `${field}` by the event's value."""
    arguments = {field: "${" + field + "}" for field in EVENT_FIELDS[event]}
    if event in WAITS_S:
        arguments["wait_s"] = str(WAITS_S[event])
    return arguments


HOOK_INPUTS = {event: _hook_input(event) for event in EVENT_FIELDS}
"""The `input` of the handler of type `mcp_tool`, by event."""

TRUST_TIMEOUT_S = 15.0
TRUSTED = ("trusted", "managed")
HOOKS_ON = "--enable=hooks"  # this option overrides the settings files
HOOKS_TRUSTED = "--dangerously-bypass-hook-trust"


def user_files(home: Path, link: ServerLink) -> list[SettingsFile]:
    return _files(user_folder(AGENT, home), link)


def project_files(repository: Path, link: ServerLink) -> list[SettingsFile]:
    return _files(repository / FOLDER, link)


def _files(folder: Path, link: ServerLink) -> list[SettingsFile]:
    return [
        SettingsFile(folder / CONFIG, partial(add_server, link=link), remove_entry, encodings=(UTF8, UTF8_BOM)),
        SettingsFile(folder / "hooks.json", partial(add_guard, link=link), remove_all),
    ]


def add_server(text: str, link: ServerLink) -> str:
    """Return the text of `config.toml` with our MCP server added."""
    command, *args = link.mcp_command(AGENT)
    entry: Json = {"command": command, "args": args, "env_vars": PASSED_VARIABLES}
    if link.is_required:
        # Older versions skip a hook whose server is not connected. With this, a session or subagent waits for it.
        entry["required"] = True
    return add_entry(text, entry)


def add_guard(text: str, link: ServerLink) -> str:
    """Return the text of `hooks.json` with our hooks added."""
    return update(text, add_hooks(read_object(text), hooks(link)))


def hooks(link: ServerLink) -> HookGroups:
    """Return the hooks of all events."""
    groups: HookGroups = {
        event: [{"hooks": [_hook(event, values, blocks=link.is_required and event == DECIDING_EVENT)]}]
        for event, values in HOOK_INPUTS.items()
    }
    # Codex calls no MCP tool at the end of a session. Without this hook, an orderly exit would look like a crash.
    end = {"type": "command", "command": link.hook_line(AGENT), "timeout": END_TIMEOUT_S}
    return groups | {"SessionEnd": [{"hooks": [end]}]}


def _hook(event: str, values: dict[str, str], *, blocks: bool) -> Json:
    """Return a hook that passes `values` to our MCP server's hook tool. With `blocks`, its failure blocks the call."""
    hook = {
        "type": "mcp_tool",
        "server": NAME,
        "tool": HOOK_TOOL,
        "input": values,
        "timeout": TIMEOUT_S + WAITS_S.get(event, 0),
    }
    return {**hook, "onFailure": "block"} if blocks else hook


def is_trusted(program: str, config: Path, directory: Path) -> bool:
    """Whether all hooks of claudebench are in force in a directory. This can take a second or two.

    Args:
        program: the path of `codex`.
        config: its `config.toml`, which contains the decisions of the user.
        directory: the directory of a session.

    Raises:
        OSError: Codex cannot be started.
        ValueError: it does not report its hooks.
    """
    if not config.exists() or "hooks.state" not in config.read_text(encoding="utf-8"):
        return False  # no decision yet. Starting Codex would create files in a new home
    # Codex must not start in a task's worktree, where a relative entry of PATH would find the agent's programs.
    entries = _request(program, config.parent, "hooks/list", cwds=[str(directory)])["data"]
    our_hooks = [hook for entry in entries for hook in entry["hooks"] if hook.get("server") == NAME]
    if not our_hooks:
        raise ValueError("Codex does not list the hooks")
    return all(hook["trustStatus"] in TRUSTED and hook["enabled"] for hook in our_hooks)


def describe_sandbox(program: str, home: Path) -> str:
    """Return the state of the sandbox. It is on if a command that Codex runs cannot write to the settings folder."""
    probe = ["sh", "-c", 'test -w "$0"; echo $?', str(user_folder(AGENT, home))]
    # The sandbox allows writes below the working directory, and `/` would include the settings.
    directory = Path.cwd() if Path.cwd().name else home
    result = _request(program, directory, "command/exec", command=probe)
    states = {"1\n": "on", "0\n": 'off; to switch it on, set sandbox_mode = "workspace-write" in config.toml'}
    return states.get(result["stdout"], f"broken: {result['stderr'].strip()}")


def _request(program: str, directory: Path, method: str, **params: Any) -> Any:
    """Start `codex app-server`, send it one JSON-RPC request, and return the result.

    `params` are the request's parameters.
    """
    request_id = 2  # 1 is the handshake
    process = subprocess.Popen(  # noqa: S603 - the user's own program
        (program, "app-server"),
        cwd=directory,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    timer = Timer(TRUST_TIMEOUT_S, _kill, (process,))
    timer.start()
    try:
        with process:
            assert process.stdin
            assert process.stdout
            _send(process.stdin, id=1, method="initialize", params={"clientInfo": {"name": NAME, "version": "1"}})
            _send(process.stdin, method="initialized")
            _send(process.stdin, id=request_id, method=method, params=params)
            messages = map(json.loads, process.stdout)
            reply: Json = next((message for message in messages if message.get("id") == request_id), {})
            _kill(process)
    finally:
        timer.cancel()
    if "result" not in reply:
        raise ValueError(f"{method} failed in Codex: {reply.get('error', {}).get('message', 'it ended first')[:200]}")
    return reply["result"]


def _send(stream: IO[bytes], **message: Any) -> None:
    """Write one JSON-RPC message as a line. `message` holds its fields, such as `id` and `method`."""
    with suppress(BrokenPipeError):  # reading reports that the process has ended
        stream.write(json.dumps(message).encode() + b"\n")
        stream.flush()


def _kill(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
