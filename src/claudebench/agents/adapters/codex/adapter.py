"""The adapter for Codex.

Codex runs a call if the hook's reply is `ask`, or has a field that Codex does not know. Replies are therefore minimal,
and a question becomes a denial. A rewrite has no effect without `permissionDecision: allow`, and `allow` without a
rewrite is an error. The tools of this server need no permission, because their annotations mark them as harmless.

The terminal shows a denial as "Blocked by hook", with the reason. At its first start after `claudebench init`, Codex
asks whether to trust the hooks. Nothing is guarded until the user agrees, and `codex exec` does not ask.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claudebench.agents.protocol.hook_events import (
    answer_permission_request,
    name_of,
    read_clues,
    read_event,
    read_permission_request,
    read_tool_call,
)

if TYPE_CHECKING:
    from claudebench.agents.protocol.adapter import HookCall, HookSender, Json, SessionClues

AGENT = "codex"


def identify(event: Json) -> SessionClues:
    return read_clues(event, AGENT)


def read(event: Json, sender: HookSender) -> HookCall:
    """Return the server command for a hook event. Codex opens its dialog only `after` the hook has replied."""
    if event["hook_event_name"] == "PreToolUse":
        return read_tool_call(event, AGENT, sender, can_ask=False)
    if event["hook_event_name"] == "PermissionRequest":
        return read_permission_request(event, AGENT, sender, "after")
    return read_event(event["hook_event_name"], event, AGENT)


def answer(event: Json, result: Json) -> Json:
    """Translate the result of a server command into the hook reply that Codex expects."""
    name = event["hook_event_name"]
    if name == "PreToolUse":
        return _decision_of(event, result)
    if name == "PermissionRequest":
        return answer_permission_request(result)
    if result.get("offer"):
        # Blocking the end of the turn makes the agent continue with the offered work.
        return {"decision": "block", "reason": result["offer"]}
    return _output(name, additionalContext=result["context"]) if result.get("context") else {}


def _decision_of(event: Json, result: Json) -> Json:
    """Return the reply for the guard's decision on a tool call. Warnings and a rewrite's reason go to the model."""
    if result["decision"] == "deny":
        return refusal(event, result["reason"])
    output = {}
    notes = result["warnings"]
    if result["decision"] == "rewrite":
        output = {"permissionDecision": "allow", "updatedInput": result["modified"]}
        notes = [result["reason"], *notes]
    if notes:
        output["additionalContext"] = "\n".join(notes)
    return _output("PreToolUse", **output) if output else {}


def _output(name: str, **output: Any) -> Json:
    """Return Codex's reply format for the hook event `name`, with `output` as the event's specific fields."""
    return {"hookSpecificOutput": {"hookEventName": name, **output}}


def refusal(event: Any, reason: str) -> Json:  # noqa: ARG001 - part of the interface
    return _output("PreToolUse", permissionDecision="deny", permissionDecisionReason=reason)


def awaits_decision(event: Any) -> bool:
    """Whether the agent proceeds unless the reply denies the event. True for a malformed event, to be safe."""
    name = name_of(event)
    return not isinstance(name, str) or name == "PreToolUse"
