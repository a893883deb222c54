"""OpenCode 1 and 2 in a worker. It waits for hours after a 429 and prints nothing, so `plugin.js` reports that."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.agents.protocol.arguments import standalone_option
from claudebench.client.worker.job import OutputText
from claudebench.work.presets.preset import TOO_MANY_REQUESTS, Json, Preset, describe_call, record_retry

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.programs.program import Assignment, Ending, Launch

PLUGIN_OUTPUT = {"OPENCODE_PRINT_LOGS": "1", "OPENCODE_LOG_LEVEL": "ERROR"}  # else version 2 discards it
_LOGGED_MODEL_ERROR = re.compile(r'(?m)^timestamp=.{0,200} error="ProviderModelNotFoundError: ([^"]+)')


class OpenCodePreset(Preset):
    """Runs `opencode run`, and reads its JSON events and the retries that our plugin reports."""

    usual_options = "run --auto --format=json"
    resume_option = "--session"
    switches = r"--(pure|attach|server)\b|OPENCODE_PURE=(?!0|false)\S+"  # another server has other plugins

    def options(self, program: str) -> list[str]:
        """Return the usual options, and for version 2 the one that runs the session outside its background service."""
        return [*super().options(program), *standalone_option(program)]

    def launch(self, command: list[str], assignment: Assignment) -> Launch:
        return super().launch(command, assignment)._replace(variables=PLUGIN_OUTPUT)

    def launch_custom(self, launch: Launch, command: list[str], assignment: Assignment) -> Launch:  # noqa: ARG002
        return launch._replace(variables={**launch.variables, **PLUGIN_OUTPUT})

    def interactive_arguments(self, program: str, conversation: str, model: str) -> list[str]:
        if standalone := standalone_option(program):  # version 2 has no --model here, and uses the session's model
            return [*standalone, *super().interactive_arguments(program, conversation, model="")]
        return super().interactive_arguments(program, conversation, model)

    def read(self, event: Json, ending: Ending) -> Iterator[OutputText]:
        """Record one output event in `ending`, the run's result. Yield the texts to show for it."""
        ending.conversation = ending.conversation or event.get("sessionID", "")
        match event:
            case {"type": "text"}:
                ending.answer = event["part"]["text"]
                ending.error = ""
                yield OutputText("message", ending.answer)
            case {"type": "tool_use"}:
                yield describe_call(event["part"]["tool"], event["part"]["state"]["input"])
            case {"type": "claudebench.retry"}:
                yield record_retry(ending, event["waitMs"] / 1000)
            case {"type": "error"}:
                error = event["error"].get("data", event["error"])  # version 1, version 2
                ending.error = error.get("message") or str(event["error"])
                if TOO_MANY_REQUESTS in (error.get("statusCode"), error.get("status")):
                    ending.limit_resets_at = ending.limit_resets_at or 0
                yield OutputText("log", ending.error)

    def finish(self, ending: Ending, assignment: Assignment) -> None:  # noqa: ARG002
        """Take the error about an unknown model from the log. Version 1 only reports an "unexpected server error"."""
        logged = _LOGGED_MODEL_ERROR.search(ending.output)
        if ending.error and logged:
            ending.error = logged[1]


PRESET = OpenCodePreset()
