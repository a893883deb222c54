"""Decides whether a program other than git may change something outside the agent's worktree.

An unknown program counts as changing its working directory, and every path in its arguments.
"""

from __future__ import annotations

import re
from posixpath import basename, dirname, join
from typing import TYPE_CHECKING

from claudebench.agents.guard.confinement import refusals
from claudebench.agents.guard.confinement.places import Place
from claudebench.agents.guard.facts.argv import read_arguments
from claudebench.agents.guard.facts.changed_files import PathChange, named_changes, sources_and_target
from claudebench.agents.guard.facts.writes import only_reads
from claudebench.base.shell.model import UNKNOWN, has_unknown

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.agents.guard.confinement.places import Places
    from claudebench.agents.guard.rules.rule import Rule
    from claudebench.base.shell import ShellCommand

# Besides `only_reads`. The parser lists the command that a wrapper runs separately.
_HARMLESS = frozenset({
    "[[", "ack", "ag", "bat", "claudebench", "cloc", "declare", "eval", "exec", "fd", "fgrep", "hexdump", "less",
    "local", "md5sum", "more", "nice", "nohup", "paste", "popd", "pushd", "sha1sum", "shasum", "strings", "sudo", "tac",
    "time", "tokei", "tree", "unset", "wait", "xxd", "zcat",
})  # fmt: skip
# `named_changes` finds all that these change.
_UNDERSTOOD = frozenset({"rm", "unlink", "mv", "sed", "gsed", "awk", "gawk", "tee", "dd", "sort", "find"})
_COPYING = frozenset({"cp", "rsync", "scp", "ln"})
_LINK_OPTION = re.compile(r"-[a-zA-Z]{0,9}[ls][a-zA-Z]*|--link|--symbolic-link")
_OPTION_NAME = re.compile(r"^([\w.-]+=|-[A-Za-z](?=[/.~]))")
_HOOK_INSTALLER = re.compile(
    r"(python\S* -m )?(pre[-_]commit|prek|lefthook|overcommit)(@\S+)? (--)?(un)?install "
    r"|husky(@\S+)? ($|(init|install|uninstall) )|(husky-init|simple-git-hooks)[@ ]"
)
_SETS_VERSION = re.compile(r"p?npm version [^-]")
_AGENTS = frozenset({"claude", "codex", "gemini", "opencode", "copilot"})
_TASK_VARIABLE = "CLAUDEBENCH_TASK"


def check_program(command: ShellCommand, places: Places) -> Rule | None:
    """Return the rule that refuses a command, if any."""
    if command.program in _HARMLESS or only_reads(command):
        return None
    installs_hooks = _HOOK_INSTALLER.match(" ".join((command.program, *command.words[1:], "")))
    if installs_hooks and places.locate(".", command.directory) is not Place.TEMPORARY:
        return refusals.SETTINGS
    if _tags_version(command) and places.locate(".", command.directory) is Place.OWN:
        return refusals.VERSION_TAG
    for change in _possible_changes(command, places):
        if rule := check_change(change, command.directory, places):
            return rule
    return None


def check_change(change: PathChange, directory: str, places: Places) -> Rule | None:
    """Return the rule that refuses the change of a path, if any."""
    place = places.locate(change.path, directory, is_removed=change.removed)
    if place is Place.ABOVE and change.copy_of:
        place = places.locate(join(change.path, basename(change.copy_of.rstrip("/"))), directory)
    if place is Place.SETTINGS:
        return refusals.SETTINGS
    is_shared = place is Place.SHARED or (place is Place.ABOVE and change.removed and change.kind == "tree")
    return refusals.OUTSIDE if is_shared else None


def _tags_version(command: ShellCommand) -> bool:
    line = " ".join((command.program, *command.words[1:]))
    return _SETS_VERSION.match(line) is not None and "git-tag-version" not in line


def _possible_changes(command: ShellCommand, places: Places) -> Iterator[PathChange]:
    if command.program in _COPYING:
        yield from _changed_by_copy(command)
        return
    yield from named_changes(command)
    if "xargs" in command.wrappers:
        yield PathChange(UNKNOWN)
    if command.program in _UNDERSTOOD:
        return
    yield PathChange(".")
    if not {"install", "uninstall"}.isdisjoint(command.words):  # CHECKOUT/.venv/bin/pip changes its own environment
        yield PathChange(command.words[0])
    for word in command.words[1:]:
        path = _OPTION_NAME.sub("", word)
        if command.program in ("docker", "podman"):
            path = "." if path.endswith(":ro") else path.partition(":")[0]  # a volume
        is_text = " " in path and not path.startswith(("/", "~", "../"))
        is_filter = path.rstrip("/*").removeprefix("./") == ".git"  # as in `--exclude .git`
        # In `make -C src OUT=../build`, the path is relative to another folder.
        if not (is_text or is_filter or places.is_beside_worktrees(path, command.directory)):
            yield PathChange(path)


def _changed_by_copy(command: ShellCommand) -> Iterator[PathChange]:
    """Yield a copy's destination. A link's source counts too, because a remote server cannot follow the link later."""
    sources, target = sources_and_target(command)
    if command.program == "ln" and not sources:
        sources = [target]
        target = "."
    is_link = command.program == "ln" or (command.program == "cp" and any(map(_LINK_OPTION.fullmatch, command.words)))
    for source in sources:
        yield PathChange(target, copy_of=source)
        if is_link and not has_unknown(source):
            yield PathChange(join(_base_of_link(command, target, len(sources)), source))
        if "--remove-source-files" in command.words:
            yield PathChange(source)


def _base_of_link(command: ShellCommand, target: str, source_count: int) -> str:
    """Return the folder against which a link's source is resolved. For `ln -s`, it is the link's own folder."""
    arguments = read_arguments(command.words, ())
    is_symbolic = any(arguments.has(option, abbreviated=True) for option in ("-s", "--symbolic"))
    is_converted = any(arguments.has(option, abbreviated=True) for option in ("-r", "--relative"))
    if not is_symbolic or is_converted:
        return ""
    return target if source_count > 1 else dirname(target)


def detaches_agent(commands: list[ShellCommand], places: Places) -> bool:
    """Whether a command line starts an agent whose calls the server could not link to the task."""
    for command in commands:
        updates_task = command.program == "claudebench" and not {"update", "task.update"}.isdisjoint(command.words)
        if updates_task and any('"worktree"' in word or "worktree=" in word for word in command.words):
            return True
    agents = [command for command in commands if command.program in _AGENTS]
    if not agents:
        return False
    starts_elsewhere = any(places.locate(".", agent.directory) is not Place.OWN for agent in agents)
    return starts_elsewhere or any(map(_changes_task_variable, commands))


def _changes_task_variable(command: ShellCommand) -> bool:
    if command.program == "env" and not {"-", "-i", "--ignore-environment"}.isdisjoint(command.words):
        return True
    unsets = command.program in ("env", "unset", "export") and any(_TASK_VARIABLE in word for word in command.words)
    return unsets or _TASK_VARIABLE in dict(command.assignments)
