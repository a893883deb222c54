"""The requests in the transcripts of Claude Code 2.1.

Each block of a reply has a line with the same `message.id`, whose output count can grow. A subagent has its own file.
"""

from __future__ import annotations

import os
from contextlib import suppress
from itertools import islice
from typing import Any

from claudebench.agents.transcripts import ModelRequest, to_ms

MARKERS = (b'"usage"',)
LISTED_MAX = 150  # entries read from the folder of the subagents' transcripts


def find_transcripts(event: dict[str, Any]) -> list[str]:
    """Return the session's transcript and the sending subagent's. At the end of a turn, include all subagents."""
    path = event.get("transcript_path")
    subagent = event.get("agent_id")
    if not isinstance(path, str) or not path.endswith(".jsonl"):
        return []
    folder = f"{path.removesuffix('.jsonl')}/subagents"
    if subagent:
        return [path, str(event.get("agent_transcript_path") or f"{folder}/agent-{subagent}.jsonl")]
    if event.get("hook_event_name") == "Stop":  # the last hook of a subagent is lost while no server runs
        with suppress(OSError, ValueError), os.scandir(folder) as entries:
            return [path, *(entry.path for entry in islice(entries, LISTED_MAX) if entry.name.endswith(".jsonl"))]
    return [path]


def parse(record: Any, _state: dict[str, Any]) -> list[ModelRequest]:
    """Return the model requests in one line of a transcript."""
    if record["type"] == "progress":  # earlier versions copy the replies of a subagent into the file of its parent
        record = record["data"]["message"] | {"agentId": record["data"].get("agentId")}
    message = record["message"]
    if record["type"] != "assistant" or message["model"] == "<synthetic>":  # such as the text of an error
        return []
    usage_by_id = {message["id"]: message["usage"]}
    for number, step in enumerate(message["usage"].get("iterations") or ()):
        if step.get("type") == "advisor_message":  # a request to a second model, which the sums leave out
            usage_by_id[f"{message['id']}:{number}"] = step
    return [
        ModelRequest(
            request_id,
            to_ms(record["timestamp"]),
            usage.get("model") or message["model"],
            input=usage.get("input_tokens"),
            cache_read=usage.get("cache_read_input_tokens") or 0,
            cache_write=usage.get("cache_creation_input_tokens") or 0,
            output=usage.get("output_tokens"),
            cache_write_hour=(usage.get("cache_creation") or {}).get("ephemeral_1h_input_tokens") or 0,
            subagent=record.get("agentId") or "",
        )
        for request_id, usage in usage_by_id.items()
    ]
