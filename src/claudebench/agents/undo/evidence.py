"""Decides whether a change that happened during a tool call is certainly the call's.

The file system does not record who wrote a file, and the user keeps working while an agent's tests run. A change
therefore needs one of these kinds of evidence:

- The call names the path, or runs a tool that is known to write it.
- The path is in a new directory that the call names, or in a checkout that the call created.
- The path is in a build folder that git ignores, where nobody works by hand.
- The call runs git, and the new content comes from a commit that was checked out (`git/written.py`).
- The change only replaces a text, and the command spells out that replacement, as `xargs sed -i s/old/new/` does.
- The change only reformats the file, and the call runs a formatter or the session has just edited the file.
"""

from __future__ import annotations

import os
import re
from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING

from claudebench.agents.undo.git.written import GitWrites
from claudebench.agents.undo.journal import ABSENT, is_within
from claudebench.base.machine.commits import CommittedFiles

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.agents.undo.authors import RunningCall
    from claudebench.agents.undo.journal import Journal, SavedChange
    from claudebench.agents.undo.priorities.ignores import GitIgnores

FORMATTED_BYTES_MAX = 500_000  # a larger file is not compared word by word
_BUILD_FOLDER = re.compile(rb"/(dist|_?build|target|coverage|htmlcov|[^/]*\.egg-info)\Z")
# Words and operators. Formatters add and remove the other characters.
_TOKEN = re.compile(rb"""\w+|[^\s\w'",;()\\]""")
# `s/old/new/` with plain texts, any usual delimiter, and optional word boundaries.
_SUBSTITUTION = re.compile(r"\bs([/|#])(?:\\[b<])?(?P<old>[\w .-]+)(?:\\[b>])?\1(?P<new>[\w .-]+)\1")


class CallEvidence:
    """The evidence for the changes that happened during one call."""

    def __init__(self, journal: Journal, ignores: GitIgnores, call: RunningCall, changes: list[SavedChange]) -> None:
        self._journal = journal
        self._ignores = ignores
        self._call = call
        self._changes = changes
        self._certain: set[int] = set()
        matches = _SUBSTITUTION.finditer(call.start.summary)
        self._substitutions = [(match["old"].encode(), match["new"].encode()) for match in matches]

    def mark_certain(self) -> Iterator[None]:
        """Mark the changes that are certainly the call's. Yields often, so that other requests can run."""
        if self._call.has_moved_files_in():  # an undo cannot move them back, so it would remove the only copy
            self._changes = [change for change in self._changes if change.is_history or change.new == ABSENT]
        own_directories = self._find_own_directories()
        for change in self._changes:
            is_named = self._call.expects(change.path, change.old, change.new)
            is_in_own_directory = not own_directories.isdisjoint(_list_parents(change.path))
            is_evident_by_path = change.is_history or is_named or is_in_own_directory or self._is_build_output(change)
            if is_evident_by_path:
                self._mark(change)
            elif self._only_reformats(change) or self._only_substitutes(change):
                self._mark(change)
                self._rule_out_others(change)
                self._record_if_formatting(change)
            yield
        if self._call.start.runs_git:
            for root in self._call.trees:
                yield from self._mark_written_by_git(root)

        self._mark_companions()

    def _mark_companions(self) -> None:
        """Mark the directories of the certain changes, and their backups, such as those of `sed -i.bak`."""
        old_versions = {change.path: change.old for change in self._changes if change.id in self._certain}
        parents = {parent for path in old_versions for parent in _list_parents(path)}
        for change in self._changes:
            original, _suffix = os.path.splitext(change.path)
            is_backup = change.old == ABSENT and change.new.is_copied and old_versions.get(original) == change.new
            if is_backup or change.path in parents:
                self._mark(change)

    def _mark(self, change: SavedChange) -> None:
        self._certain.add(change.id)
        self._journal.run("UPDATE authors SET is_sure = 1 WHERE call = ? AND change = ?", (self._call.id, change.id))

    def _rule_out_others(self, change: SavedChange) -> None:
        """Take a change away from the commands that merely ran at the same time."""
        self._journal.run("DELETE FROM authors WHERE change = ? AND NOT is_sure", (change.id,))

    def _record_if_formatting(self, change: SavedChange) -> None:
        """Note a formatter's change that keeps every word. It can be repeated, so it need not block any undo."""
        texts = self._read_edit(change) if self._call.start.runs_formatter else None
        if texts:
            old_tokens, new_tokens = map(_TOKEN.findall, texts)
            if old_tokens == new_tokens:
                self._journal.run("REPLACE INTO reformats VALUES (?)", (change.id,))

    def _find_own_directories(self) -> set[bytes]:
        """Return the new directories that the call names, and the checkouts that it has created."""
        created = {change.path: change for change in self._changes if change.old == ABSENT}
        directories = set()
        for path, change in created.items():
            if change.new.is_directory:
                is_new_checkout = self._call.start.runs_git and path + b"/.git" in created
                if is_new_checkout or self._call.expects(path, change.old, change.new):
                    directories.add(path)
        return directories

    def _is_build_output(self, change: SavedChange) -> bool:
        return bool(_BUILD_FOLDER.search(self._ignores.rules_for(change.path).ignored_folder))

    def _read_edit(self, change: SavedChange) -> tuple[bytes, bytes] | None:
        """Return the texts before and after a change, if it has only edited a file that is small enough to compare."""
        if not (change.old.is_copied and change.new.is_copied) or change.old.mode != change.new.mode:
            return None
        old_text = self._journal.read(change.old)
        new_text = self._journal.read(change.new)
        if not old_text or not new_text or max(len(old_text), len(new_text)) > FORMATTED_BYTES_MAX:
            return None
        return old_text, new_text

    def _only_substitutes(self, change: SavedChange) -> bool:
        texts = self._read_edit(change) if self._substitutions else None
        if not texts:
            return False
        old_text, new_text = texts
        # Mask both sides in both versions, because the command may have replaced only some occurrences.
        for sides in self._substitutions:
            for side in sorted(sides, key=len, reverse=True):  # one can contain the other
                old_text = old_text.replace(side, b"\0")
                new_text = new_text.replace(side, b"\0")
        return old_text == new_text

    def _only_reformats(self, change: SavedChange) -> bool:
        if ABSENT in (change.old, change.new):
            return False
        runs_formatter = self._call.start.runs_formatter
        if not runs_formatter and not self._call.follows_own_edit(self._journal, change):
            return False
        if not (texts := self._read_edit(change)):
            return False
        old_tokens, new_tokens = map(_TOKEN.findall, texts)
        if runs_formatter:  # it may also sort imports and remove unused ones, but it writes nothing new
            return Counter(new_tokens) <= Counter(old_tokens)
        return new_tokens == old_tokens

    def _mark_written_by_git(self, root: bytes) -> Iterator[None]:
        """Decide about the changes that git has written in one checkout."""
        # The name in `git checkout BRANCH -- FILE` does not show whose lines the file gets.
        restored = {
            path
            for path, (_, kind) in zip(self._call.discarded, self._call.start.discarded, strict=False)
            if kind == "tracked"
        }
        undecided = (change for change in self._changes if change.id not in self._certain or change.path in restored)
        changes = [change for change in undecided if is_within(change.path, root)]
        if not changes:
            return
        # Reading a damaged repository can crash this process. The next process must not end the call again.
        self._journal.update_call(self._call.id, running=None)
        self._journal.commit()
        with suppress(Exception), CommittedFiles(os.fsdecode(root)) as commits:  # damage can raise any error
            git = GitWrites(self._journal, self._call.id, root, commits)
            for change in changes:
                if change.path in restored or git.has_written(change):
                    self._judge_written_by_git(change, git)
                yield

    def _judge_written_by_git(self, change: SavedChange, git: GitWrites) -> None:
        is_discarded = self._call.discards(change.path)
        # Destroyed work comes back by default, whatever has replaced it: git still has the replacement.
        has_destroyed = is_discarded and (change.new == ABSENT or git.replaces_uncommitted(change))
        if has_destroyed or git.is_accounted_for(change):
            self._mark(change)
            if is_discarded:
                self._rule_out_others(change)
        else:
            self._certain.discard(change.id)
            self._journal.run("UPDATE authors SET is_sure = 0 WHERE change = ?", (change.id,))


def _list_parents(path: bytes) -> Iterator[bytes]:
    while path := path.rpartition(b"/")[0]:
        yield path
