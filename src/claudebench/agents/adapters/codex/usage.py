"""The counts in a transcript of Codex. Each subagent has a transcript of its own."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claudebench.agents.protocol.transcripts import TEXT_MAX, ModelRequest, SubscriptionLimit, add_mode, to_ms

if TYPE_CHECKING:
    from collections.abc import Iterator

MARKERS = (b'"token_usage_record"', b'"turn_context"', b'"thread_settings"', b'"used_percent"')
UNKNOWN_MODEL = "unknown"  # it has no price, but its tokens count


def find_transcripts(event: dict[str, Any]) -> list[str]:
    """Return the transcripts that an event names."""
    candidates = (event.get("transcript_path"), event.get("agent_transcript_path"))
    paths = [path for path in candidates if isinstance(path, str)]
    if event.get("hook_event_name") in ("PreToolUse", "Stop") and not paths:  # as with --ephemeral
        return [""]  # this path is never found, so the usage is reported as unknown
    return paths


def parse(record: Any, state: dict[str, Any]) -> Iterator[ModelRequest | SubscriptionLimit]:
    """Yield the model request or the subscription limits in one line of a transcript."""
    payload = record["payload"]
    if record["type"] == "turn_context":  # version 0.172 and older name the model only here
        state["model"] = str(payload["model"])[:TEXT_MAX]
        return
    if "thread_settings" in payload:
        state["mode"] = str(payload["thread_settings"].get("service_tier"))[:TEXT_MAX]
        return
    if record["type"] == "token_usage_record":
        usage = payload["usage"]
        thread = payload["thread_id"]
        read = usage["cached_input_tokens"]
        written = usage.get("cache_write_input_tokens", 0)
        yield ModelRequest(
            # `response_id` is whatever the provider sends, and need not be unique.
            id=f"{payload['turn_id']}:{payload['thread_token_usage']['total_tokens']}",
            at_ms=to_ms(record["timestamp"]),
            model=add_mode(payload.get("model") or state.get("model", UNKNOWN_MODEL), state.get("mode")),
            input=usage["input_tokens"] - read - written,
            cache_read=read,
            cache_write=written,
            output=usage["output_tokens"],
            subagent="" if thread == payload["session_id"] else thread,
        )
        return
    limits = payload["rate_limits"]
    if limits.get("limit_id") in (None, "codex"):  # other limits apply to single models
        for limit in filter(None, (limits["primary"], limits["secondary"])):
            yield SubscriptionLimit(limit["window_minutes"], limit["used_percent"], limit["resets_at"] * 1000)
