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
from dulwich.object_store import tree_lookup_path
from dulwich.objects import Commit
from dulwich.repo import Repo

if TYPE_CHECKING:
    from collections.abc import Container, Iterator

    from dulwich.index import Index

FILE_BYTES_MAX = 20_000_000
COMMITS_MAX = 100


class CommittedFiles:
    """The commits of a checkout. Methods block, and raise any exception if the repository is damaged.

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
        """Return the id that a path has in a commit, or ''."""
        return self._find_blob(self._head if commit == b"HEAD" else self._read_commit(commit), path)

    def read(self, path: str, commit: bytes = b"HEAD") -> bytes:
        """Return the content that a file has in a commit, or b''."""
        blob = self.find_blob(path, commit)
        return self.repository[blob.encode()].as_raw_string() if blob else b""

    def differs(self, path: str) -> bool:
        """Return whether a file is not as in the last commit. One of more than 20 MB always differs."""
        file = self._root / path
        blob = self._find_blob(self._head, path)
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

    def has_work(self, path: str) -> bool:
        """Return whether a file exists, and it or its staged version is not as in the last commit."""
        file = self._root / path
        entry = os.fsencode(path) in self._index and self._index[os.fsencode(path)]
        if getattr(entry, "sha", None) != self.find_blob(path).encode():  # a conflict has none
            return os.path.lexists(file)
        # As in git, a file that has the time of its entry is not read.
        return file.is_file() and divmod(file.lstat().st_ctime_ns, 10**9) != entry.ctime and self.differs(path)  # type: ignore[union-attr]

    def list_files(self, start: str, kind: str, skipped: Container[bytes]) -> Iterator[str]:
        """Yield the files of a kind at or below a path. An untracked repository counts as one file."""
        rules = IgnoreFilterManager.from_repo(self.repository)
        pending = [start] * (kind != "tracked")
        while pending:
            file = self._root / (path := pending.pop())
            slash = "/" * (file.is_dir() and not file.is_symlink())
            is_left_out = file.name == ".git" or os.fsencode(file.name) in skipped or os.fsencode(path) in self._index
            if path and (is_left_out or (kind != "ignored" and rules.is_ignored(path + slash))):
                continue
            if slash and not (path and (file / ".git").exists()):
                pending += (f"{path}/{each.name}".lstrip("/") for each in file.iterdir())
            else:
                yield path
        if kind in ("tracked", "all"):
            yield from (path for path in map(os.fsdecode, self._index) if path.startswith(start))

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
        try:
            return tree_lookup_path(self._read_tree, commit.tree, os.fsencode(path))[1].decode() if commit else ""
        except (KeyError, NotTreeError):
            return ""
