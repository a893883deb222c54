"""The adapter for OpenCode 1 and 2, whose events come from `plugin.js` in the form of Claude Code's.

Only the plugin reads the replies: `deny` has the reason, `args` the changed parameters, `context` text for the model.
OpenCode accepts no context before a call, so the plugin adds it to the result of the call.

Only version 2 sends Stop, and can continue with the next task. By default it runs all sessions in one background
service.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claudebench.agents.guard.facts.tools import WRITE_TOOLS
from claudebench.agents.protocol.hook_events import (
    name_of,
    read_clues,
    read_event,
    read_permission_request,
    read_tool_call,
)

if TYPE_CHECKING:
    from claudebench.agents.protocol.adapter import HookCall, HookSender, Json, SessionClues

AGENT = "opencode"
_LONGEST_FIRST = sorted(WRITE_TOOLS, key=len, reverse=True)


def identify(event: Json) -> SessionClues:
    return read_clues(event, AGENT)


def read(event: Json, sender: HookSender) -> HookCall:
    """Return the server command for a plugin event. OpenCode's dialog is already `open` during a permission request."""
    if event["hook_event_name"] == "PreToolUse":
        return read_tool_call({**event, "tool_name": _tool_name(event)}, AGENT, sender, can_ask=False)
    if event["hook_event_name"] == "PermissionRequest":
        return read_permission_request({**event, "tool_name": _tool_name(event)}, AGENT, sender, "open")
    return read_event(event["hook_event_name"], event, AGENT)


def _tool_name(event: Json) -> Any:
    """Return the name of a tool. `files_write_file` of the MCP server `files` becomes `mcp__files__write_file`."""
    name = event.get("tool_name")
    if name == "execute":  # runs a script, whose tool calls have events of their own
        return "execute_javascript"
    if not isinstance(name, str) or name in WRITE_TOOLS:
        return name
    for tool in _LONGEST_FIRST:
        suffix = f"_{tool}"
        if name.endswith(suffix):
            server = name.removesuffix(suffix)
            return f"mcp__{server}__{tool}"
    return name


def answer(event: Json, result: Json) -> Json:
    """Translate the result of a server command into the reply that `plugin.js` expects."""
    if event["hook_event_name"] == "PermissionRequest":
        return {"answer": result["decision"], "message": result.get("reason", "")}
    if event["hook_event_name"] != "PreToolUse":
        text = result.get("context") or result.get("offer")
        return {"context": text} if text else {}
    if result["decision"] == "deny":
        return refusal(event, result["reason"])
    reply = {}
    notes = result["warnings"]
    if result["decision"] == "rewrite":
        reply = {"args": result["modified"]}
        notes = [result["reason"], *notes]
    return {**reply, "context": "\n".join(notes)} if notes else reply


def refusal(event: Any, reason: str) -> Json:  # noqa: ARG001 - part of the interface
    return {"deny": reason}


def awaits_decision(event: Any) -> bool:
    """Whether the agent proceeds unless the reply denies the event. True for a malformed event, to be safe."""
    name = name_of(event)
    return not isinstance(name, str) or name == "PreToolUse"
