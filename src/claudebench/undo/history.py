"""Finds what a call has removed from git's history, in the saved files of `.git`, and how to bring it back.

An undo only adds to a repository: objects, deleted branches and tags, stashes, and a name for commits that a branch
has left. It moves no branch. Dulwich reads the repository, so no program of it runs.
"""

from __future__ import annotations

import os
import re
import stat
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from dulwich.graph import can_fast_forward
from dulwich.objects import ObjectID
from dulwich.repo import Repo

from claudebench.machine.repository import read_start
from claudebench.undo.journal import ABSENT, UNSAVED, FileVersion

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.undo.journal import Journal, SavedChange

MODE = stat.S_IFREG | 0o644
PACKED_BYTES_MAX = 10_000_000
_REFERENCE_FILE = re.compile(rb"(.*/\.git)/(packed-refs|logs/refs/stash|refs/(?:heads|tags)/.*)", re.DOTALL)
_PACKED = re.compile(rb"^([0-9a-f]+) (refs/(?:heads|tags)/(?!.*\.\.)\S+)$", re.MULTILINE)
_LOG_LINE = re.compile(rb"^([0-9a-f]+) ([0-9a-f]+) .*> (\d+) \S+\t?(.*)\n", re.MULTILINE)


class LostReference(NamedTuple):
    """A commit that a call has left without a name, and the files of `git` that give it one."""

    git: bytes
    name: str
    note: str
    commit: bytes
    files: dict[bytes, bytes]


class HeadMove(NamedTuple):
    """A call has moved HEAD from a commit. With `replaces_files`, it was more than a commit or a reset."""

    commit: bytes
    replaces_files: bool


def find_lost_references(journal: Journal, changes: list[SavedChange]) -> Iterator[LostReference]:
    """Return what the changes of one call, newest first, have removed and is still missing."""
    before: dict[bytes, dict[bytes, bytes]] = {}  # by git directory and file
    for change in changes:
        if (found := _REFERENCE_FILE.fullmatch(change.path)) and not change.old.is_directory:
            before.setdefault(found[1], {})[found[2]] = journal.read(change.old) or b""
    for git, files in before.items():
        if os.path.exists(git + b"/HEAD"):
            after = next((journal.read(each.new) for each in changes if each.path == git + b"/logs/refs/stash"), b"")
            yield from _find_stashes(git, files.pop(b"logs/refs/stash", b""), after or b"")
            yield from _find_branches(git, files, f"c-{changes[0].call}")


def _find_stashes(git: bytes, before: bytes, after: bytes) -> Iterator[LostReference]:
    now = _read(git + b"/logs/refs/stash")
    kept = {line[2] for line in _LOG_LINE.finditer(now + after)}
    lost = [line for line in _LOG_LINE.finditer(before) if line[2] not in kept]
    lines = sorted([*_LOG_LINE.finditer(now), *lost], key=lambda line: int(line[3]))
    for line in lost:
        files = {b"logs/refs/stash": b"".join(each[0] for each in lines), b"refs/stash": lines[-1][2] + b"\n"}
        yield LostReference(git, "stash", f"brings back: {line[4][:200].decode(errors='replace')}", line[2], files)


def _find_branches(git: bytes, files: dict[bytes, bytes], call: str) -> Iterator[LostReference]:
    packed_now = {name: commit for commit, name in _PACKED.findall(_read(git + b"/packed-refs"))}
    packed = {name: commit for commit, name in _PACKED.findall(files.get(b"packed-refs", b""))}
    before = {name: commit for name, commit in packed.items() if packed_now.get(name) != commit}
    for name in files.keys() - {b"packed-refs"}:
        before[name] = files[name].strip() or (packed if b"packed-refs" in files else packed_now).get(name, b"")
    for name, commit in sorted(before.items()):
        now, short = _read(b"%b/%b" % (git, name)).strip() or packed_now.get(name), name.split(b"/", 2)[2]
        kept_as = b"refs/undo/%b/%b" % (call.encode(), short) if now else name
        if commit.isalnum() and not _contains(git, now, commit) and not os.path.lexists(b"%b/%b" % (git, kept_as)):
            shown = short.decode(errors="replace")
            note = f"stays; its former commit gets the name undo/{call}/{shown}" if now else "comes back"
            yield LostReference(git, shown, f"{note} ({commit[:7].decode()})", commit, {kept_as: commit + b"\n"})


def find_head_move(journal: Journal, changes: list[SavedChange], root: bytes) -> HeadMove | None:
    """Return how the changes of one call, newest first, have moved HEAD of a checkout, according to its log."""
    _, is_worktree, named = _read(root + b"/.git").strip().partition(b"gitdir: ")
    log = os.path.realpath(os.path.join(root, named if is_worktree else b".git", b"logs/HEAD"))
    if not (own := [each for each in changes if each.path == log]):
        return None
    added = (journal.read(own[0].new) or b"").removeprefix(journal.read(own[-1].old) or b"")
    moves = [line for line in _LOG_LINE.finditer(added) if line[1] != line[2] and line[1].strip(b"0")]
    replaces_files = any(not line[4].startswith((b"commit", b"reset")) for line in moves)
    return HeadMove(moves[0][1], replaces_files) if moves else None


def find_deleted_objects(
    journal: Journal, changes: list[SavedChange], lost: list[LostReference]
) -> Iterator[tuple[bytes, FileVersion]]:
    """Return the object files that were deleted in a call or since, if HEAD or a lost commit is missing."""
    deleted = (each.path.partition(b"/.git/objects/") for each in changes if each.new == ABSENT)
    query = "SELECT path, old_mode, old_content FROM changes WHERE id >= ? AND path BETWEEN ? AND ? AND new_mode = 0"
    for git in {each.git for each in lost} | {root + b"/.git" for root, found, _ in deleted if found}:
        with suppress(Exception), Repo(os.fsdecode(git), bare=True) as repository:  # a damaged one raises any error
            commits = (*(ObjectID(each.commit) for each in lost if each.git == git), repository.head())
            if all(each in repository.object_store for each in commits):
                continue
        for path, *old in journal.run(query, (changes[-1].id, git + b"/objects/", git + b"/objects/\xff")).fetchall():
            if old[1] != UNSAVED and os.path.exists(git + b"/HEAD") and not os.path.lexists(path):
                yield path, FileVersion(*old)


def _contains(git: bytes, commit: bytes | None, ancestor: bytes) -> bool:
    if commit in (None, ancestor):
        return commit is not None
    with suppress(Exception), Repo(os.fsdecode(git), bare=True) as repository:  # a damaged one raises any error
        return can_fast_forward(repository, ObjectID(ancestor), ObjectID(commit or b""))
    return False


def _read(path: bytes) -> bytes:
    return os.fsencode(read_start(os.fsdecode(path), PACKED_BYTES_MAX))
