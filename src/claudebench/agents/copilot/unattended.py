"""Copilot CLI 1.0 in a worker. It expands nothing in a prompt, and reports no time at which a limit ends."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.agents.preset import Preset, describe_call
from claudebench.worker.programs.program import Launch

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.agents.preset import Json
    from claudebench.worker.programs.program import Assignment, Ending


class CopilotPreset(Preset):
    switches = r"--config-dir\b"

    def options(self, program: str) -> list[str]:  # noqa: ARG002 - part of the interface
        return ["--output-format=json", "--allow-tool=shell", "--allow-tool=write", "--allow-all-urls", "--no-ask-user"]

    def launch(self, command: Sequence[str], assignment: Assignment) -> Launch:
        resume = [f"--session-id={assignment.conversation}"] if assignment.conversation else []
        return Launch([*command, *resume], assignment.prompt.encode(), {})

    def read(self, event: Json, ending: Ending) -> str | None:
        match event["type"], event.get("data"):
            case "assistant.message", {"content": str(text)} if text:
                ending.answer, ending.error = text, ""
                return text
            case "tool.execution_start", call:
                return describe_call(call["toolName"], call.get("arguments"))
            case "session.error", error:
                ending.error = error["message"]
                if error["errorType"] in ("rate_limit", "quota"):
                    ending.limit_resets_at = 0
                return ending.error
            case "result", _:
                ending.conversation = event["sessionId"]
        return None


PRESET = CopilotPreset()
