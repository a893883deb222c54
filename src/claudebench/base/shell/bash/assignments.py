"""Assignments: `NAME=value`, and builtins such as `read` that set variables.

Nothing is run: the handlers update the tracked variables in `visitor.scope`. A value is `sure` if it is certain rather
than likely. Its sources are the commands whose output it contains, as ranges of `visitor.state.commands`.
"""

from __future__ import annotations

import re
from itertools import zip_longest
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.shell.bash.alternatives import each_alternative
from claudebench.base.shell.bash.expansions import expand_checking_substitutions
from claudebench.base.shell.bash.nested_shells import follow_written_script, visit_nested_script, word_values
from claudebench.base.shell.bash.stdout import printf_output
from claudebench.base.shell.bash.words import expand_unsplit, expand_word
from claudebench.base.shell.command_builder import CommandBuilder, ExpandedWord, Stdin, substitutions_of
from claudebench.base.shell.limits import ELEMENTS_MAX, READS_MAX, VALUE_SOURCES_MAX
from claudebench.base.shell.model import EMPTY_RANGE, UNKNOWN, UNKNOWN_NONEMPTY, has_unknown
from claudebench.base.shell.quoting import has_substitution
from claudebench.base.shell.scope import UNKNOWN_VALUE, VariableValue, array_value

if TYPE_CHECKING:
    from claudebench.base.shell.model import IndexRange
    from claudebench.base.shell.syntax.nodes import ShellAssignment, ShellWord
    from claudebench.base.shell.visitor import Visitor

_COMMAND_VARIABLES = frozenset({  # some program runs their value as a shell command
    "PROMPT_COMMAND", "BASH_ENV", "ENV", "GIT_SSH_COMMAND", "GIT_EDITOR", "GIT_SEQUENCE_EDITOR", "GIT_PAGER",
    "EDITOR", "VISUAL", "PAGER", "GIT_EXTERNAL_DIFF", "GIT_SSH", "GIT_PROXY_COMMAND", "GIT_ASKPASS", "SSH_ASKPASS",
    "SUDO_ASKPASS", "SUDO_EDITOR", "MANPAGER", "LESSOPEN", "LESSCLOSE", "FCEDIT", "BROWSER", "RUSTC_WRAPPER",
    "RUSTC_WORKSPACE_WRAPPER", "PSQL_PAGER", "PSQL_EDITOR", "SYSTEMD_PAGER", "GH_PAGER", "GH_EDITOR", "GH_BROWSER",
})  # fmt: skip
_COMPILER_VARIABLES = frozenset({  # also run as commands, but often set from another variable or from `which`
    "CC", "CXX", "CPP", "LD", "AR", "AS", "FC", "NM", "STRIP", "HOSTCC", "HOSTCXX", "RUSTC", "RUSTDOC", "MAKE",
    "CONFIG_SHELL", "FZF_DEFAULT_COMMAND", "JAVACMD", "NPM_CONFIG_SCRIPT_SHELL",
    "npm_config_script_shell", "TAR", "RSYNC_RSH", "CVS_RSH",
})  # fmt: skip
_COMMAND_SUFFIXES = ("EDITOR", "PAGER", "ASKPASS", "_WRAPPER", "_LAUNCHER", "_SSH")  # AWS_PAGER, KUBE_EDITOR, SVN_SSH
_REBINDING_VARIABLES = frozenset({"BASH_ALIASES", "BASH_CMDS"})
_EXPANDED_VARIABLES = re.compile(r"PS\d|R?PROMPT\d?|(BASH_)?ENV|MAILPATH")  # a shell expands their value again
_NAMES_ELEMENT = re.compile(r"\w\[")  # arithmetic expands the subscript in a value such as `a[$(b)]`
_NAME = re.compile(r"[A-Za-z_]\w*")
_PLAIN_READ = re.compile(r"read(?: -[ers]+)*((?: [A-Za-z_]\w*)*)")
_PLAIN_MAPFILE = re.compile(r"(?:mapfile|readarray) -t ([A-Za-z_]\w*)")
_PLAIN_ELEMENT = re.compile(r"(?P<index>\d{1,3})\]=(?P<value>[\w./~:@%+-]+)")  # the text after `name[`
_SUBSCRIPT = re.compile(r"\[.*\]\+?=", re.DOTALL)
_SUBSCRIPT_SUBSTITUTION = re.compile(r"\[[^\]]*(\$\(|`)")


def assign(visitor: Visitor, node: ShellAssignment) -> list[tuple[str, str]]:
    """Evaluate an assignment, and return the name and value that it sets."""
    name = node.name
    appends = node.operator == "+="
    if node.elements is not None:
        return _assign_array(visitor, name, node.elements, appends=appends)
    if node.operator == "[" or visitor.scope.variables.get(name, UNKNOWN_VALUE).items is not None:
        return _assign_element(visitor, node)
    outer_sources = visitor.value_sources
    visitor.value_sources = {}
    with visitor.collect_ambiguous() as ambiguous:
        word = expand_unsplit(visitor, node.value)
    other_texts = []  # the results if the variables in the value still have earlier values
    if ambiguous:
        other_texts = [expand_unsplit(visitor, node.value).text for _ in each_alternative(visitor, ambiguous)]
    sources = visitor.take_value_sources(outer_sources) + substitutions_of([word])
    if appends:
        current = visitor.scope.variables.get(name, UNKNOWN_VALUE)
        word = replace(word, text=current.text + word.text, sure=current.sure and word.sure)
        sources = visitor.scope.sources.get(name, ()) + sources
    _store(visitor, name, word, sources)
    if other_texts:
        visitor.scope.variables[name] = visitor.scope.variables[name]._replace(others=tuple(other_texts))
    return [(name, word.text)]


def _assign_element(visitor: Visitor, node: ShellAssignment) -> list[tuple[str, str]]:
    """Evaluate `a[0]=x`, or `a=x` for an array. Unless index and value are plain, the array is then unknown."""
    name = node.name
    current = visitor.scope.variables.get(name, array_value(()))
    expand_checking_substitutions(visitor, node.value.parts)
    _store(visitor, name, ExpandedWord(UNKNOWN, sure=False), ())
    plain = _PLAIN_ELEMENT.fullmatch(node.value.literal or "") if node.operator == "[" else None
    if plain and current.items is not None:
        index = int(plain["index"])
        if index <= len(current.items) < ELEMENTS_MAX:
            items = list(current.items)
            items[index : index + 1] = [VariableValue(plain["value"], sure=True)]  # replaces or appends
            visitor.scope.set_value(name, array_value(tuple(items), sure=current.sure))
    return [(name, UNKNOWN)]


def _assign_array(visitor: Visitor, name: str, words: list[ShellWord], *, appends: bool) -> list[tuple[str, str]]:
    """Evaluate `name=(...)` or `name+=(...)`. The array stays unknown unless all its elements can be tracked."""
    # While expanding the elements, collect the commands whose output they contain.
    outer_sources = visitor.value_sources
    visitor.value_sources = {}
    with visitor.collect_ambiguous() as ambiguous:
        elements = [element for word in words for element in expand_word(visitor, word)]
    if ambiguous:
        elements = [replace(element, sure=False) for element in elements]
    current = visitor.scope.variables.get(name, UNKNOWN_VALUE)
    sources = visitor.take_value_sources(outer_sources) + substitutions_of(elements)
    items = word_values(elements)
    if appends:
        items = current.items_from(0) + items
        sources = visitor.scope.sources.get(name, ()) + sources
    # Store an unknown value first, and replace it below if the elements can be tracked.
    _store(visitor, name, ExpandedWord(UNKNOWN, sure=False), sources)
    is_unknown = name in visitor.state.variables_with_attributes or any(
        has_substitution(word.text) or _SUBSCRIPT.match(word.text) for word in elements
    )
    appends_to_unknown = appends and current.items is None
    if not is_unknown and not appends_to_unknown and len(items) <= ELEMENTS_MAX:
        visitor.scope.set_value(name, array_value(items), sources[:VALUE_SOURCES_MAX])
    return [(name, UNKNOWN)]


def _store(visitor: Visitor, name: str, word: ExpandedWord, sources: tuple[IndexRange, ...]) -> None:
    """Set a variable, and handle the variables that run code or change how later commands work."""
    if has_substitution(word.text) and (_EXPANDED_VARIABLES.fullmatch(name) or _NAMES_ELEMENT.search(word.text)):
        visitor.state.mark_uncertain("a variable contains a quoted substitution")
    follow_command_variable(visitor, name, word.text)
    _follow_startup_file(visitor, name, word.text)
    if name in _REBINDING_VARIABLES:
        visitor.state.mark_uncertain("it changes which program a command name runs")
    if name == "CDPATH" and word.text:
        visitor.state.mark_uncertain("CDPATH changes where `cd` goes")
    sure = word.sure and name not in visitor.state.variables_with_attributes
    visitor.scope.assign(name, word.text, sure=sure, sources=sources[:VALUE_SOURCES_MAX])


def follow_command_variable(visitor: Visitor, name: str, value: str) -> None:
    """Visit a variable's value as shell code if programs run it, as they do with `EDITOR`."""
    holds_command = name in _COMMAND_VARIABLES
    if not holds_command and (name in _COMPILER_VARIABLES or name.endswith(_COMMAND_SUFFIXES)):
        holds_command = not has_unknown(value)
    if value and holds_command:
        visit_nested_script(visitor, value, CommandBuilder().without_input())


def _follow_startup_file(visitor: Visitor, name: str, value: str) -> None:
    """Visit the startup file that `BASH_ENV` or `ENV` names, if the line wrote it."""
    if name in ("BASH_ENV", "ENV") and visitor.state.files:
        follow_written_script(visitor, value, CommandBuilder())


def assign_operands(visitor: Visitor, command: CommandBuilder, sources: tuple[IndexRange, ...] = ()) -> None:
    """Make every variable that a builtin's operands name unknown, as after `unset x` or `let x=1`."""
    check_subscripts(visitor, command)
    for word in command.words[1:]:
        name = _NAME.match(word.text)
        if name:
            visitor.scope.assign(name[0], UNKNOWN, sure=False, sources=sources)


def read(visitor: Visitor, command: CommandBuilder) -> None:
    """Handle `read`. Its variables get the first line of the input if that is known, and are unknown otherwise."""
    stdin = visitor.stdin_of(command)
    assign_operands(visitor, command, (stdin.source,) if stdin.source != EMPTY_RANGE else ())
    if stdin.text is None or stdin.text.count("\n") > READS_MAX:
        return
    line, _, rest = stdin.text.partition("\n")
    plain_read = _PLAIN_READ.fullmatch(" ".join(word.text for word in command.words))
    if "\\" in line or not all(word.sure for word in command.words) or _has_input_file(command):
        plain_read = None
    if plain_read and visitor.scope.splits:
        _assign_fields(visitor, plain_read[1].split() or ["REPLY"], line, command)
    if command.stdin is None:  # it has consumed a line of the shell's own input
        visitor.scope.stdin = Stdin(rest if plain_read else None, stdin.source, unknown=True)


def _has_input_file(command: CommandBuilder) -> bool:
    """Whether the command has a `< file` redirection. If the file is missing, it does not run and sets nothing."""
    return any(redirect.operator == "<" for redirect in command.redirects)


def _assign_fields(visitor: Visitor, names: list[str], line: str, command: CommandBuilder) -> None:
    """Split a line as `read` does, and assign the fields to the named variables."""
    fields = _split_fields(line, len(names), command.assignments)
    if fields is None:
        return
    for name, text in zip_longest(names, fields, fillvalue=""):
        if name not in visitor.state.variables_with_attributes:
            visitor.scope.assign(name, text, sure=command.stdin is not None, sources=visitor.scope.sources_of(name))


def _split_fields(line: str, count: int, assignments: list[tuple[str, str]]) -> list[str] | None:
    """Split a line as `read` does, or return None if `IFS` is more than one plain character."""
    if not assignments:
        line = line.strip(" \t")
        return re.split(r"[ \t]+", line, maxsplit=count - 1) if count > 1 else [line]
    separator = assignments[0][1] if [name for name, _ in assignments] == ["IFS"] else UNKNOWN
    if not separator:
        return [line]
    if len(separator) > 1 or separator.isspace() or separator in (UNKNOWN, UNKNOWN_NONEMPTY):
        return None
    fields = line.split(separator, count - 1)
    return None if fields[-1].endswith(separator) else fields


def assign_lines(visitor: Visitor, command: CommandBuilder) -> None:
    """Handle `mapfile` and `readarray`, which store the input's lines in an array."""
    if any(re.match(r"-\w*C", word.text) for word in command.words):
        visitor.state.mark_uncertain("mapfile runs a callback command")
    stdin = visitor.stdin_of(command)
    assign_operands(visitor, command, (stdin.source,) if stdin.source != EMPTY_RANGE else ())
    match = _PLAIN_MAPFILE.fullmatch(" ".join(word.text for word in command.words))
    if not match or stdin.text is None or _has_input_file(command):
        return
    name = match[1]
    lines = stdin.text.split("\n")
    if len(lines) > ELEMENTS_MAX or name in visitor.state.variables_with_attributes:
        return
    if not lines[-1]:
        del lines[-1]  # the final newline starts no line
    items = tuple([VariableValue(line, sure=command.stdin is not None) for line in lines])
    visitor.scope.set_value(name, array_value(items), visitor.scope.sources_of(name))


def check_subscripts(visitor: Visitor, command: CommandBuilder) -> None:
    """Report quoted subscripts, which bash expands again: `test -v 'a[$(rm x)]'` removes x."""
    if any(_SUBSCRIPT_SUBSTITUTION.search(word.text) for word in command.words[1:]):
        visitor.state.mark_uncertain("an array subscript contains a quoted substitution")


def assign_printed(visitor: Visitor, command: CommandBuilder) -> None:
    """Handle `printf -v NAME TEMPLATE VALUES`, which stores its output in a variable."""
    option, *rest = [*command.words[1:], ExpandedWord("")]  # the empty word stands in for a missing option or name
    if not option.text.startswith("-v"):
        return
    if option.text == "-v":
        name, *words = rest
    else:  # `-vNAME`
        name = replace(option, text=option.text[2:])
        words = rest[:-1]
    assign_operands(visitor, replace(command, words=[command.words[0], name]))
    text = printf_output([word.text for word in words if word.text])
    if text is not None and _NAME.fullmatch(name.text) and all(word.sure for word in words):
        visitor.scope.assign(name.text, text, sure=name.text not in visitor.state.variables_with_attributes)
