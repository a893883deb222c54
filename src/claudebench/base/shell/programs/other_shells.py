"""Code for shells that do not read the language of bash: PowerShell, cmd, AppleScript, fish and Nushell.

fish is translated to bash, so that variables, pipes and nested code need no second reader. Code for PowerShell, cmd and
Nushell is not analysed, and always makes the result uncertain.
"""

from __future__ import annotations

import re
from itertools import pairwise
from typing import TYPE_CHECKING

from claudebench.base.shell.bash.commands import follow_command
from claudebench.base.shell.bash.nested_shells import follow_written_script
from claudebench.base.shell.command_builder import CommandBuilder, ExpandedWord, Stdin
from claudebench.base.shell.languages.applescript_code import read_applescript
from claudebench.base.shell.languages.side_effects import SideEffects

if TYPE_CHECKING:
    from claudebench.base.shell.model import Language
    from claudebench.base.shell.visitor import Visitor

_PROGRAMS: dict[Language, tuple[str, ...]] = {
    "fish": ("fish", "-c"),
    "nushell": ("nu", "-c"),
    "powershell": ("pwsh", "-c"),
    "cmd": ("cmd", "/c"),
    "applescript": ("osascript", "-e"),
}
# Git Bash needs `//c`. cmd needs no blank between switches or before the code, as in `/q/cdir`.
_CMD_CODE_SWITCH = re.compile(r"(^|\s)(/+\w(:\w+)?)*/+[ckr]", re.IGNORECASE)
# PowerShell accepts many spellings of `-Command` and `-EncodedCommand`, so these list the options that take no code.
_POWERSHELL_SWITCH = re.compile(
    r"(--?|/)(nop|noprofile|nologo|noni|noninteractive|noexit|l|login|sta|mta|f|file|v|version|h|help|\?)",
    re.IGNORECASE,
)
_POWERSHELL_VALUE_OPTION = re.compile(r"(--?|/)(ep|executionpolicy|wd|workingdirectory|windowstyle)", re.IGNORECASE)
_POWERSHELL_SCRIPT = re.compile(r"[^-].*\.ps1", re.IGNORECASE)
_PLAIN_WORD = re.compile(r"[\w./\\:=~-]+")


def visit_other_shell(visitor: Visitor, code: str, language: Language) -> None:
    """Follow code in another language as if bash passed it to that language's program, as in `fish -c CODE`."""
    words = [ExpandedWord(word) for word in (*_PROGRAMS[language], code)]
    follow_command(visitor, CommandBuilder(words=words))


def powershell(visitor: Visitor, command: CommandBuilder) -> None:
    """Mark the line as uncertain, unless PowerShell gets only known options and an existing script with plain words."""
    texts = [word.text for word in command.words[1:]]
    operands = texts[_skip_powershell_options(texts) :]
    # Windows PowerShell can join all its arguments and run them as code.
    has_plain_words = all(map(_PLAIN_WORD.fullmatch, texts))
    names_code = bool(operands) and not _POWERSHELL_SCRIPT.fullmatch(operands[0])
    if names_code or not has_plain_words or _has_input(visitor, command):
        visitor.state.mark_unanalysed()
    elif operands:
        follow_written_script(visitor, operands[0].replace("\\", "/"), command)


def _skip_powershell_options(texts: list[str]) -> int:
    """Return the index of the first word that may be code or a script."""
    index = 0
    while index < len(texts):
        if _POWERSHELL_VALUE_OPTION.fullmatch(texts[index]):
            index += 2
        elif _POWERSHELL_SWITCH.fullmatch(texts[index]):
            index += 1
        else:
            break
    return index


def cmd(visitor: Visitor, command: CommandBuilder) -> None:
    """Mark the line as uncertain if cmd gets code from it: after `/c`, as input, or in a file that the line wrote."""
    texts = [word.text for word in command.words[1:]]
    if any(map(_CMD_CODE_SWITCH.search, texts)) or _has_input(visitor, command):
        visitor.state.mark_unanalysed()
    elif texts:
        follow_written_script(visitor, texts[-1], command)


def _has_input(visitor: Visitor, command: CommandBuilder) -> bool:
    """Return whether a shell may get code from standard input, or from arguments that `xargs` adds."""
    return command.open_ended or visitor.stdin_of(command) != Stdin()


def osascript(visitor: Visitor, command: CommandBuilder) -> None:
    """Analyse the script of `osascript`: one line for each `-e`, or else standard input."""
    texts = [word.text for word in command.words]
    lines = [line for option, line in pairwise(texts) if option == "-e"]
    stdin = visitor.stdin_of(command)
    read_applescript(SideEffects(visitor, command), "\n".join(lines) or stdin.text or "")
