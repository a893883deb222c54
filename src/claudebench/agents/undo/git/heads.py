"""Records where HEAD was before and after each call, and how it moved in between.

The moves are the new lines of HEAD's reflog. They include the user's moves: a pull is not the agent's work, whoever ran
it. Recording reads two small pieces of files, and does not depend on the snapshot of `.git`, which can be late.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec

from claudebench.agents.undo.history import ReflogEntry, parse_reflog
from claudebench.base.machine.repository import read_start

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.agents.undo.journal import Journal

LAST_LINE_BYTES_MAX = 4_096
MOVES_BYTES_MAX = 500_000  # a rebase of about 2,000 commits
_SIGNS_OF_STOP = ("MERGE_HEAD", "CHERRY_PICK_HEAD", "rebase-merge", "rebase-apply")


class HeadState(msgspec.Struct, frozen=True, array_like=True):
    """A checkout's HEAD at one moment. The fields are empty if git's files cannot be read."""

    branch: bytes = b""  # or the commit, if HEAD is detached
    is_stopped: bool = False  # a merge, rebase or cherry-pick waits for the resolution of a conflict
    reflog_bytes: int = 0
    last_line: bytes = b""  # of the reflog

    @property
    def commit(self) -> bytes:
        """The commit that is checked out, or b'' if there is no reflog."""
        entries = parse_reflog(self.last_line)
        return entries[0].new_commit if entries else b""


class HeadRecord(msgspec.Struct, frozen=True, array_like=True):
    """What happened to a checkout's HEAD during a call. `moves` are oldest first."""

    before: HeadState
    after: HeadState
    moves: list[ReflogEntry]

    @property
    def has_git_run(self) -> bool:
        """Whether git has moved HEAD, or has begun or ended an operation with a conflict."""
        return bool(self.moves) or self.before.is_stopped != self.after.is_stopped


def record_start(journal: Journal, call: int, roots: Iterable[bytes]) -> None:
    """Store the HEAD of each checkout in which a call begins."""
    for root in roots:
        before = read_head(root)
        if before.branch:
            journal.run("INSERT INTO heads VALUES (?, ?, ?, NULL)", (call, root, msgspec.msgpack.encode(before)))


def record_end(journal: Journal, call: int) -> None:
    """Store how HEAD has moved in each checkout of a call that ends."""
    for checkout, record in load_records(journal, call).items():
        query = "UPDATE heads SET start = NULL, record = ? WHERE call = ? AND checkout = ?"
        journal.run(query, (msgspec.msgpack.encode(record), call, checkout))


def load_records(journal: Journal, call: int) -> dict[bytes, HeadRecord]:
    """Return a call's record for each of its checkouts. The records of a running call reach until now."""
    records = {}
    for checkout, start, record in journal.run("SELECT checkout, start, record FROM heads WHERE call = ?", (call,)):
        if record:
            records[checkout] = msgspec.msgpack.decode(record, type=HeadRecord)
            continue
        before = msgspec.msgpack.decode(start, type=HeadState)
        after = read_head(checkout)
        moves = [] if after == before else _read_moves(checkout, since=before)
        records[checkout] = HeadRecord(before, after, moves)
    return records


def read_head(checkout: bytes) -> HeadState:
    """Return the current state of a checkout's HEAD."""
    with suppress(OSError):
        git_dir = _find_own_git_directory(checkout)
        branch = read_start(f"{git_dir}/HEAD").strip().removeprefix("ref: refs/heads/")
        is_stopped = any(os.path.lexists(f"{git_dir}/{name}") for name in _SIGNS_OF_STOP)
        offset, end = _read_reflog_end(git_dir, LAST_LINE_BYTES_MAX)
        last_line = end[end.rfind(b"\n", 0, -1) + 1 :]
        return HeadState(os.fsencode(branch), is_stopped, offset + len(end), last_line)
    return HeadState()


def _read_moves(checkout: bytes, since: HeadState) -> list[ReflogEntry]:
    with suppress(OSError):
        offset, end = _read_reflog_end(_find_own_git_directory(checkout), MOVES_BYTES_MAX)
        known_bytes = max(since.reflog_bytes - offset, 0)
        # The last known line can be further up now, because `git gc` removes old lines.
        position = end.rfind(since.last_line, 0, known_bytes)
        if position >= 0:
            return parse_reflog(end[position + len(since.last_line) :])
        # That line was removed too, so only its time shows which lines are new.
        for last in parse_reflog(since.last_line):
            return [entry for entry in parse_reflog(end) if float(entry.unix_time) >= float(last.unix_time)]
    return []


def _find_own_git_directory(checkout: bytes) -> str:
    """Return the directory that has a checkout's HEAD. A linked worktree does not share it with others."""
    folder = os.fsdecode(checkout)
    _, _, target = read_start(f"{folder}/.git").partition("gitdir:")
    return os.path.join(folder, target.strip() or ".git")


def _read_reflog_end(git_dir: str, bytes_max: int) -> tuple[int, bytes]:
    """Return the offset and the content of the last part of HEAD's reflog."""
    path = f"{git_dir}/logs/HEAD"
    if not os.path.isfile(path):
        return 0, b""
    # A pipe may have replaced the file just now.
    with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
        offset = max(os.fstat(file.fileno()).st_size - bytes_max, 0)
        return offset, os.pread(file.fileno(), bytes_max, offset)
