"""Builtins that change variables or the working directory, and assignments without a command."""

from __future__ import annotations

import re
from functools import partial
from typing import TYPE_CHECKING

from claudebench.shell.bash.assignments import assign, assign_operands, check_subscripts
from claudebench.shell.bash.commands import add_command
from claudebench.shell.bash.words import expand_word
from claudebench.shell.bash.written_files import resolve_link
from claudebench.shell.command_builder import CommandBuilder, ExpandedWord
from claudebench.shell.model import UNKNOWN, resolve_directory
from claudebench.shell.scope import UNKNOWN_VALUE
from claudebench.shell.unparsed import has_adjacent_words, has_substitution, spans_lines

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tree_sitter import Node

    from claudebench.shell.bash.assignments import PendingAssignment
    from claudebench.shell.visitor import Visitor

_ASSIGNED = re.compile(r"([A-Za-z_]\w*)(?:=(.*))?", re.DOTALL)
_DECLARES_LOCAL = ("local", "declare", "typeset")
_VALUE_ATTRIBUTES = re.compile(r"[-+]\w*[rilucn]")


def visit_assignment(visitor: Visitor, node: Node) -> None:
    nodes = node.named_children if node.type == "variable_assignments" else [node]
    follow_assignments(visitor, [partial(assign, visitor, child) for child in nodes])


def follow_assignments(visitor: Visitor, assignments: Iterable[PendingAssignment]) -> None:
    """Follow assignments without a command, which later commands see."""
    first = len(visitor.state.commands)
    command = CommandBuilder(wrappers=visitor.outer.wrappers, wrapper_spans=visitor.outer.wrapper_spans)
    for each in assignments:
        command.assignments += each()
    command.substitutions = visitor.state.commands_since(first)
    add_command(visitor, command)


def visit_declaration(visitor: Visitor, node: Node) -> None:
    first = len(visitor.state.commands)
    command = CommandBuilder(
        [ExpandedWord(visitor.text(node.children[0]), node.start_byte)], wrappers=visitor.outer.wrappers
    )
    if visitor.is_multiline and spans_lines(visitor.source, node):
        visitor.state.mark_uncertain("the end of a command is unclear")
    if has_adjacent_words(node.children):
        visitor.state.mark_uncertain("the end of a word is unclear")
    if command.name in _DECLARES_LOCAL and "-g" not in visitor.text(node).split():
        for child in node.named_children:
            visitor.scope.hide(visitor.text(child).partition("=")[0].rstrip("+"))
    for child in node.children[1:]:
        if child.type == "variable_assignment":
            command.assignments += assign(visitor, child)
        elif child.type == "ERROR":
            visitor.visit_error(child)
        else:
            command.words += expand_word(visitor, child)
    command.substitutions = visitor.state.commands_since(first)
    if node.type == "unset_command":
        assign_operands(visitor, command)
    _check_attributes(visitor, command)
    _export(visitor, command)
    add_command(visitor, command)
    if any(re.fullmatch(r"-\w*n\w*", word.text) for word in command.words[1:]) and command.words[0].text != "export":
        visitor.state.mark_uncertain("a variable refers to another variable")


def _export(visitor: Visitor, command: CommandBuilder) -> None:
    name, words = command.name, [word.text for word in command.words[1:]]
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
