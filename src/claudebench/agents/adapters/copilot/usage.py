"""The counts in a transcript of Copilot CLI, which includes its subagents. Its `cost` is not in dollars."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

from claudebench.agents.protocol.transcripts import ModelRequest, to_ms

if TYPE_CHECKING:
    from collections.abc import Iterator

MARKERS = (b'"session.usage_record"',)


def find_transcripts(event: dict[str, Any]) -> list[str]:
    """Return the session's transcript.

    Only the end of a turn names it. For other events, it is found below `copilot_home`, which the hook program adds.
    """
    path = event.get("transcript_path")
    if isinstance(path, str):
        return [path]
    session = event.get("parent_agent_id") or event.get("session_id")
    # The parent can be another subagent, which has no folder. The file itself appears only after the first hooks.
    folder = f"{event.get('copilot_home')}/session-state/{session}"
    return [f"{folder}/events.jsonl"] if os.path.exists(folder) else []  # noqa: PTH110 - never raises


def parse(record: Any, _state: dict[str, Any]) -> Iterator[ModelRequest]:
    """Yield the model request in one transcript line. Copilot's input count includes cached tokens; ours does not."""
    usage = record["data"]["usage"]
    read = usage.get("cacheReadTokens", 0)
    written = usage.get("cacheWriteTokens", 0)
    yield ModelRequest(
        id=record["id"],
        at_ms=to_ms(record["timestamp"]),
        model=usage["model"],
        input=usage["inputTokens"] - read - written,
        cache_read=read,
        cache_write=written,
        output=usage["outputTokens"],
        subagent=record.get("agentId", ""),
    )
