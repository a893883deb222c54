"""The counts in a transcript of Gemini CLI, which repeats a message with its id whenever the message changes."""

from __future__ import annotations

import os
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Any

from claudebench.agents.transcripts import ModelRequest, to_ms

if TYPE_CHECKING:
    from collections.abc import Iterator

MARKERS = (b'"tokens"',)
SUBAGENTS_MAX = 1_000
SUBAGENTS_READ = 10  # the latest to write


def find_transcripts(event: dict[str, Any]) -> list[str]:
    """No event names a subagent. Their transcripts are in a folder with the id of the session."""
    path = event.get("transcript_path")
    if not isinstance(path, str) or event.get("hook_event_name") == "SessionStart":  # a resume names a wrong file
        return []
    with suppress(OSError, ValueError), os.scandir(f"{path.rpartition('/')[0]}/{event.get('session_id')}") as folder:
        files = [each.path for each in islice(folder, SUBAGENTS_MAX) if each.name.endswith(".jsonl")]
        return [path, *sorted(files, key=os.path.getmtime)[-SUBAGENTS_READ:]]
    return [path]


def parse(record: Any, _state: dict[str, Any]) -> Iterator[ModelRequest]:
    tokens = record["tokens"]
    yield ModelRequest(
        id=record["id"],
        at_ms=to_ms(record["timestamp"]),
        model=record["model"],
        input=tokens["input"] - tokens["cached"] + tokens.get("tool", 0),
        cache_read=tokens["cached"],
        output=tokens["output"] + tokens.get("thoughts", 0),
    )
