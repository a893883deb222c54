"""Decides whether a call has destroyed more than a little work that was never committed.

Work is counted in lines that are in no commit, and that no file of the call has any more. A file counts if it has lost
nearly all such lines: less is an edit. The agent's own work does not count where the call names it.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from typing import TYPE_CHECKING

from claudebench.machine.commits import CommittedFiles
from claudebench.undo import history
from claudebench.undo.journal import ABSENT, is_within
from claudebench.undo.restore import relative

if TYPE_CHECKING:
    from claudebench.undo.authors import RunningCall
    from claudebench.undo.journal import Journal, SavedChange

LITTLE_LINES = 30
LOST_SHARE = 0.8
FILES_MAX = 500  # that are read
_OUTPUT = re.compile(
    rb"/(dist|build|out|target|coverage|htmlcov|logs?|tmp|\.cache|[^/]*\.egg-info)/|(\.(log|out|pid|tmp|o|lock)|-lock\.\w+|-shm|/\.coverage)$"
)


def describe_loss(journal: Journal, call: RunningCall, changes: list[SavedChange]) -> str:
    """Return what the changes of a call, newest first, have destroyed, or ''."""
    root = call.roots[0]
    if any(each.path == root + b"/.git" and each.old.is_directory and each.new == ABSENT for each in changes):
        return "the repository and its history"
    if any(each.path.endswith(b"/refs/stash") and each.new != ABSENT for each in changes):
        return ""  # git has the work
    files = [each for each in changes if not each.is_history and not _OUTPUT.search(each.path, len(root))]
    earlier = [each for each in files if each.old != ABSENT and not each.old.is_directory]
    suspects = [each for each in earlier[:FILES_MAX] if not _is_deliberate(journal, call, each)]
    if not suspects:
        return ""
    move, lost = history.find_head_move(journal, changes, root), {}
    remaining = {line for each in files[:FILES_MAX] for line in _split(journal.read(each.new))}
    contents = {each.new.content for each in files}
    with suppress(Exception), CommittedFiles(os.fsdecode(root)) as commits:  # a damaged one raises any error
        for each in (each for each in suspects if each.old.content not in contents):
            path = os.fsdecode(each.path[len(root) + 1 :])
            committed, data = commits.read(path, move.commit if move else b"HEAD"), journal.read(each.old)
            if data is None or b"\0" in data or os.path.basename(path).startswith(".env"):
                lost[each.path] = LITTLE_LINES * (each.new == ABSENT and not committed and data != b"")
            elif (work := _split(data) - _split(committed)) and len(work - remaining) >= len(work) * LOST_SHARE:
                lost[each.path] = len(work - remaining)
    if sum(lost.values()) < LITTLE_LINES:
        return ""
    first, *others = sorted((path for path in lost if lost[path]), key=lost.__getitem__, reverse=True)
    more = f" and {len(others)} more file{'s' * (len(others) > 1)}" if others else ""
    return f"uncommitted work in {relative(first, root)[-200:]}{more}"


def _is_deliberate(journal: Journal, call: RunningCall, change: SavedChange) -> bool:
    named = change.path in call.files or any(
        is_within(change.path, each) for each in call.discarded if each not in call.trees
    )
    author = journal.find_last_author(change.path, [call.id])
    return named and author.partition(".")[0] == call.start.agent.partition(".")[0]


def _split(data: bytes | None) -> set[bytes]:
    return set(map(bytes.strip, (data or b"").splitlines())) - {b""}
