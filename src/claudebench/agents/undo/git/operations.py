"""Reads a repository to find out what the moves of HEAD did to a file."""

from __future__ import annotations

import os
import re
import stat
from contextlib import contextmanager
from functools import cache, cached_property
from typing import TYPE_CHECKING, NamedTuple

from dulwich.errors import NotTreeError
from dulwich.graph import find_merge_base
from dulwich.object_store import tree_lookup_path
from dulwich.objects import S_ISGITLINK, Commit, ObjectID
from dulwich.repo import Repo

from claudebench.agents.undo.contents import COPIED_BYTES_MAX
from claudebench.agents.undo.versions import ABSENT, LISTED, FileVersion

if TYPE_CHECKING:
    from collections.abc import Iterator
    from contextlib import ExitStack

    from claudebench.agents.undo.history import ReflogEntry

# For example "rebase (pick): Fix a typo", or "pull --rebase origin main (start): checkout 1a2b3c".
_REBASE_STEP = re.compile(rb"(?:rebase|pull)(?:(?!: ).)*? \((\w+)\): ")
_NEW_WORK = (b"commit:", b"commit (amend):", b"revert:", b"am:")
# Git LFS and git-crypt commit something other than the file's content.
_FILTERED_CONTENTS = (b"version https://git-lfs.", b"\0GITCRYPT")


class InseparableChange(Exception):
    """Git's part of a change cannot be told from the call's own. The message gives the reason to the user."""


class GitOperation(NamedTuple):
    """A git command that applied the difference between the commits `base` and `result` to a checkout."""

    base: bytes
    result: bytes
    is_commit: bool = False  # it only recorded a difference that was in the files already
    new_branch: bytes = b""  # the branch to which it switched


class CheckoutHistory:
    """The commits of a checkout. The repository is opened at its first use, and closed by `cleanup`.

    All methods raise `InseparableChange` if the repository is damaged or a commit was pruned.
    """

    def __init__(self, checkout: bytes, cleanup: ExitStack) -> None:
        self._checkout = checkout
        self._cleanup = cleanup
        self._read_object = cache(lambda name: self._repository.object_store[name])
        self.find_common_ancestor = cache(self._find_common_ancestor)

    def list_operations(self, moves: list[ReflogEntry]) -> list[GitOperation]:
        """Return the operations behind the moves of HEAD, oldest first. A whole rebase is one operation."""
        operations = []
        rebase: list[ReflogEntry] = []
        for move in moves:
            step = _find_rebase_step(move)
            if rebase or step == b"start":
                rebase.append(move)
                if step in (b"finish", b"abort"):
                    operations.append(self._interpret_rebase(rebase))
                    rebase = []
            elif move.old_commit.strip(b"0"):
                operations.append(self._interpret_move(move))
            elif not move.message.startswith(b"commit"):  # the first pull into an empty repository
                operations.append(GitOperation(b"", move.new_commit))
        if rebase:  # ended by `git rebase --quit`
            operations.append(self._interpret_rebase(rebase))
        return operations

    def find_entry(self, commit: bytes, path: bytes) -> FileVersion:
        """Return git's mode and blob id of a path in a commit. The commit b'' has no files."""
        if not commit.strip(b"0"):
            return ABSENT
        with _reading():
            tree = self._read_commit(commit).tree
            try:
                mode, blob = tree_lookup_path(self._read_object, tree, path[len(self._checkout) + 1 :])
            except (KeyError, NotTreeError):
                return ABSENT
        if stat.S_ISDIR(mode) or S_ISGITLINK(mode):
            return FileVersion(stat.S_IFDIR | 0o755, LISTED)
        return FileVersion(mode, bytes.fromhex(blob.decode()))

    def read(self, entry: FileVersion) -> bytes:
        """Return the content of a result of `find_entry`, or b'' if it is not a file."""
        if not entry.content:
            return b""
        with _reading():
            data = self._repository[entry.content.hex().encode()].as_raw_string()
        if len(data) > COPIED_BYTES_MAX or data.startswith(_FILTERED_CONTENTS):
            raise InseparableChange("git changed it, and it cannot be compared with the commit")
        return data

    @cached_property
    def _repository(self) -> Repo:
        return self._cleanup.enter_context(Repo(os.fsdecode(self._checkout)))

    def _read_commit(self, name: bytes) -> Commit:
        commit = self._read_object(name)
        if not isinstance(commit, Commit):
            raise KeyError(name)
        return commit

    def _interpret_move(self, move: ReflogEntry) -> GitOperation:
        if move.message.startswith(_NEW_WORK):
            return GitOperation(move.old_commit, move.new_commit, is_commit=True)
        if move.message.startswith(b"checkout: "):
            return GitOperation(move.old_commit, move.new_commit, new_branch=move.message.rpartition(b" ")[2])
        if move.message.startswith(b"reset: "):  # dropping commits is the call's own doing
            return self._take_new_commits(move.old_commit, move.new_commit)
        if move.message.startswith(b"commit (merge): "):  # and so is the resolution of a conflict
            with _reading():
                merged_commit = self._read_commit(move.new_commit).parents[-1]
            return self._take_new_commits(move.old_commit, merged_commit)
        return GitOperation(move.old_commit, move.new_commit)

    def _interpret_rebase(self, moves: list[ReflogEntry]) -> GitOperation:
        start = moves[0]
        steps = [_find_rebase_step(move) for move in moves]
        has_manual_commits = b"continue" in steps or b"" in steps
        if has_manual_commits and steps[-1] != b"abort":
            return self._take_new_commits(start.old_commit, start.new_commit)
        return GitOperation(start.old_commit, moves[-1].new_commit)

    def _take_new_commits(self, ours: bytes, theirs: bytes) -> GitOperation:
        return GitOperation(self.find_common_ancestor(ours, theirs), theirs)

    def _find_common_ancestor(self, one: bytes, other: bytes) -> bytes:
        if one == other:
            return one
        with _reading():
            ancestors = find_merge_base(self._repository, [ObjectID(one), ObjectID(other)])
        return ancestors[-1] if ancestors else b""


def _find_rebase_step(move: ReflogEntry) -> bytes:
    match = _REBASE_STEP.match(move.message)
    return match[1] if match else b""


@contextmanager
def _reading() -> Iterator[None]:
    try:
        yield
    except Exception as error:  # damage can raise any error
        raise InseparableChange("git may have changed it, and the commits cannot be read") from error
