"""Finds the authors of uncommitted changes that a command would discard.

The store has the ended leases. Whether their changes still exist, and are not committed, is read from the disk when a
command would discard them. The disk of another machine cannot be read, so its files have no authors.
"""

from __future__ import annotations

import os
from contextlib import ExitStack, suppress
from time import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.agents.domains.leases.store import AuthoredFile
    from claudebench.base.machine.commits import CommittedFiles

CLOCK_ERROR_S = 2.0  # some disks store times in steps of this size


def keep_uncommitted(candidates: Iterable[tuple[AuthoredFile, set[str]]]) -> list[AuthoredFile]:
    """Return the leases whose changes are not committed, one for each file and author. Blocks.

    Each candidate has the kinds of files that the command discards: `tracked`, `untracked`, or both.
    """
    checkouts: dict[str, CommittedFiles] = {}
    uncommitted: dict[object, AuthoredFile] = {}
    with ExitStack() as opened:
        for lease, kinds in candidates:
            _host, _, root = lease.location.checkout.partition(":")
            path = lease.location.path
            try:
                # Imported late to keep the server's start fast. The import can fail if an update has removed its files.
                from claudebench.base.machine.commits import CommittedFiles  # noqa: PLC0415

                if root not in checkouts:
                    checkouts[root] = opened.enter_context(CommittedFiles(root))
                files = checkouts[root]
                if not _has_changes(lease, files):
                    continue
                kind = "tracked" if files.is_tracked(path) else "untracked"
                is_lost = kind in kinds
            except Exception:  # noqa: BLE001 - a repository that cannot be read may have uncommitted changes
                is_lost = os.path.lexists(f"{root}/{path}")
            if is_lost:
                uncommitted.setdefault((lease.location, lease.author), lease)
    return [*uncommitted.values()]


def _has_changes(lease: AuthoredFile, files: CommittedFiles) -> bool:
    """Return whether the file still has uncommitted changes that were made while the session leased it."""
    began_s = time() - lease.began_ago_ms / 1000
    ended_s = time() - lease.ended_ago_ms / 1000
    changed_s = float("inf")
    with suppress(OSError):  # a deleted file has no time
        changed_s = os.lstat(lease.location.absolute.partition(":")[2]).st_ctime
    if changed_s < began_s - CLOCK_ERROR_S or not files.differs(lease.location.path):
        return False  # a call that has leased a file can still be denied, or fail
    # If the file changed after the lease, the holder's changes are still at risk unless a commit has saved them.
    return changed_s <= ended_s or not files.was_committed_since(lease.location.path, began_s)
