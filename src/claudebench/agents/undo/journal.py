"""The snapshot database, which has these main tables.

- `files`: the last seen version of each path. Paths are absolute, so checkouts can be nested.
- `changes`: each change of a path, with its old and new version. `undone_by` is the change that reverted it.
- `calls` and `authors`: the tool calls and undos, and which of them may have made each change.
- `confirmed_calls`: the calls that are known to have been running when their changes happened.
- `unread_rows`: the changes outside of calls that have not been checked for overwrites yet.
- `heads`: how git's HEAD moved during each call.
- `contents`: compressed file contents, by their git blob id.

The contents of large files are kept beside the database, by the package `large`.
"""

from __future__ import annotations

import os
import shutil
import sqlite3
from time import time
from typing import TYPE_CHECKING, Any, NamedTuple

from claudebench.agents.undo.contents import ContentStore
from claudebench.agents.undo.model import GROWTH_SHARE, HISTORY_SHARE, KEPT_S, UndoLimits
from claudebench.agents.undo.versions import (
    ABSENT,
    EXCLUDED,
    FORGOTTEN,
    HASH_BYTES,
    LEFT_OUT,
    LISTED,
    UNSAVED,
    FileVersion,
    SeenFile,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

__all__ = ["ABSENT", "EXCLUDED", "FORGOTTEN", "HASH_BYTES", "LISTED", "UNSAVED", "FileVersion", "SeenFile"]

FILE = "snapshots.db"
# Saving stops when the disk's free space falls to the smaller of these two amounts.
FREE_BYTES = 2**30
FREE_SHARE = 0.05
LOG_BYTES = 32_000_000  # extra reserve for the largest content, in the write-ahead log and again in the database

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
CREATE INDEX IF NOT EXISTS left_out_folders ON files (directory, name) WHERE content = x'3e';
CREATE TABLE IF NOT EXISTS closed_groups (root BLOB, folder BLOB, extension BLOB, is_ignored INT);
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
CREATE TABLE IF NOT EXISTS confirmed_calls (call INTEGER PRIMARY KEY REFERENCES calls ON DELETE CASCADE);
CREATE TABLE IF NOT EXISTS unread_rows (call INTEGER PRIMARY KEY REFERENCES calls ON DELETE CASCADE);
CREATE TABLE IF NOT EXISTS reformats (change INTEGER PRIMARY KEY REFERENCES changes ON DELETE CASCADE);
CREATE TABLE IF NOT EXISTS heads (
    call INT REFERENCES calls ON DELETE CASCADE, checkout BLOB, start BLOB, record BLOB, PRIMARY KEY (call, checkout)
);
"""
# The old contents that may be dropped to save space, by path and oldest first. It excludes current contents, and both
# sides of the changes that are most likely to be undone: a deletion, or a cut to less than half the size.
_DROPPABLE_CONTENTS = """WITH steps AS (
        SELECT path, changes.id AS number, old_content, new_content, length(old.data) AS size,
        NOT new_mode OR length(new.data) * 2 < length(old.data) AS is_cut
        FROM changes JOIN contents AS old ON old.id = old_content LEFT JOIN contents AS new ON new.id = new_content)
    SELECT path, old_content, size FROM steps WHERE old_content NOT IN (SELECT content FROM files
        UNION SELECT old_content FROM steps WHERE is_cut UNION SELECT new_content FROM steps WHERE is_cut)
    GROUP BY old_content ORDER BY path, number"""
_BELOW = "(directory = :path OR directory BETWEEN :first AND :last)"  # takes `_subtree_parameters`


class SavedChange(NamedTuple):
    """A recorded change of one path from its `old` to its `new` version."""

    id: int
    call: int
    path: bytes
    old: FileVersion
    new: FileVersion
    is_history: bool  # the path is a `.git` directory or inside one
    is_unclear: bool  # the user, or a call that was not selected, may have made the change


def is_within(path: bytes, directory: bytes) -> bool:
    """Return whether `path` is `directory` itself or below it."""
    return path == directory or path.startswith(directory + b"/")


def _subtree_parameters(path: bytes) -> dict[str, bytes]:
    """Return SQL parameters such that every path below `:path` sorts between `:first` and `:last`."""
    return {"path": path, "first": path + b"/", "last": path + b"/" + b"\xff" * 256}


class Journal:
    """The SQLite database and the large files in a snapshot folder. Only one process may open a folder at a time.

    `run` executes an SQL statement, and `commit` commits the open transaction.
    """

    def __init__(self, folder: str, limits: UndoLimits) -> None:
        self.folder = folder
        self.limits = limits
        os.makedirs(folder, exist_ok=True)
        database = sqlite3.connect(f"{folder}/{FILE}")
        database.executescript(_SCHEMA)
        self.run = database.execute
        self.commit = database.commit
        self._create_sql_function = database.create_function
        self._page_bytes = self.read_value("PRAGMA page_size")
        self.forgotten: set[bytes] = {path for (path,) in self.run("SELECT path FROM forgotten")}
        self.contents = ContentStore(self, limits)
        self.read = self.contents.read
        self.save = self.contents.save
        self.growth = 0.0  # bytes added since the last expiry, as a share of the size limit

    def read_value(self, query: str, *values: object) -> Any:
        """Run a query and return the first column of its first row, or None if there are no rows."""
        row = next(self.run(query, values), None)
        return row[0] if row else None

    def flush(self) -> None:
        """Commit, sync to disk, and empty the write-ahead log so that no deleted data remains in it."""
        self.commit()
        self.run("PRAGMA wal_checkpoint(TRUNCATE)")

    # -- the last seen files

    def get(self, path: bytes) -> SeenFile:
        """Return a path's last seen signature and version. The version of an unknown path is ABSENT."""
        query = "SELECT signature, mode, content FROM files WHERE directory = ? AND name = ?"
        row = self.run(query, os.path.split(path)).fetchone()
        if row is None:
            return SeenFile(signature=0, version=ABSENT)
        signature, mode, content = row
        return SeenFile(signature, FileVersion(mode, content))

    def put(self, path: bytes, signature: int, version: FileVersion) -> None:
        """Set a path's last seen signature and version. ABSENT removes the path."""
        if version.mode:
            self.run("REPLACE INTO files VALUES (?, ?, ?, ?, ?)", (*os.path.split(path), signature, *version))
        else:
            self.run("DELETE FROM files WHERE directory = ? AND name = ?", os.path.split(path))

    def list_signatures(self, directory: bytes) -> dict[bytes, int]:
        """Return the signature of each known entry of a directory, by name. It is 0 for an UNSAVED entry."""
        query = "SELECT name, CASE content WHEN x'3f' THEN 0 ELSE signature END FROM files WHERE directory = ?"
        return dict(self.run(query, (directory,)))

    def remove_below(self, path: bytes) -> list[tuple[bytes, FileVersion]]:
        """Remove everything below a directory from the last seen files, and return the removed paths and versions."""
        subtree = _subtree_parameters(path)
        rows = self.run(f"SELECT directory, name, mode, content FROM files WHERE {_BELOW}", subtree).fetchall()
        self.run(f"DELETE FROM files WHERE {_BELOW}", subtree)
        return [(directory + b"/" + name, FileVersion(mode, content)) for directory, name, mode, content in rows]

    def remove_entries(self, directory: bytes) -> dict[bytes, SeenFile]:
        """Remove a directory's own entries from the last seen files, and return them by path."""
        rows = self.run("SELECT name, signature, mode, content FROM files WHERE directory = ?", (directory,)).fetchall()
        self.run("DELETE FROM files WHERE directory = ?", (directory,))
        return {directory + b"/" + name: SeenFile(signature, FileVersion(*rest)) for name, signature, *rest in rows}

    def list_left_out(self) -> list[bytes]:
        """Return the ignored folders that are too large to save, without their subdirectories."""
        paths = {b"/".join(row) for row in self.run("SELECT directory, name FROM files WHERE content = x'3e'")}
        return sorted(path for path in paths if os.path.dirname(path) not in paths)

    def list_unsaved(self, path: bytes) -> Iterator[bytes]:
        """Yield the files and directories at or below a path that are not saved. Git's own files do not count."""
        # An unknown path may be inside a directory that was never listed, so check its nearest known ancestor.
        ancestor = path
        version = self.get(ancestor).version
        while version == ABSENT and ancestor.strip(b"/"):
            ancestor = os.path.dirname(ancestor)
            version = self.get(ancestor).version
        yield from (file.path for file in self.contents.copier.list_uncopied([path]) if b"/.git/" not in file.path)
        if version.content in (UNSAVED, FORGOTTEN) or (version.content == LEFT_OUT and os.path.lexists(path)):
            yield path
        elif version.is_directory and ancestor == path:
            yield from (folder for folder in self.list_left_out() if is_within(folder, path))
            query = f"""SELECT directory, name FROM files WHERE content IN (x'3f', x'21') AND {_BELOW}
                AND NOT instr(CAST(directory || '/' AS BLOB), CAST('/.git/' AS BLOB))"""
            yield from map(b"/".join, self.run(query, _subtree_parameters(path)))

    # -- calls and their changes

    def add_call(self, workspace: str, agent: str, summary: str, roots: Iterable[bytes], running: bytes | None) -> int:
        """Insert a call and return its id.

        `running` lets a restarted process finish the call. It is the encoded state of a tool call, b'' for an undo in
        progress, and None for a call that has ended.
        """
        query = "INSERT INTO calls (began_s, workspace, agent, summary, roots, running) VALUES (?, ?, ?, ?, ?, ?)"
        return self.run(query, (time(), workspace, agent, summary, b"\0".join(roots), running)).lastrowid or 0

    def update_call(self, call: int, **values: object) -> None:
        """Update the row of the call with the id `call`. `values` maps column names to their new values."""
        assignments = ", ".join(f"{column} = ?" for column in values)
        self.run(f"UPDATE calls SET {assignments} WHERE id = ?", (*values.values(), call))

    def remove_call_without_changes(self, call: int) -> bool:
        """Delete a call if it has changed nothing, and return whether it was deleted.

        A call with an incomplete snapshot stays, because it may have made unseen changes.
        """
        query = """DELETE FROM calls WHERE id = ? AND not_saved = ''
            AND NOT EXISTS (SELECT 1 FROM authors WHERE call = calls.id)"""
        return self.run(query, (call,)).rowcount > 0

    def add_change(
        self, path: bytes, old: FileVersion, new: FileVersion, authors: dict[int, bool], *, is_history: bool
    ) -> int:
        """Insert a change and return its id.

        `authors` maps each call that may have made the change to whether the user is ruled out as its author.
        """
        query = "INSERT INTO changes VALUES (NULL, ?, ?, ?, ?, ?, ?, NULL)"
        change = self.run(query, (path, *old, *new, is_history)).lastrowid or 0
        for call, is_sure in authors.items():
            self.run("INSERT INTO authors VALUES (?, ?, ?)", (call, change, is_sure))
        return change

    def complete_change(self, path: bytes, content: bytes) -> None:
        """Add the new content to a path's latest change, which was recorded before the file was read."""
        change = self.read_value("SELECT max(id) FROM changes WHERE path = ?", path)
        self.run("UPDATE changes SET new_content = ? WHERE id = ? AND new_content = ?", (content, change, UNSAVED))
        # A build often writes the same content again.
        self.run("DELETE FROM changes WHERE id = ? AND old_content = ? AND old_mode = new_mode", (change, content))

    def list_changes(self, calls: Iterable[int], *, with_undone: bool = False) -> list[SavedChange]:
        """Return the changes that the given calls may have made, newest first. By default, omit undone changes."""
        ids = ", ".join(map(str, calls))
        query = f"""SELECT id, max(call), path, old_mode, old_content, new_mode, new_content, is_history,
            NOT min(is_sure) OR EXISTS (SELECT 1 FROM authors WHERE change = id AND call NOT IN ({ids}))
            FROM authors JOIN changes ON change = id WHERE call IN ({ids}) AND (? OR undone_by IS NULL)
            GROUP BY id ORDER BY id DESC"""
        rows = self.run(query, (with_undone,))
        changes = []
        for change_id, call, path, old_mode, old_content, new_mode, new_content, is_history, is_unclear in rows:
            old = FileVersion(old_mode, old_content)
            new = FileVersion(new_mode, new_content)
            changes.append(SavedChange(change_id, call, path, old, new, is_history, is_unclear))
        return changes

    def list_reformats(self, path: bytes, after_id: int) -> list[SavedChange]:
        """Return a path's later changes that a formatter has made, and that are not undone."""
        query = """SELECT id, max(call), old_mode, old_content, new_mode, new_content
            FROM reformats JOIN authors USING (change) JOIN changes ON change = id
            WHERE path = ? AND id > ? AND undone_by IS NULL GROUP BY id"""
        changes = []
        for change_id, call, old_mode, old_content, new_mode, new_content in self.run(query, (path, after_id)):
            old = FileVersion(old_mode, old_content)
            new = FileVersion(new_mode, new_content)
            changes.append(SavedChange(change_id, call, path, old, new, is_history=False, is_unclear=False))
        return changes

    def find_last_author(self, path: bytes, ignored_calls: Iterable[int] = ()) -> tuple[str, bool]:
        """Return the agent during whose call a path last changed, or '', and whether it certainly made the change."""
        ignored_ids = ", ".join(map(str, ignored_calls))
        query = f"""SELECT agent, is_sure FROM changes
            JOIN authors ON change = changes.id JOIN calls ON call = calls.id
            WHERE path = ? AND call NOT IN ({ignored_ids})
            AND undone_by IS NULL AND (agent != '' OR summary NOT LIKE 'undo %') ORDER BY change DESC LIMIT 1"""
        agent, is_sure = self.run(query, (path,)).fetchone() or ("", False)
        return agent, bool(is_sure)

    # -- limits

    @property
    def is_disk_full(self) -> bool:
        """Whether the disk's free space has fallen below the reserve."""
        return self.spare_disk_bytes < 0

    @property
    def spare_disk_bytes(self) -> float:
        """The disk's free space beyond the reserve."""
        # This raises if the database was deleted. The process then exits, and the next one creates a new database.
        disk = shutil.disk_usage(f"{self.folder}/{FILE}")
        return disk.free - min(FREE_BYTES, disk.total * FREE_SHARE) - LOG_BYTES

    @property
    def size(self) -> int:
        """The size of the database in bytes, without the large files."""
        return int(self.read_value("PRAGMA page_count") * self._page_bytes)

    def has_room(self, share: float = 1.0) -> bool:
        """Return whether the database uses less than `share` of the size limit, and the disk is not full."""
        return self.size < self.limits.bytes * share and not self.is_disk_full

    def expire(self) -> Iterator[None]:
        """Enforce the age limit and the size limit. Yields often, so that other requests can run.

        To free space, it first drops intermediate versions of files. When none are left, it deletes the oldest quarter
        of the calls, repeatedly. Calls younger than `KEPT_S` are never deleted for space.
        """
        delete_calls_until = "DELETE FROM calls WHERE running IS NULL AND began_s <= ?"
        now_s = time()
        self.run(delete_calls_until, (now_s - self.limits.days * 86_400,))
        yield from self.contents.remove_unused()
        self.contents.copier.expire()
        while not self.has_room(HISTORY_SHARE):
            rows = self.run("SELECT began_s FROM calls WHERE running IS NULL AND began_s < ?", (now_s - KEPT_S,))
            start_times = sorted(began_s for (began_s,) in rows)
            dropped_contents = self._choose_contents_to_drop()
            if not dropped_contents:
                if not start_times:
                    break
                self.run(delete_calls_until, (start_times[len(start_times) // 4],))
            yield from self.contents.remove_unused(dropped_contents)

    def _choose_contents_to_drop(self) -> set[bytes]:
        """Return every second old content of each file whose history is too large, sparing its first and last."""
        contents_by_path: dict[bytes, list[bytes]] = {}
        bytes_by_path: dict[bytes, int] = {}
        for path, content, size in self.run(_DROPPABLE_CONTENTS):
            contents_by_path.setdefault(path, []).append(content)
            bytes_by_path[path] = bytes_by_path.get(path, 0) + size
        dropped: set[bytes] = set()
        for path, contents in contents_by_path.items():
            if bytes_by_path[path] > self.limits.bytes * GROWTH_SHARE:
                dropped.update(contents[1:-1:2])
        return dropped

    def save_again(self, path: bytes) -> bool:
        """Let future scans save a forgotten path again. Return False if the path was not forgotten."""
        self.forgotten.discard(path)
        # The next scan restores the marker on the paths that are still forgotten.
        self.run("UPDATE files SET content = ? WHERE content = ?", (UNSAVED, FORGOTTEN))
        return self.run("DELETE FROM forgotten WHERE path = ?", (path,)).rowcount > 0

    def forget(self, path: bytes) -> tuple[int, int]:
        """Erase all saved versions at and below a path, and stop saving it. Return the counts of files and versions."""
        versions = [(path, self.get(path).version), *self.remove_below(path)]
        in_subtree = "FROM changes WHERE path = :path OR path BETWEEN :first AND :last"
        query = f"SELECT path, old_mode, old_content {in_subtree} UNION SELECT path, new_mode, new_content {in_subtree}"
        for file, mode, content in self.run(query, _subtree_parameters(path)):
            versions.append((file, FileVersion(mode, content)))
        saved = {(file, version.content) for file, version in versions if version.is_copied or version.is_large}

        # Erase these contents under every path, since the file may have been copied. An empty file holds no secret.
        empty_content = self.save(data=b"")
        erased = {content for _, content in saved} - {empty_content}
        self._create_sql_function("is_erased", 1, erased.__contains__)
        self.run("UPDATE files SET content = ? WHERE is_erased(content)", (UNSAVED,))
        for column in ("old_content", "new_content"):
            self.run(f"UPDATE changes SET {column} = ? WHERE is_erased({column})", (FORGOTTEN,))
        self.run("REPLACE INTO forgotten VALUES (?)", (path,))
        self.forgotten.add(path)
        for _ in self.contents.remove_unused():  # run it to the end without letting other requests in
            pass
        self.run("VACUUM")  # `secure_delete` misses the copies that stay in a page after its rows were rearranged
        self.flush()
        return len({file for file, _ in saved}), len(saved)
