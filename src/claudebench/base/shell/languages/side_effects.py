"""Records what code in another language does: shell code, commands and files that it writes.

A call with an argument whose beginning is unknown makes the result uncertain.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.base.shell.bash.commands import add_command
from claudebench.base.shell.bash.nested_shells import visit_nested_script
from claudebench.base.shell.bash.unwrap import follow_wrapped_command
from claudebench.base.shell.bash.written_files import write_file
from claudebench.base.shell.command_builder import CommandBuilder, ExpandedWord, Stdin
from claudebench.base.shell.model import UNKNOWN, UNKNOWN_NONEMPTY, DoubtKind, Redirect, has_unknown

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.shell.visitor import Visitor

HOME = "\ue07e"  # the home directory at the start of a path; outside a shell, `~` is an ordinary file name
TextValue = str | None  # UNKNOWN replaces unknown parts; None if all of it is unknown

_AGENT_FOLDERS = "|".join(re.escape(agent.project_folder.removeprefix(".")) for agent in KNOWN_AGENTS.values())
# Code that matches nothing here is assumed to change only files of the workspace.
_SENSITIVE_PLACE = re.compile(
    r"/(etc|usr|home|root|Users|var|opt|s?bin|lib|boot|dev|srv|mnt|Library)\b|^'/+$|[\"'`](~|\.\.)"
    r"|(walk|dir|glob|Path|Sync)\(\s*[\"'`]/+[\"'`*]|chdir|homedir|expanduser|HOME|home\(|claudebench"
    rf"|(?<![\w)\]])\.({_AGENT_FOLDERS}|git|husky|ssh|aws|gnupg|kube|config|local|netrc|npmrc|pypirc"
    r"|\w*profile|\w*shrc|github)\b"
)
_LISTS_FILES = re.compile(r"(?i)glob|walk|(list|scan|iter|read|open)dir|\bDir\b")  # so it may overwrite all of them
# Rules decide whether it is the project.
_FOLDER_IN_HOME = re.compile(r"(~|/(home|Users)/[^/]+)(/(?!Library)\w[^/]*)+/?")


class SideEffects:
    """A recorder that turns the actions of an interpreter's code into equivalent shell commands."""

    def __init__(self, visitor: Visitor, interpreter: CommandBuilder) -> None:
        self.visitor = visitor
        self.interpreter = interpreter
        self.code = ""  # the text that is being analysed

    def stays_in_workspace(self) -> bool:
        """Whether the code names no sensitive place, so it may write and delete single files with unknown names."""
        # The added quotes make arguments look like string literals, which `_SENSITIVE_PLACE` expects.
        words = [f"'{word.text}" for word in self.interpreter.words[1:]]
        directory = "" if _FOLDER_IN_HOME.fullmatch(self.visitor.scope.directory) else self.visitor.scope.directory
        return bool(self.code) and not any(map(_SENSITIVE_PLACE.search, (self.code, f"'{directory}", *words)))

    def mark_uncertain(self, reason: str, kind: DoubtKind = DoubtKind.OTHER) -> None:
        """Report that the code's effects are unclear. `reason` continues a sentence such as `perl code ...`."""
        self.visitor.state.mark_uncertain(f"{self.interpreter.name} code {reason}", kind)

    def shell(self, code: TextValue) -> None:
        """Record that the code runs a shell command line. None means that the line is unknown."""
        if code is None:
            self.mark_uncertain("runs a shell command that is known only at run time")
        else:
            visit_nested_script(self.visitor, code.replace(HOME, "~"), self.interpreter.without_input())

    def command(self, words: Sequence[TextValue], stdin: Stdin | None = None) -> None:
        """Record that the code starts a program without a shell."""
        if not words or not words[0] or words[0].startswith((UNKNOWN, UNKNOWN_NONEMPTY)):
            self.mark_uncertain("runs a program that is known only at run time")
            return
        outer = self.interpreter.without_input()
        outer.stdin = stdin or outer.stdin
        follow_wrapped_command(self.visitor, outer, [_word(word) for word in words], self.interpreter.name)

    def change(self, *words: TextValue, strict: bool = True) -> None:
        """Record a call as the command with the same effect. With `strict`, unknown paths are uncertain.

        The exception is deleting a single file in code that names no sensitive place: it counts as a file in the
        working directory.
        """
        is_unknown = strict and any(word is None or word.startswith((UNKNOWN, UNKNOWN_NONEMPTY)) for word in words)
        if not is_unknown:
            self.command(words)
        elif words[0] == "rm" and "-r" not in words and self.stays_in_workspace():
            self.command(("rm", f"./{UNKNOWN_NONEMPTY}"))
        else:
            self.mark_uncertain("deletes or writes a path that is known only at run time", DoubtKind.UNKNOWN_PATH)

    def write(self, path: TextValue) -> None:
        """Record that the code writes a file. An unknown path is uncertain unless the code stays in the workspace."""
        if path is None or path.startswith((UNKNOWN, UNKNOWN_NONEMPTY)):
            if not self.stays_in_workspace():
                self.mark_uncertain("deletes or writes a path that is known only at run time", DoubtKind.UNKNOWN_PATH)
            elif _FOLDER_IN_HOME.fullmatch(self.visitor.scope.directory):
                # After `cd ~/folder`, record a write there, so that rules can check whether it is outside the project.
                self.command(("truncate" if _LISTS_FILES.search(self.code) else "touch", f"./{UNKNOWN_NONEMPTY}"))
            return
        command = CommandBuilder(
            redirects=[Redirect(">", _to_shell_path(path))],
            stdin=Stdin(),
            wrappers=(*self.interpreter.wrappers, self.interpreter.name),
            wrapper_spans=self.interpreter.wrapper_spans,
        )
        add_command(self.visitor, command)
        write_file(self.visitor.state, path, text=None)


def _word(text: TextValue) -> ExpandedWord:
    """Convert an argument from the code to a shell word. None becomes a placeholder for unknown text."""
    known = text is not None and not has_unknown(text)
    return ExpandedWord(UNKNOWN if text is None else _to_shell_path(text), sure=known)


def _to_shell_path(path: str) -> str:
    """Convert a path to shell notation: a literal `~` becomes `./~`, and the `HOME` marker becomes `~`."""
    return f"./{path}" if path.startswith("~") else path.replace(HOME, "~")
