"""Decides which copies of large files give way when space is short.

Large files use the space that the database leaves, so they never displace a source file. They give way in this order:

1. intermediate versions of a file that has changed many times;
2. copies of files that still exist, from the checkout that uses the most space;
3. other old versions, oldest first, but not those that were replaced within `KEPT_S`.
"""

from __future__ import annotations

from collections import Counter
from itertools import chain
from time import time
from typing import TYPE_CHECKING

from claudebench.agents.undo.large.store import IS_LARGE
from claudebench.agents.undo.model import KEPT_S
from claudebench.agents.undo.versions import HASH_BYTES, FileVersion, size_in_id

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.agents.undo.database import SnapshotDatabase

_OLD_VERSIONS = f"""SELECT path, old_content, new_mode, new_content, max(began_s), max(agent) FROM changes
    JOIN authors ON change = changes.id JOIN calls ON call = calls.id
    WHERE length(old_content) > {HASH_BYTES} GROUP BY changes.id ORDER BY changes.id"""


class EvictionOrder:
    """The order in which saved contents are given up. `sizes` has the size of each that may be given up."""

    def __init__(self, journal: SnapshotDatabase, sizes: dict[bytes, int]) -> None:
        self._sizes = sizes
        self._roots = [root + b"/" for (root,) in journal.run("SELECT path FROM roots ORDER BY path")]
        rows = journal.run(f"SELECT content, directory FROM files WHERE {IS_LARGE}")
        self._checkouts = {content: self._find_checkout(directory) for content, directory in rows if content in sizes}

        # The versions that are most likely to be restored: a file's last, and the one before each agent's first
        # change, before a deletion, or before a cut to less than half the size.
        replaced_s: dict[bytes, float] = {}
        first: dict[tuple[bytes, str], bytes] = {}
        last: dict[bytes, bytes] = {}
        cut = set()
        for path, content, new_mode, new_content, began_s, agent in journal.run(_OLD_VERSIONS):
            if content not in sizes or content in self._checkouts:
                continue
            replaced_s[content] = began_s
            first.setdefault((path, agent), content)
            last[path] = content
            if FileVersion(new_mode, new_content).large_bytes * 2 < size_in_id(content):
                cut.add(content)
        valuable = {*first.values(), *last.values(), *cut}
        unused = sizes.keys() - replaced_s.keys() - self._checkouts.keys()
        self._intermediate = [*unused, *(content for content in replaced_s if content not in valuable)]
        self._history = {content: time_s for content, time_s in replaced_s.items() if content in valuable}

    def for_precaution(self, path: bytes, size: int, kept_history_bytes: float) -> Iterator[bytes]:
        """Return the contents that may give way to the copy of a file that no call is known to change."""
        checkout = self._find_checkout(path)
        own_bytes = sum(self._sizes[content] for content, owner in self._checkouts.items() if owner == checkout)
        # Only a bigger user gives way. Otherwise two checkouts would evict each other's copies for ever.
        return chain(self._intermediate, self._list_current(own_bytes + size), self._list_history(kept_history_bytes))

    def for_need(self) -> Iterator[bytes]:
        """Return the contents that may give way to the database, or to the copy of a file that is about to change."""
        return chain(self._intermediate, self._list_current(kept_bytes=0), self._list_history(kept_bytes=0))

    def for_full_disk(self) -> Iterator[bytes]:
        """Return all contents."""
        return chain(self._intermediate, self._list_current(kept_bytes=0), self._history)

    def _list_current(self, kept_bytes: int) -> Iterator[bytes]:
        used_bytes: Counter[bytes] = Counter()
        running_totals = {}  # content -> what its checkout uses for it and for all smaller files
        for content in sorted(self._checkouts, key=size_in_id):
            checkout = self._checkouts[content]
            used_bytes[checkout] += self._sizes[content]
            running_totals[content] = used_bytes[checkout]
        for content, total in Counter(running_totals).most_common():
            if total > kept_bytes:
                yield content

    def _list_history(self, kept_bytes: float) -> Iterator[bytes]:
        used_bytes = sum(self._sizes[content] for content in self._history)
        for content, replaced_s in self._history.items():
            if used_bytes > kept_bytes and replaced_s < time() - KEPT_S:
                used_bytes -= self._sizes[content]
                yield content

    def _find_checkout(self, path: bytes) -> bytes:
        return next((root for root in self._roots if (path + b"/").startswith(root)), b"")
