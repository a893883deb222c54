"""The adapter for Gemini CLI.

Without a terminal, a question would block the session for ever. It therefore becomes a denial unless `hook_command.py`
has found a terminal. The events have no id of the tool call, and a subagent's events look like its session's.

The model reads the `reason` of a denial, the user its `systemMessage`. Gemini does not report that it has compressed
a session, so the agent gets its task's comments back only if it calls `next_task`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claudebench.agents.protocol.hook_events import name_of, read_clues, read_event, read_tool_call

if TYPE_CHECKING:
    from claudebench.agents.protocol.adapter import HookCall, HookSender, Json, SessionClues

AGENT = "gemini"
TERMINAL = "?can-ask=yes"
"""The query of the URL if the agent has a terminal."""
EVENTS = {"AfterTool": "PostToolUse", "BeforeAgent": "UserPromptSubmit", "AfterAgent": "Stop"}
"""The names that Claude Code gives these events. SessionStart and SessionEnd have the same name."""
SESSIONS_MAX = 1_000
_pending_context: dict[str, list[str]] = {}
"""What the model of each session reads after its next call or prompt."""
SUBAGENT_TOOL = "invoke_agent"
_running_subagents: dict[str, int] = {}
"""How many subagents each session is waiting for. Their events look like the session's own."""


def identify(event: Json) -> SessionClues:
    return read_clues(event, AGENT)


def read(event: Json, sender: HookSender) -> HookCall:
    """Return the server command for a hook event. The guard may ask the user only if Gemini has a terminal."""
    name: str = event["hook_event_name"]
    origin = event.get("mcp_context")
    if isinstance(origin, dict):  # the rules of the guard use these names for the tools of MCP servers
        event = {**event, "tool_name": f"mcp__{origin.get('server_name')}__{origin.get('tool_name')}"}
    subagents = _count_subagents(event)
    if name == "BeforeTool":
        # Gemini opens no dialog for a tool of a trusted server such as ours, and runs it even after `ask`.
        is_trusted = isinstance(origin, dict) and "claudebench" in event["tool_name"]
        can_ask = sender.host_and_query.endswith(TERMINAL) and not is_trusted
        return read_tool_call(event, AGENT, sender, can_ask=can_ask, dialog="after")
    call = read_event(EVENTS.get(name, name), event, AGENT)
    if subagents and call.command == "hook.post_tool":
        call.params["mayBeSubagent"] = True
    return call


def _count_subagents(event: Json) -> int:
    """Return how many subagents of the session are running after this event."""
    session = str(event.get("session_id"))
    name = event["hook_event_name"]
    count = _running_subagents.pop(session, 0)
    if name not in {"BeforeTool", "AfterTool"}:  # a denied or aborted call reports no end
        return 0
    if event.get("tool_name") == SUBAGENT_TOOL:
        count = count + 1 if name == "BeforeTool" else max(count - 1, 0)
    if count and len(_running_subagents) < SESSIONS_MAX:
        _running_subagents[session] = count
    return count


def answer(event: Json, result: Json) -> Json:
    """Translate the result of a server command into the hook reply that Gemini expects.

    Gemini accepts no text for the model before a call. Warnings are therefore stored at BeforeTool, and delivered with
    the session's next AfterTool.
    """
    if event["hook_event_name"] == "BeforeTool":
        if result["decision"] == "deny":
            stop = {"continue": False} if "stop" in result else {}  # with a `stopReason`, the model reads only that
            return {**refusal(event, result["reason"]), **stop}
        if result["decision"] == "ask":
            return {"decision": "ask", "systemMessage": result["reason"]}  # the dialog shows only this text
        _keep_context(event, result["warnings"])
        return {"hookSpecificOutput": {"tool_input": result["modified"]}} if result["decision"] == "rewrite" else {}
    if result.get("offer"):
        return {"decision": "deny", "reason": result["offer"]}  # denies the end of the turn, so the agent continues
    if event["hook_event_name"] == "SessionStart" and result.get("context"):
        # Gemini would put it before the first prompt, and then leave that whole prompt out of a resumed conversation.
        _keep_context(event, [result["context"]])
        return {}
    accepts_context = event["hook_event_name"] in {"AfterTool", "BeforeAgent"}
    pending = _pending_context.pop(str(event.get("session_id")), []) if accepts_context else []
    lines = [*pending, result["context"]] if result.get("context") else pending
    context = "\n".join(lines)
    return {"hookSpecificOutput": {"additionalContext": context}} if context else {}


def _keep_context(event: Json, texts: list[str]) -> None:
    """Store texts until the session's next AfterTool or BeforeAgent event, whose reply passes them to the model."""
    if texts:
        _pending_context.setdefault(str(event.get("session_id")), []).extend(texts)
        if len(_pending_context) > SESSIONS_MAX:
            oldest = next(iter(_pending_context))
            del _pending_context[oldest]


def refusal(event: Any, reason: str) -> Json:  # noqa: ARG001 - part of the interface
    return {"decision": "deny", "reason": reason, "systemMessage": reason}


def awaits_decision(event: Any) -> bool:
    """Whether the agent proceeds unless the reply denies the event. True for a malformed event, to be safe."""
    name = name_of(event)
    return not isinstance(name, str) or name == "BeforeTool"
