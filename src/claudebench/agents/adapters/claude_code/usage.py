"""The requests in the transcripts of Claude Code 2.1.

Each block of a reply has a line with the same `message.id`, whose output count can grow. A subagent has its own file.
Its place below the session's folder depends on what has started the subagent, such as `subagents/workflows/ID/`.
"""

from __future__ import annotations

import os
from typing import Any

from claudebench.agents.protocol.transcripts import (
    TEXT_MAX,
    ModelRequest,
    add_mode,
    list_newest,
    to_ms,
    walk_transcripts,
)

MARKERS = (b'"usage"',)
READ_AT_END = 150  # transcripts of subagents
READ_IF_UNNAMED = 10


def find_transcripts(event: dict[str, Any]) -> list[str]:
    """Return the session's transcript and the sending subagent's. At the end of a turn, include all subagents."""
    path = event.get("transcript_path")
    subagent = event.get("agent_id")
    if not isinstance(path, str) or not path.endswith(".jsonl"):
        return []
    folder = path.removesuffix(".jsonl")
    if named := event.get("agent_transcript_path"):
        return [path, str(named)]
    if subagent:
        return [path, *_find_subagent(folder, f"agent-{subagent}.jsonl")]
    # The last hook of a subagent is lost while no server runs, and can precede its last line.
    if event.get("hook_event_name") in ("Stop", "SessionEnd"):
        return [path, *list_newest(walk_transcripts(folder), READ_AT_END)]
    return [path]


def _find_subagent(folder: str, name: str) -> list[str]:
    """Return the transcript with this name or, if there is none, those that are most likely to be the subagent's."""
    usual = f"{folder}/subagents/{name}"
    if os.path.exists(usual):  # noqa: PTH110 - never raises
        return [usual]
    others = []
    for path in walk_transcripts(folder):
        if path.endswith(f"/{name}"):
            return [path]
        others.append(path)
    # The file is not written yet, or is not named after the id in the hook.
    return [usual, *list_newest(others, READ_IF_UNNAMED)]


def parse(record: Any, state: dict[str, Any]) -> list[ModelRequest]:
    """Return the model requests in one line of a transcript."""
    if record["type"] == "progress":  # earlier versions copy the replies of a subagent into the file of its parent
        record = record["data"]["message"] | {"agentId": record["data"].get("agentId")}
    message = record["message"]
    if record["type"] != "assistant" or message["model"] == "<synthetic>":  # such as the text of an error
        return []
    reply_id = _identify_reply(record, state)
    usage_by_id = {reply_id: message["usage"]}
    for number, step in enumerate(message["usage"].get("iterations") or ()):
        if step.get("type") == "advisor_message":  # a request to a second model, which the sums leave out
            usage_by_id[f"{reply_id}:{number}"] = step
    return [
        ModelRequest(
            request_id,
            to_ms(record["timestamp"]),
            add_mode(usage.get("model") or message["model"], usage.get("speed")),
            input=usage.get("input_tokens"),
            cache_read=usage.get("cache_read_input_tokens") or 0,
            cache_write=usage.get("cache_creation_input_tokens") or 0,
            output=usage.get("output_tokens"),
            cache_write_hour=(usage.get("cache_creation") or {}).get("ephemeral_1h_input_tokens") or 0,
            subagent=record.get("agentId") or "",
        )
        for request_id, usage in usage_by_id.items()
    ]


def _identify_reply(record: Any, state: dict[str, Any]) -> str:
    """Return the message's id. Some gateways give every reply the same one, so a repetition gets its request's id."""
    message_id: str = record["message"]["id"][:TEXT_MAX]
    if record.get("apiBlockIndex") == 0:  # older versions mark a gateway's new reply only in this way
        state["first_block"] = str(record.get("uuid"))[:TEXT_MAX]
    request_id = str(record.get("requestRef") or record.get("requestId") or state.get("first_block", ""))[:TEXT_MAX]
    if message_id != state.get("message"):
        state["message"] = message_id
        state["first_request"] = request_id
    is_repetition = request_id and request_id != state["first_request"]
    return request_id if is_repetition else message_id
