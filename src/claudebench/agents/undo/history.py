"""Finds what a call has removed from git's history by reading the saved files of `.git`, and how to restore it.

An undo only adds to a repository: objects, deleted branches and tags, stashes, and a new reference for commits that a
branch no longer contains. It never moves a branch. Dulwich reads the repository, so no hook or filter runs.

The *journal* is the SQLite database of saved file versions and changes.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from dulwich.graph import can_fast_forward
from dulwich.objects import ObjectID
from dulwich.repo import Repo

from claudebench.agents.undo.journal import ABSENT, UNSAVED, FileVersion, SavedChange
from claudebench.base.machine.repository import read_start

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.agents.undo.journal import Journal

GIT_FILE_BYTES_MAX = 10_000_000
# Matches the HEAD file of a repository, a linked worktree or a submodule, but not a reflog or a reference of that name.
HEAD = re.compile(rb"/\.git/((worktrees|modules)/(?!.*/(logs|refs)/).*/)?HEAD$")
_REFERENCE_FILE = re.compile(rb"(?P<git_dir>.*/\.git)/(?P<name>packed-refs|refs/(?:heads|tags)/.*)", re.DOTALL)
_PACKED_REFERENCE = re.compile(rb"^([0-9a-f]+) (refs/(?:heads|tags)/(?!.*\.\.)\S+)$", re.MULTILINE)
_REFLOG_LINE = re.compile(rb"^([0-9a-f]+) ([0-9a-f]+) [^>\n]*> (\d+) \S++\t?(.*)\n", re.MULTILINE)


class LostReference(NamedTuple):
    """A branch, tag or stash that a call has deleted or moved, and the files that make its commit reachable again."""

    git_dir: bytes
    name: str
    detail: str  # describes the undo step to the user
    commit: bytes
    files: dict[bytes, bytes]  # path relative to `git_dir` -> content to write


class ReflogEntry(NamedTuple):
    """One line of a git reflog, and its parts."""

    line: bytes
    old_commit: bytes
    new_commit: bytes
    unix_time: bytes
    message: bytes


def find_lost_references(journal: Journal, changes: list[SavedChange]) -> Iterator[LostReference]:
    """Yield the stashes, branches and tags that `changes` (newest first) removed and that are still missing."""
    dropped_stashes: dict[bytes, dict[bytes, ReflogEntry]] = {}  # git directory -> commit -> entry
    old_reference_files: dict[tuple[int, bytes], dict[bytes, bytes]] = {}  # (call, git directory) -> name -> content
    for change in changes:
        reference_file = _REFERENCE_FILE.fullmatch(change.path)
        if change.path.endswith(b"/.git/logs/refs/stash"):
            old_stashes = _parse_stashes(journal.read(change.old))
            new_stashes = _parse_stashes(journal.read(change.new))
            git_dir = change.path.removesuffix(b"/logs/refs/stash")
            dropped = dropped_stashes.setdefault(git_dir, {})
            dropped |= {commit: entry for commit, entry in old_stashes.items() if commit not in new_stashes}
        elif reference_file and not change.old.is_directory:
            old_files = old_reference_files.setdefault((change.call, reference_file["git_dir"]), {})
            old_files[reference_file["name"]] = journal.read(change.old) or b""

    for git_dir, dropped in dropped_stashes.items():
        yield from _find_lost_stashes(git_dir, dropped)
    for (call, git_dir), old_files in old_reference_files.items():
        if _is_repository(git_dir):
            yield from _find_lost_branches_and_tags(git_dir, old_files, f"c-{call}")


def _find_lost_stashes(git_dir: bytes, dropped: dict[bytes, ReflogEntry]) -> Iterator[LostReference]:
    """Yield the dropped stashes that are still missing.

    Git keeps the stash list in a reflog. Every result carries the same rebuilt reflog, which restores all of them.
    """
    current = _parse_stashes(_read_git_file(git_dir + b"/logs/refs/stash"))
    lost = [entry for commit, entry in dropped.items() if commit not in current]
    if not lost or not _is_repository(git_dir):
        return
    reflog = sorted([*current.values(), *lost], key=lambda entry: int(entry.unix_time))
    files = {
        b"logs/refs/stash": b"".join(entry.line for entry in reflog),
        b"refs/stash": reflog[-1].new_commit + b"\n",
    }
    messages = b"; ".join(entry.message[:200] for entry in lost)
    detail = "brings back: " + messages[:1000].decode(errors="replace")
    for entry in lost:
        yield LostReference(git_dir, "stash", detail, entry.new_commit, files)


def _find_lost_branches_and_tags(git_dir: bytes, old_files: dict[bytes, bytes], call: str) -> Iterator[LostReference]:
    """Yield the branches and tags that no longer contain the commit that they pointed to before a call.

    `old_files` holds the previous content of each reference file that the call changed. A deleted reference is restored
    under its own name. A moved one stays where it is, and its old commit gets the name `undo/CALL/NAME`.
    """
    # Git stores a reference in its own file or in `packed-refs`. Its own file takes precedence.
    packed_now = _parse_packed_references(_read_git_file(git_dir + b"/packed-refs"))
    packed_before = packed_now
    if b"packed-refs" in old_files:
        packed_before = _parse_packed_references(old_files[b"packed-refs"])
    old_commits = {name: commit for name, commit in packed_before.items() if packed_now.get(name) != commit}
    for name in old_files.keys() - {b"packed-refs"}:
        old_commits[name] = old_files[name].strip() or packed_before.get(name, b"")

    for name, old_commit in sorted(old_commits.items()):
        current_commit = _read_git_file(git_dir + b"/" + name).strip() or packed_now.get(name)
        if not old_commit.isalnum():  # the reference did not exist, or was symbolic
            continue
        if current_commit and _is_reachable(git_dir, old_commit, start=current_commit):
            continue
        _refs, _kind, short_name = name.split(b"/", 2)
        label = short_name.decode(errors="replace")
        if current_commit:
            restored_name = b"refs/undo/%b/%b" % (call.encode(), short_name)
            outcome = f"stays; its former commit gets the name undo/{call}/{label}"
        else:
            restored_name = name
            outcome = "comes back"
        if not os.path.lexists(git_dir + b"/" + restored_name):
            detail = f"{outcome} ({old_commit[:7].decode()})"
            yield LostReference(git_dir, label, detail, old_commit, {restored_name: old_commit + b"\n"})


def find_previous_head(journal: Journal, changes: list[SavedChange], root: bytes) -> bytes:
    """Return the commit that was checked out in `root` before a call's `changes` moved HEAD, or b'' if they did not."""
    for move in list_saved_moves(journal, changes, root):
        # An id of only zeros means that there was no commit before.
        if move.old_commit != move.new_commit and move.old_commit.strip(b"0"):
            return move.old_commit
    return b""


def list_saved_moves(journal: Journal, changes: list[SavedChange], root: bytes) -> list[ReflogEntry]:
    """Return the entries that a call's `changes` (newest first) have appended to the reflog of HEAD in `root`."""
    _, is_worktree, worktree_git_dir = _read_git_file(root + b"/.git").strip().partition(b"gitdir: ")
    git_dir = worktree_git_dir if is_worktree else b".git"
    reflog_path = os.path.realpath(os.path.join(root, git_dir, b"logs/HEAD"))
    reflog_changes = [change for change in changes if change.path == reflog_path]
    if not reflog_changes:
        return []
    reflog_after = journal.read(reflog_changes[0].new) or b""
    reflog_before = journal.read(reflog_changes[-1].old)
    if reflog_before is None or not reflog_after.startswith(reflog_before):  # the repository is new, or was replaced
        return []
    return parse_reflog(reflog_after.removeprefix(reflog_before))


def find_lost_objects(journal: Journal, changes: list[SavedChange], lost: list[LostReference]) -> Iterator[SavedChange]:
    """Yield the deletions of git object files that an undo of `changes` (newest first) must revert.

    Git routinely deletes object files when it packs them. They are therefore restored only if a repository lacks its
    HEAD commit or the commit of a `lost` reference. In that case, all objects deleted since the oldest change count.
    """
    git_dirs = {reference.git_dir for reference in lost}
    for change in changes:
        root, is_object, _ = change.path.partition(b"/.git/objects/")
        if is_object and change.new == ABSENT:
            git_dirs.add(root + b"/.git")

    query = """SELECT id, path, old_mode, old_content, undone_by FROM changes
        WHERE id >= ? AND path BETWEEN ? AND ? AND new_mode = 0"""
    for git_dir in git_dirs:
        deletions = journal.run(query, (changes[-1].id, git_dir + b"/objects/", git_dir + b"/objects/\xff")).fetchall()
        # An interrupted undo may have restored a commit, but not yet the trees and blobs that it needs.
        is_partly_undone = any(undone_by for *_, undone_by in deletions)
        needed_commits = [reference.commit for reference in lost if reference.git_dir == git_dir]
        if _has_head_and_commits(git_dir, needed_commits) and not is_partly_undone:
            continue
        for change_id, path, mode, content, _ in deletions:
            if content != UNSAVED and _is_repository(git_dir) and not os.path.lexists(path):
                old = FileVersion(mode, content)
                yield SavedChange(change_id, call=0, path=path, old=old, new=ABSENT, is_history=True, is_unclear=False)


def _has_head_and_commits(git_dir: bytes, commits: list[bytes]) -> bool:
    """Return whether a repository is readable and contains its HEAD commit and all of `commits`."""
    with suppress(Exception), Repo(os.fsdecode(git_dir), bare=True) as repository:  # damage can raise any error
        return all(ObjectID(commit) in repository.object_store for commit in (*commits, repository.head()))
    return False


def _is_reachable(git_dir: bytes, commit: bytes, *, start: bytes) -> bool:
    """Return whether `commit` is `start` or one of its ancestors."""
    if commit == start:
        return True
    with suppress(Exception), Repo(os.fsdecode(git_dir), bare=True) as repository:  # damage can raise any error
        return can_fast_forward(repository, ObjectID(commit), ObjectID(start))
    return False


def parse_reflog(reflog: bytes) -> list[ReflogEntry]:
    """Parse a reflog's well-formed lines, oldest first."""
    return [ReflogEntry(match.group(), *match.groups()) for match in _REFLOG_LINE.finditer(reflog)]


def _parse_stashes(reflog: bytes | None) -> dict[bytes, ReflogEntry]:
    """Return the entries of the stash reflog, by the stash's commit."""
    return {entry.new_commit: entry for entry in parse_reflog(reflog or b"")}


def _parse_packed_references(content: bytes) -> dict[bytes, bytes]:
    """Return the commit of each branch and tag in a `packed-refs` file."""
    return {name: commit for commit, name in _PACKED_REFERENCE.findall(content)}


def _is_repository(git_dir: bytes) -> bool:
    return os.path.exists(git_dir + b"/HEAD")


def _read_git_file(path: bytes) -> bytes:
    """Return a file's current content, or b'' if the path is not a regular file."""
    return os.fsencode(read_start(os.fsdecode(path), GIT_FILE_BYTES_MAX))
