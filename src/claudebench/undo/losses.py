"""Decides whether a call has destroyed enough uncommitted work to alert the user.

Work is measured in lines that are neither committed nor left in any file that the call changed. These are not losses:

- An edit: the file keeps more than a fifth of its uncommitted lines.
- Program output: the file was overwritten by a call that did not name it.
- An agent's own work: files that it created, and its own changes to a file that the call names.

The *journal* is the SQLite database of saved file versions and changes. A *root* is the top directory of a checkout, or
a git directory.
"""

from __future__ import annotations

import os
import re
import string
from contextlib import suppress
from fnmatch import fnmatchcase
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.errors import quote_name
from claudebench.machine.commits import CommittedFiles
from claudebench.undo import history
from claudebench.undo.authors import RunningCall, find_checkout, find_fixed_part, session_of_agent
from claudebench.undo.journal import ABSENT, FileVersion, is_within
from claudebench.undo.restore import relative
from claudebench.undo.scanner import IGNORED, INSTALLED

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.undo.journal import Journal, SavedChange

REPORTED_LINES_MIN = 30  # a smaller loss is not reported
BINARY_LINES = 10  # a lost binary file counts as this many lines
LOST_SHARE = 0.8  # a file counts only if it has lost this share of its uncommitted lines
FILES_MAX = 500  # files compared for one call
_GENERATED = re.compile(
    rb"/(dist|_?build|out|target|coverage|htmlcov|logs?|tmp|\.cache|[^/]*\.egg-info)/"
    rb"|(\.(log|out|pid|tmp|bak|orig|o|so|class|lock)|-lock\.\w+|-shm|-wal|-journal|/\.coverage|/coverage\.xml)$"
)
_PRECIOUS = re.compile(rb"(/\.env[^/]*|\.(db|sqlite3?|duckdb|pem|key|tfstate))$")  # valuable however small they are
_FORMATTING = (string.punctuation + " \t\r").encode()  # the characters that a code formatter changes


def describe_loss(journal: Journal, call: RunningCall, changes: list[SavedChange]) -> str:
    """Describe what a call's changes (newest first) have destroyed. Return '' if it is too little to report."""
    root = call.roots[0]
    deleted_git_dir = any(change.path == root + b"/.git" and change.new == ABSENT for change in changes)
    if deleted_git_dir or any(history.find_lost_objects(journal, changes, lost=[])):
        return "the repository"
    if any(change.path.endswith(b"/refs/stash") and change.new != ABSENT for change in changes):
        return ""  # the work was stashed

    lost_lines: dict[bytes, int] = {}
    for checkout in call.roots:
        with suppress(Exception), CommittedFiles(os.fsdecode(checkout)) as commits:  # damage can raise any error
            lost_lines |= _count_lost_lines(journal, call, changes, checkout, commits)
    if sum(lost_lines.values()) < REPORTED_LINES_MIN:
        return ""

    # Name a precious file if there is one, and otherwise the largest loss.
    worst, *others = sorted(lost_lines, key=lambda path: (not _PRECIOUS.search(path), -lost_lines[path], path))
    description = f"uncommitted work in {quote_name(relative(worst, root)[-200:])}"
    if others:
        noun = "file" if len(others) == 1 else "files"
        description += f" and {len(others)} more {noun}"
    return description


def _count_lost_lines(
    journal: Journal, call: RunningCall, changes: list[SavedChange], root: bytes, commits: CommittedFiles
) -> dict[bytes, int]:
    """Return the weighted number of uncommitted lines that a call has destroyed in each file of the checkout `root`.

    A line is lost if the file had it before the call, but neither its committed version nor any changed file has it
    now. A file counts only if it has lost at least `LOST_SHARE` of its uncommitted lines. Lines of precious files, such
    as `.env`, weigh more. Erasing the only copy of a precious file, or of a binary file that the call names, counts as
    a fixed number of lines.
    """
    suspects, surviving_lines = _find_suspects(journal, changes, root)
    base_commit = history.find_previous_head(journal, changes, root) or b"HEAD"
    discards_whole_checkout = any(os.fsencode(glob.removesuffix("/*")) == root for glob, _ in call.start.discarded)
    lost_lines = {}
    for change in suspects:
        path = change.path
        is_named = path in call.files or any(is_within(path, discarded) for discarded in call.discarded)
        is_erased = change.new == ABSENT or journal.read(change.new) == b""
        if not is_named and (change.is_unclear or not is_erased):
            continue  # somebody else's change, or a program has rewritten its output

        # After a command such as `git reset --hard`, the agent's own work counts too. So do staged files: git still
        # has their objects, but nothing refers to them.
        original = change.old
        if not discards_whole_checkout:
            original = _find_version_before_session(journal, call, change)
            is_in_git = change.old.is_copied and change.old.content.hex().encode() in commits.repository
            if original == ABSENT or is_in_git:
                continue
        if find_checkout(os.path.dirname(os.fsdecode(path)), set()) != root:
            continue

        committed_data = commits.read(os.fsdecode(path[len(root) + 1 :]), base_commit)
        old_data = journal.read(change.old)
        uncommitted_lines = _normalise_lines(old_data) - _normalise_lines(committed_data)
        if path in call.files or path in call.discarded:
            uncommitted_lines &= _normalise_lines(journal.read(original))  # an agent may discard its own lines
        missing_count = len(uncommitted_lines - surviving_lines)

        lost_only_copy = is_erased and not committed_data
        is_binary = old_data is None or b"\0" in old_data
        if lost_only_copy and _PRECIOUS.search(path):
            lost_lines[path] = REPORTED_LINES_MIN
        elif lost_only_copy and is_named and is_binary:
            lost_lines[path] = BINARY_LINES
        elif uncommitted_lines and missing_count >= len(uncommitted_lines) * LOST_SHARE:
            lost_lines[path] = missing_count * _line_weight(path, call)
    return lost_lines


def _find_suspects(journal: Journal, changes: list[SavedChange], root: bytes) -> tuple[list[SavedChange], set[bytes]]:
    """Return the changes that may have destroyed work, and all lines that the changed files contain afterwards.

    Git's own files, generated files and files that were only moved are not suspects.
    """
    file_changes = [change for change in changes if not change.is_history]
    source_changes = [change for change in file_changes if not _GENERATED.search(change.path, len(root))]
    new_contents = {change.new.content for change in changes}
    suspects = []
    for change in source_changes:
        was_saved = change.old.is_copied or change.old.is_large
        if was_saved and change.old.content not in new_contents:
            suspects.append(change)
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


def _find_version_before_session(journal: Journal, call: RunningCall, change: SavedChange) -> FileVersion:
    """Return the version that a file had before the latest unbroken series of changes by the call's session."""
    earlier_changes = """SELECT agent, old_mode, old_content FROM changes JOIN authors ON change = changes.id
        JOIN calls ON call = calls.id WHERE path = ? AND change < ? ORDER BY change DESC"""
    version = change.old
    for agent, old_mode, old_content in journal.run(earlier_changes, (change.path, change.id)).fetchall():
        if session_of_agent(agent) != session_of_agent(call.start.agent):
            break
        version = FileVersion(old_mode, old_content)
    return version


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
