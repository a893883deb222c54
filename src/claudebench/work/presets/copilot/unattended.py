"""Copilot CLI 1.0 in a worker. It expands nothing in a prompt, and reports no time at which a limit ends."""

from __future__ import annotations

from typing import TYPE_CHECKING
from uuid import uuid4

from claudebench.client.worker.job import OutputText
from claudebench.work.presets.preset import Json, Preset, describe_call

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.programs.program import Assignment, Ending, Launch


class CopilotPreset(Preset):
    """Runs Copilot CLI without a terminal, and reads its JSON events."""

    # Without the last two, it refuses each command that names a URL or a path such as /usr/bin/env.
    usual_options = "--output-format=json --no-ask-user --allow-tool=shell,write --allow-all-urls --allow-all-paths"
    resume_option = "--session-id"
    switches = r"--config-dir\b"

    def launch(self, command: list[str], assignment: Assignment) -> Launch:
        """Choose a new conversation's id. Copilot prints it only at its end, which a stopped run never reaches."""
        if assignment.on_conversation and not assignment.conversation:
            conversation = str(uuid4())
            assignment.on_conversation(conversation)
            assignment = assignment._replace(conversation=conversation)
        return super().launch(command, assignment)

    def read(self, event: Json, ending: Ending) -> Iterator[OutputText]:
        """Record one output event in `ending`, the run's result. Yield the texts to show for it."""
        match event["type"], event.get("data", {}):
            case "assistant.message", {"content": str(text)} if text:
                ending.answer = text
                ending.error = ""
                yield OutputText("message", text)
            case "tool.execution_start", call:
                yield describe_call(call["toolName"], call.get("arguments"))
            case "session.error", error:
                ending.error = error["message"]
                if error["errorType"] in ("rate_limit", "quota"):
                    ending.limit_resets_at = 0  # a limit whose end is unknown
                yield OutputText("log", ending.error)
            case "result", _:
                ending.conversation = event["sessionId"]


PRESET = CopilotPreset()
