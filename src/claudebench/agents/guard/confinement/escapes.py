"""Finds the part of a tool call that would have an effect outside the agent's worktree."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import msgspec

from claudebench.agents.guard.confinement import refusals
from claudebench.agents.guard.confinement.forge_logins import is_login_file, reads_login
from claudebench.agents.guard.confinement.forges import (
    check_forge_command,
    check_forge_tool,
    command_reads_thread,
    tool_reads_thread,
)
from claudebench.agents.guard.confinement.git_commands import KNOWN_SUBCOMMANDS, GitCommand, check_git
from claudebench.agents.guard.confinement.places import Place, Places
from claudebench.agents.guard.confinement.programs import check_change, check_program, detaches_agent
from claudebench.agents.guard.facts.changed_files import PathChange, runs_here
from claudebench.agents.guard.facts.tools import (
    FOLDER_FIELDS,
    PATH_FIELDS,
    is_change,
    kind_of,
    paths_of,
    words_in_tool_name,
)
from claudebench.agents.guard.facts.writes import is_writing_mcp_tool
from claudebench.agents.guard.rules.rule_set import Hit
from claudebench.base.shell.model import resolve_directory

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from claudebench.agents.guard.model import TaskWorktree, ToolCall
    from claudebench.agents.guard.rules.rule import Rule
    from claudebench.agents.guard.rules.rule_set import RuleSet
    from claudebench.base.shell import ShellCommand, ShellScript

_PRINTS_SHARED_FOLDER = re.compile(r"rev-parse .{0,99}--(git-common-dir|(absolute-)?git-dir|git-path)|worktree list")
_PRINTING_PATHS = frozenset({"find", "fd", "grep", "rg", "realpath", "readlink"})
_TOOL_PATH_FIELDS = (*PATH_FIELDS, *FOLDER_FIELDS, "repo_path", "projectPath")
_READING_TOOL_WORDS = frozenset({"log", "diff", "blame", "tree", "grep", "info"})


def find_escape(call: ToolCall, worktree: TaskWorktree, scripts: Sequence[ShellScript], rules: RuleSet) -> Hit | None:
    """Return the first refusal of a call, if any. `scripts` are its parsed command lines."""
    places = Places(call, worktree)
    is_shell = kind_of(call.tool, call.params) == "shell"
    for rule, command in _check_call(call, scripts, rules, places):
        if command and command.is_exempt:
            continue
        # The command line of another tool is a guess from its name, such as `git diff unstaged`.
        if rule and (is_shell or rule is not refusals.ALIAS):
            reason = rule.reason.format(worktree=worktree.path)
            return Hit(msgspec.structs.replace(rule, reason=reason), command)
    return None


def _check_call(
    call: ToolCall, scripts: Sequence[ShellScript], rules: RuleSet, places: Places
) -> Iterator[tuple[Rule | None, ShellCommand | None]]:
    """Yield the result of each check, with the command that it concerns."""
    yield check_forge_tool(call), None
    if places.worktree.repository and tool_reads_thread(call, places.worktree.repository):
        yield refusals.THREAD, None
    if any(isinstance(path, str) and is_login_file(path, "", places) for path in paths_of(call)):
        yield refusals.LOGIN, None
    if call.tool == "EnterWorktree":  # of Claude Code, which creates one in the user's checkout
        yield refusals.REFS, None
    for path in _written_by_tool(call):
        yield check_change(PathChange(path), "", places), None
    for script in scripts:
        yield from _check_script(script, places)
        for command in rules.list_hidden_commands(script):
            yield _check_publishing(command), command


def _written_by_tool(call: ToolCall) -> list[str]:
    kind = kind_of(call.tool, call.params)
    params = call.params if isinstance(call.params, dict) else {}
    paths: list[object] = []
    if kind == "write" and (is_change(call) or call.tool.endswith("create_directory")):
        copied = params.get("source") if call.tool.endswith("copy_file") else None
        paths = [path for path in paths_of(call) if path != copied]
    elif kind == "other" and is_writing_mcp_tool(call.tool):
        only_reads = not _READING_TOOL_WORDS.isdisjoint(words_in_tool_name(call.tool))
        paths = [] if only_reads else [params.get(name) for name in _TOOL_PATH_FIELDS]
    return [path for path in paths if isinstance(path, str)]


def _check_script(script: ShellScript, places: Places) -> Iterator[tuple[Rule | None, ShellCommand | None]]:
    local = [command for command in script.commands if runs_here(command)]
    variables = dict(assignment for command in local for assignment in command.assignments)
    places.distrusts_unknown = any(_prints_shared_path(command, places) for command in local)
    if detaches_agent([command for command in local if not command.is_exempt], places):
        yield refusals.DETACHED, None
    last_cd = ""
    for command in script.commands:
        if not runs_here(command):
            yield _check_publishing(command), command
            continue
        if reads_login(command, places):
            yield refusals.LOGIN, command
        if command.program in ("cd", "pushd"):
            last_cd = resolve_directory(command.directory, command.words[-1])
        git = _read_git(command)
        # `git -C` changes the command's directory, but not where the shell opens files.
        shell_directory = last_cd if git and "-C" in git.global_options else command.directory
        for redirect in command.redirects:
            if redirect.writes:
                yield check_change(PathChange(redirect.target), shell_directory, places), command
        if git:
            yield check_git(git, variables | dict(command.assignments), places), command
        else:
            yield check_forge_command(command) or check_program(command, places), command
        if places.worktree.repository and command_reads_thread(command, places.worktree.repository):
            yield refusals.THREAD, command


def _prints_shared_path(command: ShellCommand, places: Places) -> bool:
    """Whether a command's output can lead another command to the user's checkout or to another worktree."""
    if command.program in _PRINTING_PATHS:
        # A word such as `../utils` is usually a pattern. The checkout is two levels up.
        paths = [word for word in command.words[1:] if word.startswith(("/", "~", "$", "../../"))]
        return any(places.locate(path) is Place.SHARED for path in paths)
    return command.program == "git" and _PRINTS_SHARED_FOLDER.search(" ".join(command.words)) is not None


def _check_publishing(command: ShellCommand) -> Rule | None:
    """Check a command whose directory is unknown, as in a container or in an unknown program's arguments."""
    git = _read_git(command)
    if git and git.pushes:
        return refusals.PUSH
    rule = check_forge_command(command)
    return rule if rule in (refusals.FORGE, refusals.POST) else None


def _read_git(command: ShellCommand) -> GitCommand | None:
    """Return a command of git, also if it is run through `hub` or as a program such as `git-lfs`."""
    if command.program.partition("-")[0] not in ("git", "hub"):
        return None
    git = GitCommand(command)
    return git if command.program == "git" or git.pushes or git.name in KNOWN_SUBCOMMANDS else None
