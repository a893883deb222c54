"""Coding agents as programs of a worker: with a preset or in a command of the user, and only under the guard."""

from __future__ import annotations

import json
import os
import re
from contextlib import suppress
from importlib import import_module
from pathlib import Path, PurePath
from typing import TYPE_CHECKING

from claudebench.agents.checks import find_guard_problem
from claudebench.agents.supported import AGENTS, select_agents
from claudebench.errors import SettingsError
from claudebench.known_agents import KNOWN_AGENTS
from claudebench.work.programs.arguments import SHELLS, check_command, require_program
from claudebench.work.programs.program import Program, Unguarded

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.agents.preset import Preset
    from claudebench.work.programs.program import Assignment, Ending, Launch

PRESETS: dict[str, Preset] = {n: import_module(f"{each.package}.unattended").PRESET for n, each in KNOWN_AGENTS.items()}
_BY_PROGRAM = {each: name for name, agent in AGENTS.items() for each in (name, agent.program)}
_BY_PROGRAM |= {"opencode2": "opencode", "gemini-cli": "gemini"}
_LAUNCHERS = SHELLS | {"env", "nice", "nohup", "timeout", "stdbuf", "caffeinate", "node", "npx", "bunx"}


class AgentProgram(Program):
    """A coding agent. With `is_own`, the command is the user's, and its output stays as it is."""

    def __init__(self, agent: str, name: str, command: Sequence[str], *, is_own: bool = False) -> None:
        super().__init__(command)
        self.agent = agent
        self.name = name
        self.url = ""
        self._preset = PRESETS[agent]
        self._is_own = is_own
        self.has_hooks = not is_own  # a command of the user need not begin a session

    def launch(self, assignment: Assignment) -> Launch:
        self.require_guard(assignment.directory)
        if self._is_own:
            return self._preset.launch_own(super().launch(assignment), [*self.command], assignment)
        return self._preset.launch([*self.command], assignment)

    def read(self, line: str, ending: Ending) -> str | None:
        with suppress(ValueError, LookupError, TypeError, AttributeError, RecursionError):  # no event that is known
            text = self._preset.read(json.loads(line), ending)
            return line if self._is_own else text or None
        return line

    def finish(self, ending: Ending) -> None:
        self._preset.finish(ending)
        if ending.error or ending.limit_resets_at is not None:  # some agents exit with 0 then
            ending.code = ending.code or 1

    def require_guard(self, directory: Path) -> None:
        """Raise Unguarded unless the server at `url` would check the calls of the agent in a directory."""
        moved = "|".join(["HOME", *KNOWN_AGENTS[self.agent].folder_variables])  # to settings that nobody has tested
        line = " ".join(self.command) if self._is_own else ""
        switches = self._preset.switches
        in_command = re.search(rf"(?<![\w-])(({moved})=\S*|{switches})", line)
        in_variables = (re.match(switches, "=".join(each)) for each in os.environ.items())
        if found := in_command or next(filter(None, in_variables), None):
            raise Unguarded(f"{self.name} would not be guarded: {found[0]} switches its hooks off; remove it")
        if problem := find_guard_problem(self.agent, self.command, directory, self.url):
            raise Unguarded(f"{self.name} would not be guarded: {problem}")


def find_programs(names: Sequence[str]) -> list[Program]:
    """Return the presets of the agents with these names, or of all that are installed.

    Raises:
        SettingsError: a name is unknown, or a named agent or every agent is not installed.
    """
    found: dict[str, Program] = {}
    for name in names or AGENTS:
        (agent,) = select_agents([_BY_PROGRAM.get(name, name)], Path.home())
        second = agent._replace(program="opencode2") if agent.name == "opencode" else agent
        if name == second.program or (second.find_program() and not agent.find_program()):
            agent = second
        if names or agent.find_program():
            path = require_program(agent.find_program() or agent.program)
            found[agent.program] = AgentProgram(agent.name, agent.program, [path, *PRESETS[agent.name].options(path)])
    if not found:
        programs = ", ".join(agent.program for agent in AGENTS.values())
        raise SettingsError(f"no coding agent was found; install one of {programs}, or name a program after --")
    return list(found.values())


def wrap_command(command: Sequence[str]) -> Program:
    """Return the program for a command of the user. An agent is also recognised behind `env`, `npx` or `sh -c`.

    Raises:
        SettingsError: as `check_command`.
    """
    words = " ".join(command).split() if PurePath(command[0]).name in _LAUNCHERS else command[:1]
    names = (re.sub(r"(\.js|@.*)$", "", PurePath(word).name) for word in words)
    if name := next((each for each in names if each in _BY_PROGRAM), None):
        return AgentProgram(_BY_PROGRAM[name], name, check_command(command), is_own=True)
    return Program(check_command(command))


def require_guard(program: Program, directory: Path, url: str) -> bool:
    """Return whether a program is an agent. Each of its runs repeats this test in its own directory.

    Raises:
        Unguarded: the server at `url` would not check its calls.
    """
    if not isinstance(program, AgentProgram):
        return False
    program.url = url
    program.require_guard(directory)
    return True
