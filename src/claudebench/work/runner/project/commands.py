"""A project's commands as one value, and the validation of those that a repository or an agent supplies."""

from __future__ import annotations

import hashlib
import shlex
import textwrap
from typing import TYPE_CHECKING

import msgspec
import tomli

from claudebench.base.machine.project import is_script
from claudebench.base.machine.repository import PROJECT_FILE, SMALL_FILE_BYTES
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from claudebench.base.machine.project import Project
    from claudebench.work.git.command import Git

COMMAND_CHARACTERS_MAX = 800  # so that the commands fit on one screen
PROBLEM_CHARACTERS_MAX = 200


class InvalidProjectFile(SettingsError):
    """The `claudebench.toml` of the target cannot be used. `problem` is the reason, on one line."""

    def __init__(self, problem: str) -> None:
        self.problem = " ".join(problem.split())[:PROBLEM_CHARACTERS_MAX]
        super().__init__(
            f"{PROJECT_FILE} cannot be used: {self.problem}. Commit a correction, or pass --setup and --check"
        )


class ProjectCommands(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A setup, a check, a run command, and the folder in which they run."""

    setup: str = ""
    check: str
    run: str = ""
    directory: str = ""

    @classmethod
    def of(cls, project: Project) -> ProjectCommands:
        """Return a project's commands."""
        return cls(setup=project.setup, check=project.check, run=project.run, directory=project.directory)

    @property
    def digest(self) -> str:
        """A hash that changes with each command and with the folder."""
        return hashlib.sha256(msgspec.json.encode(self)).hexdigest()[:32]

    @property
    def text(self) -> str:
        """The setup, followed by the check."""
        return f"{self.setup}\n{self.check}"

    @property
    def options(self) -> str:
        """The options of `claudebench work` that select this setup and check, quoted for a shell."""
        return shlex.join(["--setup", self.setup, "--check", self.check])

    def describe(self) -> str:
        """Return the commands in full, indented, and the folder unless it is the top directory."""
        lines = [_describe_command("setup", self.setup), _describe_command("check", self.check)]
        if self.run:
            lines.append(_describe_command("run", self.run))
        if self.directory:
            lines.append(f"  in:    {self.directory}/")
        return "\n".join(lines)

    def require_displayable(self) -> None:
        """Raise `ValueError` unless a terminal shows the commands exactly as the shell reads them."""
        for name, command in (("setup", self.setup), ("check", self.check), ("run command", self.run)):
            # Unicode has invisible letters, lookalikes, and letters that reverse the text around them.
            if not command.isascii() or not command.isprintable() or len(command) > COMMAND_CHARACTERS_MAX:
                raise ValueError(f"the {name} must be one line of up to {COMMAND_CHARACTERS_MAX} ASCII characters")


def _describe_command(name: str, command: str) -> str:
    if is_script(command):  # the prefix keeps its lines from imitating our own
        return f"  {name}:\n" + textwrap.indent(command, "    | ", lambda _: True)
    return f"  {name + ':':6} {command or '(none)'}"


async def read_team_commands(git: Git, target: str) -> ProjectCommands | None:
    """Return the `[work]` table of `claudebench.toml` in the target's commit, or None if there is no such table.

    Raises:
        InvalidProjectFile: the table is invalid.
    """
    text = await git.read_blob(f"{target}:{PROJECT_FILE}", SMALL_FILE_BYTES + 1)
    try:
        commands = _parse_work_table(text)
    except (ValueError, RecursionError) as error:
        raise InvalidProjectFile(str(error)) from None
    if commands and commands.directory:
        kind = await git.run("cat-file", "-t", f"{target}:{commands.directory}", codes=(0, 128))
        if kind != "tree":  # a symbolic link could lead out of the worktree
            raise InvalidProjectFile("the directory is not a committed folder")
    return commands


def _parse_work_table(text: str) -> ProjectCommands | None:
    if len(text.encode()) >= SMALL_FILE_BYTES:
        raise ValueError(f"it has {SMALL_FILE_BYTES} bytes or more")
    document = tomli.loads(text)
    table = document.get("work")
    keys = [*document, *table] if isinstance(table, dict) else list(document)
    if any(key.startswith("sandbox") for key in keys):
        raise ValueError("a repository cannot set the sandbox; only --sandbox and your own projects.toml can")
    if table is None:
        return None
    commands = msgspec.convert(table, ProjectCommands)
    commands.require_displayable()
    names = [name for name in commands.directory.split("/") if name not in {"", "."}]
    if ".." in names or not commands.directory.isprintable():
        raise ValueError("the directory must be a folder of the repository, such as backend")
    return msgspec.structs.replace(commands, directory="/".join(names))
