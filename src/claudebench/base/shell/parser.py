"""The entry point of the package. A line of fish in a tool for bash is read in both languages."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING

from claudebench.base.shell.bash.commands import follow_command
from claudebench.base.shell.bash.functions import visit_uncalled_functions
from claudebench.base.shell.command_builder import CommandBuilder, ExpandedWord, Stdin
from claudebench.base.shell.grammar import GRAMMAR
from claudebench.base.shell.limits import LINE_BYTES_MAX
from claudebench.base.shell.model import (
    DoubtKind,
    Language,
    ScriptFinder,
    ShellCommand,
    ShellScript,
    has_unknown,
)
from claudebench.base.shell.programs.other_shells import visit_other_shell
from claudebench.base.shell.scope import Scope
from claudebench.base.shell.visitor import ParseState, Visitor

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

CACHED_LINES_MAX = 1_000
CACHED_CHARS_MAX = 500  # of a line
_FISH = re.compile(r"\bset [\w -]+\(|\w \([a-z][\w-]* |[;\n]\s*end\s*(?:[;\n]|2?>|$)")  # substitutions and blocks
_NOT_FISH = re.compile(r"<<|[^\s$(]\(")  # a heredoc, or `*(e:code:)`, which zsh runs
_QUOTED = re.compile(r"""'[^']*'|"[^"$`]*["]""")
# A PowerShell command such as `Remove-Item`. Only common ones are recognised in lower case, because of `apt-get`.
_CMDLET = re.compile(
    r"[A-Z][a-z]+-[A-Z][A-Za-z0-9]+"
    r"|(?i:(get|set|add|new|copy|move|remove|clear|format|invoke|start|stop|restart)"
    r"-(item|childitem|content|expression|webrequest|restmethod|process|service|computer|volume|disk))"
)
_CONTROL = re.compile("[\x00-\x08\x0b-\x1f\x7f]")


def parse(line: str, language: Language = "bash") -> ShellScript:
    """Return the commands that a line would run, and the reasons why they may be incomplete or wrong.

    Never raises. A line over `LINE_BYTES_MAX` bytes is not parsed and yields no commands. The results of short lines
    are kept, because agents repeat their commands.
    """
    return _parse_cached(line, language) if len(line) <= CACHED_CHARS_MAX else _parse(line, language)


def parse_with_scripts(line: str, language: Language, find_scripts: ScriptFinder) -> ShellScript:
    """Return the commands of a line and of the script files that it runs, as far as `find_scripts` provides them."""
    return _parse(line, language, find_scripts)


def _parse(line: str, language: Language, find_scripts: ScriptFinder | None = None) -> ShellScript:
    """Parse a line without the cache. Bash that looks like fish is also read in that language."""
    if len(line[: LINE_BYTES_MAX + 1].encode("utf-8", "surrogatepass")) > LINE_BYTES_MAX:
        return ShellScript((), (f"it is longer than {LINE_BYTES_MAX} bytes",), is_partial=True)
    state = ParseState(find_scripts=find_scripts)
    if find_scripts:
        state.extend_limits()
    visitor = Visitor(line, state, Scope(), GRAMMAR)
    if language != "bash":
        _visit_to_end(visitor, lambda: visit_other_shell(visitor, line, language))
        return _script_of(state)
    _visit_to_end(visitor, visitor.visit_script)
    # Agents write fish if that is the login shell of their user.
    if state.uncertain and _FISH.search(line) and not _NOT_FISH.search(_QUOTED.sub("''", line)):
        state.uncertain = {reason: kind for reason, kind in state.uncertain.items() if kind is not DoubtKind.SYNTAX}
        _visit_to_end(visitor, lambda: visit_other_shell(visitor, line, "fish"))
    if _CONTROL.search(line):
        state.mark_uncertain("it contains control characters")
    # A tool that names no shell may run the user's login shell, which can be PowerShell.
    if any(_CMDLET.fullmatch(command.words[0]) for command in state.commands if "-" in command.program):
        state.mark_unanalysed()
    return _script_of(state)


def parse_words(words: Sequence[str], outer: ShellCommand) -> ShellScript:
    """Return the commands that `words` would run as a command, if the command `outer` ran them."""
    state = ParseState(origin=outer.origin)
    command = CommandBuilder(
        words=[ExpandedWord(word, sure=not has_unknown(word)) for word in words],
        assignments=list(outer.assignments),
        stdin=Stdin(outer.stdin),
        wrappers=outer.wrappers,
    )
    visitor = Visitor(code="", state=state, scope=Scope(directory=outer.directory), grammar=GRAMMAR, nested=1)
    _visit_to_end(visitor, lambda: follow_command(visitor, command))
    return _script_of(state)


_parse_cached = lru_cache(maxsize=CACHED_LINES_MAX)(_parse)


def _script_of(state: ParseState) -> ShellScript:
    is_partial = DoubtKind.PARTIAL in state.uncertain.values()
    unknown_paths = [reason for reason, kind in state.uncertain.items() if kind is DoubtKind.UNKNOWN_PATH]
    return ShellScript(
        tuple(state.commands),
        tuple(state.uncertain),
        tuple(state.unchecked),
        is_partial,
        state.has_background_job,
        tuple(unknown_paths),
        has_unanalysed_code=DoubtKind.UNANALYSED in state.uncertain.values(),
    )


def _visit_to_end(visitor: Visitor, visit: Callable[[], object]) -> None:
    """Call `visit`, and visit what runs at the end of the line. Code that is nested too deeply is uncertain."""
    try:
        visit()
        visitor.run_traps(at_exit=True)
        visit_uncalled_functions(visitor.state)
    except RecursionError:
        visitor.state.mark_partial("it is nested too deeply or runs too many commands")
    finally:
        visitor.state.functions.clear()  # breaks a reference cycle that keeps the syntax tree alive
