"""The database of the snapshots: the last seen version of each file, its changes, their authors, and the contents.

Contents are compressed, under the id that git gives them. A large file is not copied but kept by a hard link, which
survives its deletion but not a write in place. Paths are absolute, so checkouts can contain each other.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import sqlite3
import stat
import zlib
from contextlib import suppress
from itertools import groupby
from time import time
from typing import TYPE_CHECKING, Any, NamedTuple

from claudebench.undo.model import FIRST_SCAN_SHARE, GROWTH_SHARE, HISTORY_SHARE, KEPT_S, UndoLimits

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

FILE = "snapshots.db"
FREE_BYTES, FREE_SHARE = 2**30, 0.05  # of the disk stay free, whichever is less
LOG_BYTES = 32_000_000  # the write-ahead log with the largest content, and its copy in the database
LISTED, UNSAVED, EXCLUDED, FORGOTTEN = b"", b"?", b"-", b"!"
"""In place of a content: a directory whose entries are known; not read; never saved; erased by the user."""
HASH_BYTES = 20
_SCHEMA = """
PRAGMA auto_vacuum = FULL;
PRAGMA journal_mode = WAL;
PRAGMA journal_size_limit = 4000000;
PRAGMA synchronous = NORMAL;
PRAGMA secure_delete = ON;
PRAGMA foreign_keys = ON;
CREATE TABLE IF NOT EXISTS contents (id BLOB UNIQUE, data BLOB);
CREATE TABLE IF NOT EXISTS roots (path BLOB PRIMARY KEY, used_s REAL);
CREATE TABLE IF NOT EXISTS forgotten (path BLOB PRIMARY KEY);
CREATE TABLE IF NOT EXISTS files (
    directory BLOB, name BLOB, signature INT, mode INT, content BLOB, PRIMARY KEY (directory, name)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS unsaved_files ON files (directory, name) WHERE content IN (x'3f', x'21');
CREATE TABLE IF NOT EXISTS calls (
    id INTEGER PRIMARY KEY AUTOINCREMENT, began_s REAL, workspace TEXT, agent TEXT, summary TEXT, roots BLOB,
    task TEXT DEFAULT '', history TEXT DEFAULT '', not_saved TEXT DEFAULT '', is_listed INT DEFAULT 0, running BLOB
);
CREATE TABLE IF NOT EXISTS changes (
    id INTEGER PRIMARY KEY, path BLOB, old_mode INT, old_content BLOB, new_mode INT, new_content BLOB, is_history INT,
    undone_by INT REFERENCES changes ON DELETE SET NULL
);
CREATE INDEX IF NOT EXISTS changes_of_path ON changes (path);
CREATE INDEX IF NOT EXISTS undone_changes ON changes (undone_by) WHERE undone_by IS NOT NULL;
CREATE TABLE IF NOT EXISTS authors (
    call INT REFERENCES calls ON DELETE CASCADE, change INT REFERENCES changes ON DELETE CASCADE, is_sure INT,
    PRIMARY KEY (call, change)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS authors_of_change ON authors (change);
"""
_USED = "SELECT content FROM files UNION ALL SELECT old_content FROM changes UNION ALL SELECT new_content FROM changes"
# The former contents of each path, oldest first, without those that an undo is most needed for: deleted or cut to half.
_REPLACED = """WITH steps AS (SELECT path, changes.id AS number, old_content, new_content, length(old.data) AS size,
        NOT new_mode OR length(new.data) * 2 < length(old.data) AS is_cut
        FROM changes JOIN contents AS old ON old.id = old_content LEFT JOIN contents AS new ON new.id = new_content)
    SELECT path, old_content, size FROM steps WHERE old_content NOT IN (SELECT content FROM files
        UNION SELECT old_content FROM steps WHERE is_cut UNION SELECT new_content FROM steps WHERE is_cut)
    GROUP BY old_content ORDER BY path, number"""
_BELOW = "(directory = :path OR directory BETWEEN :first AND :last)"


class FileVersion(NamedTuple):
    """The type and permissions of a file, as `st_mode`, and the id of its content."""

    mode: int
    content: bytes

    @property
    def is_directory(self) -> bool:
        return stat.S_ISDIR(self.mode)

    @property
    def is_copied(self) -> bool:
        return len(self.content) == HASH_BYTES

    @property
    def is_linked(self) -> bool:
        return len(self.content) > HASH_BYTES


ABSENT = FileVersion(0, b"")


class SavedChange(NamedTuple):
    """A change of one path. It `is_unclear` if somebody else than the selected calls may have made it."""

    id: int
    call: int
    path: bytes
    old: FileVersion
    new: FileVersion
    is_history: bool
    is_unclear: bool


def is_within(path: bytes, directory: bytes) -> bool:
    return path == directory or path.startswith(directory + b"/")


def _range(path: bytes) -> dict[str, bytes]:
    return {"path": path, "first": path + b"/", "last": path + b"/" + b"\xff" * 256}


class Journal:
    """One process at a time may open a folder. Changes last after `commit`."""

    def __init__(self, folder: str, limits: UndoLimits) -> None:
        self.folder = folder
        self._limits = limits
        self._links = f"{folder}/links"
        os.makedirs(self._links, exist_ok=True)
        database = sqlite3.connect(f"{folder}/{FILE}")
        database.executescript(_SCHEMA)
        self.run = database.execute
        self.commit = database.commit
        self._define = database.create_function
        self.forgotten: set[bytes] = {path for (path,) in self.run("SELECT path FROM forgotten")}
        self._unused: set[bytes] = set()  # contents that are about to be deleted
        self.growth = 0.0  # the share of the size limit that was added since this was reset

    def read_value(self, query: str, *values: object) -> Any:
        """Return the first column of the first row, or None."""
        return next(self.run(query, values), (None,))[0]

    def flush(self) -> None:
        """Write everything to the disk, and leave nothing of deleted rows in the write-ahead log."""
        self.commit()
        self.run("PRAGMA wal_checkpoint(TRUNCATE)")

    # -- the last seen files

    def get(self, path: bytes) -> tuple[int, FileVersion]:
        """Return the signature and the version of a path."""
        query = "SELECT signature, mode, content FROM files WHERE directory = ? AND name = ?"
        signature, *version = self.run(query, os.path.split(path)).fetchone() or (0, *ABSENT)
        return signature, FileVersion(*version)

    def put(self, path: bytes, signature: int, version: FileVersion) -> None:
        if version.mode:
            self.run("REPLACE INTO files VALUES (?, ?, ?, ?, ?)", (*os.path.split(path), signature, *version))
        else:
            self.run("DELETE FROM files WHERE directory = ? AND name = ?", os.path.split(path))

    def list_signatures(self, directory: bytes) -> dict[bytes, int]:
        """Return the entries of a directory. One that still has to be read has the signature 0."""
        query = "SELECT name, signature * (content != x'3f') FROM files WHERE directory = ?"
        return dict(self.run(query, (directory,)))

    def remove_below(self, path: bytes) -> list[tuple[bytes, FileVersion]]:
        rows = self.run(f"SELECT directory, name, mode, content FROM files WHERE {_BELOW}", _range(path)).fetchall()
        self.run(f"DELETE FROM files WHERE {_BELOW}", _range(path))
        return [(b"%b/%b" % (directory, name), FileVersion(*version)) for directory, name, *version in rows]

    def find_unsaved(self, path: bytes) -> bytes:
        """Return a file at or below a path that could not be saved, or b''. Git's own files do not count."""
        query = f"""SELECT directory, name FROM files WHERE content IN (x'3f', x'21') AND {_BELOW}
            AND NOT instr(CAST(directory || '/' AS BLOB), CAST('/.git/' AS BLOB))"""
        known = path  # the entries of a directory that was not listed are not absent
        while (version := self.get(known)[1]) == ABSENT and known.strip(b"/"):
            known = os.path.dirname(known)
        is_unsaved = version.content in (UNSAVED, FORGOTTEN)
        return path if is_unsaved else b"/".join(self.run(query, _range(path)).fetchone() or ())

    # -- calls and their changes

    def add_call(self, workspace: str, agent: str, summary: str, roots: Iterable[bytes], running: bytes | None) -> int:
        """`running` is what a later process needs to end the call, or None if it has ended."""
        query = "INSERT INTO calls (began_s, workspace, agent, summary, roots, running) VALUES (?, ?, ?, ?, ?, ?)"
        return self.run(query, (time(), workspace, agent, summary, b"\0".join(roots), running)).lastrowid or 0

    def update_call(self, call: int, **values: object) -> None:
        self.run(
            f"UPDATE calls SET {', '.join(f'{name} = ?' for name in values)} WHERE id = ?", (*values.values(), call)
        )

    def add_change(
        self, path: bytes, old: FileVersion, new: FileVersion, authors: dict[int, bool], *, is_history: bool
    ) -> int:
        """`authors` are the calls that may have made the change, each with whether no person can have made it."""
        query = "INSERT INTO changes VALUES (NULL, ?, ?, ?, ?, ?, ?, NULL)"
        change = self.run(query, (path, *old, *new, is_history)).lastrowid or 0
        for call, is_sure in authors.items():
            self.run("INSERT INTO authors VALUES (?, ?, ?)", (call, change, is_sure))
        return change

    def list_changes(self, calls: Iterable[int], *, with_undone: bool = False) -> list[SavedChange]:
        """Return the changes of some calls, newest first."""
        ids = ", ".join(map(str, calls))
        query = f"""SELECT id, max(call), path, old_mode, old_content, new_mode, new_content, is_history,
            NOT min(is_sure) OR EXISTS (SELECT 1 FROM authors WHERE change = id AND call NOT IN ({ids}))
            FROM authors JOIN changes ON change = id WHERE call IN ({ids}) AND (? OR undone_by IS NULL)
            GROUP BY id ORDER BY id DESC"""
        rows = self.run(query, (with_undone,))
        return [SavedChange._make((*row[:3], FileVersion(*row[3:5]), FileVersion(*row[5:7]), *row[7:])) for row in rows]

    def find_last_author(self, path: bytes, but: Iterable[int] = ()) -> str:
        """Return the agent that changed a path last, apart from some calls; '' for a person or if it is unknown."""
        query = f"""SELECT agent FROM changes JOIN authors ON change = changes.id JOIN calls ON call = calls.id
            WHERE path = ? AND call NOT IN ({", ".join(map(str, but))}) ORDER BY change DESC LIMIT 1"""
        return self.read_value(query, path) or ""

    # -- contents

    def save(self, data: bytes, share: float = 1.0) -> bytes:
        """Return the id of a content, or UNSAVED if it does not fit into a share of the size limit."""
        content = hashlib.sha1(b"blob %d\0%b" % (len(data), data), usedforsecurity=False).digest()
        self._unused.discard(content)
        if not self.read_value("SELECT 1 FROM contents WHERE id = ?", content):
            if not self.has_room(share):
                return UNSAVED
            self.run("INSERT INTO contents VALUES (?, ?)", (content, data := zlib.compress(data, 1)))
            self.growth += len(data) / self._limits.bytes
        return content

    def link(self, path: bytes, status: os.stat_result) -> bytes:
        """Keep a file by a hard link, and return the id of its content, or UNSAVED on another file system."""
        link = f"{self._links}/{status.st_ino}"
        with suppress(OSError):  # also if it exists
            os.link(path, link, follow_symlinks=False)
            self.growth += status.st_size / self._limits.bytes
        return _name_link(status) if os.path.lexists(link) and os.path.samestat(status, os.lstat(link)) else UNSAVED

    def read(self, version: FileVersion) -> bytes | None:
        """Return a copied content, or None if it was thinned out or is damaged."""
        with suppress(zlib.error):
            return zlib.decompress(self.read_value("SELECT data FROM contents WHERE id = ?", version.content) or b"")
        return None

    def find_link(self, version: FileVersion) -> tuple[str, bool]:
        """Return the link that keeps a large file, or '' if it has expired, and whether it still has this content."""
        path = f"{self._links}/{int(version.content.split()[0])}"
        with suppress(FileNotFoundError):
            return path, _name_link(os.lstat(path)) == version.content
        return "", False

    # -- limits

    @property
    def is_disk_full(self) -> bool:
        disk = shutil.disk_usage(f"{self.folder}/{FILE}")  # raises if it was deleted, so that a new process begins anew
        return disk.free < min(FREE_BYTES, disk.total * FREE_SHARE) + LOG_BYTES

    @property
    def size(self) -> int:
        return int(self.read_value("PRAGMA page_count") * self.read_value("PRAGMA page_size"))

    def has_room(self, share: float = 1.0) -> bool:
        return self.size < self._limits.bytes * share and not self.is_disk_full

    def expire(self) -> Iterator[None]:
        """Remove calls that are too old. Until there is room, thin out versions, and then remove the oldest calls."""
        delete = "DELETE FROM calls WHERE running IS NULL AND began_s <= ?"
        now_s = time()
        self.run(delete, (now_s - self._limits.days * 86_400,))
        yield from self._remove_unused()
        self._remove_links()
        while not self.has_room(HISTORY_SHARE):
            rows = self.run("SELECT began_s FROM calls WHERE running IS NULL AND began_s < ?", (now_s - KEPT_S,))
            times = sorted(rows)
            thinned = set(self._thin_out())
            if not (thinned or times):
                break
            if not thinned:
                self.run(delete, times[len(times) // 4])
            yield from self._remove_unused(thinned)

    def _thin_out(self) -> Iterator[bytes]:
        """Return every second version of the files that take too much room. The first and the last stay."""
        for _, rows in groupby(self.run(_REPLACED).fetchall(), key=lambda row: row[0]):
            _, contents, sizes = zip(*rows, strict=True)
            if sum(sizes) > self._limits.bytes * GROWTH_SHARE:
                yield from contents[1:-1:2]

    def _remove_links(self) -> None:
        """Remove the oldest links that do not fit. The last version of a path that was deleted just now stays."""
        query = f"SELECT old_content, max(id) FROM changes WHERE length(old_content) > {HASH_BYTES} GROUP BY path"
        last = {int(content.split()[0]) for content, _ in self.run(query)}
        # A link takes space only after its file was deleted, which set its ctime.
        deleted = [each.stat() for each in os.scandir(self._links) if each.stat().st_nlink == 1]
        excess = self.size + sum(each.st_size for each in deleted) - self._limits.bytes * FIRST_SCAN_SHARE
        for each in sorted(deleted, key=lambda each: each.st_ctime):
            is_kept = each.st_ino in last and each.st_ctime > time() - KEPT_S
            if (excess > 0 and not is_kept) or self.is_disk_full:
                os.unlink(f"{self._links}/{each.st_ino}")
                excess -= each.st_size

    def _remove_unused(self, thinned: Iterable[bytes] = ()) -> Iterator[None]:
        """Yield after each content. One transaction would hold up calls, and need as much room as it frees."""
        self.run("DELETE FROM changes WHERE id NOT IN (SELECT change FROM authors)")
        unused = self.run(f"SELECT id FROM contents WHERE id NOT IN ({_USED})")
        self._unused.update(thinned, (content for (content,) in unused))
        while self._unused:
            self.run("DELETE FROM contents WHERE id = ?", (self._unused.pop(),))
            yield
        self.commit()
        linked = self.run(f"SELECT content FROM ({_USED}) WHERE length(content) > {HASH_BYTES}")
        for name in set(os.listdir(self._links)) - {str(int(content.split()[0])) for (content,) in linked}:
            os.unlink(f"{self._links}/{name}")

    def save_again(self, path: bytes) -> bool:
        """Let later scans save a path that was forgotten, and return whether it was."""
        self.forgotten.discard(path)
        self.run("UPDATE files SET content = ? WHERE content = ?", (UNSAVED, FORGOTTEN))
        return self.run("DELETE FROM forgotten WHERE path = ?", (path,)).rowcount > 0

    def forget(self, path: bytes) -> tuple[int, int]:
        """Erase all versions at and below a path, and save it no more. Return the numbers of files and versions."""
        changed = "FROM changes WHERE path = :path OR path BETWEEN :first AND :last"
        rows = [(path, self.get(path)[1]), *self.remove_below(path)]
        query = f"SELECT path, old_mode, old_content {changed} UNION SELECT path, new_mode, new_content {changed}"
        rows += [(file, FileVersion(*version)) for file, *version in self.run(query, _range(path))]
        saved = {(file, version.content) for file, version in rows if version.is_copied or version.is_linked}
        erased = {content for _, content in saved} - {self.save(b"")}
        self._define("is_erased", 1, erased.__contains__)
        self.run("UPDATE files SET content = ? WHERE is_erased(content)", (UNSAVED,))
        for column in ("old_content", "new_content"):
            self.run(f"UPDATE changes SET {column} = ? WHERE is_erased({column})", (FORGOTTEN,))
        self.run("REPLACE INTO forgotten VALUES (?)", (path,))
        self.forgotten.add(path)
        list(self._remove_unused())
        self.run("VACUUM")  # `secure_delete` misses the copies that stay in a page after its rows were rearranged
        self.flush()
        return len({file for file, _ in saved}), len(saved)


def _name_link(status: os.stat_result) -> bytes:
    return b"%20d %d %d" % (status.st_ino, status.st_size, status.st_mtime_ns)
