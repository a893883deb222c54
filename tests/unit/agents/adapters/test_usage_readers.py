"""The counts in the transcripts of Claude Code, Codex, Gemini and Copilot."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING, Any

import pytest

from claudebench.agents.protocol.transcripts import LISTED_MAX, MISSING, Transcript, find_reader

if TYPE_CHECKING:
    from pathlib import Path

TIME = {"timestamp": "2026-01-01T00:00:00.000Z"}
COUNTS = ("input", "cacheRead", "cacheWrite", "output", "subagent")


def write(path: Path, *records: object) -> str:
    """Write a transcript, and return its path."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("".join(f"{json.dumps(record)}\n" for record in records))
    return str(path)


def read(agent: str, **event: object) -> list[dict[str, Any]]:
    """Return the report of each transcript of an event."""
    reader = find_reader(agent)
    assert reader
    return [Transcript(path, reader).read() for path in reader.find_transcripts(event)]


def count(agent: str, **event: object) -> list[tuple[Any, ...]]:
    """Return the counts of each request in the transcripts of an event."""
    return [tuple(each[name] for name in COUNTS) for report in read(agent, **event) for each in report["requests"]]


def codex_request(thread: str, total: int) -> dict[str, Any]:
    """Return a line for the session `main` of a provider that gives each response the same id."""
    usage = {"input_tokens": 100, "cached_input_tokens": 60, "cache_write_input_tokens": 30, "output_tokens": 9}
    ids = {"session_id": "main", "thread_id": thread, "turn_id": f"of-{thread}", "response_id": "r", "model": "m"}
    payload = {**ids, "usage": usage | {"reasoning_output_tokens": 4}, "thread_token_usage": {"total_tokens": total}}
    return {**TIME, "type": "token_usage_record", "payload": payload}


def claude_block(speed: str = "standard", **fields: object) -> dict[str, Any]:
    """Return a line of Claude Code from a gateway that gives each reply the same id."""
    message = {"id": "same", "model": "m", "usage": {"input_tokens": 10, "output_tokens": 9, "speed": speed}}
    return {**TIME, "type": "assistant", "message": message, **fields}


@pytest.mark.parametrize("field", ["requestRef", "requestId", "uuid"])
def test_replies_with_one_id_count_separately(tmp_path: Path, field: str) -> None:
    """Each reply counts once, however many blocks it has (ccusage/ccusage#1635)."""
    blocks = [claude_block(apiBlockIndex=index) | {field: reply} for reply in "abc" for index in (0, 1)]

    (report,) = read("claude-code", transcript_path=write(tmp_path / "main.jsonl", *blocks))

    assert [request["id"] for request in report["requests"]] == ["same", "b", "c"]


def test_a_large_folder_hides_no_subagent(tmp_path: Path) -> None:
    """The agent of a workflow is found beside a newer folder with thousands of files."""
    main = write(tmp_path / "main.jsonl", claude_block())
    write(tmp_path / "main/subagents/workflows/w/agent-a.jsonl", claude_block(agentId="a"))
    os.utime(tmp_path / "main/subagents", (0, 0))
    result = write(tmp_path / "main/tool-results/result")
    for number in range(LISTED_MAX):
        os.link(result, f"{result}-{number}")

    assert count("claude-code", transcript_path=main, agent_id="a") == [(10, 0, 0, 9, ""), (10, 0, 0, 9, "a")]


def test_a_fast_request_names_its_mode(tmp_path: Path) -> None:
    """The mode is part of the model's name for as long as it is switched on (ccusage/ccusage#1704)."""
    on, off = ({"type": "event_msg", "payload": {"thread_settings": {"service_tier": tier}}} for tier in ("fast", None))
    lines = {
        "codex": (on, codex_request("main", 109), off, codex_request("main", 218)),
        "claude-code": (claude_block("fast", requestId="a"), claude_block(requestId="b")),
    }
    for agent, records in lines.items():
        (report,) = read(agent, transcript_path=write(tmp_path / "main.jsonl", *records))

        assert [request["model"] for request in report["requests"]] == ["m+fast", "m"]


def test_codex_counts_requests_not_totals(tmp_path: Path) -> None:
    """The input excludes the cache, reasoning is not added again, and the end of a subagent names its transcript."""
    main = write(tmp_path / "main", codex_request("main", 109), codex_request("main", 218))
    own = write(tmp_path / "own", codex_request("child", 109))

    counts = count("codex", transcript_path=main, agent_transcript_path=own)

    assert counts == [(10, 60, 30, 9, ""), (10, 60, 30, 9, ""), (10, 60, 30, 9, "child")]


def test_an_older_codex_has_the_model_of_the_turn(tmp_path: Path) -> None:
    """A request without a model counts once, for the model of the latest turn or else for an unknown one."""
    first, second = (codex_request("main", total) for total in (109, 218))
    del first["payload"]["model"], second["payload"]["model"]
    turn = {**TIME, "type": "turn_context", "payload": {"model": "large"}}
    info = {"last_token_usage": second["payload"]["usage"]}
    repetition = {**TIME, "type": "event_msg", "payload": {"type": "token_count", "info": info}}

    (report,) = read("codex", transcript_path=write(tmp_path / "main", first, turn, second, repetition))

    assert [(request["model"], request["output"]) for request in report["requests"]] == [("unknown", 9), ("large", 9)]


def test_codex_without_a_transcript_is_unknown() -> None:
    """A session that keeps no transcript does not count as one without usage."""
    assert read("codex", hook_event_name="Stop", transcript_path=None) == [{"unknown": MISSING}]


def test_codex_has_the_latest_limit_of_the_subscription(tmp_path: Path) -> None:
    """The limit of a single model does not replace it."""

    def limit(name: str, percent: float) -> dict[str, Any]:
        primary = {"used_percent": percent, "window_minutes": 300, "resets_at": 7}
        limits = {"limit_id": name, "primary": primary, "secondary": None}
        return {"type": "event_msg", "payload": {"type": "token_count", "rate_limits": limits}}

    path = write(tmp_path / "main", limit("codex", 61.0), limit("codex", 62.0), limit("codex_small", 1.0))

    assert read("codex", transcript_path=path) == [{"limits": [{"minutes": 300, "percent": 62.0, "resetsAtMs": 7000}]}]


def test_gemini_counts_a_message_once(tmp_path: Path) -> None:
    """A repeated message is one request, thoughts are output, and the transcripts of subagents are found."""
    message = {**TIME, "id": "a", "model": "m", "tokens": {"input": 100, "cached": 60, "output": 5, "thoughts": 4}}
    path = write(tmp_path / "session.jsonl", message | {"tokens": None}, message, message)
    write(tmp_path / "main" / "child.jsonl", message | {"id": "b"})

    assert count("gemini", session_id="main", transcript_path=path) == [(40, 60, 0, 9, "")] * 2


def test_copilot_is_counted_before_an_event_names_its_transcript(tmp_path: Path) -> None:
    """The call of a subagent leads to the transcript of its parent, and the input excludes the cache."""
    usage = {"model": "m", "inputTokens": 100, "cacheReadTokens": 60, "cacheWriteTokens": 30, "outputTokens": 9}
    record = {**TIME, "type": "session.usage_record", "id": "a", "agentId": "child", "data": {"usage": usage}}
    write(tmp_path / "session-state/main/events.jsonl", record)

    counts = count("copilot", copilot_home=str(tmp_path), session_id="child", parent_agent_id="main")

    assert counts == [(10, 60, 30, 9, "child")]


def test_copilots_transcript_is_expected_before_it_exists(tmp_path: Path) -> None:
    """Copilot can run its first hooks before it creates the transcript, which must then be read again later."""
    (tmp_path / "session-state/main").mkdir(parents=True)

    assert read("copilot", copilot_home=str(tmp_path), session_id="main") == [{"unknown": MISSING}]
    assert read("copilot", copilot_home=str(tmp_path), session_id="grandchild", parent_agent_id="child") == []


@pytest.mark.parametrize("is_local", [True, False])
def test_only_a_local_transcript_is_checked_without_a_thread(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_local: bool
) -> None:
    """A transcript on a network drive never counts as unchanged, because that check would block the event loop."""
    monkeypatch.setattr("claudebench.agents.protocol.transcripts.is_on_local_disk", lambda _: is_local)
    reader = find_reader("codex")
    assert reader
    transcript = Transcript(write(tmp_path / "session.jsonl", {}), reader)
    transcript.read()

    assert transcript.is_unchanged() == is_local


def claude_reply(name: str, **more: object) -> dict[str, Any]:
    """Return a line with a reply of the model `main`."""
    usage = {"input_tokens": 3, "cache_read_input_tokens": 40, "output_tokens": 7, **more}
    return {**TIME, "type": "assistant", "message": {"id": name, "model": "main", "usage": usage}}


def test_claude_code_counts_an_advisor_for_its_own_model(tmp_path: Path) -> None:
    """The other iterations are already in the sums of the reply, and a repeated line adds nothing."""
    own = {"type": "message", "input_tokens": 3, "output_tokens": 7}
    advice = {"type": "advisor_message", "model": "second", "input_tokens": 500, "output_tokens": 60}
    reply = claude_reply("a", iterations=[own, advice])

    (report,) = read("claude-code", transcript_path=write(tmp_path / "s.jsonl", reply, reply))

    found = [(each["model"], each["input"], each["output"]) for each in report["requests"]]
    assert found == [("main", 3, 7), ("second", 500, 60)]


def test_claude_code_counts_a_subagent_in_the_file_of_its_parent(tmp_path: Path) -> None:
    """Its reply counts, but neither other progress nor the sums in its result do."""
    path = write(
        tmp_path / "s.jsonl",
        {**TIME, "type": "progress", "data": {"agentId": "child", "message": claude_reply("a")}},
        {**TIME, "type": "progress", "data": {"output": "usage"}},
        {**TIME, "type": "user", "message": {}, "toolUseResult": {"usage": {"input_tokens": 3, "output_tokens": 7}}},
    )

    assert count("claude-code", transcript_path=path) == [(3, 40, 0, 7, "child")]
