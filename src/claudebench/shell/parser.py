"""The entry point of the package.

tree-sitter misreads a word that a line continuation splits. Such a line is parsed twice, the second time with its lines
joined, and both results must agree. A line of PowerShell in a tool for bash is read in both languages.
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.shell.bash.commands import follow_command
from claudebench.shell.bash.functions import visit_uncalled_functions
from claudebench.shell.command_builder import CommandBuilder, ExpandedWord, Stdin
from claudebench.shell.grammar import GRAMMAR
from claudebench.shell.languages.powershell import is_cmdlet, visit_powershell
from claudebench.shell.limits import JOINS_MAX, LINE_BYTES_MAX
from claudebench.shell.model import Language, ShellCommand, ShellScript, has_unknown
from claudebench.shell.programs.other_shells import visit_other_shell
from claudebench.shell.scope import Scope
from claudebench.shell.unparsed import has_control, has_split_word, join_lines
from claudebench.shell.visitor import ParseState, Visitor

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

CACHED_LINES_MAX = 1_000
CACHED_CHARS_MAX = 500  # of a line


def parse(line: str, language: Language = "bash") -> ShellScript:
    """Return the commands that a line would run, and the reasons why they may be incomplete or wrong.

    Never raises. A line over `LINE_BYTES_MAX` bytes is not parsed and yields no commands. The results of short lines
    are kept, because agents repeat their commands.
    """
    return _parse_cached(line, language) if len(line) <= CACHED_CHARS_MAX else _parse(line, language)


def _parse(line: str, language: Language) -> ShellScript:
    if len(line) > LINE_BYTES_MAX or (
        not line.isascii() and len(line.encode("utf-8", "surrogatepass")) > LINE_BYTES_MAX
    ):
        return ShellScript((), (f"it is longer than {LINE_BYTES_MAX} bytes, so put long text into a file",))
    joins = line.count("\\\n")
    if joins > JOINS_MAX:
        return ShellScript((), ("it has too many line continuations",))
    state = ParseState()
    if language != "bash":
        visitor = Visitor(line, state, Scope(), GRAMMAR)
        _visit_to_end(visitor, lambda: visit_other_shell(visitor, line, CommandBuilder(), language))
        return _script_of(state)
    _visit(line, state)
    if joins and has_split_word(line):
        whole = join_lines(line)
        again = ParseState(nodes=state.nodes, steps=state.steps, chars=state.chars)
        _visit(whole, again)
        state = _merge_readings(state, again)
    if "-" in line and any(is_cmdlet(command.program) for command in state.commands if "-" in command.program):
        visitor = Visitor(line, state, Scope(), GRAMMAR)
        _visit_to_end(visitor, lambda: visit_powershell(visitor, line, CommandBuilder()))
    return _script_of(state)


def parse_words(words: Sequence[str], outer: ShellCommand) -> ShellScript:
    """Return the commands that `words` would run as a command, if the command `outer` ran them."""
    state = ParseState()
    command = CommandBuilder(
        words=[ExpandedWord(word, sure=not has_unknown(word)) for word in words],
        assignments=list(outer.assignments),
        stdin=Stdin(outer.stdin),
        wrappers=outer.wrappers,
    )
    visitor = Visitor("", state, Scope(directory=outer.directory), GRAMMAR, nested=1)
    _visit_to_end(visitor, lambda: follow_command(visitor, command))
    return _script_of(state)


_parse_cached = lru_cache(maxsize=CACHED_LINES_MAX)(_parse)


def _script_of(state: ParseState) -> ShellScript:
    return ShellScript(tuple(state.commands), tuple(state.uncertain), tuple(state.unchecked))


def _visit(line: str, state: ParseState) -> None:
    if has_control(line):
        state.mark_uncertain("it contains control characters")
        if "\0" in line:
            return
    visitor = Visitor(line, state, Scope(), GRAMMAR)
    _visit_to_end(visitor, visitor.visit_script)


def _visit_to_end(visitor: Visitor, visit: Callable[[], object]) -> None:
    """Call `visit`, and visit what runs at the end of the line. Code that is nested too deeply is uncertain."""
    try:
        visit()
        visitor.run_traps(at_exit=True)
        visit_uncalled_functions(visitor.state)
    except RecursionError:
        visitor.state.mark_uncertain("it is nested too deeply or runs too many commands")
    finally:
        visitor.state.functions.clear()  # breaks a reference cycle that keeps the syntax tree alive


def _merge_readings(first: ParseState, whole: ParseState) -> ParseState:
    bare = [[word.replace("\\\n", "") for word in command.words] for command in first.commands]
    if bare != [list(command.words) for command in whole.commands]:
        first.mark_uncertain("a line continuation splits a word")
    first.commands += [
        replace(c, wrapper_spans=tuple((name, None) for name, _ in c.wrapper_spans)) for c in whole.commands
    ]
    first.uncertain.update(whole.uncertain)
    first.unchecked.update(whole.unchecked)
    return first
