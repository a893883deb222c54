"""Builtins that change variables or the working directory."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.base.shell.bash.assignments import assign, check_subscripts
from claudebench.base.shell.bash.commands import add_command
from claudebench.base.shell.bash.words import expand_word
from claudebench.base.shell.bash.written_files import resolve_link
from claudebench.base.shell.command_builder import CommandBuilder
from claudebench.base.shell.model import UNKNOWN, resolve_directory
from claudebench.base.shell.quoting import has_substitution
from claudebench.base.shell.scope import UNKNOWN_VALUE

if TYPE_CHECKING:
    from claudebench.base.shell.syntax.nodes import DeclarationCommand
    from claudebench.base.shell.visitor import Visitor

_ASSIGNED = re.compile(r"([A-Za-z_]\w*)(?:=(.*))?", re.DOTALL)
_DECLARES_LOCAL = ("local", "declare", "typeset")
_VALUE_ATTRIBUTES = re.compile(r"[-+]\w*[rilucn]")  # options for read-only, integer, case conversion and references


def visit_declaration(visitor: Visitor, node: DeclarationCommand) -> None:
    """Record a command such as `export` or `local`, and apply it to the scope."""
    first = len(visitor.state.commands)
    words = [expanded for word in node.words for expanded in expand_word(visitor, word)]
    if not words:  # beyond a limit
        return
    command = CommandBuilder(words, wrappers=visitor.outer.wrappers)
    if command.name in _DECLARES_LOCAL and all(word.text != "-g" for word in words):
        names = [assignment.name for assignment in node.assignments]
        names += [word.text.partition("=")[0] for word in words[1:]]
        for name in names:
            visitor.scope.hide(name)
    command.assignments = [pair for assignment in node.assignments for pair in assign(visitor, assignment)]
    command.substitutions = visitor.state.commands_since(first)
    for word in words:
        quoted_assignment = _ASSIGNED.fullmatch(word.text) if "=" in word.text else None  # `export "A=b"`
        if quoted_assignment:
            visitor.scope.assign(quoted_assignment[1], quoted_assignment[2], sure=False)
    _check_attributes(visitor, command)
    _export(visitor, command)
    add_command(visitor, command)
    has_reference_option = any(re.fullmatch(r"-\w*n\w*", word.text) for word in command.words[1:])
    if has_reference_option and command.words[0].text != "export":  # `export -n` only stops exporting
        visitor.state.mark_uncertain("a variable refers to another variable")


def _export(visitor: Visitor, command: CommandBuilder) -> None:
    """Update the set of exported variables for `export`, `export -n`, `declare -x` and `declare +x`."""
    name = command.name
    words = [word.text for word in command.words[1:]]
    options = "".join(word for word in words if re.match(r"[-+]\w", word))
    names = [key for key, _ in command.assignments] + [word.partition("=")[0] for word in words]
    if (name == "export" and "n" in options) or "+x" in options:
        visitor.scope.exported -= set(names)
    elif name == "export" or "x" in options:
        visitor.scope.exported |= set(names)


def declare(visitor: Visitor, command: CommandBuilder) -> None:
    """Handle `command export NAME=value`, which is parsed as an ordinary command.

    Its options are not evaluated for attributes such as read-only, so the variables stay uncertain from then on.
    """
    for word in command.words[1:]:
        match = _ASSIGNED.fullmatch(word.text)
        if match:
            name = match[1]
            value = UNKNOWN if match[2] is None else match[2]
            if command.name in _DECLARES_LOCAL:
                visitor.scope.hide(name)
            visitor.scope.assign(name, value, sure=False)
            visitor.state.variables_with_attributes.add(name)
    _export(visitor, command)


def _check_attributes(visitor: Visitor, command: CommandBuilder) -> None:
    """Mark variables as uncertain if a declaration gives them an attribute.

    An integer, read-only or lower-case variable may not hold the value that is assigned to it.
    """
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
    """Handle `cd` and `pushd`, following links that the line created."""
    operands = [word.text for word in command.words[1:] if not re.fullmatch(r"-[LPe@]+|--", word.text)]
    target = operands[0] if operands else "~"
    if visitor.state.files:
        target = resolve_link(visitor.state.files, f"{target}/").removesuffix("/") or "/"
    visitor.scope.directory = UNKNOWN if target == "-" else resolve_directory(visitor.scope.directory, target)


def pop_directory(visitor: Visitor, _command: CommandBuilder) -> None:
    """Handle `popd`. The directory stack is not tracked, so the directory becomes unknown."""
    visitor.scope.directory = UNKNOWN
