"""What a worker needs to know about one coding agent. The module `unattended` in its package has it as `PRESET`."""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any

from claudebench.work.programs.program import Launch

if TYPE_CHECKING:
    from claudebench.work.programs.program import Assignment, Ending

Json = dict[str, Any]
TOO_MANY_REQUESTS = 429
LONG_WAIT_S = 60
"""An agent that would wait longer before its next request is stopped, so that another one can do the task."""
CALL_CHARS_MAX = 200
_MAIN_PARAMETERS = ("command", "file_path", "filePath", "path", "pattern", "url", "description")


class Preset(ABC):
    """How to run an agent without a person, and how to read its output. One object serves all runs at once."""

    usual_options: str
    """Those with which it edits files, runs commands and prints JSON, separated by spaces."""
    resume_option: str
    switches = "(?!)"
    """A regular expression for the options, and the variables as `NAME=value`, that switch the hooks off."""

    def options(self, program: str) -> list[str]:  # noqa: ARG002 - for subclasses
        """Return the options for this machine. It is called once for a worker."""
        return self.usual_options.split()

    def launch(self, command: list[str], assignment: Assignment) -> Launch:
        """Add the prompt and the conversation to the program with its options. Nothing in the prompt is expanded."""
        resume = [f"{self.resume_option}={assignment.conversation}"] if assignment.conversation else []
        return Launch([*command, *resume], assignment.prompt.encode(errors="replace"), {})

    def launch_own(self, launch: Launch, command: list[str], assignment: Assignment) -> Launch:  # noqa: ARG002
        """Change the `launch` of a command of the user so that nothing in the text of the task is expanded."""
        return launch

    @abstractmethod
    def read(self, event: Json, ending: Ending) -> str | None:
        """Like `Program.read`, for a line of JSON. It can raise if a field is missing or has another type."""

    def finish(self, ending: Ending) -> None:  # noqa: B027 - most agents print all facts
        """Like `Program.finish`."""


def describe_call(tool: str, parameters: Any) -> str:
    """Return one short line about a tool call."""
    values = [parameters.get(name) for name in _MAIN_PARAMETERS] if isinstance(parameters, dict) else [parameters]
    return " ".join(f"> {tool} {next(filter(None, values), '')}".split())[:CALL_CHARS_MAX]


def record_retry(ending: Ending, wait_s: float) -> str:
    """Record that the agent waits before it repeats a request, and return a line about it."""
    if wait_s > LONG_WAIT_S:
        ending.limit_resets_at = time.time() + wait_s
    return f"the model has refused a request; the next one follows in {wait_s:.0f} s"
