"""Puts the fields of a task into the arguments of a program."""

from __future__ import annotations

import re
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path, PurePath
from typing import TYPE_CHECKING

from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.client.worker.job import FailTask
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from claudebench.client.generated.types import Task

_FIELD = re.compile(r"\{(id|text|description)\}")
SHELLS = frozenset({"sh", "bash", "dash", "zsh", "ksh", "fish"})
_HAVE_SLASH_COMMANDS = frozenset(agent.program for agent in KNOWN_AGENTS.values() if agent.has_slash_commands)
_OPTION_WITH_VALUE = re.compile(r"[-+]\w*[oO]|--rcfile|--init-file")


def check_command(command: Sequence[str]) -> list[str]:
    """Check a command before a task is claimed for it, and return it with the path of the program.

    Raises:
        SettingsError: the program does not exist, or a shell would run the text of a task as code.
    """
    program = require_program(command[0])
    if _runs_task_as_code(command):
        raise SettingsError(
            "a shell would run a value of the task as code; pass it as an argument instead, "
            """for example: sh -c 'echo "$1"' sh {text}"""
        )
    return add_standalone_option([program, *command[1:]])


def add_standalone_option(command: Sequence[str], environment: Mapping[str, str] | None = None) -> list[str]:
    """Return a command with the `standalone_option` of its program, unless it already chooses a server."""
    if any(word.partition("=")[0] in {"--standalone", "--server"} for word in command):
        return list(command)
    position = command.index("run") + 1 if "run" in command else 1  # OpenCode 2.1 refuses it before the subcommand
    return [*command[:position], *standalone_option(command[0], environment), *command[position:]]


def standalone_option(program: str, environment: Mapping[str, str] | None = None) -> list[str]:
    """Return the option that keeps OpenCode 2 from using its background service; nothing for other programs.

    A session in that service does not get the environment of the program, and does not end with it.
    """
    if PurePath(program).name in {"opencode", "opencode2"}:
        with suppress(OSError, subprocess.TimeoutExpired):
            usage = subprocess.run((program, "--help"), env=environment, capture_output=True, timeout=60, check=False)  # noqa: S603
            return ["--standalone"] if b"--standalone" in usage.stdout else []
    return []


def find_program(name: str) -> str | None:
    """Return the absolute path of a program, since a worktree is another working directory."""
    path = shutil.which(name)
    return str(Path(path).absolute()) if path else None


def require_program(name: str) -> str:
    """Return the absolute path of a program.

    Raises:
        SettingsError: it does not exist, or is not executable.
    """
    if program := find_program(name):
        return program
    if "/" in name and Path(name).is_file():
        raise SettingsError(f"{name} is not executable; run: chmod +x {name}")
    hint = "install it, or add its folder to PATH"
    if " " in name:
        hint = "write no quotes around a program with its arguments"
    raise SettingsError(f"the program {name!r} was not found; {hint}")


def _runs_task_as_code(command: Sequence[str]) -> bool:
    """Return whether a command would make a shell execute a task's text.

    That happens if a `-c` script contains a field such as `{text}`, or if the shell reads its script from stdin.
    """
    words = iter(command)
    if not any(PurePath(word).name in SHELLS for word in words):
        return False
    short_options = ""
    for word in words:  # the iterator continues after the name of the shell
        if _OPTION_WITH_VALUE.fullmatch(word):
            next(words, None)
        elif not word.startswith(("-", "+")):  # the first operand: a script file, or with `-c` the script itself
            reads_stdin = "s" in short_options
            script_has_field = "c" in short_options and bool(_FIELD.search(word))
            return reads_stdin or script_has_field
        if not word.startswith("--"):
            short_options += word
    return True  # without an operand, the shell reads stdin


def fill_arguments(arguments: Sequence[str], task: Task) -> list[str]:
    """Replace `{id}`, `{text}` and `{description}` in each argument. Other braces stay as they are.

    A field never becomes several arguments, whatever it contains.

    Raises:
        FailTask: an argument would become an option or a command of an agent, or contains a null character.
    """
    has_slash_commands = any(PurePath(word).name in _HAVE_SLASH_COMMANDS for word in arguments)
    fields = {"id": task.id, "text": task.text, "description": task.description or ""}
    filled = [_FIELD.sub(lambda field: fields[field[1]], argument) for argument in arguments]
    for argument, template in zip(filled, arguments, strict=True):
        if argument.startswith("-") and not template.startswith("-"):
            raise FailTask(
                f"{template} would begin with '-', so the program would read it as an option; "
                f"change the text, or start the worker with a prefix in this argument, such as 'Task: {template}'"
            )
        if has_slash_commands and argument.startswith("/") and not template.startswith("/"):
            raise FailTask(
                f"{template} would begin with '/', so the agent would read it as one of its commands and do no work; "
                f"change the text, or start the worker with a prefix in this argument, such as 'Task: {template}'"
            )
        if "\0" in argument:
            raise FailTask(f"{template} contains a null character, which no argument of a program can have")
    return filled
