"""Claude Code 2.1 in a worker."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from claudebench.agents.adapters.claude_code.settings_check import HOOKS_ON
from claudebench.client.worker.job import OutputText
from claudebench.work.presets.claude_code import account
from claudebench.work.presets.preset import Json, Preset, describe_call, describe_retry, record_retry
from claudebench.work.programs.failure import FailureKind, RunFailure, classify_status

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.programs.activity import AgentActivity
    from claudebench.work.programs.program import Assignment, Ending, Launch

_KIND_BY_ERROR = {
    "authentication_failed": FailureKind.LOGIN_REFUSED,
    "billing_error": FailureKind.USAGE_LIMIT,
    "invalid_request": FailureKind.CONVERSATION_UNUSABLE,
    "max_output_tokens": FailureKind.TASK,
    "model_not_found": FailureKind.WRONG_MODEL,
}
"""By the `error` of the message that the client writes in place of the model's. It is more exact than the status."""


class ClaudeCodePreset(Preset):
    """Runs `claude --print`, and reads its stream of JSON events."""

    usual_options = (
        "--print --verbose --input-format=stream-json --output-format=stream-json "
        "--include-partial-messages "  # also reports the start of each request, and a model that thinks for long
        # The mode bypassPermissions is refused for root. With `none`, any other call is denied at once.
        "--permission-mode=acceptEdits --allowedTools=Bash,Skill,WebFetch,WebSearch --permission-prompts=none "
        + HOOKS_ON
    )
    resume_option = "--resume"
    ends_at_report = True
    login_arguments = "auth login"
    switches = (
        r"--(bare|safe-mode|restricted)\b|--setting-sources[= ](?!\S*user)|disableAllHooks\W+true"
        r"|CLAUDE_CODE_(SIMPLE|SAFE_MODE|PERSONAL_HOOKS_OFF)=(?!0|false)\S+"
    )

    def launch(self, command: list[str], assignment: Assignment) -> Launch:
        """Return how to start a run, with the prompt as a JSON message on standard input."""
        # With `client_composed`, neither @path nor /command is expanded.
        message = {"type": "user", "client_composed": True, "message": {"role": "user", "content": assignment.prompt}}
        launch = super().launch(command, assignment._replace(prompt=json.dumps(message) + "\n"))
        return _without_declined_key(launch, assignment)

    def launch_custom(self, launch: Launch, command: list[str], assignment: Assignment) -> Launch:  # noqa: ARG002
        return _without_declined_key(launch, assignment)

    def interactive_arguments(self, program: str, conversation: str, model: str) -> list[str]:
        return [HOOKS_ON, *super().interactive_arguments(program, conversation, model)]

    def describe_account(self, program: str) -> str | None:
        return account.describe_account(program)

    def read(self, event: Json, ending: Ending) -> Iterator[OutputText]:
        """Record one output event in `ending`, the run's result. Yield the texts to show for it."""
        _follow_activity(event, ending.activity)
        match event:
            case {"type": "system", "subtype": "init"}:
                ending.conversation = event["session_id"]
            case {"type": "system", "subtype": "api_retry"}:
                yield _read_retry(event, ending)
            case {"type": "rate_limit_event", "rate_limit_info": {"status": "rejected", "resetsAt": reset}}:
                ending.announced_reset = float(reset)  # the run can continue with paid usage or another model
            case {"type": "assistant"}:
                pieces = [_describe(block) for block in event["message"]["content"]]
                kind = _KIND_BY_ERROR.get(event.get("error", ""))
                if kind and not event.get("parent_tool_use_id"):  # the agent can continue without a subagent
                    ending.failure = RunFailure(kind, " ".join(piece.text for piece in pieces))
                yield from pieces
            case {"type": "result", "is_error": True}:  # its subtype can be `success`
                message = event.get("result") or "; ".join(event.get("errors", ())) or event["subtype"]
                ending.failure = RunFailure(ending.failure_kind or _classify(event), message, ending.announced_reset)
                if not event.get("result"):
                    yield OutputText("log", message)
            case {"type": "result"}:
                ending.has_stopped = event.get("terminal_reason") == "hook_stopped"  # after others, turns can follow
                ending.failure = None
                ending.answer = event["result"]


def _read_retry(retry: Json, ending: Ending) -> OutputText:
    wait_s = retry["retry_delay_ms"] / 1000
    if retry["error"] == "rate_limit":
        return record_retry(ending, wait_s)
    # The first retry can refresh an expired token. The others would only take three minutes.
    if retry["error"] == "authentication_failed" and retry["attempt"] > 1:
        ending.failure = RunFailure(FailureKind.LOGIN_REFUSED, f"HTTP status {retry['error_status']}")
    return describe_retry(wait_s)


def _follow_activity(event: Json, activity: AgentActivity) -> None:
    match event:
        case {"type": "system", "subtype": "api_retry"} | {"type": "system", "status": "requesting"}:
            activity.has_open_request = True
        case {"type": "system", "subtype": "background_tasks_changed"}:
            activity.has_background_job = bool(event["tasks"])
        case {"type": "stream_event", "event": {"type": "content_block_delta"}}:
            activity.record_output(is_complete=False)
        case {"type": "stream_event", "event": {"type": "message_stop"}} | {"type": "result"}:
            activity.has_open_request = False
        case {"type": "assistant"} if not event.get("error"):
            activity.record_output()
            _follow_calls(event["message"]["content"], activity)
        case {"type": "user", "message": {"content": list(blocks)}}:
            _follow_calls(blocks, activity)


def _follow_calls(blocks: list[Json], activity: AgentActivity) -> None:
    for block in blocks:
        match block:
            case {"type": "tool_use", "id": call_id}:
                activity.open_call(call_id)
            case {"type": "tool_result", "tool_use_id": call_id}:
                activity.close_call(call_id)


def _classify(result: Json) -> FailureKind:
    match result:
        case {"terminal_reason": "prompt_too_long"}:
            return FailureKind.CONVERSATION_UNUSABLE
        case {"api_error_status": int(status)}:
            return classify_status(status)
        case {"terminal_reason": "api_error"}:  # the request has got no response
            return FailureKind.UNREACHABLE
    return FailureKind.TASK


def _without_declined_key(launch: Launch, assignment: Assignment) -> Launch:
    return launch._replace(variables={**launch.variables, **account.withhold_declined_key(assignment.sandbox)})


def _describe(block: Json) -> OutputText:
    if block["type"] == "tool_use":
        return describe_call(block["name"], block["input"])
    return OutputText("message", block.get("text", ""))


PRESET = ClaudeCodePreset()
