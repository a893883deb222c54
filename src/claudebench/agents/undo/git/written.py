"""Decides whether a file that git wrote during a call may be reverted as the call's work.

Git has written a file if it had the new content before the call. That content can be anybody's: `git merge --squash`,
`git checkout BRANCH -- FILE` and `git stash pop` bring lines without moving HEAD, so an undo could not tell them from
the agent's own. The content is *accounted for* only if it comes from a commit that HEAD was at or has moved to.
"""

from __future__ import annotations

import hashlib
import os
from typing import TYPE_CHECKING

from claudebench.agents.undo.git.heads import load_records
from claudebench.agents.undo.versions import ABSENT

if TYPE_CHECKING:
    from claudebench.agents.undo.journal import Journal, SavedChange
    from claudebench.agents.undo.versions import FileVersion
    from claudebench.base.machine.commits import CommittedFiles

MOVES_MAX = 20  # the latest ones; a rebase moves HEAD once for each commit


class GitWrites:
    """The origin of the contents that appeared in a checkout during a call. Damage to git can raise any error."""

    def __init__(self, journal: Journal, call: int, root: bytes, commits: CommittedFiles) -> None:
        self._journal = journal
        self._root = root
        self._commits = commits
        self._began_s = journal.read_value("SELECT began_s FROM calls WHERE id = ?", call)
        self._heads: list[bytes] = []  # newest first
        if record := load_records(journal, call).get(root):
            # A new commit proves nothing: it can record what a squash has brought.
            moves = [move for move in record.moves if not move.message.startswith((b"commit:", b"commit (amend):"))]
            heads = [record.before.commit, *(move.new_commit for move in moves[-MOVES_MAX:])]
            self._heads = [commit for commit in reversed(heads) if commit]

    def has_written(self, change: SavedChange) -> bool:
        """Return whether git had a change's new content before the call."""
        return any(map(self._was_in_git, self._list_blob_ids(change.new)))

    def is_accounted_for(self, change: SavedChange) -> bool:
        """Return whether a change's new content comes from a commit that was checked out."""
        name = os.fsdecode(change.path[len(self._root) + 1 :])
        blobs = self._list_blob_ids(change.new)
        return any(self._commits.find_blob(name, commit) in blobs for commit in self._heads)

    def replaces_uncommitted(self, change: SavedChange) -> bool:
        """Return whether git has no copy of what a change has overwritten."""
        blobs = self._list_blob_ids(change.old)
        return change.old != ABSENT and not any(blob.encode() in self._commits.repository for blob in blobs)

    def _list_blob_ids(self, version: FileVersion) -> list[str]:
        """Return the ids that git may have for a content. It can convert line endings on checkout."""
        if not version.is_copied:
            return []
        blobs = [version.content.hex()]
        data = self._journal.read(version) or b""
        if b"\r\n" in data:
            data = data.replace(b"\r\n", b"\n")
            blobs.append(hashlib.sha1(b"blob %d\0%b" % (len(data), data), usedforsecurity=False).hexdigest())
        return blobs

    def _was_in_git(self, blob: str) -> bool:
        # The time matters, because `make test && git add .` also adds what the user has saved meanwhile.
        loose_file = os.path.join(self._commits.repository.object_store.path, blob[:2], blob[2:])
        try:
            return bool(os.lstat(loose_file).st_mtime < self._began_s)
        except FileNotFoundError:
            return blob.encode() in self._commits.repository
