"""The MCP tools as unattended and interactive agents see them.

A client repeats them in every model request, so those of an unattended agent are short. They leave out the
parameters that select a task, and the size limits, which an error explains.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from claudebench.agents.domains.sessions.tool_model import SESSION_OUTCOMES, WORKER_FIELDS
from claudebench.core.rpc.task_scope import BETWEEN_AGENTS

Json = dict[str, Any]


class WorkerTool(NamedTuple):
    """A tool's description, and its parameters with theirs. A parameter that explains itself has ''."""

    description: str
    parameters: dict[str, str]


WORKER_TOOLS = {
    "session.next_task": WorkerTool("Reread your task.", {}),
    "session.finish_task": WorkerTool(
        "Report how your task ends. Always call it, alone and last.",
        {
            "outcome": "completed only if all is done, else partial. question if the user must decide",
            "summary": "Unless completed: the question, the reason, or what is left",
            "commitMessage": "For the whole change: subject, empty line, short body",
            "note": "What the reviewer should know: risks, what you could not test",
            "reply": "To comments on your pull request",
            "parts": 'For split. after: earlier parts, as "#1"',
        },
    ),
    "session.comment_task": WorkerTool(
        "Note a finding.", {"text": "", "to": "Agent to notify", "handOver": "File to release"}
    ),
}


def shorten_tool(command: str, tool: Json, *, is_confined: bool) -> Json:
    """Return a `tools/list` entry for a worker's agent. `is_confined` means that it has a task token."""
    short = WORKER_TOOLS[command]
    schema = _outline(tool["inputSchema"])
    properties = {}
    for name, description in short.parameters.items():
        if is_confined and name in BETWEEN_AGENTS.values():
            continue
        properties[name] = schema["properties"][name]
        if description:
            properties[name]["description"] = description
    return tool | {"description": short.description, "inputSchema": schema | {"properties": properties}}


def without_worker_fields(command: str, tool: Json) -> Json:
    """Return a `tools/list` entry for an interactive agent, which ends its task and commits by itself."""
    if command != "session.finish_task":
        return tool
    schema = tool["inputSchema"]
    properties = {name: field for name, field in schema["properties"].items() if name not in WORKER_FIELDS}
    properties["outcome"] = properties["outcome"] | {"enum": list(SESSION_OUTCOMES)}
    return tool | {"inputSchema": schema | {"properties": properties, "required": ["outcome", "summary"]}}


def _outline(schema: Json) -> Json:
    outline = {key: schema[key] for key in ("type", "enum", "required") if schema.get(key)}
    if "items" in schema:
        outline["items"] = _outline(schema["items"])
    if "properties" in schema:
        outline["properties"] = {name: _outline(field) for name, field in schema["properties"].items()}
    return outline
