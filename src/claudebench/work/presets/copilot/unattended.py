"""Copilot CLI 1.0 in a worker. It expands nothing in a prompt, and reports no time at which a limit ends."""

from __future__ import annotations

from typing import TYPE_CHECKING
from uuid import uuid4

from claudebench.client.worker.job import OutputText
from claudebench.work.presets.copilot import account
from claudebench.work.presets.preset import Json, Preset, describe_call
from claudebench.work.programs.failure import FailureKind, RunFailure, classify_status

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.programs.activity import AgentActivity
    from claudebench.work.programs.program import Assignment, Ending, Launch

_KIND_BY_TYPE = {
    "authentication": FailureKind.LOGIN_REFUSED,
    "quota": FailureKind.USAGE_LIMIT,
    "rate_limit": FailureKind.USAGE_LIMIT,
}


class CopilotPreset(Preset):
    """Runs Copilot CLI without a terminal, and reads its JSON events."""

    # Without the last two, it refuses each command that names a URL or a path such as /usr/bin/env.
    usual_options = "--output-format=json --no-ask-user --allow-tool=shell,write --allow-all-urls --allow-all-paths"
    resume_option = "--session-id"
    login_arguments = "login"
    switches = r"--config-dir\b"

    def launch(self, command: list[str], assignment: Assignment) -> Launch:
        """Choose a new conversation's id. Copilot prints it only at its end, which a stopped run never reaches."""
        if assignment.on_conversation and not assignment.conversation:
            conversation = str(uuid4())
            assignment.on_conversation(conversation)
            assignment = assignment._replace(conversation=conversation)
        return super().launch(command, assignment)

    def describe_account(self, program: str) -> str | None:  # noqa: ARG002
        return account.describe_account()

    def read(self, event: Json, ending: Ending) -> Iterator[OutputText]:
        """Record one output event in `ending`, the run's result. Yield the texts to show for it."""
        _follow_activity(event, ending.activity)
        match event["type"], event.get("data", {}):
            case "assistant.message", {"content": str(text)} if text:
                ending.answer = text
                yield OutputText("message", text)
            case "tool.execution_start", call:
                yield describe_call(call["toolName"], call.get("arguments"))
            case "model.call_final_result", {"result": "transport_error"}:  # the error that follows has no status
                ending.failure = RunFailure(FailureKind.UNREACHABLE)
            case "session.error", error:
                kind = _classify(error) or ending.failure_kind or FailureKind.TASK
                ending.failure = RunFailure(kind, error["message"])
                yield OutputText("log", error["message"])
            case "result", _:
                ending.conversation = event["sessionId"]


def _follow_activity(event: Json, activity: AgentActivity) -> None:
    match event["type"], event.get("data", {}):
        case "model.call_start", _:
            activity.has_open_request = True
            activity.has_background_job = False
        case "assistant.message_delta" | "assistant.reasoning_delta" | "assistant.tool_call_delta", _:
            activity.record_output(is_complete=False)
        case "assistant.message", _:
            activity.record_output()
        case "tool.execution_start", {"toolCallId": call_id}:
            activity.open_call(call_id)
        case "tool.execution_complete", {"toolCallId": call_id}:
            activity.close_call(call_id)
        case "assistant.idle", _:  # it exits now unless a job is left, and no event lists the jobs
            activity.has_open_request = False
            activity.has_background_job = True


def _classify(error: Json) -> FailureKind | None:
    if error["errorType"] in _KIND_BY_TYPE:
        return _KIND_BY_TYPE[error["errorType"]]
    status = error.get("statusCode")
    return classify_status(status) if status else None


PRESET = CopilotPreset()
