"""Finds the code in `pwsh -Command ...`, `powershell -EncodedCommand ...` and in a pipe into PowerShell."""

from __future__ import annotations

import binascii
from base64 import b64decode
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.shell.bash.commands import add_command
from claudebench.base.shell.bash.written_files import texts_of
from claudebench.base.shell.command_builder import CommandBuilder
from claudebench.base.shell.languages.powershell.arguments import Parameters
from claudebench.base.shell.languages.powershell.visitor import PowerShellVisitor
from claudebench.base.shell.limits import NESTED_MAX
from claudebench.base.shell.model import EMPTY_RANGE, UNKNOWN, has_unknown
from claudebench.base.shell.visitor import Visitor

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.shell.command_builder import ExpandedWord

POWERSHELLS = ("pwsh", "powershell", "pwsh.exe", "powershell.exe", "pwsh-preview")
_OPTIONS = Parameters.of(
    positional="",
    values="command file encodedcommand ec executionpolicy ep ex workingdirectory wd windowstyle inputformat "
    "outputformat version configurationname configurationfile custompipename psconsolefile settingsfile",
    switches="noprofile nop noninteractive nologo noexit login interactive sta mta commandwithargs cwa",
)

# PowerShell variables that agents put into double quotes, where bash expands them first: to nothing, or, for `$_` in
# a line's first command, to the shell's name.
_MEANT_FOR_POWERSHELL = frozenset({"_", "true", "false", "null"})


def visit_powershell(visitor: Visitor, code: str, command: CommandBuilder) -> None:
    """Visit PowerShell code that `command` runs, or that is the line itself if `command` has no words."""
    if has_unknown(code):
        visitor.state.mark_uncertain("a shell runs text that is known only at run time")
    if visitor.nested >= NESTED_MAX:
        visitor.state.mark_partial("shells are nested too deeply")
        return
    nested = visitor
    if command.words:
        outer = CommandBuilder(
            wrappers=(*command.wrappers, command.name),
            wrapper_spans=tuple((wrapper, None) for wrapper, _ in command.wrapper_spans),
            value_sources=command.value_sources,
        )
        scope = visitor.scope.copy()
        nested = Visitor(
            code="", state=visitor.state, scope=scope, grammar=visitor.grammar, nested=visitor.nested + 1, outer=outer
        )
    PowerShellVisitor(nested).visit_text(code)


def launch(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow the program `pwsh` or `powershell`. A script is read only if the line wrote it."""
    name, rest = _locate_code(command.words)
    if name == "encodedcommand":
        code = _decode(rest[0].text) if rest else None
        if code is None:
            visitor.state.mark_uncertain("a shell runs text that is known only at run time")
        else:
            visit_powershell(visitor, code, command)
    elif name == "command" and rest and rest[0].text != "-":
        code = " ".join(word.text for word in rest)
        names = command.unknown_variables
        if len(names) == 1 and names[0] in _MEANT_FOR_POWERSHELL and len(visitor.state.commands) <= 1:
            # Bash would expand this variable, but it was meant for PowerShell, so put its name back.
            code = code.replace(UNKNOWN, f"${names[0]}")
        visit_powershell(visitor, code, command)
    elif name != "file" or (rest and rest[0].text == "-"):
        _follow_stdin(visitor, command)
    elif rest:
        path = rest[0].text if "/" in rest[0].text else f"./{rest[0].text}"
        wrappers = (*command.wrappers, command.name)
        add_command(visitor, replace(command, words=[replace(rest[0], text=path), *rest[1:]], wrappers=wrappers))
        for text in texts_of(visitor.state.files, rest[0].text):
            with visitor.state.unchecked_if_uncertain(f"the script {rest[0].text}"):
                visit_powershell(visitor, text, command)


def _locate_code(words: Sequence[ExpandedWord]) -> tuple[str, Sequence[ExpandedWord]]:
    """Return `command`, `encodedcommand`, `file` or "", and the words that follow this option."""
    index = 1
    while index < len(words):
        text = words[index].text
        if not text.startswith(("-", "/")) or text == "-":
            return ("file" if text.lower().endswith(".ps1") else "command"), words[index:]
        option = "encodedcommand" if text.lower() in ("-e", "-ec") else _OPTIONS.find(text.replace("/", "-"))
        index += 1
        if option in ("commandwithargs", "cwa"):
            option = "command"
        if option in ("command", "encodedcommand", "file"):
            return option, words[index:]
        if option in _OPTIONS.values:
            index += 1
    return "", ()


def _decode(text: str) -> str | None:
    """Decode the value of `-EncodedCommand`, which is UTF-16 in base64. Return None if it is invalid."""
    try:
        return b64decode(text, validate=True).decode("utf-16-le")
    except (binascii.Error, UnicodeDecodeError, ValueError):
        return None


def _follow_stdin(visitor: Visitor, command: CommandBuilder) -> None:
    """Visit the code that PowerShell reads from standard input. Unknown input makes the line uncertain."""
    stdin = visitor.stdin_of(command)
    if stdin.text is not None:
        visit_powershell(visitor, stdin.text, command.without_input())
    elif stdin.unknown or stdin.source != EMPTY_RANGE:
        visitor.state.mark_uncertain("the output of a command is run as a script")
