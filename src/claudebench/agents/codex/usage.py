"""The counts in a transcript of Codex. Each subagent has a transcript of its own."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claudebench.agents.transcripts import ModelRequest, SubscriptionLimit, to_ms

if TYPE_CHECKING:
    from collections.abc import Iterator

MARKERS = (b'"token_usage_record"', b'"used_percent"')


def find_transcripts(event: dict[str, Any]) -> list[str]:
    paths = (event.get("transcript_path"), event.get("agent_transcript_path"))
    missing = [""] if event.get("hook_event_name") == "Stop" else []  # as with --ephemeral; the usage is then unknown
    return [path for path in paths if isinstance(path, str)] or missing


def parse(record: Any, _state: dict[str, Any]) -> Iterator[ModelRequest | SubscriptionLimit]:
    payload = record["payload"]
    if record["type"] == "token_usage_record":
        usage = payload["usage"]
        thread = payload["thread_id"]
        read = usage["cached_input_tokens"]
        written = usage.get("cache_write_input_tokens", 0)
        yield ModelRequest(
            # `response_id` is whatever the provider sends, and need not be unique.
            id=f"{payload['turn_id']}:{payload['thread_token_usage']['total_tokens']}",
            at_ms=to_ms(record["timestamp"]),
            model=payload["model"],
            input=usage["input_tokens"] - read - written,
            cache_read=read,
            cache_write=written,
            output=usage["output_tokens"],
            subagent="" if thread == payload["session_id"] else thread,
        )
    elif (limits := payload["rate_limits"]).get("limit_id") in (None, "codex"):  # others apply to single models
        for limit in filter(None, (limits["primary"], limits["secondary"])):
            yield SubscriptionLimit(limit["window_minutes"], limit["used_percent"], limit["resets_at"] * 1000)
