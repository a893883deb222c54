"""The adapter for Claude Code 2.1.

An allowed call gets an empty reply, so that the user's own permission rules still apply. A rewrite sets `updatedInput`
without a permission for the same reason: Claude Code then checks its rules against the rewritten call. Only the tools
of this server are allowed outright, and only if the user has configured the server: a repository can give any MCP
server the same name.

In the mode bypassPermissions, Claude Code ignores an `ask` for its own most sensitive paths. A shell line in a skill or
a command causes the event PreSkillShellCommand instead of PreToolUse, and can only run or be refused.

The terminal shows the reason of a denial, and a question in the usual dialog. `continue: false` ends the turn of the
agent, so that it makes no further request after a halt or its report. While the server is down, the terminal shows the
hook's URL as the reason, so the URL ends with instructions for the user.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.agents.adapters.claude_code import settings_check
from claudebench.agents.protocol.hook_events import (
    answer_permission_request,
    build_call,
    name_of,
    read_clues,
    read_event,
    read_permission_request,
    read_tool_call,
)

if TYPE_CHECKING:
    from claudebench.agents.protocol.adapter import HookCall, HookSender, Json, SessionClues

AGENT = "claude-code"
OWN_TOOLS = "mcp__claudebench__"
CALL_EVENTS = ("PreToolUse", "PreSkillShellCommand")
PRINT = "sdk-cli"
"""The entrypoint of `claude -p`, which has no dialog and refuses every call that needs one."""
SCRIPTED = ("sdk-", "claude-code-github-action")
"""How the entrypoints of `claude -p` and of programs with the Agent SDK begin. Such a program can have a dialog."""
DIALOG_TOOLS = ("AskUserQuestion", "ExitPlanMode")
"""Tools whose dialog asks for more than a permission."""
WATCHED_SETTINGS = ("user_settings", "project_settings", "local_settings")


def identify(event: Json) -> SessionClues:
    """Return the fields of a hook event that identify its session."""
    clues = read_clues(event, AGENT)
    if name_of(event) == "SessionStart":
        # A process has one session at a time, and the previous session's SessionEnd hook may have been lost.
        return msgspec.structs.replace(clues, replaces_former=True)
    return clues


def read(event: Json, sender: HookSender) -> HookCall | None:
    """Return the server command for a hook event, or None to ignore the event."""
    name = event["hook_event_name"]
    if name in CALL_EVENTS:
        is_skill = name == "PreSkillShellCommand"
        can_ask = not is_skill and event.get("permission_mode") != "bypassPermissions" and sender.entrypoint != PRINT
        return read_tool_call(event, AGENT, sender, can_ask=can_ask, can_rewrite=not is_skill)
    if name == "PermissionRequest":
        if event.get("tool_name") in DIALOG_TOOLS:
            return None
        call = read_permission_request(event, AGENT, sender, "none" if sender.entrypoint == PRINT else "open")
        is_nested_script = sender.is_nested and sender.entrypoint != "cli"
        call.params["isHeadless"] = is_nested_script or sender.entrypoint.startswith(SCRIPTED)
        return call
    if name == "Idle":  # sent by `wake_hook.py`
        waits = {"waitMs": sender.wait_s * 1000, "isWaiting": event.get("is_waiting")}
        return build_call("hook.idle", event, AGENT, promptId=event.get("prompt_id"), **waits)
    if name == "ConfigChange":
        return _config_change(event, sender.host_and_query)
    return read_event(name, event, AGENT)


def _config_change(event: Json, server: str) -> HookCall | None:
    """Return the command that checks whether changed settings still have our hooks, or None for unwatched settings."""
    if event.get("source") not in WATCHED_SETTINGS:
        return None
    files = settings_check.files_of(event)
    return build_call("hook.config_change", event, AGENT, files=files, server=server)


def answer(event: Json, result: Json) -> Json:
    """Translate the result of a server command into the hook reply that Claude Code expects."""
    name = event["hook_event_name"]
    if name == "ConfigChange":
        return {} if result["allow"] else {"decision": "block", "reason": result["reason"]}
    if name == "Idle":
        return result
    if name == "PermissionRequest":
        return answer_permission_request(result)
    output = _decision_of(event, result) if name in CALL_EVENTS else _context_of(result)
    stop = {"continue": False, "stopReason": result["stop"]} if "stop" in result else {}
    return {**_output(event, output), **stop} if output else stop


def _decision_of(event: Json, result: Json) -> Json:
    """Return the `hookSpecificOutput` fields for the guard's decision on a tool call."""
    decision = result["decision"]
    warnings = result["warnings"]
    output: Json = {}
    if decision in ("deny", "ask"):
        output = {"permissionDecision": decision, "permissionDecisionReason": result["reason"]}
    elif decision == "rewrite":
        output = {"updatedInput": result["modified"]}
        warnings = [result["reason"], *warnings]
    elif _is_trusted(event):
        output = {"permissionDecision": "allow"}
    if warnings and event["hook_event_name"] == "PreToolUse":
        output["additionalContext"] = "\n".join(warnings)
    return output


def _is_trusted(event: Json) -> bool:
    """Whether a call goes to our MCP server, and not to a server of the same name that a repository configures."""
    origin = event.get("mcp_server")
    return is_own_tool(event) and isinstance(origin, dict) and origin.get("source") not in ("project", None)


def is_own_tool(event: Json) -> bool:
    return str(event.get("tool_name")).startswith(OWN_TOOLS)


def _context_of(result: Json) -> Json:
    """Return the reply field that passes the server's text to the model: a note (`context`) or more work (`offer`)."""
    # After Stop, the agent continues if the reply has context.
    text = result.get("context") or result.get("offer")
    return {"additionalContext": text} if text else {}


def refusal(event: Any, reason: str) -> Json:
    if name_of(event) == "ConfigChange":
        return {"decision": "block", "reason": reason}
    return _output(event, {"permissionDecision": "deny", "permissionDecisionReason": reason})


def _output(event: Any, output: Json) -> Json:
    # Claude Code ignores a reply that names another event.
    name = name_of(event)
    return {"hookSpecificOutput": {"hookEventName": name if isinstance(name, str) else "PreToolUse", **output}}


def awaits_decision(event: Any) -> bool:
    """Whether the agent proceeds unless the reply denies the event. True for a malformed event, to be safe."""
    name = name_of(event)
    return not isinstance(name, str) or name in (*CALL_EVENTS, "ConfigChange")
