"""Finds what a call has removed from git's history, in the saved files of `.git`, and how to bring it back.

An undo only adds to a repository: objects, deleted branches and tags, stashes, and a name for commits that a branch
has left. It moves no branch. Dulwich reads the repository, so no program of it runs.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from dulwich.graph import can_fast_forward
from dulwich.objects import ObjectID
from dulwich.repo import Repo

from claudebench.machine.repository import read_start
from claudebench.undo.journal import ABSENT, UNSAVED, FileVersion, SavedChange

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.undo.journal import Journal

PACKED_BYTES_MAX = 10_000_000
HEAD = re.compile(rb"/\.git/((worktrees|modules)/(?!.*/(logs|refs)/).*/)?HEAD$")  # each git directory has one
_REFERENCE_FILE = re.compile(rb"(.*/\.git)/(packed-refs|refs/(?:heads|tags)/.*)", re.DOTALL)
_PACKED = re.compile(rb"^([0-9a-f]+) (refs/(?:heads|tags)/(?!.*\.\.)\S+)$", re.MULTILINE)
_LOG_LINE = re.compile(rb"^([0-9a-f]+) ([0-9a-f]+) .*> (\d+) \S+\t?(.*)\n", re.MULTILINE)


class LostReference(NamedTuple):
    """A commit that a call has left without a name, and the files of `git` that give it one."""

    git: bytes
    name: str
    detail: str
    commit: bytes
    files: dict[bytes, bytes]


def find_lost_references(journal: Journal, changes: list[SavedChange]) -> Iterator[LostReference]:
    """Return what some changes, newest first, have removed and is still missing."""
    before: dict[tuple[int, bytes], dict[bytes, bytes]] = {}  # by call, git directory and file
    dropped: dict[bytes, dict[bytes, re.Match[bytes]]] = {}  # lines of stashes, by git directory and commit
    for change in changes:
        if change.path.endswith(b"/.git/logs/refs/stash"):
            old, new = (_list_stashes(journal.read(each)) for each in (change.old, change.new))
            lines = dropped.setdefault(change.path.removesuffix(b"/logs/refs/stash"), {})
            lines |= {commit: line for commit, line in old.items() if commit not in new}
        elif (found := _REFERENCE_FILE.fullmatch(change.path)) and not change.old.is_directory:
            before.setdefault((change.call, found[1]), {})[found[2]] = journal.read(change.old) or b""
    for git, lines in dropped.items():
        now = _list_stashes(_read(git + b"/logs/refs/stash"))
        if (lost := [line for commit, line in lines.items() if commit not in now]) and os.path.exists(git + b"/HEAD"):
            log = sorted([*now.values(), *lost], key=lambda line: int(line[3]))
            files = {b"logs/refs/stash": b"".join(line[0] for line in log), b"refs/stash": log[-1][2] + b"\n"}
            detail = "brings back: " + b"; ".join(line[4][:200] for line in lost)[:1000].decode(errors="replace")
            yield from (LostReference(git, "stash", detail, line[2], files) for line in lost)
    for (call, git), files in before.items():
        if os.path.exists(git + b"/HEAD"):
            yield from _find_branches(git, files, f"c-{call}")


def _list_stashes(log: bytes | None) -> dict[bytes, re.Match[bytes]]:
    return {line[2]: line for line in _LOG_LINE.finditer(log or b"")}


def _find_branches(git: bytes, files: dict[bytes, bytes], call: str) -> Iterator[LostReference]:
    packed_now = {name: commit for commit, name in _PACKED.findall(_read(git + b"/packed-refs"))}
    packed = {name: commit for commit, name in _PACKED.findall(files.get(b"packed-refs", b""))}
    before = {name: commit for name, commit in packed.items() if packed_now.get(name) != commit}
    for name in files.keys() - {b"packed-refs"}:
        before[name] = files[name].strip() or (packed if b"packed-refs" in files else packed_now).get(name, b"")
    for name, commit in sorted(before.items()):
        now = _read(b"%b/%b" % (git, name)).strip() or packed_now.get(name)
        short = name.split(b"/", 2)[2]
        kept_as = b"refs/undo/%b/%b" % (call.encode(), short) if now else name
        if commit.isalnum() and not _contains(git, now, commit) and not os.path.lexists(b"%b/%b" % (git, kept_as)):
            shown = short.decode(errors="replace")
            detail = f"stays; its former commit gets the name undo/{call}/{shown}" if now else "comes back"
            yield LostReference(git, shown, f"{detail} ({commit[:7].decode()})", commit, {kept_as: commit + b"\n"})


def find_left_commit(journal: Journal, changes: list[SavedChange], root: bytes, *unless: bytes) -> bytes:
    """Return the commit that HEAD has left in one call, or b''. `unless` are commands in its log that do not count."""
    _, is_worktree, named = _read(root + b"/.git").strip().partition(b"gitdir: ")
    log = os.path.realpath(os.path.join(root, named if is_worktree else b".git", b"logs/HEAD"))
    if not (own := [each for each in changes if each.path == log]):
        return b""
    added = (journal.read(own[0].new) or b"").removeprefix(journal.read(own[-1].old) or b"")
    moves = [line for line in _LOG_LINE.finditer(added) if line[1] != line[2] and line[1].strip(b"0")]
    return moves[0][1] if any(not line[4].startswith(unless) for line in moves) else b""


def find_lost_objects(journal: Journal, changes: list[SavedChange], lost: list[LostReference]) -> Iterator[SavedChange]:
    """Return the deletions of object files in some calls or since, if HEAD or a lost commit is missing."""
    deleted = (each.path.partition(b"/.git/objects/") for each in changes if each.new == ABSENT)
    query = """SELECT id, path, old_mode, old_content, undone_by FROM changes
        WHERE id >= ? AND path BETWEEN ? AND ? AND new_mode = 0"""
    for git in {each.git for each in lost} | {root + b"/.git" for root, found, _ in deleted if found}:
        rows = journal.run(query, (changes[-1].id, git + b"/objects/", git + b"/objects/\xff")).fetchall()
        is_begun = any(undone_by for *_, undone_by in rows)  # a commit may be back, but not yet its files
        with suppress(Exception), Repo(os.fsdecode(git), bare=True) as repository:  # a damaged one raises any error
            commits = (*(ObjectID(each.commit) for each in lost if each.git == git), repository.head())
            if not is_begun and all(each in repository.object_store for each in commits):
                continue
        for id_, path, mode, content, _ in rows:
            if content != UNSAVED and os.path.exists(git + b"/HEAD") and not os.path.lexists(path):
                yield SavedChange(id_, 0, path, FileVersion(mode, content), ABSENT, is_history=True, is_unclear=False)


def _contains(git: bytes, commit: bytes | None, ancestor: bytes) -> bool:
    if commit in (None, ancestor):
        return commit is not None
    with suppress(Exception), Repo(os.fsdecode(git), bare=True) as repository:  # a damaged one raises any error
        return can_fast_forward(repository, ObjectID(ancestor), ObjectID(commit or b""))
    return False


def _read(path: bytes) -> bytes:
    return os.fsencode(read_start(os.fsdecode(path), PACKED_BYTES_MAX))
