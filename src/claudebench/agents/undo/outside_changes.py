"""Records the changes that no running tool call can have made: those of the user, and of background commands.

The changes that one scan finds share a row without an agent, which can be undone like a call. Most of them are the
user's own saves, so the list of calls shows only two kinds of these rows: those that deleted or overwrote a file, and
the latest one after an agent started a background command. The others are found by naming a file.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from time import time
from typing import TYPE_CHECKING

from claudebench.agents.undo.journal import ABSENT

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.agents.undo.journal import FileVersion, Journal
    from claudebench.agents.undo.model import CallStart

OUTSIDE = "outside of any call"
BACKGROUND_MAX_S = 3_600  # no agent reports the end of a background command, so it is named for this long
COMMAND_CHARACTERS_MAX = 36  # the whole summary then fits into the list's column
OVERWRITTEN_LINES_MIN = 5  # an ordinary edit can replace all lines of a shorter file
OVERWRITTEN_SHARE = 0.8  # of a file's lines
_PROGRAM_OUTPUT = re.compile(
    rb"/(dist|_?build|out|target|coverage|logs?|tmp|\.cache)/|(\.(log|pid|tmp|sw.)|-shm|-wal|-journal|~)$"
)


@dataclass(slots=True)
class BackgroundCommand:
    """A command that may still run although its tool call has ended."""

    workspace: str
    agent: str
    summary: str
    began_s: float
    routine_row: int = 0  # the row that is listed only because it is the latest

    def describe(self) -> str:
        """Return the summary of a row with changes that this command may have made."""
        command = " ".join(self.summary.split())
        if len(command) > COMMAND_CHARACTERS_MAX:
            command = command[: COMMAND_CHARACTERS_MAX - 3] + "..."
        return f"after {self.agent} ran `{command}` in the background"


class OutsideChanges:
    """Keeps the rows for changes outside of calls, and the latest background command of each checkout."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self.workspaces: dict[bytes, str] = {}  # by root; scans of different roots take turns
        self._open_rows: dict[bytes, int] = {}  # by root, for its current scan
        self._background: dict[bytes, BackgroundCommand] = {}  # by root
        self.unassessed: dict[int, tuple[bytes, BackgroundCommand]] = {}  # new rows that `BackgroundLosses` checks

    def begin_scan(self, workspace: str, roots: list[bytes]) -> None:
        """Put further changes into new rows, and note the workspace of these roots."""
        for root in roots:
            self.workspaces[root] = workspace
        # Close the rows of all roots: a scan also finds the changes in nested checkouts.
        self._open_rows.clear()

    def add_background(self, start: CallStart, roots: list[bytes]) -> None:
        """Note that a call has left a command running in these roots."""
        for root in roots:
            self._background[root] = BackgroundCommand(start.workspace, start.agent, start.summary, time())

    def find_background(self, path: bytes) -> BackgroundCommand | None:
        """Return the latest background command that may still change a path."""
        command = self._background.get(self._find_root(path))
        return command if command and time() - command.began_s < BACKGROUND_MAX_S else None

    def list_background(self) -> dict[bytes, BackgroundCommand]:
        """Return the background commands that may still run, by root."""
        return {root: command for root in self._background if (command := self.find_background(root))}

    def open_row(self, path: bytes) -> int:
        """Return the id of the row to which a change of `path` belongs, and create the row if necessary."""
        root = self._find_root(path)
        if root not in self._open_rows:
            command = self.find_background(path)
            summary = command.describe() if command else OUTSIDE
            workspace = self.workspaces.get(root, "")
            self._open_rows[root] = self._journal.add_call(workspace, "", summary, [root], running=None)
            if command:
                self.unassessed[self._open_rows[root]] = (root, command)
        return self._open_rows[root]

    def list_if_notable(self, path: bytes, old: FileVersion, new: FileVersion) -> None:
        """Show a change's row if it is the latest after a background command, and queue it for `list_overwrites`."""
        row = self.open_row(path)
        if _is_routine(path, self._find_root(path), old, new):
            return
        if old != ABSENT:  # comparing the contents now would delay the tool call that waits for this scan
            self._journal.run("INSERT OR IGNORE INTO unread_rows VALUES (?)", (row,))
        command = self.find_background(path)
        if command and command.routine_row != row:
            self._journal.update_call(command.routine_row, is_listed=False)
            self._journal.update_call(row, is_listed=True)
            command.routine_row = row

    def list_overwrites(self) -> Iterator[None]:
        """Show the rows that have deleted or overwritten a file, newest first. Yields after each comparison."""
        self._open_rows.clear()  # a row must not grow while it is read
        for (row,) in self._journal.run("SELECT call FROM unread_rows ORDER BY call DESC").fetchall():
            root = self._journal.read_value("SELECT roots FROM calls WHERE id = ?", row)
            for change in self._journal.list_changes([row], with_undone=True):
                if change.is_history or _is_routine(change.path, root, change.old, change.new):
                    continue
                if self._is_overwritten(change.old, change.new):
                    self._journal.update_call(row, is_listed=True)
                    command = self._background.get(root)
                    if command and command.routine_row == row:
                        command.routine_row = 0
                    break
                yield
            self._journal.run("DELETE FROM unread_rows WHERE call = ?", (row,))

    def _find_root(self, path: bytes) -> bytes:
        """Return the innermost scanned root that contains a path."""
        root = path
        while root and root not in self.workspaces:
            root = root.rpartition(b"/")[0]
        return root

    def _is_overwritten(self, old: FileVersion, new: FileVersion) -> bool:
        """Return whether a file was deleted, was emptied, or has lost most of its lines."""
        if ABSENT in (old, new):
            return new == ABSENT
        if old.is_large:  # its lines are not read
            return new.large_bytes * 2 < old.large_bytes
        new_data = self._journal.read(new)
        if new_data == b"":
            return old.content != new.content
        if new_data is None or b"\0" in new_data:
            return False
        old_lines = set((self._journal.read(old) or b"").splitlines())
        lost_lines = old_lines.difference(new_data.splitlines())
        return len(lost_lines) >= max(OVERWRITTEN_LINES_MIN, len(old_lines) * OVERWRITTEN_SHARE)


def _is_routine(path: bytes, root: bytes, old: FileVersion, new: FileVersion) -> bool:
    return old.is_directory or new.is_directory or bool(_PROGRAM_OUTPUT.search(path, len(root)))
