"""OpenCode 1 and 2 in a worker. It prints neither retries nor the start of a call, so `plugin.js` reports them."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.agents.protocol.arguments import standalone_option
from claudebench.client.worker.job import OutputText
from claudebench.work.presets.preset import Json, Preset, describe_call, record_retry
from claudebench.work.programs.failure import FailureKind, RunFailure, classify_status

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.programs.program import Assignment, Ending, Launch

PLUGIN_OUTPUT = {"OPENCODE_PRINT_LOGS": "1", "OPENCODE_LOG_LEVEL": "ERROR"}  # else version 2 discards it
_KIND_BY_NAME = {
    # Version 1
    "ContextOverflowError": FailureKind.CONVERSATION_UNUSABLE,
    "ProviderAuthError": FailureKind.LOGIN_REFUSED,
    # Version 2
    "provider.auth": FailureKind.LOGIN_REFUSED,
    "provider.internal": FailureKind.UNREACHABLE,
    "provider.no-route": FailureKind.WRONG_MODEL,
    "provider.quota": FailureKind.USAGE_LIMIT,
    "provider.rate-limit": FailureKind.USAGE_LIMIT,
    "provider.timeout": FailureKind.UNREACHABLE,
    "provider.transport": FailureKind.UNREACHABLE,
}
_LOGGED_MODEL_ERROR = re.compile(r'(?m)^timestamp=.{0,200} error="ProviderModelNotFoundError: ([^"]+)')


class OpenCodePreset(Preset):
    """Runs `opencode run`, and reads its JSON events and those of our plugin."""

    usual_options = "run --auto --format=json"
    resume_option = "--session"
    login_arguments = "auth login"
    switches = r"--(pure|attach|server)\b|OPENCODE_PURE=(?!0|false)\S+"  # another server has other plugins

    def options(self, program: str) -> list[str]:
        """Return the usual options, and for version 2 the one that runs the session outside its background service."""
        return [*super().options(program), *standalone_option(program)]

    def launch(self, command: list[str], assignment: Assignment) -> Launch:
        return (
            super()
            .launch(command, assignment)
            ._replace(variables={**PLUGIN_OUTPUT, "CLAUDEBENCH_REPORT_ACTIVITY": "1"})
        )

    def launch_custom(self, launch: Launch, command: list[str], assignment: Assignment) -> Launch:  # noqa: ARG002
        return launch._replace(variables={**launch.variables, **PLUGIN_OUTPUT})

    def interactive_arguments(self, program: str, conversation: str, model: str) -> list[str]:
        if standalone := standalone_option(program):  # version 2 has no --model here, and uses the session's model
            return [*standalone, *super().interactive_arguments(program, conversation, model="")]
        return super().interactive_arguments(program, conversation, model)

    def read(self, event: Json, ending: Ending) -> Iterator[OutputText]:
        """Record one output event in `ending`, the run's result. Yield the texts to show for it."""
        ending.conversation = ending.conversation or event.get("sessionID", "")
        activity = ending.activity
        match event:
            case {"type": "claudebench.turn"}:
                activity.is_in_turn = event["isRunning"]
            case {"type": "claudebench.call"}:
                activity.open_call(event["callID"])
            case {"type": "claudebench.retry"}:
                yield record_retry(ending, event["waitMs"] / 1000)
            case {"type": "text"}:
                activity.record_output()
                ending.answer = event["part"]["text"]
                yield OutputText("message", ending.answer)
            case {"type": "tool_use", "part": call}:  # the call has ended
                activity.record_output()
                activity.close_call(call.get("callID") or call.get("id", ""))  # version 1, version 2
                yield describe_call(call["tool"], call["state"]["input"])
            case {"type": "error", "error": error}:
                details = error.get("data", error)  # version 1, version 2
                message = details.get("message") or str(error)
                name = error.get("name") or error.get("type")
                ending.failure = RunFailure(_KIND_BY_NAME.get(name) or _classify(details), message)
                yield OutputText("log", message)

    def finish(self, ending: Ending, assignment: Assignment) -> None:  # noqa: ARG002
        """Take the error about an unknown model from the log. The event of version 1 has only `UnknownError`."""
        logged = _LOGGED_MODEL_ERROR.search(ending.output)
        if ending.failure and logged:
            ending.failure = RunFailure(FailureKind.WRONG_MODEL, logged[1])


def _classify(details: Json) -> FailureKind:
    if status := details.get("statusCode") or details.get("status"):
        return classify_status(status)
    return FailureKind.UNREACHABLE if details.get("isRetryable") else FailureKind.TASK


PRESET = OpenCodePreset()
