"""Shares the database's space between checkouts.

The current versions of all files may take half of the size limit, which leaves room for history and for a new checkout.
Beyond that, the checkout that uses the most gives way: first its ignored data, then its largest group of files. That
group is *closed*, so that scans do not save it again until there is room.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import TYPE_CHECKING, NamedTuple

from claudebench.agents.undo.priorities.ignores import FileGroup
from claudebench.agents.undo.versions import UNSAVED

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

    from claudebench.agents.undo.journal import Journal
    from claudebench.agents.undo.priorities.ignores import GitIgnores

CURRENT_SHARE = 0.5
REOPEN_SHARE = 0.4  # well below CURRENT_SHARE, so that files are not saved and dropped in turns
DATA_SHARE = 0.01  # a smaller group of ignored files, such as `.env`, is kept like source files
_NEXT_FILES = """SELECT directory, name, content, length(data) FROM files JOIN contents ON id = content
    WHERE (directory, name) > (?, ?) ORDER BY directory, name LIMIT 200"""


class StoredCopy(NamedTuple):
    """The saved current version of a file."""

    size: int  # compressed
    path: bytes
    content: bytes


class FairShares:
    """Decides which groups of files get no space. `refused` has an unsaved file of each such group."""

    def __init__(self, journal: Journal, ignores: GitIgnores) -> None:
        self._journal = journal
        self._ignores = ignores
        self._closed = {FileGroup(*row) for row in journal.run("SELECT * FROM closed_groups")}
        self._oversized: dict[bytes, set[FileGroup]] = {}  # by directory
        self._is_rebalancing = False
        self.refused: dict[FileGroup, bytes] = {}

    def admits(self, path: bytes, group: FileGroup) -> bool:
        """Return whether a file that has no saved version may get one."""
        directory = path.rpartition(b"/")[0]
        if group in self._closed or group in self._oversized.get(directory, ()):
            self.refused[group] = path
            return False
        return True

    def bound_ignored_files(self, directory: bytes, sizes: dict[bytes, int], bytes_max: int) -> None:
        """Apply an ignored folder's limit to ignored files that lie beside source files, as with `*.jpg`.

        `sizes` has the size of each of the directory's entries, by name.
        """
        self._oversized.pop(directory, None)
        if sum(sizes.values()) <= bytes_max:
            return
        groups: defaultdict[FileGroup, list[int]] = defaultdict(list)
        for name, size in sizes.items():
            groups[self._ignores.group_of(directory + b"/" + name)].append(size)
        # The largest file is free, because a single file, such as a database, is not a data set.
        self._oversized[directory] = {
            group for group, files in groups.items() if group.is_ignored and sum(files) - max(files) > bytes_max
        }

    def rebalance(self) -> Generator[None, None, bool]:
        """Drop the biggest users' copies if space is short. Return True if closed groups were opened instead."""
        limit = self._journal.limits.bytes
        is_needed = self._closed or self._journal.size > limit * CURRENT_SHARE
        if self._is_rebalancing or not is_needed:
            return False
        self._is_rebalancing = True
        copies = yield from self._list_copies()
        used_bytes = sum(copy.size for group in copies.values() for copy in group)
        yield from self._evict(copies, used_bytes - limit * CURRENT_SHARE)
        self._is_rebalancing = False

        if not self._closed or used_bytes > limit * REOPEN_SHARE:
            return False
        self._closed.clear()
        self._journal.run("DELETE FROM closed_groups")
        return True

    def release(self, path: bytes, content: bytes) -> None:
        """Let go of a content that the change which created its file would otherwise keep in the database."""
        query = "UPDATE changes SET new_content = ? WHERE path = ? AND new_content = ? AND old_mode = 0"
        self._journal.run(query, (UNSAVED, path, content))

    def _list_copies(self) -> Generator[None, None, dict[FileGroup, list[StoredCopy]]]:
        """Return each group's copies, smallest first. Files with the same content split its size."""
        copies: defaultdict[FileGroup, list[StoredCopy]] = defaultdict(list)
        users: Counter[bytes] = Counter()
        position = (b"", b"")
        while rows := self._journal.run(_NEXT_FILES, position).fetchall():
            for directory, name, content, size in rows:
                path = directory + b"/" + name
                copies[self._ignores.group_of(path)].append(StoredCopy(size, path, content))
                users[content] += 1
                position = (directory, name)
            yield
        for group in copies.values():
            group[:] = sorted(copy._replace(size=copy.size // users[copy.content]) for copy in group)
            yield
        return copies

    def _evict(self, copies: dict[FileGroup, list[StoredCopy]], excess_bytes: float) -> Iterator[None]:
        usage: defaultdict[bytes, Counter[FileGroup]] = defaultdict(Counter)  # by root
        for group, files in copies.items():
            usage[group.root][group] = sum(copy.size for copy in files)
        data_bytes_min = self._journal.limits.bytes * DATA_SHARE
        while excess_bytes > 0:
            groups = max(usage.values(), key=Counter.total)
            ignored_data = [group for group, size in groups.items() if group.is_ignored and size > data_bytes_min]
            group = max(ignored_data or groups, key=groups.__getitem__)
            copy = copies[group].pop()
            self._drop(copy, group)
            groups[group] -= copy.size
            excess_bytes -= copy.size
            yield

    def _drop(self, copy: StoredCopy, group: FileGroup) -> None:
        if group not in self._closed:
            self._closed.add(group)
            self._journal.run("INSERT INTO closed_groups VALUES (?, ?, ?, ?)", group)
        signature, version = self._journal.get(copy.path)
        # With the signature 0, the next scan needs the content to find out whether the file has changed.
        if signature and version.content == copy.content:
            self._journal.put(copy.path, signature, version._replace(content=UNSAVED))
            self.release(copy.path, copy.content)
            self.refused[group] = copy.path
