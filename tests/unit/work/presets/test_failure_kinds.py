"""Each preset reads from its client's fields why a run has failed, and what a silent agent is waiting for."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest
from tests.support.sample_tasks import make_task
from tests.support.tables import for_each_row

from claudebench.work.presets.unattended import AgentProgram
from claudebench.work.programs import activity
from claudebench.work.programs.failure import FailureKind
from claudebench.work.programs.program import Assignment, Ending

Json = dict[str, Any]
UNREACHABLE = FailureKind.UNREACHABLE
LOGIN_REFUSED = FailureKind.LOGIN_REFUSED
UNUSABLE = FailureKind.CONVERSATION_UNUSABLE

CLAUDE_CALL = {
    "type": "assistant",
    "message": {"content": [{"type": "tool_use", "id": "1", "name": "Bash", "input": {}}]},
}
CLAUDE_RESULT = {"type": "user", "message": {"content": [{"type": "tool_result", "tool_use_id": "1"}]}}
CLAUDE_REQUEST = {"type": "system", "subtype": "status", "status": "requesting"}
CLAUDE_RETRY = {"type": "system", "subtype": "api_retry", "error": "server_error", "retry_delay_ms": 500}
CLAUDE_JOB = {"type": "system", "subtype": "background_tasks_changed", "tasks": [{}]}
CODEX_TURN = {"type": "turn.started"}
CODEX_CALL = {"type": "item.started", "item": {"id": "1", "type": "command_execution", "command": "ls"}}
GEMINI_TURN = {"type": "message", "role": "user"}
GEMINI_CALL = {"type": "tool_use", "tool_id": "1", "tool_name": "shell", "parameters": {}}
GEMINI_ERROR = {"type": "result", "status": "error", "error": {"type": "Error", "message": "no"}}
OPENCODE_TURN = {"type": "claudebench.turn", "isRunning": True}
OPENCODE_CALL = {"type": "claudebench.call", "callID": "1"}
OPENCODE_RESULT = {"type": "tool_use", "part": {"id": "1", "tool": "shell", "state": {"input": {}}}}
COPILOT_CALL = {"type": "tool.execution_start", "data": {"toolCallId": "1", "toolName": "bash"}}


def claude_error(**fields: Any) -> Json:
    return {"type": "result", "is_error": True, "result": "no", **fields}


def opencode_error(**fields: Any) -> Json:
    return {"type": "error", "error": fields}


def copilot_error(**fields: Any) -> Json:
    return {"type": "session.error", "data": {"errorType": "query", "message": "no", **fields}}


def read(agent: str, lines: list[Any]) -> tuple[AgentProgram, Ending]:
    program = AgentProgram(agent, agent, [agent])
    ending = Ending()
    for line in lines:
        pieces = program.read(line if isinstance(line, str) else json.dumps(line), ending)
        ending.output += "".join(f"{piece.text}\n" for piece in pieces)
    return program, ending


def classify(agent: str, lines: list[Any], code: int = 1, resumed: str = "") -> FailureKind | None:
    program, ending = read(agent, lines)
    ending.code = code
    program.finish(ending, Assignment(make_task(), Path(), conversation=resumed))
    return ending.failure_kind


@for_each_row(
    ("agent", "lines", "code", "kind"),
    [
        ("claude-code", [claude_error(api_error_status=529)], 1, UNREACHABLE),
        ("claude-code", [claude_error(api_error_status=None, terminal_reason="api_error")], 1, UNREACHABLE),
        ("claude-code", [claude_error(api_error_status=403)], 1, LOGIN_REFUSED),
        ("claude-code", [claude_error(api_error_status=404)], 1, FailureKind.WRONG_MODEL),
        ("claude-code", [CLAUDE_CALL, claude_error(api_error_status=404)], 1, UNREACHABLE),
        ("claude-code", [CLAUDE_CALL, claude_error(terminal_reason="prompt_too_long")], 1, UNUSABLE),
        ("claude-code", [claude_error(terminal_reason="prompt_too_long")], 1, FailureKind.TASK),
        ("claude-code", [CLAUDE_CALL, claude_error(result="503, unknown model, log in")], 1, FailureKind.TASK),
        ("claude-code", [CLAUDE_CALL], 137, FailureKind.TASK),
        ("claude-code", [CLAUDE_RETRY | {"error": "authentication_failed", "attempt": 1}], 0, None),
        ("gemini", [GEMINI_ERROR], 503 % 256, UNREACHABLE),
        ("gemini", [GEMINI_ERROR], 1, UNREACHABLE),
        ("gemini", [], 41, LOGIN_REFUSED),
        ("gemini", ['Error: {"reason":"API_KEY_INVALID"}', GEMINI_ERROR], 400 % 256, LOGIN_REFUSED),
        ("gemini", [GEMINI_CALL, GEMINI_ERROR], 400 % 256, UNUSABLE),
        ("gemini", ["  code: 404", GEMINI_ERROR], 1, FailureKind.WRONG_MODEL),
        ("opencode", [opencode_error(name="APIError", data={"isRetryable": True})], 1, UNREACHABLE),
        ("opencode", [opencode_error(name="APIError", data={"statusCode": 401})], 1, LOGIN_REFUSED),
        ("opencode", [OPENCODE_CALL, opencode_error(name="ContextOverflowError", data={})], 1, UNUSABLE),
        ("opencode", [opencode_error(name="ContextOverflowError", data={}), OPENCODE_CALL], 0, None),
        ("opencode", [opencode_error(type="provider.transport")], 1, UNREACHABLE),
        ("opencode", [opencode_error(type="provider.no-route")], 1, FailureKind.WRONG_MODEL),
        ("copilot", [copilot_error(statusCode=503)], 1, UNREACHABLE),
        ("copilot", [copilot_error(errorType="authentication")], 1, LOGIN_REFUSED),
        ("copilot", [copilot_error()], 1, FailureKind.TASK),
        ("copilot", ["a line that is no event"], 1, FailureKind.CANNOT_START),
    ],
)
def test_a_failure_is_classified_by_fields(agent: str, lines: list[Any], code: int, kind: FailureKind | None) -> None:
    """No message decides it, and an error from which the client has recovered is none."""
    assert classify(agent, lines, code) is kind


def test_a_conversation_that_gets_no_answer_is_unusable() -> None:
    """That holds for a lost one and for a refused one, but not during an outage."""
    assert classify("codex", ["a line that is no event"], resumed="a-1") is UNUSABLE
    assert classify("claude-code", [claude_error(api_error_status=400)], resumed="a-1") is UNUSABLE
    assert classify("claude-code", [claude_error(api_error_status=503)], resumed="a-1") is UNREACHABLE


async def judge_silence(agent: str, lines: list[Any], *, has_question: bool = False) -> FailureKind | None:
    """Return the failure of an agent that prints nothing after these lines, or None if it may stay silent."""

    async def waits_for_approval() -> bool:
        return has_question

    _, ending = read(agent, lines)
    watcher = asyncio.create_task(activity.wait_for_silence(ending.activity, waits_for_approval))
    for _ in range(3 * activity.SILENCE_CHECKS):  # without a delay, each check takes one turn of the event loop
        await asyncio.sleep(0)
    watcher.cancel()
    return watcher.result().kind if watcher.done() else None


@pytest.fixture(autouse=True)
def _without_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(activity, "SILENCE_MAX_S", 0)


@for_each_row(
    ("agent", "lines", "kind"),
    [
        ("claude-code", [CLAUDE_CALL], None),
        ("claude-code", [CLAUDE_CALL, CLAUDE_RESULT], FailureKind.STALLED),
        ("claude-code", [CLAUDE_CALL, CLAUDE_RESULT, CLAUDE_REQUEST], UNREACHABLE),
        ("claude-code", [CLAUDE_JOB], None),
        ("claude-code", [CLAUDE_JOB, CLAUDE_RETRY], UNREACHABLE),
        ("codex", [], FailureKind.STALLED),
        ("codex", [CODEX_TURN], UNREACHABLE),
        ("codex", [CODEX_TURN, CODEX_CALL], None),
        ("codex", [CODEX_TURN, CODEX_CALL, {"type": "error", "message": "again"}], UNREACHABLE),
        ("gemini", [GEMINI_TURN, GEMINI_CALL], None),
        ("gemini", [GEMINI_TURN, GEMINI_CALL, {"type": "tool_result", "tool_id": "1"}], UNREACHABLE),
        ("opencode", [OPENCODE_TURN, OPENCODE_CALL], None),
        ("opencode", [OPENCODE_TURN, OPENCODE_CALL, OPENCODE_RESULT], UNREACHABLE),
        ("copilot", [{"type": "model.call_start"}], UNREACHABLE),
        ("copilot", [{"type": "model.call_start"}, COPILOT_CALL], None),
        ("copilot", [{"type": "assistant.idle"}], None),
    ],
)
async def test_silence_is_judged_by_what_is_open(agent: str, lines: list[Any], kind: FailureKind | None) -> None:
    """A request makes it an outage, a tool call or a background job excuses it, and otherwise it is a stall."""
    assert await judge_silence(agent, lines) is kind


async def test_waiting_for_an_approval_is_no_failure() -> None:
    """Codex prints nothing while its call waits for the user."""
    assert await judge_silence("codex", [CODEX_TURN], has_question=True) is None
