"""Compares the files of a checkout with its commits.

Dulwich reads the objects. No git process, filter or hook runs, since a repository can configure any program for them.
"""

from __future__ import annotations

import hashlib
import os
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Self

from dulwich.errors import NotTreeError
from dulwich.object_store import tree_lookup_path
from dulwich.objects import Commit
from dulwich.repo import Repo

if TYPE_CHECKING:
    from dulwich.index import Index

FILE_BYTES_MAX = 20_000_000
COMMITS_MAX = 100


class CommittedFiles:
    """The commits of a checkout. Methods block, and raise any exception if the repository is damaged.

    Paths are relative to `root`, the top directory. Use it in a `with` statement.
    """

    def __init__(self, root: str) -> None:
        self.repository, self._root = Repo(root), Path(root)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.repository.close()

    def find_blob(self, path: str, commit: bytes = b"HEAD") -> str:
        """Return the id that a path has in a commit, or ''."""
        return self._find_blob(self._head if commit == b"HEAD" else self._read_commit(commit), path)

    def read(self, path: str, commit: bytes = b"HEAD") -> bytes:
        """Return the content that a file has in a commit, or b''."""
        blob = self.find_blob(path, commit)
        return self.repository[blob.encode()].as_raw_string() if blob else b""

    def differs(self, path: str) -> bool:
        """Return whether a file is not as in the last commit. One of more than 20 MB always differs."""
        file, blob = self._root / path, self._find_blob(self._head, path)
        if file.is_symlink():
            content = os.fsencode(file.readlink())
        elif not blob or not file.is_file() or file.stat().st_size > FILE_BYTES_MAX:
            return bool(blob) or file.is_file()
        else:
            content = file.read_bytes()
        name = "sha256" if len(blob) == 64 else "sha1"  # noqa: PLR2004 - hexadecimal digits
        texts = (content, content.replace(b"\r\n", b"\n"))  # git may convert the ends of lines
        return all(hashlib.new(name, b"blob %d\0%s" % (len(each), each)).hexdigest() != blob for each in texts)

    def is_tracked(self, path: str) -> bool:
        """Return whether a file is in the last commit, or staged."""
        return bool(self._find_blob(self._head, path)) or os.fsencode(path) in self._index

    def was_committed_since(self, path: str, since_s: float) -> bool:
        """Return whether one of the last 100 commits has changed a file since a Unix time."""
        commit = self._head
        for _ in range(COMMITS_MAX):
            if commit and commit.commit_time > since_s:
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
        read = self.repository.object_store.__getitem__
        try:
            return tree_lookup_path(read, commit.tree, os.fsencode(path))[1].decode() if commit else ""
        except (KeyError, NotTreeError):
            return ""
