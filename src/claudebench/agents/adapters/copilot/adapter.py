"""The adapter for Copilot CLI 1.0.

A question opens a dialog in a terminal. Without a terminal, Copilot would deny the call at once, so the call waits for
an answer from the approval queue instead. Copilot's event PermissionRequest precedes its own rules and is no sign of a
dialog, so it is not used.

A subagent has a session id of its own, and sends prompts and the end of its turn as a session does. No request to an
MCP server names its sender, so the reply to PreMcpToolCall adds the sender. No reply to PreToolUse ends the turn of a
halted agent, and a hook that times out lets the call run. Copilot does not report that the user has interrupted a turn,
so the files of the session stay leased until its next turn ends or the leases expire.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claudebench.agents.protocol.hook_events import name_of, read_clues, read_event, read_tool_call

if TYPE_CHECKING:
    from claudebench.agents.protocol.adapter import HookCall, HookSender, Json, SessionClues

AGENT = "copilot"
TERMINAL = "?can-ask=yes"
"""The query of the URL if the agent has a terminal."""
OWN_SERVER = "claudebench"
SUBAGENT_EVENTS = {"UserPromptSubmit": "SubagentStart", "Stop": "SubagentStop"}
"""What an event means if a subagent sends it."""
TODOS_FIELD = "claudebench_todos"
"""The session's todos after a call of the tool `sql`, which `hook_command.py` adds to the event."""
SUBAGENTS_MAX = 1_000
_session_by_subagent: dict[str, str] = {}
"""The session of each subagent. An event names only the parent, which can be another subagent."""


def identify(event: Json) -> SessionClues:
    return read_clues(_translate(event), AGENT)


def read(event: Json, sender: HookSender) -> HookCall | None:
    """Return the server command for a hook event, or None for PreMcpToolCall of another MCP server."""
    event = _translate(event)
    name = event["hook_event_name"]
    if name == "PreToolUse":
        can_ask = sender.host_and_query.endswith(TERMINAL)
        can_rewrite = event["tool_name"] != "write_stdin"
        return read_tool_call(event, AGENT, sender, can_ask=can_ask, can_rewrite=can_rewrite, dialog="after")
    if name == "PreMcpToolCall" and event.get("serverName") != OWN_SERVER:
        return None
    return read_event(name, event, AGENT)


def _translate(event: Json) -> Json:
    """Return an event with the fields and the names of tools that other agents use.

    A subagent's event gets the id of its top-level session. That id is also remembered, because events of nested
    subagents name only their direct parent.
    """
    name = name_of(event) or "PreMcpToolCall"
    tool = event.get("tool_name")
    params = event.get("tool_input")
    session = event.get("session_id")
    subagent = event.get("agent_id")
    parent = event.get("parent_agent_id")
    if isinstance(subagent, str) and isinstance(parent, str):
        name = SUBAGENT_EVENTS.get(name, name)
        session = _session_by_subagent.get(parent, parent)
        _session_by_subagent[subagent] = session
        if len(_session_by_subagent) > SUBAGENTS_MAX:
            oldest = next(iter(_session_by_subagent))
            del _session_by_subagent[oldest]
    if tool == "Edit" and isinstance(params, str):
        tool = "apply_patch"
        params = {"command": params}
    elif tool == "write_bash" and isinstance(params, dict):  # of earlier versions
        tool = "write_stdin"
        params = {"chars": str(params.get("input", "")).replace("{enter}", "\n")}
    elif tool == "sql" and TODOS_FIELD in event:
        tool = "TodoWrite"
        params = {"todos": event[TODOS_FIELD]}
    elif isinstance(tool, str) and "-" in tool:  # only the tools of MCP servers have a hyphen
        server, server_tool = tool.rsplit("-", 1)
        tool = f"mcp__{server}__{server_tool}"
    call = {"tool_name": tool, "tool_input": params, "tool_response": event.get("tool_result")}
    return {**event, **call, "hook_event_name": name, "session_id": session or event.get("sessionId")}


def answer(event: Json, result: Json) -> Json:
    """Translate the result of a server command into the hook reply that Copilot expects."""
    if name_of(event) == "PreToolUse":
        return _decision_of(event, result)
    if name_of(event) is None:  # PreMcpToolCall: add the sender to the MCP request
        clues = identify(event)
        return {"metaToUse": {"sessionId": clues.session_id, "threadId": clues.subagent_id}}
    if result.get("offer"):
        return {"decision": "block", "reason": result["offer"]}
    return {"additionalContext": result["context"]} if result.get("context") else {}


def _decision_of(event: Json, result: Json) -> Json:
    """Return the reply for the guard's decision on a tool call. Warnings and a rewrite's reason go to the model."""
    decision = result["decision"]
    notes = result["warnings"]
    output: Json = {}
    if decision in ("deny", "ask"):
        output = {"permissionDecision": decision, "permissionDecisionReason": result["reason"]}
    elif decision == "rewrite":
        output = {"updatedInput": result["modified"]}
        notes = [result["reason"], *notes]
    elif str(event.get("tool_name")).rpartition("-")[0] == OWN_SERVER:
        # A repository can give this name to another server only if the user trusts it, and then runs any program.
        output = {"permissionDecision": "allow"}
    if notes:
        output["additionalContext"] = "\n".join(notes)
    return _output(output) if output else {}


def refusal(event: Any, reason: str) -> Json:  # noqa: ARG001 - part of the interface
    return _output({"permissionDecision": "deny", "permissionDecisionReason": reason})


def _output(output: Json) -> Json:
    return {"hookSpecificOutput": {"hookEventName": "PreToolUse", **output}}


def awaits_decision(event: Any) -> bool:
    """Whether the agent proceeds unless the reply denies the event. True for a malformed event, to be safe."""
    name = name_of(event)
    if name is None and isinstance(event, dict) and "serverName" in event:  # PreMcpToolCall has no name
        return False
    return not isinstance(name, str) or name == "PreToolUse"
