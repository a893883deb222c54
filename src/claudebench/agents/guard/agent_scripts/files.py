"""Locates and reads the script files of one call."""

from __future__ import annotations

import os
import stat
from hashlib import sha256
from typing import TYPE_CHECKING

from claudebench.base.shell.model import UNKNOWN

if TYPE_CHECKING:
    from claudebench.agents.guard.model import ToolCall, WrittenScript
    from claudebench.agents.guard.paths.call_paths import PathClassifier

SCRIPT_CHARS_MAX = 64 * 1024
UNKNOWN_LINE = f"\n{UNKNOWN}\n"  # stands for unknown text, and makes a script count as unchecked
VERSION_CHARS = 24  # of a hash
_SECRET_CLASSES = frozenset({"credentials", "claudebench-secrets"})


def version_of(text: str) -> str:
    """Return a hash that identifies a script's text."""
    return sha256(text.encode()).hexdigest()[:VERSION_CHARS]


def bounded(text: str) -> str:
    """Return the whole lines of a text that fit the size limit. A part of a line could be another command."""
    if len(text) <= SCRIPT_CHARS_MAX:
        return text
    return text[:SCRIPT_CHARS_MAX].rpartition("\n")[0] + UNKNOWN_LINE


class ScriptFiles:
    """The scripts that came with a call, by path. The disk is used only for a caller that shares the server's files."""

    def __init__(self, call: ToolCall, paths: PathClassifier) -> None:
        self.scripts = {script.path: script for script in call.scripts}
        self._paths = paths
        self._shares_files = call.shares_files

    def locate(self, word: str, directory: str = "") -> str:
        """Return the path under which a script is remembered."""
        return self._paths.real(word, directory) if self._shares_files else self._paths.absolute(word, directory)

    def is_missing(self, path: str) -> bool:
        """Whether a path certainly does not exist."""
        return self._shares_files and not os.path.lexists(path)

    def is_secret(self, path: str) -> bool:
        """Whether a file holds credentials, which a quoted command could reveal."""
        return not _SECRET_CLASSES.isdisjoint(self._paths.classify_name(path))

    def current_text(self, script: WrittenScript) -> str:
        """Return the text that would run. An agent can submit a write and a run together, before either happens."""
        on_disk = self.read(script.path)
        if on_disk is None or version_of(on_disk) == script.outdated_version:
            return script.text
        return on_disk

    def read(self, path: str) -> str | None:
        """Return the start of a regular file, '' for a compiled program, or None if it cannot or may not be read."""
        if not self._shares_files or not path.startswith("/") or self.is_secret(path):
            return None
        try:
            if not stat.S_ISREG(os.lstat(path).st_mode):  # opening a pipe or a device has effects
                return None
            with os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW), "rb") as file:
                content = file.read(SCRIPT_CHARS_MAX + 1) or b""
        except (OSError, ValueError):
            return None
        if b"\0" in content.partition(b"\n")[0]:
            return ""
        if len(content) > SCRIPT_CHARS_MAX:
            content = content.rpartition(b"\n")[0] + UNKNOWN_LINE.encode()
        return content.decode(errors="replace")
