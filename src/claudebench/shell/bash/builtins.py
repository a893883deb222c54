"""Builtins that change variables or the working directory."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.shell.bash.assignments import assign, check_subscripts
from claudebench.shell.bash.commands import add_command
from claudebench.shell.bash.words import expand_word
from claudebench.shell.bash.written_files import resolve_link
from claudebench.shell.command_builder import CommandBuilder
from claudebench.shell.model import UNKNOWN, resolve_directory
from claudebench.shell.quoting import has_substitution
from claudebench.shell.scope import UNKNOWN_VALUE

if TYPE_CHECKING:
    from claudebench.shell.syntax.nodes import DeclarationCommand
    from claudebench.shell.visitor import Visitor

_ASSIGNED = re.compile(r"([A-Za-z_]\w*)(?:=(.*))?", re.DOTALL)
_DECLARES_LOCAL = ("local", "declare", "typeset")
_VALUE_ATTRIBUTES = re.compile(r"[-+]\w*[rilucn]")


def visit_declaration(visitor: Visitor, node: DeclarationCommand) -> None:
    first = len(visitor.state.commands)
    words = [each for word in node.words for each in expand_word(visitor, word)]
    if not words:  # beyond a limit
        return
    command = CommandBuilder(words, wrappers=visitor.outer.wrappers)
    if command.name in _DECLARES_LOCAL and all(word.text != "-g" for word in words):
        for name in [each.name for each in node.assignments] + [word.text.partition("=")[0] for word in words[1:]]:
            visitor.scope.hide(name)
    command.assignments = [pair for each in node.assignments for pair in assign(visitor, each)]
    command.substitutions = visitor.state.commands_since(first)
    for quoted in filter(None, (_ASSIGNED.fullmatch(word.text) for word in words if "=" in word.text)):
        visitor.scope.assign(quoted[1], quoted[2], sure=False)  # `export "A=b"`
    _check_attributes(visitor, command)
    _export(visitor, command)
    add_command(visitor, command)
    if any(re.fullmatch(r"-\w*n\w*", word.text) for word in command.words[1:]) and command.words[0].text != "export":
        visitor.state.mark_uncertain("a variable refers to another variable")


def _export(visitor: Visitor, command: CommandBuilder) -> None:
    name = command.name
    words = [word.text for word in command.words[1:]]
    options = "".join(word for word in words if re.match(r"[-+]\w", word))
    names = [key for key, _ in command.assignments] + [word.partition("=")[0] for word in words]
    if (name == "export" and "n" in options) or "+x" in options:
        visitor.scope.exported -= set(names)
    elif name == "export" or "x" in options:
        visitor.scope.exported |= set(names)


def declare(visitor: Visitor, command: CommandBuilder) -> None:
    """Handle `command export NAME=value`, which is parsed as an ordinary command."""
    for word in command.words[1:]:
        match = _ASSIGNED.fullmatch(word.text)
        if match:
            if command.name in _DECLARES_LOCAL:
                visitor.scope.hide(match[1])
            visitor.scope.assign(match[1], match[2] if match[2] is not None else UNKNOWN, sure=False)
            visitor.state.variables_with_attributes.add(match[1])
    _export(visitor, command)


def _check_attributes(visitor: Visitor, command: CommandBuilder) -> None:
    """An integer, read-only or lower-case variable may not hold the value that is assigned to it."""
    check_subscripts(visitor, command)
    name, *words = [word.text for word in command.words]
    if any(has_substitution(word) for word in words):
        visitor.state.mark_uncertain("a declaration contains a quoted substitution")
    is_map = any(re.match(r"-\w*A", word) for word in words)
    if name == "readonly" or is_map or any(_VALUE_ATTRIBUTES.match(word) for word in words):
        names = [key for key, _ in command.assignments] + [word.partition("=")[0] for word in words]
        visitor.state.variables_with_attributes.update(names)
        for key in names:
            if key in visitor.scope.variables:
                current = visitor.scope.variables[key]
                visitor.scope.variables[key] = UNKNOWN_VALUE if is_map else current.as_uncertain


def change_directory(visitor: Visitor, command: CommandBuilder) -> None:
    operands = [word.text for word in command.words[1:] if not re.fullmatch(r"-[LPe@]+|--", word.text)]
    target = operands[0] if operands else "~"
    if visitor.state.files:
        target = resolve_link(visitor.state.files, f"{target}/").removesuffix("/") or "/"
    visitor.scope.directory = UNKNOWN if target == "-" else resolve_directory(visitor.scope.directory, target)


def pop_directory(visitor: Visitor, _command: CommandBuilder) -> None:
    visitor.scope.directory = UNKNOWN
