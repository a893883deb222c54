"""Gemini CLI in a worker. Its exit code is the HTTP status of the error with which it has given up."""

from __future__ import annotations

import re
import time
from typing import TYPE_CHECKING

import msgspec

from claudebench.agents.protocol.arguments import fill_arguments
from claudebench.client.worker.job import OutputText
from claudebench.work.presets.preset import TOO_MANY_REQUESTS, Json, Preset, describe_call
from claudebench.work.programs.program import Launch

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.programs.program import Assignment, Ending

ESCAPED = "\n\n(A backslash was put before each at sign in this text. It is not part of the text: never copy it.)"
_DELAY = re.compile(r"(?m)^\s*retryDelayMs: (\d+)")  # a field of the error that it prints


class GeminiPreset(Preset):
    """Runs Gemini CLI without a terminal, and reads its stream of JSON events."""

    usual_options = "--output-format=stream-json --approval-mode=yolo --skip-trust"
    resume_option = "--resume"

    def launch(self, command: list[str], assignment: Assignment) -> Launch:
        return super().launch(command, assignment._replace(prompt=_escape(assignment.prompt)))

    def launch_custom(self, launch: Launch, command: list[str], assignment: Assignment) -> Launch:
        """Escape each `@` in the task, both in the arguments and in the JSON on standard input."""
        task = assignment.task
        escaped = msgspec.structs.replace(task, text=_escape(task.text), description=_escape(task.description or ""))
        return Launch(fill_arguments(command, escaped), launch.stdin.replace(b"@", rb"\u0040"), launch.variables)

    def interactive_arguments(self, program: str, conversation: str, model: str) -> list[str]:
        # Hooks need a trusted folder.
        return ["--skip-trust", *super().interactive_arguments(program, conversation, model)]

    def read(self, event: Json, ending: Ending) -> Iterator[OutputText]:
        """Record one output event in `ending`, the run's result. Yield the texts to show for it.

        The model's text arrives in pieces, which collect in `ending.answer`. A tool call shows and clears them, so only
        the text after the last call remains as the answer.
        """
        match event:
            case {"type": "init"}:
                ending.conversation = event["session_id"]
            case {"type": "message", "role": "assistant"}:  # a piece of any length
                ending.answer += event["content"]
            case {"type": "tool_use"}:
                yield OutputText("message", ending.answer)
                ending.answer = ""
                yield describe_call(event["tool_name"], event["parameters"])
            case {"type": "error"}:
                yield OutputText("log", str(event["message"]))
            case {"type": "result"}:
                if event["status"] != "success":
                    ending.error = event.get("error", {}).get("message", "the model has given no answer")
                yield OutputText("message", ending.answer)
                yield OutputText("log", ending.error)

    def finish(self, ending: Ending, assignment: Assignment) -> None:  # noqa: ARG002
        """If a rate limit ended the run, record when it resets, or 0 if that is unknown."""
        if ending.code == TOO_MANY_REQUESTS % 256:  # the exit code is the low byte of the HTTP status
            delays = _DELAY.findall(ending.output)
            ending.limit_resets_at = time.time() + int(delays[-1]) / 1000 if delays else 0


def _escape(text: str) -> str:
    """Escape each `@`, and add a note about it. Gemini would attach the file `@path`, and no setting stops that."""
    return text.replace("@", r"\@") + ESCAPED if "@" in text else text


PRESET = GeminiPreset()
