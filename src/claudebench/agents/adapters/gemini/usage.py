"""The counts in a transcript of Gemini CLI, which repeats a message with its id whenever the message changes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claudebench.agents.protocol.transcripts import ModelRequest, list_newest, to_ms, walk_transcripts

if TYPE_CHECKING:
    from collections.abc import Iterator

MARKERS = (b'"tokens"',)
SUBAGENTS_READ = 10  # the most recently modified transcripts


def find_transcripts(event: dict[str, Any]) -> list[str]:
    """Return the transcripts of the session and of its most recently active subagents."""
    path = event.get("transcript_path")
    if not isinstance(path, str) or event.get("hook_event_name") == "SessionStart":  # a resume names a wrong file
        return []
    # No event names a subagent. Their transcripts are in a folder named after the session.
    folder = f"{path.rpartition('/')[0]}/{event.get('session_id')}"
    return [path, *list_newest(walk_transcripts(folder), SUBAGENTS_READ)]


def parse(record: Any, _state: dict[str, Any]) -> Iterator[ModelRequest]:
    """Yield the model request in one transcript line. Gemini's input count includes cached tokens; ours does not."""
    tokens = record["tokens"]
    yield ModelRequest(
        id=record["id"],
        at_ms=to_ms(record["timestamp"]),
        model=record["model"],
        input=tokens["input"] - tokens["cached"] + tokens.get("tool", 0),
        cache_read=tokens["cached"],
        output=tokens["output"] + tokens.get("thoughts", 0),
    )
