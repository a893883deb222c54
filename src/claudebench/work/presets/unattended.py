"""Runs coding agents in a worker, with a preset or with the user's custom command, and only under the guard."""

from __future__ import annotations

import json
import os
import re
from contextlib import ExitStack, contextmanager, suppress
from copy import copy
from dataclasses import replace
from importlib import import_module
from pathlib import Path, PurePath
from typing import TYPE_CHECKING

from claudebench.agents.doctor.checks import find_guard_problem
from claudebench.agents.doctor.supported import AGENTS
from claudebench.agents.doctor.versions import find_version_problem
from claudebench.agents.protocol.arguments import SHELLS, check_command, require_program
from claudebench.base.agent_choice import AGENT_ALIASES, AgentChoice, parse_agent, split_agent
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.errors import SettingsError
from claudebench.work.presets.sandbox.access import provide_access
from claudebench.work.presets.sandbox.storage import create_conversation_folder
from claudebench.work.programs.failure import FailureKind, RunFailure
from claudebench.work.programs.program import CannotConfine, Program, Unguarded, last_line
from claudebench.work.programs.sandbox.policy import SandboxAccess

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from claudebench.client.worker.job import OutputText
    from claudebench.work.presets.preset import Preset
    from claudebench.work.presets.sandbox.needs import SandboxNeeds
    from claudebench.work.programs.program import Assignment, Ending, Launch
    from claudebench.work.programs.sandbox.sandbox import Sandbox

PRESETS: dict[str, Preset] = {
    name: import_module(f"{agent.preset_package}.unattended").PRESET for name, agent in KNOWN_AGENTS.items()
}
_LAUNCHERS = SHELLS | {"env", "nice", "nohup", "timeout", "stdbuf", "caffeinate", "node", "npx", "bunx"}


class UserProgram(Program):
    """The user's own program, such as a script. It can start any coding agent that is installed."""

    @contextmanager
    def sandbox_access(self, sandbox: Sandbox, assignment: Assignment) -> Iterator[SandboxAccess]:  # noqa: ARG002
        """Yield the hosts of the installed agents. Their logins and settings stay outside."""
        yield _find_agent_hosts()

    def list_sandbox_hosts(self) -> Sequence[str]:
        """Return the entries of the installed agents."""
        return _find_agent_hosts().hosts


class AgentProgram(Program):
    """A coding agent that a worker runs. With `is_custom`, the user wrote the command, and its output is unchanged."""

    def __init__(self, agent: str, name: str, command: Sequence[str], *, is_custom: bool = False) -> None:
        super().__init__(command)
        self.agent = agent
        self.name = name
        self.url = ""  # the server that must guard the agent; set by the module's `require_guard`
        self._preset = PRESETS[agent]
        self._is_custom = is_custom
        self.has_hooks = not is_custom  # a custom command need not begin a session
        self.reads_prompt = not is_custom
        self.ends_at_report = self._preset.ends_at_report and not is_custom  # a custom command keeps its last message
        self.reports_activity = not is_custom
        self.login_command = f"{name} {self._preset.login_arguments}"
        self.model = ""
        self.choice = None if is_custom else AgentChoice(KNOWN_AGENTS[agent].program)

    def with_model(self, model: str) -> AgentProgram:
        """Return a copy that uses another model, and has it in its name."""
        program = copy(self)
        program.model = model
        program.choice = AgentChoice(KNOWN_AGENTS[self.agent].program, model)
        program.name = str(AgentChoice(split_agent(self.name).agent, model))
        return program

    def describe_account(self) -> str:
        """Return which account pays for the agent's requests, such as `uses your ChatGPT login`."""
        description = None
        if not self._is_custom:  # the user's own command can choose any account
            with suppress(OSError, ValueError):  # the agent reports its broken settings when it runs
                description = self._preset.describe_account(self.command[0])
        return description or "uses an unknown account"

    def launch(self, assignment: Assignment) -> Launch:
        """Return the command, input and variables for one run. Raise Unguarded if the guard would not check it."""
        self.require_guard(assignment.directory)
        if self._is_custom:
            return self._preset.launch_custom(super().launch(assignment), [*self.command], assignment)
        return self._preset.launch([*self.command, *self._preset.model_arguments(self.model)], assignment)

    def require_confinable(self) -> None:
        """Raise `CannotConfine` if the agent has no login that works in a sandbox."""
        try:
            problem = self._find_needs().login_problem
        except ValueError as error:
            problem = str(error)
        if problem:
            raise CannotConfine(f"{self.name} cannot run in the sandbox: {problem}")

    def list_sandbox_hosts(self) -> Sequence[str]:
        """Return the entries of the agent's model and login."""
        return self._find_needs().hosts

    def _find_needs(self) -> SandboxNeeds:
        return _find_needs(self.agent, [*self.command, *self._preset.model_arguments(self.model)])

    @contextmanager
    def sandbox_access(self, sandbox: Sandbox, assignment: Assignment) -> Iterator[SandboxAccess]:
        """Yield the agent's settings, its login and the task's conversations, or raise `CannotConfine`."""
        conversations = create_conversation_folder(self.agent, assignment.task, sandbox.worktree)
        with ExitStack() as run:
            try:
                needs = self._find_needs()
                admission = sandbox.admission
                local_settings = needs.find_local_settings(sandbox.checkouts[0], admission)
                needs = replace(needs, settings={**needs.settings, **local_settings})
                access = run.enter_context(provide_access(needs, sandbox.folder / "agent", conversations, admission))
            except ValueError as error:
                raise CannotConfine(f"{self.name} cannot run in the sandbox: {error}") from None
            yield access

    def read(self, line: str, ending: Ending) -> list[OutputText]:
        """Record the event in an output line in `ending`, and return the texts to show for it."""
        activity = ending.activity
        progress = activity.progress
        with suppress(ValueError, LookupError, TypeError, AttributeError, RecursionError):  # not a known event
            pieces = [piece for piece in self._preset.read(json.loads(line), ending) if piece.text.strip()]
            if activity.progress != progress:
                ending.failure = None  # the client has recovered, for example by shortening the conversation
                activity.last_steps.extend(piece.text for piece in pieces if piece.kind != "log")
            if not self._is_custom:
                return pieces
        return super().read(line, ending)

    def finish(self, ending: Ending, assignment: Assignment) -> None:
        """Complete the result of a run that has exited. It has a failure if and only if its exit code is non-zero."""
        self._preset.finish(ending, assignment)
        if not ending.failure and not ending.code:
            return
        ending.code = ending.code or 1  # some agents exit with 0 after an error
        kind = self._classify(ending, is_resumed=bool(assignment.conversation))
        failure = ending.failure or RunFailure(kind)
        # A client that does not start prints its error first, and advice after it.
        output_line = ending.output.partition("\n")[0] if kind is FailureKind.CANNOT_START else last_line(ending.output)
        ending.failure = failure._replace(kind=kind, message=str(failure.message or output_line))

    def _classify(self, ending: Ending, *, is_resumed: bool) -> FailureKind:
        """Return the kind of a failure, from what the client has reported and from how far the run has come."""
        kind = ending.failure_kind or FailureKind.TASK
        if ending.activity.has_answered:
            return FailureKind.UNREACHABLE if kind is FailureKind.WRONG_MODEL else kind  # the model does exist
        if kind not in {FailureKind.TASK, FailureKind.CONVERSATION_UNUSABLE}:
            return kind
        if is_resumed and not self._is_custom:  # few clients have a field for a lost conversation
            return FailureKind.CONVERSATION_UNUSABLE
        if self.reports_activity and not ending.failure and not ending.conversation:
            return FailureKind.CANNOT_START
        return FailureKind.TASK  # a new conversation would begin with the same prompt

    def require_guard(self, directory: Path) -> None:
        """Raise Unguarded unless the server at `url` would check the calls of the agent in a directory."""
        if switch := self._find_hook_switch():
            raise Unguarded(f"{self.name} would not be guarded: {switch} switches its hooks off; remove it")
        if problem := find_guard_problem(self.agent, self.command, directory, self.url):
            raise Unguarded(f"{self.name} would not be guarded: {problem}")

    def _find_hook_switch(self) -> str:
        """Return the option or environment variable that would disable the agent's hooks, or ''."""
        switches = self._preset.switches
        if self._is_custom:
            # These variables point the agent to other settings, which nobody has checked.
            folder_variables = "|".join(["HOME", *KNOWN_AGENTS[self.agent].folder_variables])
            if match := re.search(rf"(?<![\w-])(({folder_variables})=\S*|{switches})", " ".join(self.command)):
                return match[0]
        for name, value in os.environ.items():
            if match := re.match(switches, f"{name}={value}"):
                return match[0]
        return ""


def _find_agent_hosts() -> SandboxAccess:
    access = SandboxAccess()
    for agent in AGENTS.values():
        if agent.find_program():
            with suppress(OSError, ValueError):  # the program may not use this agent at all
                needs = _find_needs(agent.name, [agent.program])
                access += SandboxAccess(hosts=needs.hosts, quiet_hosts=needs.quiet_hosts)
    return access


def _find_needs(agent: str, command: Sequence[str]) -> SandboxNeeds:
    module = import_module(f"{KNOWN_AGENTS[agent].preset_package}.sandbox")
    needs: SandboxNeeds = module.find_needs(Path.home(), command)
    return needs


def find_programs(names: Sequence[str]) -> list[Program]:
    """Return the presets for these names, each an `AGENT[:MODEL]`, or for all installed agents.

    Raises:
        SettingsError: a name is unknown, or a named agent or every agent is not installed.
    """
    programs: dict[str, Program] = {}
    for name in names or AGENTS:
        try:
            choice = parse_agent(name)
        except ValueError as error:
            raise SettingsError(str(error)) from None
        agent = AGENTS[AGENT_ALIASES[choice.agent].name]
        if agent.name == "opencode":
            # Use `opencode2` if the user names it, or if it is the only version installed.
            version_2 = agent._replace(program="opencode2")
            is_named = split_agent(name).agent == version_2.program
            if is_named or (version_2.find_program() and not agent.find_program()):
                agent = version_2
        if names or agent.find_program():
            path = require_program(agent.find_program() or agent.program)
            command = [path, *PRESETS[agent.name].options(path)]
            program = AgentProgram(agent.name, agent.program, command).with_model(choice.model)
            programs[program.name] = program
    if not programs:
        supported = ", ".join(agent.program for agent in AGENTS.values())
        raise SettingsError(f"no coding agent was found; install one of {supported}, or name a program after --")
    return list(programs.values())


def wrap_command(command: Sequence[str]) -> Program:
    """Return the program for the user's custom command. An agent is also recognised behind `env`, `npx` or `sh -c`.

    Raises:
        SettingsError: as `check_command`.
    """
    words = " ".join(command).split() if PurePath(command[0]).name in _LAUNCHERS else command[:1]
    for word in words:
        name = re.sub(r"(\.js|@.*)$", "", PurePath(word).name)  # as in `codex.js` or `codex@latest`
        if name in AGENT_ALIASES:
            return AgentProgram(AGENT_ALIASES[name].name, name, check_command(command), is_custom=True)
    return UserProgram(check_command(command))


def require_guard(program: Program, directory: Path, url: str) -> None:
    """Check that a program is guarded, if it is an agent.

    The program keeps `url`, and repeats the check in the directory of each run.

    Raises:
        Unguarded: the server at `url` would not check its calls.
    """
    if isinstance(program, AgentProgram):
        program.url = url
        program.require_guard(directory)


def describe_accounts(programs: Sequence[Program]) -> dict[str, str]:
    """Return which account pays for each agent, by the agent's name without its model. Other programs are left out."""
    agents = {split_agent(program.name).agent: program for program in programs if isinstance(program, AgentProgram)}
    return {name: program.describe_account() for name, program in agents.items()}


def list_version_problems(programs: Sequence[Program]) -> list[str]:
    """Return a warning for each agent that is too old. An agent behind a launcher such as `npx` is not checked."""
    agents_by_path = {
        program.command[0]: program.agent
        for program in programs
        if isinstance(program, AgentProgram) and PurePath(program.command[0]).name not in _LAUNCHERS
    }
    problems = (find_version_problem(agent, path) for path, agent in agents_by_path.items())
    return list(filter(None, problems))


def resume_interactively(name: str, conversation: str, directory: Path, url: str) -> Program:
    """Return the program that opens a conversation in a terminal. `name` is its agent, such as `claude:haiku`.

    Raises:
        SettingsError: the agent is unknown or not installed.
        Unguarded: the server at `url` would not check its calls in the directory.
    """
    (program,) = find_programs([name])
    preset = PRESETS[program.agent]
    path = program.command[0]
    program.command = [path, *preset.interactive_arguments(path, conversation, split_agent(name).model)]
    require_guard(program, directory, url)
    return program
