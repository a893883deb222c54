"""Decides which tool call made a change, and writes the change to the journal.

A call counts as running from the end of the scan before it to the end of the scan after it. A change is attributed to
the call that names the file, or else to the agent whose shell command runs in that checkout. If there is no such call,
the user or a background command made the change.

The author is unclear if several agents qualify, or if nothing but the timing points to the call (`evidence.py`). It is
also unclear until the call reports its end, because the call may have been refused.

The *journal* is the SQLite database of saved file versions and changes. A *root* is the top directory of a checkout, or
a git directory.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from dataclasses import dataclass, field
from enum import IntEnum
from functools import cache, cached_property
from typing import TYPE_CHECKING, NamedTuple

from claudebench.agents.undo.history import HEAD
from claudebench.agents.undo.journal import ABSENT, is_within
from claudebench.agents.undo.model import CallStart  # noqa: TC001 - a saved call is decoded by these types
from claudebench.agents.undo.outside_changes import OutsideChanges
from claudebench.agents.undo.path_globs import PathGlobs, resolve_globs
from claudebench.base.machine.repository import find_git_directory

if TYPE_CHECKING:
    from claudebench.agents.undo.journal import FileVersion, Journal, SavedChange

ROOTS_MAX = 8  # checkouts scanned for one call
_PREVIOUS_AUTHOR = """SELECT agent, is_sure FROM changes JOIN authors ON change = changes.id
    JOIN calls ON call = calls.id WHERE path = ? AND change < ? ORDER BY change DESC LIMIT 1"""
_FROM_FIRST_WILDCARD = re.compile(r"/[^/]*(\*(?!\])|\?(?!\])|\[[^\]]{2}).*", re.DOTALL)
_ESCAPED_CHARACTER = re.compile(r"\[(.)\]")  # in a glob, `[*]` is a literal star
_resolve_home = cache(os.path.realpath)


class AuthorEvidence(IntEnum):
    """The reason to believe that a call made a change, from weakest to strongest."""

    NONE = 0
    RUNS_IN_CHECKOUT = 1
    COMMAND_MATCHES = 2  # the command is known to change this path, or it runs git and the file belongs to git
    NAMES_FILE = 3


class AuthorRank(NamedTuple):
    """A call's claim to be the author of a change. The highest rank wins."""

    evidence: AuthorEvidence
    tie_breaker: int = 0


@dataclass
class RunningCall:
    """A tool call that has begun and not yet ended, with the places that it can change.

    The journal stores it with these field names, so that a restarted process can end the call.
    """

    start: CallStart
    files: dict[bytes, bytes]  # file that the call names -> its checkout
    trees: list[bytes]  # checkouts and git directories in which its shell commands can change any file
    discarded: list[bytes]  # the call deletes or reverts files at or below these paths
    id: int = 0
    is_sure: bool = True  # False if the scan before it was late, so the user's earlier changes may look like the call's
    # The globs of `start`, with their symbolic links resolved before the call could change them.
    written_globs: set[bytes] = field(default_factory=set)
    edited_globs: set[bytes] = field(default_factory=set)

    @classmethod
    def locate(cls, start: CallStart, known_roots: set[bytes]) -> RunningCall:
        """Create a running call by finding the checkouts of the files and directories in `start`."""
        files = {}
        for file in start.files:
            if root := find_checkout(os.path.dirname(file), known_roots):
                files[os.fsencode(file)] = root
        if not start.directories:  # not a shell command, so it changes only the files that it names
            return cls(start, files, trees=[], discarded=[])

        discarded = [find_fixed_part(glob) for glob, _ in start.discarded]
        directories = [os.path.realpath(path) for path in start.directories if os.path.isabs(path) and "\0" not in path]
        checkouts = [find_checkout(path, known_roots) for path in directories + discarded]
        checkouts += files.values()
        trees = [root for root in dict.fromkeys(checkouts) if root][:ROOTS_MAX]
        if not trees:
            return cls(start, files, trees=[], discarded=[])
        if start.runs_git:
            trees = _with_git_directories(trees)
        call = cls(start, files, trees, [os.fsencode(path) for path in discarded])
        call.written_globs = resolve_globs(start.written_globs)
        call.edited_globs = resolve_globs(start.edited_globs)
        return call

    @property
    def roots(self) -> list[bytes]:
        """The directories in which the call can change files. The first is shown as the call's checkout."""
        if self.trees:
            return self.trees
        return list(dict.fromkeys(self.files.values()))[:ROOTS_MAX]

    @cached_property
    def _written(self) -> PathGlobs:
        return PathGlobs(self.written_globs)

    @cached_property
    def _edited(self) -> PathGlobs:
        return PathGlobs(self.edited_globs)

    def discards(self, path: bytes) -> bool:
        """Return whether the call names a path, or deletes or reverts a directory that contains it."""
        return path in self.files or any(is_within(path, discarded) for discarded in self.discarded)

    def expects(self, path: bytes, old: FileVersion, new: FileVersion) -> bool:
        """Return whether the call's words announce a change of `path` from `old` to `new`."""
        if path in self.files or self._written.match(path):
            return True
        if old != ABSENT and self._edited.match(path):
            return True
        return new == ABSENT and self.discards(path)

    def has_moved_files_in(self) -> bool:
        """Return whether the call has moved something from outside its checkouts, as `mv ~/Downloads/a.pdf .` does."""
        # These name no temporary files, which are usually the agent's own.
        named = {*self.start.files, *self.start.directories}
        for glob in self.written_globs | self.edited_globs:
            source = glob.removesuffix(b"/**")  # a path that is removed has this suffix
            if source == glob or os.fsdecode(source) not in named or self.discards(source):
                continue
            if not os.path.lexists(source) and not any(is_within(source, root) for root in self.trees):
                return True
        return False

    def follows_own_edit(self, journal: Journal, change: SavedChange) -> bool:
        """Return whether the previous change of the same file was certainly made by this call's session."""
        agent, is_sure = journal.run(_PREVIOUS_AUTHOR, (change.path, change.id)).fetchone() or ("", False)
        return bool(is_sure) and session_of_agent(agent) == session_of_agent(self.start.agent)

    def rank(self, path: bytes, old: FileVersion, new: FileVersion, *, is_history: bool) -> AuthorRank:
        """Rate the evidence that this call changed `path` from `old` to `new`."""
        is_new_directory = new.is_directory and not old.is_directory
        is_new_parent = is_new_directory and any(is_within(file, path) for file in self.files)
        if path in self.files or is_new_parent:
            # An editing tool wins against a shell command that names the same file.
            return AuthorRank(AuthorEvidence.NAMES_FILE, tie_breaker=0 if self.trees else 1)

        longest_root = max((len(root) for root in self.trees if is_within(path, root)), default=0)
        if not longest_root:
            return AuthorRank(AuthorEvidence.NONE)
        if is_history:
            command_matches = self.start.runs_git
            tie_breaker = 0
        else:
            command_matches = self.expects(path, old, new)
            tie_breaker = longest_root  # if checkouts are nested, the call in the innermost one wins
        evidence = AuthorEvidence.COMMAND_MATCHES if command_matches else AuthorEvidence.RUNS_IN_CHECKOUT
        return AuthorRank(evidence, tie_breaker)


def _with_git_directories(checkouts: list[bytes]) -> list[bytes]:
    """Return the checkouts, followed by any git directories outside them. A linked worktree has such a directory."""
    trees = list(checkouts)
    for checkout in checkouts:
        git_dir = os.fsencode(find_git_directory(os.fsdecode(checkout)))
        # A `.git` file can point to any directory, but only paths with `.git` in them are recognised as git's history.
        is_recognised = b"/.git/" in git_dir + b"/"
        if is_recognised and not any(is_within(git_dir, tree) for tree in trees):
            trees.append(git_dir)
    return trees


def session_of_agent(agent: str) -> str:
    """Return the session of an agent or subagent: `claude-1` for both `claude-1` and `claude-1.2`."""
    return agent.partition(".")[0]


def find_fixed_part(glob: str) -> str:
    """Return the path before a glob's first wildcard: `/shop/src` for `/shop/src/*.py`."""
    prefix = _FROM_FIRST_WILDCARD.sub("", glob)
    return _ESCAPED_CHARACTER.sub(r"\1", prefix)


def find_checkout(directory: str, known_roots: set[bytes]) -> bytes:
    """Return the top directory of the checkout that contains `directory`, or b''.

    A known root counts as a checkout even if its `.git` was deleted. The home directory and its parents never count.
    """
    home = _resolve_home(os.path.expanduser("~")) + "/"
    while os.path.isabs(directory) and not home.startswith(directory.rstrip("/") + "/"):
        is_top = os.fsencode(directory) in known_roots or os.path.lexists(f"{directory}/.git")
        if is_top and not directory.endswith("/.git"):
            return os.fsencode(directory)
        directory = os.path.dirname(directory)
    return b""


class ChangeAuthors:
    """Attributes the changes that the scanner finds to running calls, and records them in the journal.

    Changes that no running call can have made go to `outside`, so that they can be undone too.
    """

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self.running: dict[str, RunningCall] = {}  # by the server's token, oldest first
        self.outside = OutsideChanges(journal)

    def begin_scan(self, workspace: str, roots: list[bytes]) -> None:
        """Record further unattributed changes in these roots under `workspace`, apart from the earlier ones."""
        self.outside.begin_scan(workspace, roots)

    def record(self, path: bytes, old: FileVersion, new: FileVersion) -> None:
        """Write a change and its possible authors to the journal."""
        is_deleted = new == ABSENT
        is_dot_git = path.endswith(b"/.git")
        # A linked worktree's `.git` is a file, and is treated like any other file.
        is_history = (old.is_directory or new.is_directory) if is_dot_git else b"/.git/" in path
        if is_history and not is_deleted and (b"/objects/" in path or path.endswith(b"/index")):
            return  # an undo never reverts these writes, and they would fill the journal

        calls = self._find_likely_authors(path, old, new, is_history=is_history)
        if calls:
            # Only a deletion that the call announced is certain now. Other changes wait for `confirm`.
            authors = {call.id: is_deleted and not is_history and call.discards(path) for call in calls}
        else:
            authors = {self.outside.open_row(path): is_history}
        self._journal.add_change(path, old, new, authors, is_history=is_history)

        # `claudebench undo` does not list git's routine writes.
        is_worktree_cleanup = not calls and b"/.git/worktrees/" in path  # as after each task of `claudebench work`
        affects_whole_repository = is_dot_git or (is_deleted and HEAD.search(path) and not is_worktree_cleanup)
        if affects_whole_repository or (calls and not is_history):
            for call_id in authors:
                self._journal.update_call(call_id, is_listed=True)
        elif not is_history:
            self.outside.list_if_notable(path, old, new)

    def _find_likely_authors(
        self, path: bytes, old: FileVersion, new: FileVersion, *, is_history: bool
    ) -> list[RunningCall]:
        """Return one call for each agent with the highest rank for a change.

        If several of an agent's calls can have made the change, the latest that announces it is chosen, or else
        the latest.
        `is_history` says that the path is a `.git` directory or is inside one.
        """
        candidates = []
        for call in self.running.values():
            rank = call.rank(path, old, new, is_history=is_history)
            if rank.evidence != AuthorEvidence.NONE:
                candidates.append((call, rank))
        if not candidates:
            return []
        best_rank = max(rank for _, rank in candidates)
        best_agents = {call.start.agent for call, rank in candidates if rank == best_rank}
        candidates.sort(key=lambda candidate: candidate[1].evidence >= AuthorEvidence.COMMAND_MATCHES)
        latest_by_agent = {call.start.agent: call for call, _ in candidates if call.start.agent in best_agents}
        return list(latest_by_agent.values())

    def confirm(self, call: RunningCall, since_s: float) -> list[SavedChange]:
        """Record that a call has reported its end, and return the changes that certainly happened while it ran.

        If `since_s` is not 0, the call only started to run at that Unix time, for example after a permission dialog.
        Earlier changes are then no longer attributed to it.
        """
        changes = self._journal.list_changes([call.id], with_undone=True)
        changed_paths = {change.path for change in changes}
        timely_changes = []
        for change in changes:
            if since_s and _was_changed_before(change.path, since_s, changed_paths):
                self._move_outside(call, change)
            elif call.is_sure or change.path in call.files:
                timely_changes.append(change)
        if timely_changes and call.is_sure:
            self._journal.run("REPLACE INTO confirmed_calls VALUES (?)", (call.id,))
        return timely_changes

    def _move_outside(self, call: RunningCall, change: SavedChange) -> None:
        """Take a change away from a call. Without another possible author, it becomes a change outside of any call."""
        self._journal.run("DELETE FROM authors WHERE call = ? AND change = ?", (call.id, change.id))
        if not self._journal.read_value("SELECT 1 FROM authors WHERE change = ?", change.id):
            row = self.outside.open_row(change.path)
            self._journal.run("INSERT INTO authors VALUES (?, ?, ?)", (row, change.id, change.is_history))


def _was_changed_before(path: bytes, since_s: float, changed_paths: set[bytes]) -> bool:
    """Return whether a path's last change was before a Unix time, judging by the timestamps on disk.

    A deleted path is judged by its nearest existing parent. Higher directories matter only if they may have been moved,
    because moving a directory does not update the timestamps of the files in it.
    """
    is_nearest_existing = True
    while path != b"/":
        with suppress(OSError):
            status = os.lstat(path)
            # A move sets a directory's ctime only, whereas adding or removing an entry sets its mtime too.
            may_have_moved = path in changed_paths or status.st_ctime != status.st_mtime
            if status.st_ctime >= since_s and (is_nearest_existing or may_have_moved):
                return False
            is_nearest_existing = False
        path = os.path.dirname(path)
    return True
