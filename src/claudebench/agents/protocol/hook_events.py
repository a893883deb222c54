"""Reads hook events into commands.

Codex, Gemini and the OpenCode plugin use the field names of Claude Code. An adapter therefore translates only the names
of events and tools, and passes the events on to these functions.
"""

from __future__ import annotations

import re
from typing import Any

import msgspec

from claudebench.agents.protocol.adapter import Dialog, HookCall, HookSender, Json, SessionClues

SESSION_SOURCES = ("startup", "resume", "clear", "compact", "fork")
EVENT_NAME_MAX = 100  # characters
PROOF = " && echo check passed"
"""A suffix that makes a command print whether it succeeded, because Codex reports no exit code."""
_GEMINI_SUCCESS = re.compile(
    r"(<untrusted_context>\n)?Output: (?!.*\n(Exit Code|Signal|Error|Background PIDs): )", re.DOTALL
)
_TODO_LISTS = {
    "TodoWrite": ("todos", "content"),
    "todowrite": ("todos", "content"),
    "write_todos": ("todos", "description"),
    "update_plan": ("plan", "step"),
}
"""Tools that write a whole list: the parameter that has the list, and the field that has the text of an item."""
_TODO_STATUSES = ("pending", "in_progress", "completed")
_REMOVED = ("cancelled", "deleted")
_COMMON_FIELDS = {"session_id": "sessionId", "cwd": "cwd", "tool_use_id": "toolUseId"}
_encode = msgspec.json.Encoder().encode


def name_of(event: Any) -> Any:
    """Return the native name of an event, or None if the event is malformed."""
    return event.get("hook_event_name") if isinstance(event, dict) else None


def read_clues(event: Json, agent: str) -> SessionClues:
    """Return the fields of an event that identify its session. Values that are not strings are ignored."""
    texts = {name: value for name, value in event.items() if isinstance(value, str)}
    return SessionClues(
        agent=agent,
        session_id=texts.get("session_id", ""),
        subagent_id=texts.get("agent_id", ""),
        subagent_type=texts.get("agent_type", ""),
        tool_use_id=texts.get("tool_use_id", ""),
        cwd=texts.get("cwd", ""),
    )


def build_call(command: str, event: Json, agent: str, /, **params: Any) -> HookCall:
    """Return a command with the fields that all hook commands have.

    These are copied from the agent's native `event`. `params` are the fields specific to this command.
    """
    common = {name: event[native] for native, name in _COMMON_FIELDS.items() if event.get(native) is not None}
    return HookCall(command, {**params, **common, "agent": agent})


def read_tool_call(
    event: Json, agent: str, sender: HookSender, *, can_ask: bool, can_rewrite: bool = True, dialog: Dialog = "open"
) -> HookCall:
    """Return the command that decides on a tool call.

    `can_ask` and `can_rewrite` state whether the agent obeys a reply that asks the user, or that changes the call's
    input. `dialog` is when the agent shows its own permission dialog.
    """
    abilities = {"canAsk": can_ask, "canRewrite": can_rewrite, "dialog": dialog}
    return build_call("hook.pre_tool", event, agent, **_read_call(event, sender), **abilities)


def read_permission_request(event: Json, agent: str, sender: HookSender, dialog: Dialog) -> HookCall:
    """Return the command that answers an agent's permission dialog."""
    return build_call("hook.permission_request", event, agent, **_read_call(event, sender), dialog=dialog)


def _read_call(event: Json, sender: HookSender) -> Json:
    return {"tool": event.get("tool_name"), "params": event.get("tool_input"), "waitMs": sender.wait_s * 1000}


def answer_permission_request(result: Json) -> Json:
    """Return the reply of Claude Code and Codex. Without an answer, their own dialog decides."""
    if result["decision"] == "none":
        return {}
    decision = {"behavior": result["decision"]}
    if result["decision"] == "deny":
        decision["message"] = result["reason"]
    return {"hookSpecificOutput": {"hookEventName": "PermissionRequest", "decision": decision}}


def read_event(name: str, event: Json, agent: str) -> HookCall:
    """Return the command for an event that needs no decision. `name` is the name that Claude Code gives the event."""
    if name == "PostToolUse":
        return _read_tool_result(event, agent)
    if name == "PostToolUseFailure":
        return _build_post_tool(event, agent, result={"error": event.get("error")})
    command, params = _read_session_event(name, event)
    return build_call(command, event, agent, **params)


def _read_session_event(name: str, event: Json) -> tuple[str, Json]:  # noqa: PLR0911 - one for each event
    """Return the command and its parameters for an event that is not about a tool call."""
    match name:
        case "UserPromptSubmit":
            context = {"source": event.get("source")}
            return "hook.user_prompt", {"prompt": event.get("prompt"), "context": context, **_read_turn(event)}
        case "SessionStart":
            source = event.get("source")
            return "hook.session_start", {"source": source if source in SESSION_SOURCES else "startup"}
        case "SessionEnd":
            return "hook.session_end", {"reason": event.get("reason")}
        case "SubagentStop":
            return "hook.subagent_end", {}
        case "Stop":
            running = event.get("background_tasks")
            background = {"backgroundTasks": len(running)} if isinstance(running, list) else {}
            return "hook.stop", {"continued": event.get("stop_hook_active") is True, **_read_turn(event), **background}
        case "FileChanged":
            return "hook.file_changed", {"path": event.get("file_path")}
        case "TaskCompleted":
            todo = _todo({**event, "id": event.get("task_id"), "status": "completed"}, "task_subject")
            return "hook.todo_change", {"todos": [todo]}
        case _:
            native_name = str(name_of(event))[:EVENT_NAME_MAX]
            return "hook.event", {"event": native_name, "bytes": len(_encode(event)), **_read_turn(event)}


def _build_post_tool(event: Json, agent: str, **outcome: Any) -> HookCall:
    """Return the command for a tool call that has ended, with the fields in `outcome`."""
    tool_input = None if event.get("tool_use_id") else event.get("tool_input")  # it identifies a call without an id
    fields = {"tool": event.get("tool_name"), **outcome, "params": tool_input, "ranMs": event.get("duration_ms")}
    call = build_call("hook.post_tool", event, agent, **fields)
    return HookCall(call.command, call.params, _read_exit(event, agent))


def _read_exit(event: Json, agent: str) -> tuple[str, bool] | None:
    """Return the shell command that has ended and whether it succeeded, or None if the event does not show that.

    Each agent reports success differently. Codex does not report it at all, so its result is known only for a command
    that ends with `PROOF`, which prints a marker on success.
    """
    match event.get("tool_input"), agent, event.get("tool_response"):
        case {"command": str(line)}, "claude-code", dict({"interrupted": False} as result):
            # It also reports success for a command that is still running, and for exit code 1 of grep or test.
            return line, not (result.get("backgroundTaskId") or result.get("returnCodeInterpretation"))
        case {"command": str(line)}, "codex", str(output):
            return (line, output.rstrip().rpartition("\n")[2] == "check passed") if line.endswith(PROOF) else None
        case {"command": str(line)}, "gemini", {"llmContent": str(output)}:
            return line, _GEMINI_SUCCESS.match(output) is not None
        case {"command": str(line)}, "copilot", {"text_result_for_llm": str(output)}:
            return line, output.endswith(" with exit code 0>")
        case {"command": str(line)}, _, _:
            return line, event.get("exit_code") == 0  # from our plugin for OpenCode
    return None


def _read_turn(event: Json) -> Json:
    """Return the `turnId` parameter, which Codex calls `turn_id` and Claude Code `prompt_id`, or {} without one."""
    turn = event.get("turn_id") or event.get("prompt_id")
    return {"turnId": turn[:EVENT_NAME_MAX]} if isinstance(turn, str) else {}


def _read_tool_result(event: Json, agent: str) -> HookCall:
    """Return the command for a tool that has run.

    A tool that writes the agent's todo list gets a todo command. `goesOn` marks a call that continues in the
    background.
    """
    todos = _todos_of(event)
    if todos is not None:
        command = "hook.todo_write" if event.get("tool_name") in _TODO_LISTS else "hook.todo_change"
        return build_call(command, event, agent, todos=todos)
    result = event.get("tool_response")
    background = {"goesOn": True} if isinstance(result, dict) and result.get("backgroundTaskId") else {}
    return _build_post_tool(event, agent, result="" if result is None else result, **background)


def _todos_of(event: Json) -> list[Json] | None:
    """Return the todos that a tool has written, or None if it writes none.

    Lists are complete. `TaskCreate` and `TaskUpdate` change one item, which has an `id` and only the changed fields.
    """
    tool = str(event.get("tool_name"))
    params = event.get("tool_input")
    response = event.get("tool_response")
    if not isinstance(params, dict):
        return None
    if tool in _TODO_LISTS:
        list_field, text_field = _TODO_LISTS[tool]
        todos = params.get(list_field)
        if not isinstance(todos, list):
            return None
        # One item without a text must not cost the whole list.
        items = [_todo(todo, text_field) for todo in todos if isinstance(todo, dict)]
        return [item for item in items if isinstance(item.get("content"), str) and "removed" not in item]
    if tool == "TaskUpdate" and isinstance(response, dict) and response.get("success"):
        return [_todo({**params, "id": params.get("taskId")}, "subject")]
    if tool == "TaskCreate" and isinstance(response, dict):
        created = response.get("task")
        return [_todo({**params, **created, "status": "pending"}, "subject")] if isinstance(created, dict) else None
    return None


def _todo(native_todo: Json, text_field: str) -> Json:
    """Return a todo in the form of the server. An unknown status, such as `blocked`, is `pending`."""
    status = native_todo.get("status")
    todo = {
        "id": native_todo.get("id"),
        "content": native_todo.get(text_field),
        "activeForm": native_todo.get("activeForm"),
        "description": native_todo.get("description") if text_field != "description" else None,
    }
    if status in _REMOVED:
        todo["removed"] = True
    elif status is not None:
        todo["status"] = status if status in _TODO_STATUSES else "pending"
    return {name: value for name, value in todo.items() if value}
