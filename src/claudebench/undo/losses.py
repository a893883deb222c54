"""Decides whether a call has destroyed more than a little work that was never committed.

Work is counted in lines that git does not have, and that no file of the call has any more. A file counts if it has lost
nearly all such lines: less is an edit. A file that a program writes anew is its output, unless the call names it.
An agent may delete the files that it has created, and discard its own changes of a file that it names.
"""

from __future__ import annotations

import os
import re
import string
from contextlib import suppress
from fnmatch import fnmatchcase
from itertools import takewhile
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.errors import quote_name
from claudebench.machine.commits import CommittedFiles
from claudebench.undo import history
from claudebench.undo.authors import RunningCall, find_checkout, find_fixed_part
from claudebench.undo.journal import ABSENT, FileVersion, is_within
from claudebench.undo.restore import relative
from claudebench.undo.scanner import IGNORED, INSTALLED

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.undo.journal import Journal, SavedChange

LITTLE_LINES = 30
BINARY_LINES = 10
LOST_SHARE = 0.8
FILES_MAX = 500  # that are read
_OUTPUT = re.compile(
    rb"/(dist|_?build|out|target|coverage|htmlcov|logs?|tmp|\.cache|[^/]*\.egg-info)/"
    rb"|(\.(log|out|pid|tmp|bak|orig|o|so|class|lock)|-lock\.\w+|-shm|-wal|-journal|/\.coverage|/coverage\.xml)$"
)
_PRECIOUS = re.compile(rb"(/\.env[^/]*|\.(db|sqlite3?|duckdb|pem|key|tfstate))$")  # at any size
_LAYOUT = (string.punctuation + " \t\r").encode()  # what a formatter changes
_EARLIER = """SELECT agent, old_mode, old_content FROM changes JOIN authors ON change = changes.id
    JOIN calls ON call = calls.id WHERE path = ? AND change < ? ORDER BY change DESC"""


def describe_loss(journal: Journal, call: RunningCall, changes: list[SavedChange]) -> str:
    """Return what the changes of a call, newest first, have destroyed, or ''."""
    root = call.roots[0]
    lost = dict[bytes, int]()
    is_gone = any(each.path == root + b"/.git" and each.new == ABSENT for each in changes)
    if is_gone or any(history.find_lost_objects(journal, changes, [])):
        return "the repository"
    if any(each.path.endswith(b"/refs/stash") and each.new != ABSENT for each in changes):
        return ""  # git has the work
    for checkout in call.roots:
        with suppress(Exception), CommittedFiles(os.fsdecode(checkout)) as commits:  # a damaged one raises any error
            lost |= _count_lost_lines(journal, call, changes, checkout, commits)
    if sum(lost.values()) < LITTLE_LINES:
        return ""
    first, *others = sorted(lost, key=lambda path: (not _PRECIOUS.search(path), -lost[path], path))
    more = f" and {len(others)} more file{'s' * (len(others) > 1)}" if others else ""
    return f"uncommitted work in {quote_name(relative(first, root)[-200:])}{more}"


def _count_lost_lines(
    journal: Journal, call: RunningCall, changes: list[SavedChange], root: bytes, commits: CommittedFiles
) -> dict[bytes, int]:
    files = [each for each in changes if not each.is_history and not _OUTPUT.search(each.path, len(root))]
    moved = {each.new.content for each in changes}
    suspects = [each for each in files if each.old.content not in moved and (each.old.is_copied or each.old.is_linked)]
    remaining = {line for each in files[:FILES_MAX] if suspects for line in _split(journal.read(each.new))}
    commit = history.find_left_commit(journal, changes, root) or b"HEAD"
    lost = {}
    discards_all = any(os.fsencode(glob.removesuffix("/*")) == root for glob, _ in call.start.discarded)
    for each in suspects[:FILES_MAX]:
        is_named = each.path in call.files or any(is_within(each.path, path) for path in call.discarded)
        is_erased = each.new == ABSENT or journal.read(each.new) == b""
        if not is_named and (each.is_unclear or not is_erased):
            continue
        origin = each.old if discards_all else _find_origin(journal, call, each)
        # After `git reset --hard`, the objects of staged files are still there, but nothing names them.
        is_in_git = not discards_all and each.old.is_copied and each.old.content.hex().encode() in commits.repository
        if origin == ABSENT or is_in_git or find_checkout(os.path.dirname(os.fsdecode(each.path)), set()) != root:
            continue
        committed = commits.read(os.fsdecode(each.path[len(root) + 1 :]), commit)
        data = journal.read(each.old)
        is_precious = _PRECIOUS.search(each.path)
        work = _split(data) - _split(committed)
        if each.path in call.files or each.path in call.discarded:
            work &= _split(journal.read(origin))
        if is_erased and not committed and (is_precious or (is_named and (data is None or b"\0" in data))):
            lost[each.path] = LITTLE_LINES if is_precious else BINARY_LINES
        elif work and len(work - remaining) >= len(work) * LOST_SHARE:
            weight = 1 if not is_precious else LITTLE_LINES if call.trees else BINARY_LINES  # an edit is deliberate
            lost[each.path] = len(work - remaining) * weight
    return lost


def _find_origin(journal: Journal, call: RunningCall, change: SavedChange) -> FileVersion:
    """Return the version of a file before the session of the call began to change it."""
    session = call.start.agent.partition(".")[0]
    rows = journal.run(_EARLIER, (change.path, change.id)).fetchall()
    own = list(takewhile(lambda row: row[0].partition(".")[0] == session, rows))
    return FileVersion(*own[-1][1:]) if own else change.old


def _split(data: bytes | None) -> set[bytes]:
    """Return the lines of a text without their layout. A binary file has none."""
    return set(data.translate(None, _LAYOUT).split(b"\n")) - {b""} if data and b"\0" not in data else set()


def find_uncommitted(glob: str, kind: str, until_s: float) -> Iterator[tuple[str, str]]:
    """Yield the uncommitted files that a command would destroy, with their committed ids. It needs no snapshot."""
    start = find_fixed_part(glob)
    pattern = glob.replace("/**/", "/*")
    root = os.fsdecode(find_checkout(start, set()))
    if root and os.path.lexists(start):
        with CommittedFiles(root) as commits:
            for name in commits.list_files(start[len(root) + 1 :], kind, IGNORED | INSTALLED):
                if monotonic() > until_s:
                    raise TimeoutError
                if any(fnmatchcase(f"{root}/{name}", pattern + end) for end in ("", "/*")) and commits.has_work(name):
                    yield f"{root}/{name}", commits.find_blob(name)
    elif not root and kind != "all":  # git also works in the home directory, which is never saved
        yield start, ""
