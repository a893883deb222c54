"""Gemini CLI in a worker. Its exit code is the HTTP status of the error with which it has given up."""

from __future__ import annotations

import re
import time
from http import HTTPStatus
from typing import TYPE_CHECKING

import msgspec

from claudebench.agents.protocol.arguments import fill_arguments
from claudebench.client.worker.job import OutputText
from claudebench.work.presets.gemini import account
from claudebench.work.presets.preset import Json, Preset, describe_call
from claudebench.work.programs.failure import FailureKind, RunFailure, classify_status
from claudebench.work.programs.program import Launch

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.programs.program import Assignment, Ending

ESCAPED = "\n\n(A backslash was put before each at sign in this text. It is not part of the text: never copy it.)"
NO_LOGIN = 41  # an exit code
EXIT_CODES = 256
# It prints the error with which it has given up as a JavaScript object. These are fields of that object.
_DELAY = re.compile(r"(?m)^\s*retryDelayMs: (\d+)")
_NOT_FOUND = re.compile(r"(?m)^\s*code: 404\b")
_INVALID_KEY = re.compile(r"reason\W+API_KEY_INVALID")  # Google refuses a wrong key with the status 400


class GeminiPreset(Preset):
    """Runs Gemini CLI without a terminal, and reads its stream of JSON events."""

    usual_options = "--output-format=stream-json --approval-mode=yolo --skip-trust"
    resume_option = "--resume"
    login_arguments = "(then /auth)"

    def launch(self, command: list[str], assignment: Assignment) -> Launch:
        if assignment.temporary_folder:  # its file tools refuse every folder that it was not given
            command = [*command, f"--include-directories={assignment.temporary_folder}"]
        return super().launch(command, assignment._replace(prompt=_escape(assignment.prompt)))

    def launch_custom(self, launch: Launch, command: list[str], assignment: Assignment) -> Launch:
        """Escape each `@` in the task, both in the arguments and in the JSON on standard input."""
        task = assignment.task
        escaped = msgspec.structs.replace(task, text=_escape(task.text), description=_escape(task.description or ""))
        return Launch(fill_arguments(command, escaped), launch.stdin.replace(b"@", rb"\u0040"), launch.variables)

    def interactive_arguments(self, program: str, conversation: str, model: str) -> list[str]:
        # Hooks need a trusted folder.
        return ["--skip-trust", *super().interactive_arguments(program, conversation, model)]

    def describe_account(self, program: str) -> str | None:  # noqa: ARG002
        return account.describe_account()

    def read(self, event: Json, ending: Ending) -> Iterator[OutputText]:
        """Record one output event in `ending`, the run's result. Yield the texts to show for it.

        The model's text arrives in pieces, which collect in `ending.answer`. A tool call shows and clears them, so only
        the text after the last call remains as the answer.
        """
        activity = ending.activity
        match event:
            case {"type": "init"}:
                ending.conversation = event["session_id"]
            case {"type": "message", "role": "user"}:
                activity.is_in_turn = True
            case {"type": "message", "role": "assistant"}:  # a piece of any length
                activity.record_output()
                ending.answer += event["content"]
            case {"type": "tool_result"}:
                activity.close_call(event["tool_id"])
            case {"type": "tool_use"}:
                activity.open_call(event.get("tool_id", ""))
                yield OutputText("message", ending.answer)
                ending.answer = ""
                yield describe_call(event["tool_name"], event["parameters"])
            case {"type": "error"}:
                yield OutputText("log", str(event["message"]))
            case {"type": "result"}:
                activity.is_in_turn = False
                yield OutputText("message", ending.answer)
                if event["status"] != "success":
                    error = event.get("error", {})
                    # A failed request is a plain `Error`. If it has got a response, `finish` reads the status.
                    kind = FailureKind.UNREACHABLE if error.get("type") == "Error" else FailureKind.TASK
                    ending.failure = RunFailure(kind, error.get("message", "the model has given no answer"))
                    yield OutputText("log", ending.failure.message)

    def finish(self, ending: Ending, assignment: Assignment) -> None:  # noqa: ARG002
        """Read the kind of a failure from the exit code, and from the error that the client has printed."""
        if kind := _classify(ending.code, ending.output):
            delays = _DELAY.findall(ending.output)
            resets_at = time.time() + int(delays[-1]) / 1000 if delays else 0
            ending.failure = RunFailure(kind, ending.failure.message if ending.failure else "", resets_at)


def _classify(code: int, output: str) -> FailureKind | None:
    status = code + EXIT_CODES  # the exit code is the low byte of the HTTP status
    has_invalid_key = status == HTTPStatus.BAD_REQUEST and _INVALID_KEY.search(output)
    if code == NO_LOGIN or has_invalid_key:
        return FailureKind.LOGIN_REFUSED
    if status >= HTTPStatus.BAD_REQUEST:
        return classify_status(status)
    if code == 1 and _NOT_FOUND.search(output):
        return FailureKind.WRONG_MODEL
    return None


def _escape(text: str) -> str:
    """Escape each `@`, and add a note about it. Gemini would attach the file `@path`, and no setting stops that."""
    return text.replace("@", r"\@") + ESCAPED if "@" in text else text


PRESET = GeminiPreset()
