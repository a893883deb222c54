"""Expansions: `$name`, `${...}`, `$((...))`, `$(...)` and `<(...)`.

Nothing is run. Text that is known only at run time becomes `UNKNOWN` or `UNKNOWN_NONEMPTY`, and `visitor.sure` is
cleared if a result is only likely. The `mark_*` functions protect characters from later splitting or expansion.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.base.shell.bash.arrays import expand_array
from claudebench.base.shell.bash.stdout import either_output, known_output, likely_output
from claudebench.base.shell.command_builder import Stdin
from claudebench.base.shell.model import EMPTY_RANGE, UNKNOWN, UNKNOWN_NONEMPTY, has_unknown
from claudebench.base.shell.quoting import has_substitution, mark_braces, mark_quoted, mark_quoted_value, remove_marks
from claudebench.base.shell.scope import VariableValue
from claudebench.base.shell.syntax.nodes import AndOrList

if TYPE_CHECKING:
    from claudebench.base.shell.syntax.nodes import (
        ArithmeticExpansion,
        CommandSubstitution,
        ParameterExpansion,
        ProcessSubstitution,
        Statement,
        WordPart,
    )
    from claudebench.base.shell.visitor import Visitor

_NAME = re.compile(r"[A-Za-z_]\w*")
_DEFAULT_OPERATORS = (":-", "-", ":=", "=")
_STRIP_OPERATORS = ("%", "%%", "#", "##")
_PATTERN_CHARS = frozenset("*?[]\\\"'$`{}()~!")


def _expand_value(visitor: Visitor, name: str, *, quoted: bool) -> str:
    """Return a variable's text, and record on the visitor how certain it is and where it came from."""
    variable = visitor.scope.value(name)
    value = variable.text
    if UNKNOWN in value:
        visitor.unknown_variables[name] = None
    visitor.sure = visitor.sure and variable.sure
    if variable.others:
        visitor.ambiguous_variables[name] = variable
    visitor.add_value_sources(visitor.scope.sources_of(name))
    return mark_quoted_value(value) if quoted else visitor.mark_unquoted(value)


def expand_parameter(visitor: Visitor, node: ParameterExpansion) -> str:
    """Return the text of `$name` or `${...}`. Unsupported operators give `UNKNOWN`."""
    name = node.name
    operator = node.operator
    quoted = node.is_quoted
    if (array := expand_array(visitor, node.source, quoted=quoted)) is not None:
        return array
    if node.source.endswith("@P}"):
        visitor.state.mark_uncertain("a ${...} expansion runs the value of a variable")
    if node.prefix or not name or "[" in name:
        return _expand_prefixed(visitor, node)
    if not operator:
        return _expand_value(visitor, name, quoted=quoted)
    if operator in _DEFAULT_OPERATORS:
        return _with_default(visitor, node)
    # The result is not needed, but the operand may run commands, which must be recorded.
    _expand_operand(visitor, node)
    visitor.sure = False
    if operator in _STRIP_OPERATORS:
        pattern_start = len("${" + name + operator)
        return _expand_stripped(visitor, name, operator, node.source[pattern_start:-1], quoted=quoted)
    is_required = operator in (":?", "?")
    return _expand_value(visitor, name, quoted=quoted).replace(UNKNOWN, UNKNOWN_NONEMPTY) if is_required else UNKNOWN


def _expand_prefixed(visitor: Visitor, node: ParameterExpansion) -> str:
    """Expand a length `${#a}`, an element `${a[i]}`, an indirection `${!a}`, or a form with zsh flags.

    The flags only reorder, split or join a value, so the plain value is returned as the likely result.
    """
    operand = _expand_operand(visitor, node)
    visitor.sure = False
    if node.prefix in ("#", "+"):
        return UNKNOWN_NONEMPTY
    name = visitor.scope.value(node.name).text if node.prefix == "!" else node.name
    if node.prefix == "!" and "=" in node.operator:
        visitor.state.mark_uncertain("a variable refers to another variable")
    if _NAME.fullmatch(name) and not node.operator:
        return _expand_value(visitor, name, quoted=node.is_quoted)
    return UNKNOWN if node.name else operand  # without a name, zsh takes the value from the operand


def _expand_operand(visitor: Visitor, node: ParameterExpansion) -> str:
    """Expand the text after the operator in `${...}`."""
    is_arithmetic = node.operator in (":", "[")  # an offset or a subscript
    # Inside double quotes, single quotes protect nothing: `"${x:-'$(rm a)'}"` runs `rm`.
    is_quoted_word = node.is_quoted and node.operator[-1:] in ("-", "=", "+", "?")
    if is_arithmetic or is_quoted_word:
        return expand_checking_substitutions(visitor, node.operand)
    return visitor.expand_parts(node.operand)


def expand_checking_substitutions(visitor: Visitor, parts: list[WordPart]) -> str:
    """Expand text that bash evaluates a second time, such as arithmetic or a subscript.

    There, even a quoted `'$(rm x)'` runs. So a substitution that remains in the result makes the line uncertain.
    """
    text = visitor.expand_parts(parts)
    if has_substitution(text):
        visitor.state.mark_uncertain("an expansion contains a quoted substitution")
    return text


def _expand_stripped(visitor: Visitor, name: str, operator: str, pattern: str, *, quoted: bool) -> str:
    """Expand `${name%pattern}`, `${name#pattern}` and their doubled forms."""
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
    """Evaluate `${name%pattern}` or a variant for a path below `~`, or return `UNKNOWN` if the home's path matters.

    `text` is the pattern without its `*`, and `starred` is whether it had one.
    """
    if not starred:
        is_known = operator[0] == "%" and (value[1:].endswith(text) or text == "/")  # `~` does not end with a slash
        return value.removesuffix(text) if is_known else UNKNOWN
    index = value.rfind(text, 1)
    if operator == "%" and text == "/" and index < 0:
        return f"{value}/.."
    if index < 0 or operator not in ("%", "##"):
        return UNKNOWN
    return value[:index] if operator == "%" else value[index + len(text) :]


def _with_default(visitor: Visitor, node: ParameterExpansion) -> str:
    """Expand `${name:-default}` and its variants. An unknown environment variable is assumed to be unset."""
    name = node.name
    operator = node.operator
    sure = visitor.sure
    value = _expand_value(visitor, name, quoted=node.is_quoted)
    if not visitor.scope.is_assigned(name) and node.operand:
        visitor.sure = sure  # a user who sets `PYTHON` for `${PYTHON:-python3}` names a program of the same kind
    default_text = mark_braces(_expand_operand(visitor, node))
    if visitor.scope.is_assigned(name) and UNKNOWN in value:
        default_text = ""
    result = value
    if UNKNOWN in value:
        result = default_text or UNKNOWN
    elif not value and (operator[0] == ":" or name.isdigit()):
        result = default_text
    if operator[-1] == "=":
        visitor.scope.assign(name, remove_marks(result), sure=False)
    return result


def expand_arithmetic(visitor: Visitor, node: ArithmeticExpansion) -> str:
    """Visit the substitutions in `$((...))`. The result is not calculated."""
    expand_checking_substitutions(visitor, node.parts)
    visitor.sure = False
    return UNKNOWN_NONEMPTY


def expand_command_substitution(visitor: Visitor, node: CommandSubstitution) -> str:
    """Visit the commands in `$(...)`, and return their known or likely output."""
    quoted = node.is_quoted
    # A substitution with two possible outputs is treated as a variable with two values, under a name that no script
    # can use. `each_alternative` sets that variable when the command is visited again.
    choice = f":{id(node)}"
    if choice in visitor.scope.variables:
        return visitor.mark_unquoted(visitor.scope.variables[choice].text)
    first = len(visitor.state.commands)
    with visitor.subshell():
        visitor.scope.upstream = EMPTY_RANGE
        visitor.visit_statements(node.statements)
    commands = visitor.state.commands[first:]
    output = known_output(commands)
    if commands and commands[0].program in visitor.state.functions:
        output = None
    has_fallback = any(map(_ends_with_or, node.statements))
    if not quoted and output is None and has_fallback:
        outputs = either_output(commands)
        if outputs:
            visitor.ambiguous_variables[choice] = VariableValue(outputs[0], sure=True, others=outputs[1:])
            return visitor.mark_unquoted(outputs[0])
    if output is None:
        output = likely_output(commands)
        visitor.sure = False
    output = output.rstrip("\n")
    return mark_quoted(output) if quoted else visitor.mark_unquoted(output)


def _ends_with_or(statement: Statement) -> bool:
    """Whether a statement has the form `... || command`."""
    if not isinstance(statement, AndOrList):
        return False
    last_operator, _ = statement.commands[-1]
    return last_operator == "||"


def expand_process_substitution(visitor: Visitor, node: ProcessSubstitution) -> str:
    """Visit the commands in `<(...)` or `>(...)`, which expands to an unknown path."""
    with visitor.subshell():
        if node.reads_input:
            visitor.scope.stdin = Stdin(unknown=True)
        visitor.visit_statements(node.statements)
    visitor.sure = False
    return UNKNOWN_NONEMPTY
