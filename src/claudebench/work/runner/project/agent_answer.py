"""Reads the files in which an agent proposes a project's commands. They are as hostile as the repository."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.base.machine.files import erase, read_small
from claudebench.base.machine.project import to_script
from claudebench.base.shell.syntax.nodes import AndOrList
from claudebench.base.shell.syntax.statement_parser import parse_bash
from claudebench.client.records.change import CiOmission
from claudebench.work.merge_queue.ci.comparison import ENTRIES_MAX, CiAccount, without_comments
from claudebench.work.merge_queue.ci.workflows import to_label
from claudebench.work.runner.project.commands import ProjectCommands

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from claudebench.work.merge_queue.ci.workflows import CiDefinition

ANSWER_FOLDER = ".claudebench-answer"
SCRIPT_LINES_MAX = 60
SCRIPT_CHARACTERS_MAX = 4_000
PADDING = " " * 30  # it could push a command off the screen
STEPS_BYTES_MAX = 100_000
PREAMBLE = re.compile(r"#!.*|set -eu?")  # the worker chooses the shell and its options
PACKAGE_NAME = re.compile(r"[a-z0-9][a-z0-9+.@-]{0,60}")


class LeftOutSteps(msgspec.Struct, kw_only=True):
    """An entry of `left_out` in the file `steps`."""

    name: str
    reason: str
    tests: bool
    steps: list[int] = []


class StepsFile(msgspec.Struct, forbid_unknown_fields=True):
    """The file `steps`, as the agent's prompt describes it. The steps of CI are numbered from 1."""

    run: dict[int, str] = {}
    no_check: list[int] = []
    left_out: list[LeftOutSteps] = []
    missing: list[str] = []


class AgentAnswer(NamedTuple):
    """An agent's unconfirmed commands, and its statement about CI."""

    commands: ProjectCommands
    steps: StepsFile

    @property
    def missing_packages(self) -> list[str]:
        """The system packages without which a step cannot run."""
        return list(filter(PACKAGE_NAME.fullmatch, self.steps.missing[:ENTRIES_MAX]))

    def to_account(self, ci: CiDefinition, mask: Callable[[str], str]) -> CiAccount:
        """Return the statement in a form that outlasts the numbers. `mask` removes secrets from the agent's words."""
        keys = {number: step.key for number, step in enumerate(ci.steps, 1)}
        left_out = self.steps.left_out[:ENTRIES_MAX]
        dismissed = self.steps.no_check + [number for entry in left_out for number in entry.steps]
        return CiAccount(
            quotes={keys[number]: quote.strip() for number, quote in self.steps.run.items() if number in keys},
            dismissed={keys[number] for number in dismissed if number in keys},
            omissions=[
                CiOmission(to_label(mask(entry.name)), to_label(mask(entry.reason)), entry.tests) for entry in left_out
            ],
        )

    def find_gap(self, ci: CiDefinition) -> str:
        """Return why a step cannot be compared with the commands, or ''."""
        explained = {*self.steps.no_check, *(number for entry in self.steps.left_out for number in entry.steps)}
        code = without_comments(self.commands.text)
        for number in range(1, len(ci.steps) + 1):
            quote = self.steps.run.get(number, "").strip()
            if quote not in code:
                return f"no script contains your quotation for step {number}"
            if not quote and number not in explained:
                return f"`steps` does not mention step {number}"
        return ""


def prepare_answer_folder(folder: Path, commands: ProjectCommands | None, steps: StepsFile | None) -> None:
    """Create the folder for the answer in a fresh worktree, with the files of an earlier try."""
    answer = folder / ANSWER_FOLDER
    erase(answer)  # a committed folder must not pass for the agent's answer
    answer.mkdir()
    (answer / ".gitignore").write_text("*\n")  # CI may check that the checkout is clean
    if commands:
        (answer / "setup.sh").write_text(f"{commands.setup}\n")
        (answer / "check.sh").write_text(f"{commands.check}\n")
        (answer / "run.sh").write_text(f"{commands.run}\n")
    if steps:
        (answer / "steps").write_bytes(msgspec.json.encode(steps))


def read_answer(folder: Path) -> AgentAnswer:
    """Return the answer in the agent's working directory.

    Raises:
        ValueError: it is missing or invalid. The message is meant for the agent.
    """
    answer = folder / ANSWER_FOLDER
    commands = ProjectCommands(
        setup=_read_command(answer / "setup.sh"),
        check=_read_command(answer / "check.sh"),
        run=_read_command(answer / "run.sh"),
    )
    if not commands.check:
        raise ValueError("check.sh is missing or empty")
    content = read_small(answer / "steps") or b"{}"
    if len(content) > STEPS_BYTES_MAX:
        raise ValueError(f"`steps` has more than {STEPS_BYTES_MAX} bytes")
    try:
        return AgentAnswer(commands, msgspec.json.decode(content, type=StepsFile))
    except (ValueError, RecursionError) as error:
        raise ValueError(f"`steps` is invalid: {error}") from None


def _read_command(file: Path) -> str:
    """Return a script, or its only line. A terminal shows the result exactly as the shell reads it."""
    lines = (read_small(file) or b"").decode(errors="replace").expandtabs(4).strip().split("\n")
    while lines and PREAMBLE.fullmatch(lines[0]):
        del lines[0]
    if len(lines) > SCRIPT_LINES_MAX or sum(map(len, lines)) > SCRIPT_CHARACTERS_MAX:
        raise ValueError(f"{file.name} has more than {SCRIPT_LINES_MAX} lines or {SCRIPT_CHARACTERS_MAX} characters")
    for number, line in enumerate(lines, 1):
        # Unicode has invisible letters, lookalikes, and letters that reverse the text around them.
        if not line.isascii() or not line.isprintable() or PADDING in line:
            raise ValueError(f"line {number} of {file.name} must be plain ASCII, without padding")
    command = "\n".join(lines).strip()
    statements = parse_bash(command).statements
    if not statements:
        return ""
    for statement in statements[:-1]:
        if isinstance(statement, AndOrList) and statement.commands[-1][0] == "&&":
            raise ValueError(f"{file.name} joins commands with &&, which hides a failure; give each its own line")
    return to_script(command) if ";" in command else command  # the agent has tried it with `sh -e`
