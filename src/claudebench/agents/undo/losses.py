"""Decides whether a call has destroyed enough uncommitted work to alert the user.

Work is measured in lines that are neither committed nor left in any file that the call changed. These are not losses:

- An edit: the file keeps more than a fifth of its uncommitted lines.
- Program output: the file was overwritten by a call that did not name it.
- An agent's own work: files that it created, and its own changes to a file that the call names.

A file or folder that was not saved has no lines to count. It is a loss if it is deleted or overwritten.

The *journal* is the SQLite database of saved file versions and changes. A *root* is the top directory of a checkout, or
a git directory.
"""

from __future__ import annotations

import os
import re
import string
from contextlib import suppress
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cached_property
from stat import S_ISREG
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.agents.undo import history
from claudebench.agents.undo.authors import RunningCall, find_checkout, find_fixed_part, session_of_agent
from claudebench.agents.undo.journal import ABSENT, FileVersion, is_within
from claudebench.agents.undo.model import CallLoss
from claudebench.agents.undo.priorities.generated import can_be_rebuilt, is_generated
from claudebench.agents.undo.priorities.ignores import GitIgnores
from claudebench.agents.undo.restore import relative
from claudebench.agents.undo.scanner import IGNORED, INSTALLED
from claudebench.agents.undo.versions import EXCLUDED, LEFT_OUT, LISTED, read_status
from claudebench.base.machine.commits import CommittedFiles
from claudebench.errors import count_noun, quote_name

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.agents.undo.journal import Journal, SavedChange

REPORTED_LINES_MIN = 30  # a smaller loss is not reported
BINARY_LINES = 10  # a lost binary file counts as this many lines
LOST_SHARE = 0.8  # a file counts only if it has lost this share of its uncommitted lines
FILES_MAX = 500  # files compared for one call
SMALL_EDIT_FILES = 20
MB = 10**6
GB = 10**9
_APPENDS = re.compile(r">>|\btee +(-a|--append)")
_PRECIOUS = re.compile(rb"(/\.env[^/]*|\.(db|sqlite3?|duckdb|pem|key|tfstate))$")  # valuable however small they are
_FORMATTING = (string.punctuation + " \t\r").encode()  # the characters that a code formatter changes


def is_small_edit(journal: Journal, call: RunningCall, changes: list[SavedChange]) -> bool:
    """Return whether a call has removed too little for a report, even if none of it was committed.

    That is true of most calls, and costs far less to find out than opening the repository.
    """
    if len(changes) > SMALL_EDIT_FILES or any(change.is_history for change in changes):
        return False
    removed_count = 0
    for change in changes:
        if change.old == ABSENT:
            continue
        old_data = journal.read(change.old)
        new_data = journal.read(change.new)
        if old_data is None or not new_data:  # an unsaved or erased file is not judged by its lines
            return False
        removed_lines = set(old_data.split(b"\n")) - set(new_data.split(b"\n"))
        has_become_binary = b"\0" in new_data
        removed_count += len(removed_lines) * _line_weight(change.path, call)
        if has_become_binary or removed_count >= REPORTED_LINES_MIN:
            return False
    return True


@dataclass(slots=True)
class LossTally:
    """What a call has destroyed: the number of uncommitted lines by path, and the changes of unsaved files."""

    lines: dict[bytes, int]
    unsaved: list[SavedChange]

    def add_checkout(self, finder: LossFinder) -> None:
        self.unsaved += finder.find_unsaved()
        self.lines |= finder.count_lost_lines()

    def leave_out(self, paths: set[bytes]) -> None:
        self.lines = {path: lines for path, lines in self.lines.items() if path not in paths}
        self.unsaved = [change for change in self.unsaved if change.path not in paths]

    def describe(self, root: bytes, doubtful: set[bytes]) -> CallLoss | None:
        """Return the loss, or None if it is too little. Somebody else may have changed the `doubtful` paths."""
        lines = self.lines if sum(self.lines.values()) >= REPORTED_LINES_MIN else {}
        is_certain = not doubtful.issuperset([*lines, *(change.path for change in self.unsaved)])
        if lines and self.unsaved:
            return CallLoss(f"{_name_work(lines, root)}, and {_name_unsaved(self.unsaved, root)}", "part", is_certain)
        if self.unsaved:
            return CallLoss(_name_unsaved(self.unsaved, root), "nothing", is_certain)
        return CallLoss(_name_work(lines, root), "all", is_certain) if lines else None


def describe_loss(
    journal: Journal, call: RunningCall, changes: list[SavedChange], *, is_background: bool = False
) -> CallLoss | None:
    """Describe what a call's changes (newest first) have destroyed. Return None if it is too little to report."""
    root = call.roots[0]
    if _has_lost_repository(journal, changes, root):
        # In the background, the user has most likely removed a worktree or run `git gc`.
        return None if is_background else _describe_lost_repository(journal, changes, root)
    if _has_stashed(changes):
        return None

    lost = LossTally(lines={}, unsaved=[])
    for checkout in call.roots:
        with suppress(Exception), CommittedFiles(os.fsdecode(checkout)) as commits:  # damage can raise any error
            lost.add_checkout(LossFinder(journal, call, changes, checkout, commits))
    doubtful = {change.path for change in changes if change.is_unclear and not call.discards(change.path)}
    if not is_background and call.is_sure and not journal.read_value("SELECT ? IN confirmed_calls", call.id):
        # The call may have ended long ago, so the user is the likely author of what it does not name.
        lost.leave_out(doubtful)
    return lost.describe(root, doubtful)


def _has_lost_repository(journal: Journal, changes: list[SavedChange], root: bytes) -> bool:
    deleted_git_dir = any(change.path == root + b"/.git" and change.new == ABSENT for change in changes)
    return deleted_git_dir or any(history.find_lost_objects(journal, changes, lost=[]))


def _has_stashed(changes: list[SavedChange]) -> bool:
    return any(change.path.endswith(b"/refs/stash") and change.new != ABSENT for change in changes)


def _describe_lost_repository(journal: Journal, changes: list[SavedChange], root: bytes) -> CallLoss:
    deleted = (change for change in changes if change.new == ABSENT and not _is_generated(change, root))
    if unsaved := [change for change in deleted if _was_unsaved(journal, change.old)]:
        return CallLoss(f"the repository, including {_name_unsaved(unsaved, root)}", "part")
    return CallLoss("the repository", "all")


def _name_work(lost_lines: dict[bytes, int], root: bytes) -> str:
    # Name a precious file if there is one, and otherwise the largest loss.
    worst, *others = sorted(lost_lines, key=lambda path: (not _PRECIOUS.search(path), -lost_lines[path], path))
    description = f"uncommitted work in {quote_name(relative(worst, root)[-200:])}"
    return f"{description} and {count_noun(len(others), 'more file')}" if others else description


def _name_unsaved(changes: list[SavedChange], root: bytes) -> str:
    # Name a whole folder if there is one, and otherwise the largest file.
    worst = max(changes, key=lambda change: (change.old.is_directory, change.old.large_bytes))
    name = quote_name(relative(worst.path, root)[-200:] + ("/" if worst.old.is_directory else ""))
    if size := worst.old.large_bytes:
        name += f" ({size / GB:.1f} GB)" if size >= GB else f" ({size / MB:.0f} MB)"
    if others := len({change.path for change in changes}) - 1:
        return f"{name} and {others:,} more, which were not saved"
    return f"{name}, which was not saved"


class LossFinder:
    """Finds what a call's changes (newest first) have destroyed in the checkout `root`."""

    def __init__(
        self, journal: Journal, call: RunningCall, changes: list[SavedChange], root: bytes, commits: CommittedFiles
    ) -> None:
        self._journal = journal
        self._call = call
        self._changes = changes
        self._root = root
        self._commits = commits
        self._ignores = GitIgnores({root})
        self._base_commit = history.find_previous_head(journal, changes, root) or b"HEAD"

    def count_lost_lines(self) -> dict[bytes, int]:
        """Return the weighted number of uncommitted lines that the call has destroyed in each saved file."""
        call = self._call
        suspects, surviving_lines = _find_suspects(self._journal, self._changes, self._root)
        discarded = (os.fsencode(glob.removesuffix("/*")) for glob, _ in call.start.discarded)
        discards_whole_checkout = self._root in discarded
        lost_lines = {}
        for change in suspects:
            if not call.discards(change.path) and not self._is_erased(change):
                continue  # a program has rewritten its output

            # After a command such as `git reset --hard`, the agent's own work counts too. So do staged files: git still
            # has their objects, but nothing refers to them.
            original = change.old
            if not discards_whole_checkout:
                original = self._find_version_before_session(change)
                is_in_git = change.old.is_copied and change.old.content.hex().encode() in self._commits.repository
                if original == ABSENT or is_in_git:
                    continue
            if not self._is_in_checkout(change):
                continue
            if count := self._weigh(change, original, surviving_lines):
                lost_lines[change.path] = count
        return lost_lines

    def _weigh(self, change: SavedChange, original: FileVersion, surviving_lines: set[bytes]) -> int:
        """Return the weighted number of a file's lost lines. `original` is its version before the session's changes.

        A line is lost if the file had it before the call, but neither its committed version nor any changed file has it
        now. A file counts only if it has lost at least `LOST_SHARE` of its uncommitted lines. Lines of precious files,
        such as `.env`, weigh more. Erasing the only copy of a precious or large file, or of a binary file that the call
        names, counts as a fixed number of lines.
        """
        call = self._call
        path = change.path
        committed_data = self._commits.read(self._name_in_git(change), self._base_commit)
        old_data = self._journal.read(change.old)
        if self._is_erased(change) and not committed_data:
            is_data_set = change.old.is_large and not self._is_ignored(change) and not self._was_moved(change)
            if is_data_set or _PRECIOUS.search(path):
                return REPORTED_LINES_MIN
            is_binary = old_data is None or b"\0" in old_data
            if is_binary and call.discards(path):
                return BINARY_LINES

        uncommitted_lines = _normalise_lines(old_data) - _normalise_lines(committed_data)
        if path in call.files or path in call.discarded:
            uncommitted_lines &= _normalise_lines(self._journal.read(original))  # an agent may discard its own lines
        missing_count = len(uncommitted_lines - surviving_lines)
        return missing_count * _line_weight(path, call) if missing_count >= len(uncommitted_lines) * LOST_SHARE else 0

    def find_unsaved(self) -> list[SavedChange]:
        """Return the changes that have destroyed a file or folder which neither the snapshots nor git can restore."""
        lost = []
        for change in self._changes:
            if change.is_history or _is_generated(change, self._root) or not _was_unsaved(self._journal, change.old):
                continue
            is_destroyed = not self._was_moved(change) if change.new == ABSENT else self._was_overwritten(change)
            if not is_destroyed or not self._is_in_checkout(change):
                continue
            is_committed = self._commits.find_blob(self._name_in_git(change), self._base_commit)
            if not is_committed and self._find_version_before_session(change) != ABSENT:
                lost.append(change)
            if len(lost) == FILES_MAX:
                break
        return lost

    def _was_overwritten(self, change: SavedChange) -> bool:
        """Judge an unsaved file by its size, because appending to it or updating a database destroys nothing."""
        status = read_status(change.path)
        if change.old.is_directory or status is None:
            return False
        old_bytes = change.old.large_bytes  # 0 if unknown
        if status.st_size <= old_bytes / 2:
            return True
        if not old_bytes or change.path not in self._call.files:
            return False
        may_append = _APPENDS.search(self._call.start.summary)
        return status.st_size < old_bytes or (status.st_size > old_bytes and not may_append)

    def _was_moved(self, change: SavedChange) -> bool:
        """Return whether a deleted path whose content cannot be compared seems to be moved, renamed or compressed."""
        if change.new != ABSENT or any(is_within(change.path, path) for path in self._call.discarded):
            return False
        if change.old.is_large and change.old.large_bytes in self._new_sizes:
            return True
        # A command that is known to remove a path without discarding it is a move.
        return _stem(change.path) in self._created_stems or self._call.expects(change.path, change.old, change.new)

    @cached_property
    def _new_sizes(self) -> set[int]:
        return {change.new.large_bytes for change in self._changes}

    @cached_property
    def _created_stems(self) -> set[bytes]:
        return {_stem(change.path) for change in self._changes if change.old == ABSENT}

    def _find_version_before_session(self, change: SavedChange) -> FileVersion:
        """Return the version that a file had before the latest unbroken series of changes by the call's session."""
        earlier_changes = """SELECT agent, is_sure, old_mode, old_content FROM changes
            JOIN authors ON change = changes.id JOIN calls ON call = calls.id
            WHERE path = ? AND change < ? ORDER BY change DESC"""
        version = change.old
        for agent, is_sure, *old in self._journal.run(earlier_changes, (change.path, change.id)).fetchall():
            if session_of_agent(agent) != session_of_agent(self._call.start.agent):
                break
            # The user may have saved the file during the session's command. It is taken for that command's output only
            # if git ignores it, or if a program removes it again.
            if not is_sure and self._call.discards(change.path) and not self._is_ignored(change):
                break
            version = FileVersion(*old)
        return version

    def _is_erased(self, change: SavedChange) -> bool:
        return change.new == ABSENT or self._journal.read(change.new) == b""

    def _is_ignored(self, change: SavedChange) -> bool:
        return self._ignores.group_of(_path_with_slash(change)).is_ignored

    def _is_in_checkout(self, change: SavedChange) -> bool:
        return find_checkout(os.path.dirname(os.fsdecode(change.path)), set()) == self._root

    def _name_in_git(self, change: SavedChange) -> str:
        return os.fsdecode(change.path[len(self._root) + 1 :])


def _was_unsaved(journal: Journal, old: FileVersion) -> bool:
    """Return whether a version's content is not saved. Folders such as `node_modules` need no saving."""
    if old.is_directory:
        return old.content not in (LISTED, EXCLUDED)
    return S_ISREG(old.mode) and not journal.contents.has(old)


def _is_generated(change: SavedChange, root: bytes) -> bool:
    check = can_be_rebuilt if change.old.content == LEFT_OUT else is_generated
    return check(_path_with_slash(change), root)


def _path_with_slash(change: SavedChange) -> bytes:
    return change.path + b"/" if change.old.is_directory else change.path


def _stem(path: bytes) -> bytes:
    """Return `rows` for both `rows.csv` and `old/rows.csv.gz`."""
    return os.path.basename(path).lstrip(b".").partition(b".")[0]


def _find_suspects(journal: Journal, changes: list[SavedChange], root: bytes) -> tuple[list[SavedChange], set[bytes]]:
    """Return the changes that may have destroyed work, and all lines that the changed files contain afterwards.

    Git's own files, generated files and files that were only moved are not suspects.
    """
    file_changes = [change for change in changes if not change.is_history]
    source_changes = [change for change in file_changes if not _is_generated(change, root)]
    new_contents = {change.new.content for change in changes}
    unmoved = (change for change in source_changes if change.old.content not in new_contents)
    suspects = [change for change in unmoved if journal.contents.has(change.old)]
    surviving_lines: set[bytes] = set()
    if suspects:
        for change in source_changes[:FILES_MAX]:
            surviving_lines |= _normalise_lines(journal.read(change.new))
    return suspects[:FILES_MAX], surviving_lines


def _line_weight(path: bytes, call: RunningCall) -> int:
    """Return how many ordinary lines one lost line of this file counts as."""
    if not _PRECIOUS.search(path):
        return 1
    # One line is enough for a report after a shell command. A change by an editing tool is more likely to be intended.
    is_shell_command = bool(call.trees)
    return REPORTED_LINES_MIN if is_shell_command else BINARY_LINES


def _normalise_lines(data: bytes | None) -> set[bytes]:
    """Return a text's non-empty lines without spaces and punctuation, so that reformatting is not a loss."""
    if not data or b"\0" in data:  # a binary file has no lines
        return set()
    return set(data.translate(None, delete=_FORMATTING).split(b"\n")) - {b""}


def find_uncommitted(glob: str, kind: str, until_s: float) -> Iterator[tuple[str, str]]:
    """Yield the path and the committed blob id (or '') of each file with uncommitted work at or below a glob.

    It reads the checkout and needs no snapshot. `kind` selects files as in `CommittedFiles.list_files`.

    Raises:
        TimeoutError: the monotonic time `until_s` has passed.
    """
    start = find_fixed_part(glob)
    pattern = glob.replace("/**/", "/*")
    root = os.fsdecode(find_checkout(start, set()))
    if root and os.path.lexists(start):
        with CommittedFiles(root) as commits:
            for name in commits.list_files(start[len(root) + 1 :], kind, IGNORED | INSTALLED):
                if monotonic() > until_s:
                    raise TimeoutError
                path = f"{root}/{name}"
                matches = fnmatchcase(path, pattern) or fnmatchcase(path, f"{pattern}/*")
                if matches and commits.has_work(name):
                    yield path, commits.find_blob(name)
    elif not root and kind != "all":
        # A git command may act on a repository in the home directory, which is never saved. Assume that it has work.
        yield start, ""
