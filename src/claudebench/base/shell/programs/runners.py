"""Programs with their own way to specify a command, such as `parallel`, `tmux`, `at`, `vim` or `claudebench worker`."""

from __future__ import annotations

import re
import shlex
from itertools import pairwise
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.shell.bash.nested_shells import follow_stdin_script, visit_nested_script
from claudebench.base.shell.bash.unwrap import first_operand, follow_subcommand, follow_wrapped_command, follow_wrapper
from claudebench.base.shell.command_builder import Stdin
from claudebench.base.shell.limits import COMMANDS_MAX
from claudebench.base.shell.model import UNKNOWN
from claudebench.base.shell.programs.interpreters import interpret

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.shell.command_builder import CommandBuilder
    from claudebench.base.shell.visitor import Visitor

_PLACEHOLDER = re.compile(r"\{[^{}\s]*\}")
_TYPED_KEYS = {"Enter": "\n", "C-m": "\n", "C-j": "\n", "KPEnter": "\n", "Space": " ", "Tab": " "}
_OTHER_KEY = re.compile(
    r"[CMS]-.|F\d+|Escape|BSpace|BTab|Up|Down|Left|Right|Home|End|DC|IC|NPage|PPage|PageUp|PageDown"
)
_TMUX_OPTIONS_WITH_VALUE = frozenset(
    {"-t", "-s", "-n", "-c", "-e", "-x", "-y", "-F", "-N", "-l", "-p", "-L", "-S", "-f", "-T"}
)
_SEND_KEYS = ("send-keys", "send")
_START_COMMANDS = frozenset({
    "new-session", "new", "new-window", "neww", "split-window", "splitw", "respawn-pane", "respawnp", "respawn-window",
    "respawnw", "run-shell", "run", "if-shell", "if", "display-popup", "popup", "pipe-pane", "pipep",
})  # fmt: skip
_TASK_FIELD = re.compile(r"\{(id|text|description)\}")  # as in agents/protocol/arguments.py
_ANSIBLE_PATH = re.compile(r"\b(?:path|dest|name)=(\S+)")
_LISTS_JOBS = re.compile(r"-[lrdcfV]")


def parallel(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow `parallel COMMAND ::: ITEMS`. Without a command, each item is run as one."""
    words = [word.text for word in command.words[first_operand(visitor, command) :]]
    separator = next((index for index, word in enumerate(words) if word.startswith(":::")), None)
    line = " ".join(words[:separator])
    items = _input_lines(visitor, command)
    if separator is not None:
        items = [word for word in words[separator:] if not word.startswith(":::")]
    if not line and not items:
        visitor.state.mark_uncertain("parallel runs commands that are known only at run time")
    for item in items[: COMMANDS_MAX + 1]:
        visit_nested_script(visitor, _with_item(line, item), command.without_input())
    if not items and line:
        visit_nested_script(visitor, line, command.without_input())


def _input_lines(visitor: Visitor, command: CommandBuilder) -> list[str]:
    return (visitor.stdin_of(command).text or "").splitlines()


def _with_item(line: str, item: str) -> str:
    """Return the line that `parallel` runs for an item, which replaces the placeholders or is appended."""
    if not line:
        return item
    head, slash, rest = item.partition("/")  # in quotes, `~` would no longer be the home directory
    if head != "~":
        quoted = shlex.quote(item)
    elif rest:
        quoted = head + slash + shlex.quote(rest)
    else:
        quoted = item
    return _PLACEHOLDER.sub(lambda _: quoted, line) if _PLACEHOLDER.search(line) else f"{line} {quoted}"


def tmux(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow each of the tmux commands that `;` separates."""
    words = [*command.words[1:], replace(command.words[0], text=";")]
    start = 0
    for index, word in enumerate(words):
        if word.text.endswith(";") and len(word.text) <= 2:  # noqa: PLR2004 - ";" or "\\;"
            _tmux_command(visitor, command, [argument.text for argument in words[start:index]])
            start = index + 1


def _tmux_command(visitor: Visitor, command: CommandBuilder, words: Sequence[str]) -> None:
    """Visit the shell code that one tmux command starts, or types with `send-keys`."""
    start = next((index for index, word in enumerate(words) if word in _START_COMMANDS or word in _SEND_KEYS), None)
    if start is None:
        return
    index = start + 1
    is_typing = words[start] in _SEND_KEYS
    while index < len(words) and words[index].startswith("-"):
        is_literal_flag = is_typing and words[index] == "-l"  # for other subcommands, `-l` takes a size
        takes_value = words[index] in _TMUX_OPTIONS_WITH_VALUE and not is_literal_flag
        index += 2 if takes_value else 1
    if is_typing:
        typed = "".join(_TYPED_KEYS.get(word, word) for word in words[index:] if not _OTHER_KEY.fullmatch(word))
        visit_nested_script(visitor, typed, command)
    elif words[index:]:
        visit_nested_script(visitor, " ".join(words[index:]), command)


def flock(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow `flock FILE PROGRAM` or `flock FILE -c CODE`."""
    following = [word.text for word in command.words[first_operand(visitor, command) + 1 :]]
    if following[:1] in (["-c"], ["--command"]):
        visit_nested_script(visitor, " ".join(following[1:2]), command)
    else:
        follow_wrapper(visitor, command)


def ssh(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow the remote command of `ssh`. Without one, the remote shell runs standard input."""
    follow_wrapper(visitor, command)
    if len(command.words) <= first_operand(visitor, command) + 1:
        follow_stdin_script(visitor, command)


def screen(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow the program that `screen` starts, or the text that it types with `stuff`."""
    texts = [word.text for word in command.words]
    if "stuff" in texts:
        typed = " ".join(texts[texts.index("stuff") + 1 :])
        visit_nested_script(visitor, re.sub(r"\^M|\\n|\\r|\\015|\r", "\n", typed), command)
    elif "-X" in texts:
        index = texts.index("-X") + 1
        runs_program = texts[index : index + 1] in (["exec"], ["screen"])
        follow_wrapped_command(visitor, command, command.words[index + 1 :] if runs_program else (), "screen")
    else:
        follow_wrapped_command(visitor, command, command.words[first_operand(visitor, command) :], "screen")


def claudebench(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow a program that `claudebench` runs. A worker puts unknown task text into its arguments and input."""
    words = [replace(word, text=_TASK_FIELD.sub(UNKNOWN, word.text)) for word in command.words]
    words = [replace(word, sure=False) if UNKNOWN in word.text else word for word in words]
    follow_subcommand(visitor, replace(command, words=words, stdin=Stdin(unknown=True)))


def ansible(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow an ad hoc `ansible` call whose module runs a command, shuts a host down or deletes a file."""
    values = dict(pairwise(word.text for word in command.words))
    module = (values.get("-m") or values.get("--module-name") or "command").rpartition(".")[2]
    arguments = values.get("-a") or values.get("--args") or ""
    if module in ("command", "shell", "raw"):
        visit_nested_script(visitor, arguments, command)
    elif module in ("reboot", "shutdown"):
        visit_nested_script(visitor, module, command)
    elif module == "file" and "state=absent" in arguments:
        path = _ANSIBLE_PATH.search(arguments)
        if path:
            visit_nested_script(visitor, f"rm -r {path[1]}", command)


def bun(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow `bun` as an interpreter, as a package manager, and as a runner like `npx`."""
    interpret(visitor, command)
    follow_subcommand(visitor, command)


def at(visitor: Visitor, command: CommandBuilder) -> None:
    """Visit the job that `at` or `batch` reads from standard input."""
    if not any(_LISTS_JOBS.match(word.text) for word in command.words[1:]):
        follow_stdin_script(visitor, command)


def vim(visitor: Visitor, command: CommandBuilder) -> None:
    """Visit the `:!COMMAND` lines in an editor's options and input. Other ways to run code are uncertain."""
    texts = [word.text for word in command.words[1:]]
    commands = [value for option, value in pairwise(texts) if option in ("-c", "--cmd")]
    typed = [line for line in _input_lines(visitor, command) if line.lstrip(": ")[:1] == "!"]
    for line in commands + typed + [text[1:] for text in texts if text.startswith("+")]:
        if "!" in line:
            visit_nested_script(visitor, line.partition("!")[2], command)
        if re.search(r"\b(system|systemlist|py3?|python3?|perl|ruby|lua|execute|term|terminal)\b", line):
            visitor.state.mark_uncertain("an editor runs code")
