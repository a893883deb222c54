"""The agents that `claudebench init` supports, and which of them are on this machine."""

from __future__ import annotations

import os
import shutil
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from claudebench.agents.adapters.claude_code.settings import managed_files
from claudebench.agents.setup.settings_files import user_folder
from claudebench.base.known_agents import KNOWN_AGENTS, KnownAgent
from claudebench.errors import SettingsError, nearest

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from claudebench.agents.setup.server_link import ServerLink
    from claudebench.agents.setup.settings_files import SettingsFile

PROGRAM_FOLDERS = ("~/.local/bin", "~/.claude/local", "~/.opencode/bin", "/opt/homebrew/bin", "/usr/local/bin")


class Agent(NamedTuple):
    """An agent that `claudebench init` supports.

    Args:
        name: its id, such as `claude-code`.
        program: the name of its program.
        user_files: returns the settings files of a home.
        project_files: returns the settings files of a repository.
        describe_sandbox: returns the state of its own sandbox in the working directory, given its program and a home.
    """

    name: str
    program: str
    user_files: Callable[[Path, ServerLink], list[SettingsFile]]
    project_files: Callable[[Path, ServerLink], list[SettingsFile]]
    describe_sandbox: Callable[[str, Path], str]

    def find_program(self) -> str | None:
        """Return the path of the program. Installers often use a folder that is not yet in PATH."""
        folders = os.pathsep.join(str(Path(folder).expanduser()) for folder in PROGRAM_FOLDERS)
        return shutil.which(self.program) or shutil.which(self.program, path=folders)

    def is_installed(self, home: Path) -> bool:
        return user_folder(self.name, home).is_dir() or self.find_program() is not None


def _load(known: KnownAgent) -> Agent:
    settings = import_module(f"{known.package}.settings")
    return Agent(known.name, known.program, settings.user_files, settings.project_files, settings.describe_sandbox)


AGENTS = {name: _load(known) for name, known in KNOWN_AGENTS.items()}


def select_agents(names: Iterable[str], home: Path) -> list[Agent]:
    """Return the agents with these names, or all that are installed.

    Raises:
        SettingsError: a name is unknown, or none is installed.
    """
    by_program = {agent.program: agent for agent in AGENTS.values()} | AGENTS
    for name in names:
        if name not in by_program:
            near = nearest(name, by_program)
            hint = f"did you mean {near}?" if near else f"use one of: {', '.join(AGENTS)}"
            raise SettingsError(f"--agent {name[:40]!r} is not known; {hint}")
    agents = [by_program[name] for name in names]
    if not agents:
        agents = [agent for agent in AGENTS.values() if agent.is_installed(home)]
    if not agents:
        raise SettingsError(
            f"no coding agent was found; install one, or name it: --agent {next(iter(AGENTS))}; "
            "to use the server without one: claudebench up --detach"
        )
    return agents


def settings_files(
    agents: Iterable[Agent], link: ServerLink, home: Path, repository: Path | None
) -> list[SettingsFile]:
    """Return the agents' settings files for `link.scope`: the administrator's, the repository's or the user's.

    Each file is labelled with its agent. A user's file also gets a stable name, by which it is found again after the
    agent's folder has been moved.
    """
    if link.scope == "managed":
        return [file._replace(agent="claude-code") for file in managed_files(link)]
    if link.scope == "project" and repository:
        return [
            file._replace(agent=agent.name, is_shared=True, folder=repository)
            for agent in agents
            for file in agent.project_files(repository, link)
        ]
    return [
        file._replace(agent=agent.name, name=f"{agent.name}/{file.name or file.path.name}")
        for agent in agents
        for file in agent.user_files(home, link)
    ]
