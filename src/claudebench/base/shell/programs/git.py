"""`git`: settings, options and subcommands that run shell code."""

from __future__ import annotations

import re
from itertools import pairwise
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.shell.bash.nested_shells import visit_nested_script
from claudebench.base.shell.model import resolve_directory

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from claudebench.base.shell.command_builder import CommandBuilder
    from claudebench.base.shell.visitor import Visitor

_COMMAND_SETTINGS = re.compile(
    r"core\.(pager|editor|sshcommand|fsmonitor|askpass|gitproxy)|sequence\.editor|pager\..+|diff\.external"
    r"|diff\..+\.(command|textconv)|merge\..+\.driver|filter\..+\.(clean|smudge|process)|(diff|merge)tool\..+\.cmd"
    r"|gpg\.(.+\.)?program|interactive\.difffilter|uploadpack\.packobjectshook|trailer\..+\.(cmd|command)"
    r"|(browser|man)\..+\.cmd|sendemail\.(smtpserver|tocmd|cccmd)|remote\..+\.(uploadpack|receivepack)",
    re.IGNORECASE,
)
# these run shell code if the value begins with `!`
_MARKED_COMMAND_SETTINGS = re.compile(r"alias\..+|credential\.(.+\.)?helper|submodule\..+\.update", re.IGNORECASE)
_COMMAND_OPTIONS: dict[str, tuple[str, ...]] = {
    "rebase": ("-x", "--exec"),
    "difftool": ("-x", "--extcmd"),
    "grep": ("-O", "--open-files-in-pager"),
    "clone": ("-u", "--upload-pack"),
    "fetch": ("--upload-pack",),
    "pull": ("--upload-pack",),
    "ls-remote": ("--upload-pack", "--exec"),
    "push": ("--receive-pack", "--exec"),
    "archive": ("--exec",),
    "filter-branch": (
        "--tree-filter", "--index-filter", "--msg-filter", "--env-filter", "--commit-filter", "--parent-filter",
        "--tag-name-filter", "--setup",
    ),
}  # fmt: skip
_WORK_TREE = "GIT_WORK_TREE"
_OPTIONS_WITH_VALUE = frozenset(
    {"-C", "-c", "--git-dir", "--work-tree", "--namespace", "--super-prefix", "--config-env"}
)


def git(visitor: Visitor, command: CommandBuilder) -> None:
    """Record the directory that git works in, and visit the shell code in its settings and options."""
    texts = [word.text for word in command.words]
    index = subcommand_index(texts)
    name = texts[index] if index < len(texts) else ""
    rest = texts[index + 1 :]
    directory = _directory(visitor, command, texts[1:index])
    with visitor.inside_directory(directory):
        if directory and visitor.state.commands[-1].words == tuple(texts):
            visitor.state.commands[-1] = replace(visitor.state.commands[-1], directory=visitor.scope.directory)
        for key, value in _settings(texts[1:index], name, rest):
            _follow_setting(visitor, command, key, value)
        for line in _command_lines(name, rest):
            visit_nested_script(visitor, line, command)


def _directory(visitor: Visitor, command: CommandBuilder, options: Sequence[str]) -> str | None:
    """Return the directory that git works in, from `-C`, `--work-tree` or `GIT_WORK_TREE`."""
    directory = ""
    work_tree = _work_tree_variable(visitor, command)
    for option, value in pairwise([*options, ""]):
        if option == "-C":
            directory = resolve_directory(directory, value)
        elif option == "--work-tree":
            work_tree = value
        elif option.startswith("--work-tree="):
            work_tree = option.partition("=")[2]
    if work_tree:
        directory = resolve_directory(directory, work_tree)
    return directory or None


def _work_tree_variable(visitor: Visitor, command: CommandBuilder) -> str:
    """Return the `GIT_WORK_TREE` that the line sets for this command or exported earlier, or "".

    `command.environment` is None if a wrapper such as `sudo` drops the exported variables.
    """
    assigned = dict([*(command.environment or ()), *command.assignments])
    exported = _WORK_TREE in visitor.scope.exported and command.environment is not None
    return assigned.get(_WORK_TREE) or (visitor.scope.value(_WORK_TREE).text if exported else "")


def subcommand_index(texts: Sequence[str]) -> int:
    """Return the index of the first word after git's global options: 3 for `git -C web push`."""
    index = 1
    while index < len(texts) and texts[index].startswith("-"):
        index += 2 if texts[index] in _OPTIONS_WITH_VALUE else 1
    return index


def _settings(options: Sequence[str], name: str, rest: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield the keys and values that `git -c`, `git clone -c` or `git config` may set."""
    for option, value in pairwise([*options, ""]):
        if option == "-c":
            yield value.partition("=")[0], value.partition("=")[2]
    for option, value in pairwise(rest):
        if name == "clone" and option in ("-c", "--config"):
            yield value.partition("=")[0], value.partition("=")[2]
        elif name == "config":
            yield option, value


def _follow_setting(visitor: Visitor, command: CommandBuilder, key: str, value: str) -> None:
    """Visit a git setting's value if git runs it as a command."""
    if _MARKED_COMMAND_SETTINGS.fullmatch(key) and value.startswith("!"):
        visit_nested_script(visitor, value[1:], command)
    elif key.lower().startswith("alias.") and value:
        visit_nested_script(visitor, f"git {value}", command)
    elif _COMMAND_SETTINGS.fullmatch(key) and value:
        visit_nested_script(visitor, value, command)


def _command_lines(name: str, rest: Sequence[str]) -> Iterator[str]:
    """Yield the shell code in the arguments of the git subcommand `name`, as in `rebase --exec CODE`."""
    if name == "bisect" and rest[:1] == ["run"]:
        yield " ".join(rest[1:])
    if name == "submodule" and "foreach" in rest:
        yield " ".join(word for word in rest[rest.index("foreach") + 1 :] if word != "--recursive")
    for option in _COMMAND_OPTIONS.get(name, ()):
        for index, word in enumerate(rest):
            if word == option and index + 1 < len(rest):
                yield rest[index + 1]
            elif word.startswith(f"{option}=" if option.startswith("--") else option):
                yield word[len(option) :].removeprefix("=")
    yield from (word.removeprefix("ext::") for word in rest if word.startswith("ext::"))
