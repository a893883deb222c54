"""Compares the files of a checkout with its commits.

Dulwich reads the objects. No git process, filter or hook runs, since a repository can configure any program for them.
"""

from __future__ import annotations

import hashlib
import os
from functools import cache, cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Self

from dulwich.errors import NotTreeError
from dulwich.ignore import IgnoreFilterManager
from dulwich.index import IndexEntry
from dulwich.object_store import tree_lookup_path
from dulwich.objects import Commit
from dulwich.repo import Repo

if TYPE_CHECKING:
    from collections.abc import Container, Iterator

    from dulwich.index import Index

FILE_BYTES_MAX = 20_000_000
COMMITS_MAX = 100


class CommittedFiles:
    """A read-only view of a checkout's commits and index. Methods block, and can raise any error if it is damaged.

    Paths are relative to `root`, the top directory. Use it in a `with` statement.
    """

    def __init__(self, root: str) -> None:
        self.repository = Repo(root)
        self._root = Path(root)
        self._read_tree = cache(self.repository.object_store.__getitem__)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.repository.close()

    def find_blob(self, path: str, commit: bytes = b"HEAD") -> str:
        """Return a path's object id in a commit, or '' if the commit does not contain the path."""
        return self._find_blob(self._head if commit == b"HEAD" else self._read_commit(commit), path)

    def read(self, path: str, commit: bytes = b"HEAD") -> bytes:
        """Return the content that a file has in a commit, or b''."""
        blob = self.find_blob(path, commit)
        return self.repository[blob.encode()].as_raw_string() if blob else b""

    def differs(self, path: str) -> bool:
        """Return whether a file differs from the last commit. A file over 20 MB always counts as different."""
        file = self._root / path
        blob = self._find_blob(self._head, path)
        if file.is_symlink():
            content = os.fsencode(file.readlink())
        elif not file.is_file():
            return bool(blob)  # it was deleted if the commit has it
        elif not blob or file.stat().st_size > FILE_BYTES_MAX:
            return True
        else:
            content = file.read_bytes()
        algorithm = "sha256" if len(blob) == 64 else "sha1"  # noqa: PLR2004 - hexadecimal digits
        for variant in (content, content.replace(b"\r\n", b"\n")):  # git may convert line endings
            if hashlib.new(algorithm, b"blob %d\0%s" % (len(variant), variant)).hexdigest() == blob:
                return False
        return True

    def is_tracked(self, path: str) -> bool:
        """Return whether a file is in the last commit, or staged."""
        return bool(self._find_blob(self._head, path)) or os.fsencode(path) in self._index

    def has_work(self, path: str) -> bool:
        """Return whether a file exists and has uncommitted changes, staged or not."""
        file = self._root / path
        if os.fsencode(path) not in self._index:  # untracked
            return os.path.lexists(file)
        entry = self._index[os.fsencode(path)]
        if not isinstance(entry, IndexEntry) or entry.sha != self.find_blob(path).encode():  # in conflict, or staged
            return os.path.lexists(file)
        if not file.is_file():
            return False
        # Like git, assume that a file is unchanged if it still has the ctime that the index recorded.
        ctime = divmod(file.lstat().st_ctime_ns, 10**9)
        return ctime != entry.ctime and self.differs(path)

    def list_files(self, start: str, kind: str, skipped: Container[bytes]) -> Iterator[str]:
        """Yield the files at or below the path `start`. A nested untracked repository counts as one file.

        Args:
            start: a file or directory; '' for the whole checkout.
            kind: `tracked`, `untracked`, `all` (both), or `ignored` (untracked, including what `.gitignore` matches).
            skipped: names of untracked files and directories to leave out.
        """
        ignore_rules = IgnoreFilterManager.from_repo(self.repository)
        # Untracked files are found by walking the disk, and tracked files in the index.
        pending = [] if kind == "tracked" else [start]
        while pending:
            path = pending.pop()
            file = self._root / path
            is_directory = file.is_dir() and not file.is_symlink()
            is_root = not path
            is_left_out = file.name == ".git" or os.fsencode(file.name) in skipped or os.fsencode(path) in self._index
            if not is_root and is_left_out:
                continue
            if not is_root and kind != "ignored" and ignore_rules.is_ignored(f"{path}/" if is_directory else path):
                continue
            is_nested_repository = is_directory and not is_root and (file / ".git").exists()
            if is_directory and not is_nested_repository:
                pending.extend(f"{path}/{entry.name}".lstrip("/") for entry in file.iterdir())
            else:
                yield path
        if kind in ("tracked", "all"):
            yield from (path for path in map(os.fsdecode, self._index) if path.startswith(start))

    def was_committed_since(self, path: str, since_s: float) -> bool:
        """Return whether one of the last 100 commits has changed a file since a Unix time."""
        # Walk back to the last commit before that time, and compare the file there with HEAD.
        commit = self._head
        for _ in range(COMMITS_MAX):
            if not commit or commit.commit_time <= since_s:
                break
            commit = self._read_commit(commit.parents[0]) if commit.parents else None
        return self._find_blob(commit, path) != self._find_blob(self._head, path)

    @cached_property
    def _head(self) -> Commit | None:
        return self._read_commit(b"HEAD")

    @cached_property
    def _index(self) -> Index:
        return self.repository.open_index()

    def _read_commit(self, name: bytes) -> Commit | None:
        try:
            commit = self.repository[name]
        except KeyError:  # a repository without commits, or a shallow one
            return None
        return commit if isinstance(commit, Commit) else None

    def _find_blob(self, commit: Commit | None, path: str) -> str:
        """Return a path's object id in a commit, or '' if there is no commit or it lacks the path."""
        if not commit:
            return ""
        try:
            _mode, blob = tree_lookup_path(self._read_tree, commit.tree, os.fsencode(path))
        except (KeyError, NotTreeError):
            return ""
        return blob.decode()
