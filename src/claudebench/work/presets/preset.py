"""What a worker needs to know about one coding agent. The module `unattended` in its package has it as `PRESET`."""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any

from claudebench.client.worker.job import OutputText
from claudebench.work.programs.failure import FailureKind, RunFailure
from claudebench.work.programs.program import Launch

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.programs.program import Assignment, Ending

Json = dict[str, Any]
LONG_WAIT_S = 60
"""An agent that would wait longer before its next request is stopped, so that another one can do the task."""
CALL_CHARS_MAX = 200
_MAIN_PARAMETERS = ("command", "file_path", "filePath", "path", "pattern", "url", "description")


class Preset(ABC):
    """The recipe for running one agent unattended and reading its output. Concurrent runs share one instance."""

    usual_options: str
    """The options that let the agent edit files, run commands and print JSON, separated by spaces."""
    resume_option: str  # the option that takes the id of a conversation to resume, such as `--resume`
    ends_at_report = False  # whether it obeys a hook that stops it after a tool call; `read` then sets `has_stopped`
    login_arguments: str  # what follows the program's name in the command that logs the user in
    switches = "(?!)"  # matches nothing
    """A regular expression for the options, and the variables as `NAME=value`, that switch the hooks off."""

    def options(self, program: str) -> list[str]:  # noqa: ARG002 - for subclasses
        """Return the options for this machine. It is called once for a worker."""
        return self.usual_options.split()

    def model_arguments(self, model: str) -> list[str]:
        """Return the arguments that select a model, if one is given. In a single word, it cannot become an option."""
        return [f"--model={model}"] if model else []

    def launch(self, command: list[str], assignment: Assignment) -> Launch:
        """Add the prompt and the conversation to the program with its options. Nothing in the prompt is expanded."""
        resume = [f"{self.resume_option}={assignment.conversation}"] if assignment.conversation else []
        return Launch([*command, *resume], stdin=assignment.prompt.encode(errors="replace"), variables={})

    def launch_custom(self, launch: Launch, command: list[str], assignment: Assignment) -> Launch:  # noqa: ARG002
        """Adjust the `launch` of the user's custom command, so that the agent expands nothing in the task's text."""
        return launch

    def interactive_arguments(self, program: str, conversation: str, model: str) -> list[str]:  # noqa: ARG002
        """Return the arguments that open a conversation in a terminal, with hooks on and the user's own permissions."""
        return [*self.model_arguments(model), f"{self.resume_option}={conversation}"]

    def describe_account(self, program: str) -> str | None:  # noqa: ARG002 - for subclasses
        """Return which account pays, in words that follow the agent's name, or None if that is unknown.

        It makes no model request, and returns no secret. It may raise OSError or ValueError for broken settings.
        """
        return None

    @abstractmethod
    def read(self, event: Json, ending: Ending) -> Iterator[OutputText]:
        """Record the facts of one output event in `ending`, and yield the texts to show for it.

        It may raise if a field is missing or has an unexpected type.
        """

    def finish(self, ending: Ending, assignment: Assignment) -> None:  # noqa: B027 - most agents print all facts
        """Complete `ending` after the agent has exited, with facts that its events did not contain."""


def describe_call(tool: str, parameters: Any) -> OutputText:
    """Return one short line about a tool call."""
    values = [parameters.get(name) for name in _MAIN_PARAMETERS] if isinstance(parameters, dict) else [parameters]
    main_value = next(filter(None, values), "")
    line = " ".join(f"> {tool} {main_value}".split())
    return OutputText("call", line[:CALL_CHARS_MAX])


def record_retry(ending: Ending, wait_s: float) -> OutputText:
    """Return a line about an agent that waits before it repeats a request to its model.

    A wait above `LONG_WAIT_S` is also recorded in `ending` as a usage limit, which makes the worker stop the agent.
    """
    ending.activity.has_open_request = True
    if wait_s > LONG_WAIT_S:
        ending.failure = RunFailure(FailureKind.USAGE_LIMIT, resets_at=time.time() + wait_s)
    return describe_retry(wait_s)


def describe_retry(wait_s: float) -> OutputText:
    """Return the line of `record_retry`, and record nothing."""
    return OutputText("log", f"a request to the model has failed; the next one follows in {wait_s:.0f} s")
