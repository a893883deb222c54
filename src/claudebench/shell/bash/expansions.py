"""Expansions: `$name`, `${...}`, `$((...))`, `$(...)` and `<(...)`."""

from __future__ import annotations

import re
from functools import partial
from typing import TYPE_CHECKING

from claudebench.shell.bash.arrays import expand_array
from claudebench.shell.bash.stdout import either_output, known_output, likely_output
from claudebench.shell.command_builder import Stdin
from claudebench.shell.model import EMPTY_RANGE, UNKNOWN, UNKNOWN_NONEMPTY, has_unknown
from claudebench.shell.quoting import mark_quoted, mark_quoted_value, remove_marks
from claudebench.shell.scope import VariableValue
from claudebench.shell.unparsed import has_brace

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from tree_sitter import Node

    from claudebench.shell.visitor import Visitor

_NAME = re.compile(r"\w+|[@*#?$!-]")
_QUOTED_WHOLE = ("raw_string", "ansi_c_string")
_NAMES = ("variable_name", "special_variable_name")
_SUBSCRIPTS = re.compile(r"\$\{!\w+\[[@*]\]\}")
_LISTS = ("$@", "$*")
_STRIP_OPERATORS = ("%", "%%", "#", "##")
_PATTERN_CHARS = frozenset("*?[]\\\"'$`{}()~!")


def expand_variable(visitor: Visitor, node: Node, *, quoted: bool) -> str:
    text = visitor.text(node).lstrip(" \t\n") if quoted else visitor.text(node)
    if text in _LISTS:
        return expand_array(visitor, text, quoted=quoted) or ""
    name = text[1:]
    if name.isdigit() and len(name) > 1:
        return expand_value(visitor, name[0], quoted=quoted) + name[1:]
    if not _NAME.fullmatch(name):
        visitor.state.mark_uncertain("a $ cannot be parsed")
    return expand_value(visitor, name, quoted=quoted)


def expand_value(visitor: Visitor, name: str, *, quoted: bool) -> str:
    found = visitor.scope.value(name)
    value = found.text
    if UNKNOWN in value:
        visitor.unknown_variables[name] = None
    visitor.sure = visitor.sure and found.sure
    if found.others:
        visitor.ambiguous_variables[name] = found
    visitor.add_value_sources(visitor.scope.sources_of(name))
    return mark_quoted_value(value) if quoted else visitor.mark_unquoted(value)


def expand_parameter(visitor: Visitor, node: Node, *, quoted: bool) -> str:
    children = node.children[1:-1]
    names = [child for child in children if child.type in _NAMES]
    if (array := expand_array(visitor, visitor.text(node).lstrip(" \t\n"), quoted=quoted)) is not None:
        return array
    if len(children) == 1 and names:
        return expand_value(visitor, visitor.text(names[0]), quoted=quoted)
    operators = [child.type for child in children if not child.is_named]
    bare = (child for child in children if child.type not in _QUOTED_WHOLE and not child.child_count)
    if any(has_brace(visitor.text(child)) for child in bare):
        visitor.state.mark_uncertain("the end of a ${...} expansion is unclear")
    others = [child for child in children if child.is_named and child not in names]
    if ("@" in operators or "!" in operators) and not _SUBSCRIPTS.fullmatch(visitor.text(node).lstrip(" \t\n")):
        visitor.state.mark_uncertain("a ${...} expansion evaluates the value of a variable")
    if names and operators[:1] and operators[0] in (":-", "-", ":=", "="):
        return _with_default(visitor, names[0], operators[0], others, quoted=quoted)
    for child in others:
        visitor.find_commands(child)
    visitor.sure = False
    if names and len(others) == 1 and others[0].type == "regex" and operators[0] in _STRIP_OPERATORS:
        name, pattern = visitor.text(names[0]), visitor.text(others[0])
        if visitor.text(node).endswith(f"{name}{operators[0]}{pattern}}}"):  # else tree-sitter has skipped a blank
            return _expand_stripped(visitor, name, operators[0], pattern, quoted=quoted)
    if names and operators[:1] and operators[0] in (":?", "?"):
        return expand_value(visitor, visitor.text(names[0]), quoted=quoted).replace(UNKNOWN, UNKNOWN_NONEMPTY)
    return UNKNOWN_NONEMPTY if operators[:1] == ["#"] and node.children[1].type == "#" else UNKNOWN


def _expand_stripped(visitor: Visitor, name: str, operator: str, pattern: str, *, quoted: bool) -> str:
    value = visitor.scope.value(name)
    if value.others:
        visitor.ambiguous_variables[name] = value
    visitor.add_value_sources(visitor.scope.sources_of(name))
    stripped = strip_pattern(value.text, operator, pattern)
    return mark_quoted_value(stripped) if quoted else visitor.mark_unquoted(stripped)


def strip_pattern(value: str, operator: str, pattern: str) -> str:
    """Return the value of `${name%pattern}` and its variants, or `UNKNOWN`.

    The pattern may have one `*`, at its outer end.
    """
    text = pattern.removesuffix("*") if operator[0] == "%" else pattern.removeprefix("*")
    starred = text != pattern
    if has_unknown(value) or not text or not _PATTERN_CHARS.isdisjoint(text):
        return UNKNOWN
    if value.partition("/")[0] == "~":
        return _strip_home_path(value, operator, text, starred=starred)
    if not starred:
        return value.removesuffix(text) if operator[0] == "%" else value.removeprefix(text)
    if operator[0] == "%":
        index = value.rfind(text) if operator == "%" else value.find(text)
        return value if index < 0 else value[:index]
    index = value.find(text) if operator == "#" else value.rfind(text)
    return value if index < 0 else value[index + len(text) :]


def _strip_home_path(value: str, operator: str, text: str, *, starred: bool) -> str:
    """Strip a pattern from a path below `~`, whose own path is unknown."""
    if not starred:
        is_known = operator[0] == "%" and (value[1:].endswith(text) or text == "/")  # `~` does not end with a slash
        return value.removesuffix(text) if is_known else UNKNOWN
    index = value.rfind(text, 1)
    if operator == "%" and text == "/" and index < 0:
        return f"{value}/.."
    if index < 0 or operator not in ("%", "##"):
        return UNKNOWN
    return value[:index] if operator == "%" else value[index + len(text) :]


def _with_default(visitor: Visitor, node: Node, operator: str, default: Sequence[Node], *, quoted: bool) -> str:
    name = visitor.text(node)
    sure = visitor.sure
    value = expand_value(visitor, name, quoted=quoted)
    if not visitor.scope.is_assigned(name) and default:
        visitor.sure = sure  # a user who sets `PYTHON` for `${PYTHON:-python3}` names a program of the same kind
    if visitor.scope.is_assigned(name) and UNKNOWN in value:
        visitor.find_commands_in_children(*default)
        default = ()
    default_text = "".join(visitor.expand_part(child, quoted=quoted) for child in default)
    result = value
    if UNKNOWN in value:
        result = default_text or UNKNOWN
    elif not value and (operator[0] == ":" or name.isdigit()):
        result = default_text
    if operator[-1] == "=":
        visitor.scope.assign(name, remove_marks(result), sure=False)
    return result


def expand_arithmetic(visitor: Visitor, node: Node, *, quoted: bool) -> str:  # noqa: ARG001 - a number
    for child in node.named_children:
        visitor.find_commands(child)
    visitor.sure = False
    return UNKNOWN_NONEMPTY


def expand_command_substitution(visitor: Visitor, node: Node, *, quoted: bool) -> str:
    if node.children and node.children[0].type == "`" and "\\" in visitor.text(node):
        visitor.state.mark_uncertain("a backtick substitution contains a backslash")
    visit = partial(visitor.visit_statements, node)
    return substitute(visitor, visitor.text(node), node.start_byte, visit, quoted=quoted)


def substitute(visitor: Visitor, code: str, start: int, visit: Callable[[], object], *, quoted: bool) -> str:
    """Return the output of a substitution at the offset `start`. `visit` visits the commands in it."""
    choice = f"{id(visitor)}:{start}"  # a variable that `each_alternative` sets
    if choice in visitor.scope.variables:
        return visitor.mark_unquoted(visitor.scope.variables[choice].text)
    first = len(visitor.state.commands)
    with visitor.subshell():
        visitor.scope.upstream = EMPTY_RANGE
        visit()
    commands = visitor.state.commands[first:]
    output = known_output(commands)
    if commands and commands[0].program in visitor.state.functions:
        output = None
    if not quoted and output is None and "||" in code and (outputs := either_output(commands)):
        visitor.ambiguous_variables[choice] = VariableValue(outputs[0], sure=True, others=outputs[1:])
        return visitor.mark_unquoted(outputs[0])
    if output is None:
        output = likely_output(commands)
        visitor.sure = False
    output = output.rstrip("\n")
    return mark_quoted(output) if quoted else visitor.mark_unquoted(output)


def expand_process_substitution(visitor: Visitor, node: Node, *, quoted: bool) -> str:  # noqa: ARG001 - a file name without special characters
    with visitor.subshell():
        if visitor.text(node).startswith(">"):
            visitor.scope.stdin = Stdin(unknown=True)
        visitor.visit_statements(node)
    visitor.sure = False
    return UNKNOWN_NONEMPTY
