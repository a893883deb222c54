"""What a worker needs to know about the program that does its tasks. `presets/` has the subclass for coding agents."""

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import PurePath
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.agents.protocol.arguments import fill_arguments
from claudebench.client.generated.types import RunReport, Task
from claudebench.client.worker.job import OutputText
from claudebench.work.programs.activity import AgentActivity
from claudebench.work.programs.sandbox.policy import SandboxAccess

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence
    from pathlib import Path

    from claudebench.base.agent_choice import AgentChoice
    from claudebench.work.programs.failure import FailureKind, RunFailure
    from claudebench.work.programs.sandbox.sandbox import Sandbox


class Assignment(NamedTuple):
    """The work for one run of a program.

    Args:
        directory: where the program runs.
        prompt: the task as a text for a coding agent. It is untrusted, because it contains the task's text.
        conversation: the conversation of an earlier run to resume, or ''.
        on_conversation: receives the id of this run's conversation as soon as the program prints it.
        needs_report: whether an agent is asked for its report if it stops without one.
        sandbox: the sandbox in which the program runs, if any.
        task_json: what a command of the user reads on stdin, by default `task`. It has the task as the server sent it.
            In a worktree, it also has `dependencies`, and `feedback` if the change has come back.
        temporary_folder: the folder for scratch files that the prompt names, or ''.
    """

    task: Task
    directory: Path
    prompt: str = ""
    conversation: str = ""
    on_conversation: Callable[[str], None] | None = None
    sandbox: Sandbox | None = None
    task_json: Mapping[str, Any] | None = None
    needs_report: bool = True
    temporary_folder: str = ""


class Launch(NamedTuple):
    """How to start a program: its arguments, its input, and additional environment variables."""

    command: Sequence[str]
    stdin: bytes
    variables: Mapping[str, str]


@dataclass(slots=True)
class Ending:
    """How one run of a program ended.

    Args:
        code: its exit code.
        output: the end of its output, as people read it.
        answer: the last message of a coding agent.
        conversation: the id with which its conversation can be resumed.
        failure: why a coding agent has failed. A command of the user has only its exit code.
        activity: what a coding agent has done, and what it was waiting for.
        announced_reset: the Unix time at which a usage limit ends, although the agent may still continue.
        is_over_budget: a budget has stopped it.
        has_stopped: the agent has ended its last turn after its report. Only background jobs keep it running.
        report: what the server knows about the run, such as the outcome that the agent has reported.
    """

    code: int = 0
    seconds: float = 0
    output: str = ""
    answer: str = ""
    conversation: str = ""
    failure: RunFailure | None = None
    activity: AgentActivity = field(default_factory=AgentActivity)
    announced_reset: float = 0
    is_over_budget: bool = False
    has_stopped: bool = False
    report: RunReport = field(default_factory=lambda: RunReport(halted=False, guarded=False))

    @property
    def failure_kind(self) -> FailureKind | None:
        """The kind of `failure`, if there is one."""
        return self.failure.kind if self.failure else None


def last_line(text: str) -> str:
    """Return the last line that is not empty."""
    return text.rstrip().rpartition("\n")[2].strip()


class Unguarded(Exception):
    """The guard would not check the calls of an agent. The message states why, and what to do."""


class CannotConfine(Unguarded):
    """An agent cannot work in the sandbox, as when its login is in the keyring. It is paused like an unguarded one."""


class Program:
    """A command of the user, with fields as in `fill_arguments`. It can read the task from stdin, as JSON."""

    agent = ""
    """The coding agent that it is, if any."""
    choice: AgentChoice | None = None
    """The agent and model by which a task can choose it. A command of the user has none."""
    reads_prompt = False
    """Whether it passes `Assignment.prompt` to a model."""
    has_hooks = False
    """Whether the server must receive hooks from each of its runs."""
    ends_at_report = False
    """Whether a hook stops it as soon as it has reported, which saves a model request."""
    reports_activity = False
    """Whether its output shows when its model answers, and which tool calls are open."""
    login_command = ""
    """What the user types to log its agent in."""

    def __init__(self, command: Sequence[str]) -> None:
        self.command = command
        self.name = PurePath(command[0]).name

    def with_model(self, model: str) -> Program:
        """Return the same agent with another model. Only a program with a `choice` supports this."""
        raise NotImplementedError

    def launch(self, assignment: Assignment) -> Launch:
        """Return how to start the program.

        Raises:
            FailTask: the task cannot be passed to it.
            Unguarded: it is an agent whose calls would not be checked in this directory.
        """
        task = msgspec.json.encode(assignment.task_json or assignment.task) + b"\n"
        # Claude Code would attach the file of each @path without a hook, also if a script of the user starts it.
        variables = {"CLAUDE_CODE_DISABLE_ATTACHMENTS": "1"} if b"@" in task else {}
        return Launch(fill_arguments(self.command, assignment.task), task, variables)

    def list_sandbox_hosts(self) -> Sequence[str]:
        """Return the entries that are open for its own runs in a sandbox, such as its model's address."""
        return ()

    def require_confinable(self) -> None:
        """Raise `CannotConfine` if the program is known to fail in a sandbox."""

    @contextmanager
    def sandbox_access(self, sandbox: Sandbox, assignment: Assignment) -> Iterator[SandboxAccess]:  # noqa: ARG002
        """Yield what the program needs in a sandbox, such as its settings and its key. The block is one run."""
        yield SandboxAccess()

    def read(self, line: str, ending: Ending) -> list[OutputText]:  # noqa: ARG002 - for subclasses
        """Return a line of output as people should read it, if at all. Record in `ending` what it shows."""
        return [OutputText("log", line)]

    def finish(self, ending: Ending, assignment: Assignment) -> None:
        """Complete `ending` after the run, with facts that are not in the output."""
