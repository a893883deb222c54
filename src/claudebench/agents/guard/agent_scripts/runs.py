"""Finds the commands that an agent's scripts add to a command line.

The line is parsed twice: with the scripts as they are, and as they were before the agent changed them. Commands that
occur both times are exempt from the rules. So an old line counts only if the edit changes what it does, as a new
`DIR=$HOME` does for an old `rm -rf "$DIR"`.

A launcher is an unchanged file that names one of the agent's scripts: a `package.json`, a Makefile or another script.
It is the same in both parses, so its own commands are exempt.
"""

from __future__ import annotations

from collections import Counter
from posixpath import basename
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.agents.guard.agent_scripts.files import ScriptFiles, version_of
from claudebench.agents.guard.conditions.budget import STEPS_MAX
from claudebench.agents.guard.paths.call_paths import PATH_CHARS_MAX
from claudebench.agents.guard.paths.globs import globs_of
from claudebench.base.secrets.redaction import masked
from claudebench.base.shell.limits import SCRIPTS_FACTOR
from claudebench.base.shell.model import EMPTY_RANGE, UNANALYSED_CODE, UNANALYSED_SHELLS, ShellScript, has_unknown
from claudebench.base.shell.parser import parse_with_scripts

if TYPE_CHECKING:
    from claudebench.agents.guard.model import ToolCall, WrittenScript
    from claudebench.agents.guard.paths.call_paths import PathClassifier
    from claudebench.base.shell import Language, ShellCommand

SCRIPT_STEPS_MAX = SCRIPTS_FACTOR * STEPS_MAX
LAUNCHERS_MAX = 32  # unchanged files that are read for one call


class ScriptRuns:
    """The agent's scripts that one call runs."""

    def __init__(self, call: ToolCall, paths: PathClassifier) -> None:
        self._files = ScriptFiles(call, paths)
        self._texts: dict[str, str] = {}  # by path; each file is read once
        self._launchers: dict[str, str] = {}  # texts by path; '' if the file is no launcher
        self.questions: dict[str, None] = {}  # the quoted commands that need approval

    @property
    def texts(self) -> list[str]:
        """The texts of the scripts found so far."""
        return [*self._texts.values(), *self._launchers.values()]

    @property
    def versions(self) -> tuple[str, ...]:
        """The name and hash of each script found so far."""
        return tuple(f"{masked(basename(path))}, version {version_of(text)}" for path, text in self._texts.items())

    def expand(self, line: str, language: Language) -> ShellScript | None:
        """Return the commands of a line and its scripts, or None if it runs no script that an agent has changed."""
        current = parse_with_scripts(line, language, self._find_current)
        is_complete = not any(map(has_unknown, self._texts.values()))
        if is_complete and all(text == self._files.scripts[path].original for path, text in self._texts.items()):
            return None
        original = parse_with_scripts(line, language, self._find_original)
        old_counts = Counter(map(_identify, original.commands))
        commands = []
        for command in current.commands:
            identity = _identify(command)
            commands.append(replace(command, is_exempt=old_counts[identity] > 0))
            old_counts[identity] -= 1
        unchecked = current.unchecked
        if is_complete and _adds_only_clear_commands(commands):  # then unclear code is in the old lines
            unchecked = tuple(part for part in unchecked if part not in original.unchecked)
        has_unanalysed_code = _adds_unanalysed_code(commands, current, original)
        uncertain = (UNANALYSED_CODE,) if has_unanalysed_code else ()
        return ShellScript(
            tuple(commands),
            uncertain,
            unchecked,
            is_partial=current.is_partial,
            has_unanalysed_code=has_unanalysed_code,
        )

    def _find_current(self, word: str, directory: str) -> list[tuple[str, str]]:
        scripts = self._find(word, directory)
        for script in scripts:
            if script.path not in self._texts:
                self._texts[script.path] = self._files.current_text(script)
        texts = [(basename(script.path), self._texts[script.path]) for script in scripts]
        return texts or self._find_launcher(word, directory)

    def _find_original(self, word: str, directory: str) -> list[tuple[str, str]]:
        texts = [(basename(script.path), script.original) for script in self._find(word, directory)]
        return texts or self._find_launcher(word, directory)

    def _find_launcher(self, word: str, directory: str) -> list[tuple[str, str]]:
        if len(word) + len(directory) > PATH_CHARS_MAX:
            return []
        path = self._files.locate(word, directory)
        if path not in self._launchers and len(self._launchers) < LAUNCHERS_MAX:
            text = self._files.read(path) or ""
            names = ("*.sh", *map(basename, self._files.scripts))
            self._launchers[path] = text if any(name in text for name in names) else ""
        text = self._launchers.get(path, "")
        return [(basename(path), text)] if text else []

    def _find(self, word: str, directory: str) -> list[WrittenScript]:
        """Return the scripts that a word may mean."""
        if len(word) + len(directory) > PATH_CHARS_MAX:
            return []
        scripts = self._files.scripts
        path = self._files.locate(word, directory)
        if path in scripts:
            return [scripts[path]]
        if "*" in path:
            return [script for script in scripts.values() if globs_of((path,)).match(script.path)]
        # The folder is computed, is in PATH, or is a working directory that the client does not report.
        if has_unknown(path) or self._files.is_missing(path):
            return self._find_by_name(basename(path))
        return []

    def _find_by_name(self, name: str) -> list[WrittenScript]:
        """Return the latest script with a name, preferably from the folder of a script that the call already runs."""
        named = [script for script in self._files.scripts.values() if basename(script.path) == name]
        folders = tuple(path.removesuffix(basename(path)) for path in self._texts)
        nearby = [script for script in named if script.path.startswith(folders)]
        return (nearby or named)[-1:]


def _adds_only_clear_commands(commands: list[ShellCommand]) -> bool:
    added = [command for command in commands if not command.is_exempt]
    return bool(added) and all(command.has_certain_words and command.code_from == EMPTY_RANGE for command in added)


def _adds_unanalysed_code(commands: list[ShellCommand], current: ShellScript, original: ShellScript) -> bool:
    """Whether an agent's changes run code for PowerShell, cmd or Nushell. Such code in the old lines does not count."""
    if not current.has_unanalysed_code:
        return False
    added_programs = {command.program.lower() for command in commands if not command.is_exempt}
    return not original.has_unanalysed_code or not UNANALYSED_SHELLS.isdisjoint(added_programs)


def _identify(command: ShellCommand) -> tuple[object, ...]:
    """Return what a command does and how it is written, without its position, which an edit can move."""
    source = command.origin.text.strip() if command.origin else ""
    return source, command.words, command.assignments, command.redirects, command.directory, command.stdin
