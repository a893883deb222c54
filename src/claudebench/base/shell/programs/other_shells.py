"""Code for shells that do not read the language of bash: PowerShell, cmd, AppleScript, fish and Nushell.

fish and cmd are translated to bash, so that variables, pipes and nested code need no second reader. Nushell code is
not analysed, and always makes the result uncertain.
"""

from __future__ import annotations

import re
from itertools import pairwise
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.shell.bash.commands import follow_command
from claudebench.base.shell.bash.nested_shells import follow_stdin_script, follow_written_script, visit_nested_script
from claudebench.base.shell.command_builder import ExpandedWord
from claudebench.base.shell.languages.applescript_code import read_applescript
from claudebench.base.shell.languages.powershell import visit_powershell
from claudebench.base.shell.languages.side_effects import SideEffects

if TYPE_CHECKING:
    from claudebench.base.shell.command_builder import CommandBuilder
    from claudebench.base.shell.model import Language
    from claudebench.base.shell.visitor import Visitor

_RUNS = re.compile("//?[ckr]", re.IGNORECASE)
_PROGRAMS: dict[Language, tuple[str, ...]] = {
    "fish": ("fish", "-c"), "nushell": ("nu", "-c"), "cmd": ("cmd", "/c"), "applescript": ("osascript", "-e"),
}  # fmt: skip


def visit_other_shell(visitor: Visitor, code: str, command: CommandBuilder, language: Language) -> None:
    """Record the commands in code of another shell, as the commands with the same effect in bash.

    `command` is the program that runs the code, such as `pwsh` in `pwsh -c "Remove-Item x"`.
    """
    if language in _PROGRAMS:
        words = [ExpandedWord(word) for word in (*_PROGRAMS[language], code)]
        follow_command(visitor, replace(command, words=words))
    else:
        visit_powershell(visitor, code, command)


def cmd(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow `cmd /c COMMAND` and `cmd FILE`. Git Bash needs `//c`, because it takes `/c` for a path."""
    texts = [word.text for word in command.words]
    index = next((index for index, text in enumerate(texts) if _RUNS.fullmatch(text)), None)
    if index is not None:
        visit_nested_script(visitor, " ".join(texts[index + 1 :]), command)
    elif texts[1:]:
        follow_written_script(visitor, texts[-1], command)
    else:
        follow_stdin_script(visitor, command)


def osascript(visitor: Visitor, command: CommandBuilder) -> None:
    """Analyse the script of `osascript`: one line for each `-e`, or else standard input."""
    texts = [word.text for word in command.words]
    lines = [line for option, line in pairwise(texts) if option == "-e"]
    stdin = visitor.stdin_of(command)
    read_applescript(SideEffects(visitor, command), "\n".join(lines) or stdin.text or "")
