"""Reduces the changes of a file to the calls' own work.

A call changes a file from `old` to `new`, and HEAD moves meanwhile. Replaying git's operations on `old` gives the
version that git alone would have left. The calls' own change leads from that version to `new`. After a plain pull the
two are equal, and nothing is left to undo.

If git stops at a conflict, all calls up to the end of the operation count as one. The replay then has the same
conflict. It is repeated without the calls' earlier changes, which gives the file as if the agent had never touched it.

Each own change remembers its branch and commit, so that it is not reverted on a branch that lacks it.
"""

from __future__ import annotations

import os
import stat
from collections import Counter
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from functools import cache
from itertools import groupby, pairwise
from typing import TYPE_CHECKING, NamedTuple

from claudebench.agents.undo import history
from claudebench.agents.undo.git.heads import HeadRecord, HeadState, load_records, read_head
from claudebench.agents.undo.git.operations import CheckoutHistory, GitOperation, InseparableChange
from claudebench.agents.undo.merging import revert, squash_consecutive
from claudebench.agents.undo.versions import ABSENT, FileVersion

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from claudebench.agents.undo.journal import Journal, SavedChange

STASHES_MAX = 3  # of one file, that wait for their pop
POP_CHANGES_MAX = 5
_STASH_MESSAGE = b"reset: moving to HEAD"  # `git stash` leaves no other trace in HEAD's reflog
_CONFLICT_MARKERS = (b"<<<<<<<", b"|||||||", b"=======", b">>>>>>>")


@dataclass(slots=True)
class OwnWork:
    """The calls' own changes of one path, newest first. Each has the id of the recorded change that contains it."""

    changes: list[SavedChange] = field(default_factory=list)
    absence: str = ""  # describes further changes that are not in the checkout now
    risk: str = ""  # why `changes` may still include git's work


class PlacedChange(NamedTuple):
    """An own change, with the branch on which it was made and the commit that was checked out."""

    change: SavedChange
    branch: bytes
    commit: bytes


class GitWork:
    """What git has done during the selected calls. Close it after use.

    Attributes:
        changed_paths: the files that git has changed, among those passed to `subtract`.
    """

    def __init__(self, journal: Journal, calls: Iterable[int], is_reverted: Callable[[SavedChange], bool]) -> None:
        self._journal = journal
        self._is_reverted = is_reverted
        self._cleanup = ExitStack()
        self.close = self._cleanup.close
        self.changed_paths: set[bytes] = set()
        self._records: dict[bytes, dict[int, HeadRecord]] = {}  # by checkout and call, oldest first
        for call in _with_unlisted_calls(journal, calls):
            for checkout, record in load_records(journal, call).items():
                self._records.setdefault(checkout, {})[call] = record
        self._checkouts: dict[bytes, CheckoutTimeline] = {}

    def subtract(self, path: bytes, changes: list[SavedChange], current: FileVersion) -> OwnWork:
        """Return a path's changes (newest first) without git's part, as far as its `current` version has them."""
        checkout = self._find_checkout(os.path.dirname(path))
        if checkout is None or changes[0].is_history:
            return OwnWork(changes)
        replay = FileReplay(self._journal, checkout, path, self._is_reverted)
        try:
            for (record, _), group in groupby(reversed(changes), key=checkout.find_step):
                replay.add(list(group), record)
                replay.cancel_popped_stash(record)
        except InseparableChange as error:
            return OwnWork(changes, risk=str(error))
        if replay.has_git_changed_it:
            self.changed_paths.add(path)
        return replay.select_present(current, checkout.now.branch, checkout.now.commit)

    def _find_checkout(self, directory: bytes) -> CheckoutTimeline | None:
        while not os.path.lexists(directory + b"/.git"):
            if directory == b"/":
                return None
            directory = os.path.dirname(directory)
        if directory not in self._checkouts:
            commits = CheckoutHistory(directory, self._cleanup)
            records = self._records.get(directory, {})
            self._checkouts[directory] = CheckoutTimeline(self._journal, directory, commits, records)
        return self._checkouts[directory]


class CheckoutTimeline:
    """The moves of one checkout's HEAD during the selected calls, and its state `now`."""

    def __init__(self, journal: Journal, root: bytes, commits: CheckoutHistory, records: dict[int, HeadRecord]) -> None:
        self._journal = journal
        self._root = root
        self._records = records | _join_stopped_calls(records)
        self.commits = commits
        self.now = read_head(root)
        self.calls_with_git = {call for call, record in records.items() if record.has_git_run}
        self.find_record = cache(self._find_record)

    def find_step(self, change: SavedChange) -> tuple[HeadRecord, int]:
        """Return a change's record, and a number that tells apart calls whose records are equal because HEAD rested."""
        record = self.find_record(change.call)
        return record, 0 if record.moves else change.call

    def _find_record(self, call: int) -> HeadRecord:
        if call in self._records:
            return self._records[call]
        # Submodules and changes outside of calls have no record, but the snapshots may have their reflog.
        changes = self._journal.list_changes([call], with_undone=True)
        moves = history.list_saved_moves(self._journal, changes, self._root)
        if moves:
            self.calls_with_git.add(call)
        return HeadRecord(HeadState(), HeadState(), moves)


def _with_unlisted_calls(journal: Journal, calls: Iterable[int]) -> list[int]:
    """Add the agents' calls that changed no file, such as the commit that ends a merge. Return all, oldest first."""
    ids = ", ".join(map(str, calls))
    query = f"""SELECT id FROM calls WHERE id IN ({ids})
        OR NOT is_listed AND (workspace, agent) IN (SELECT workspace, agent FROM calls WHERE id IN ({ids}))"""
    return sorted(call for (call,) in journal.run(query))


def _join_stopped_calls(records: dict[int, HeadRecord]) -> dict[int, HeadRecord]:
    """Return one shared record for the calls from the stop of a merge or rebase to its end."""
    joined: dict[int, HeadRecord] = {}
    calls: list[int] = []
    for call, record in records.items():
        if not record.before.is_stopped:
            calls = [call]
        elif calls and records[calls[-1]].after == record.before:
            calls.append(call)
        else:  # somebody else has begun or continued the operation
            calls = []
        if len(calls) > 1 and not record.after.is_stopped:
            moves = [move for call_id in calls for move in records[call_id].moves]
            joined |= dict.fromkeys(calls, HeadRecord(records[calls[0]].before, record.after, moves))
    return joined


class FileReplay:
    """Collects the own changes of one path. `is_reverted` is False for a change that the undo keeps."""

    def __init__(
        self, journal: Journal, checkout: CheckoutTimeline, path: bytes, is_reverted: Callable[[SavedChange], bool]
    ) -> None:
        self._journal = journal
        self._checkout = checkout
        self._commits = checkout.commits
        self._path = path
        self._is_reverted = is_reverted
        self._own: list[PlacedChange] = []  # oldest first
        self._stashed: list[PlacedChange] = []  # those of them that may have moved lines into a stash
        self._has_head_moved = False  # since the first change began
        self.has_git_changed_it = False

    def add(self, changes: list[SavedChange], record: HeadRecord) -> None:
        """Add the own part of the changes (oldest first) that were made during a record.

        Raises:
            InseparableChange: git's part is unknown, or overlaps with other work.
        """
        self._has_head_moved |= bool(record.before.branch) and record.before != self._checkout.now
        operations = []
        if any(change.call in self._checkout.calls_with_git for change in changes):
            if record.before.is_stopped or record.after.is_stopped:
                raise InseparableChange("git changed it in a merge or rebase that these calls ran only a part of")
            operations = self._commits.list_operations(record.moves)

        incoming = [operation for operation in operations if not operation.is_commit and self._touches(operation)]
        is_one_call = changes[0].call == changes[-1].call
        if not incoming and (is_one_call or not operations):
            self._own += [PlacedChange(change, record.after.branch, record.before.commit) for change in changes]
            return
        if any(earlier.new != later.old for earlier, later in pairwise(changes)):
            raise InseparableChange("git and somebody else changed it at the same time")

        whole = changes[-1]._replace(old=changes[0].old, is_unclear=any(change.is_unclear for change in changes))
        self.has_git_changed_it |= bool(incoming) and not (whole.old.is_directory or whole.new.is_directory)
        if not is_one_call and whole.is_unclear:
            whole = whole._replace(is_unclear=self._has_unexplained_lines(changes, incoming))
        count_before = len(self._own)
        self._replay(whole, operations, record)
        if len(self._own) > count_before:  # the undo must mark all these changes as undone
            last = self._own[-1]
            self._own += [_without_effect(last, change.id, last.change.new) for change in changes[:-1]]

    def cancel_popped_stash(self, record: HeadRecord) -> None:
        """Drop the latest own change together with an earlier `git stash`, if it only brought the stashed lines back.

        The lines can be anybody's, so reverting only one of the two changes would remove or duplicate their work.
        """
        if not self._own:
            return
        latest = self._own[-1]
        self._stashed = [placed for placed in self._stashed if placed in self._own]
        for stashed in reversed(self._stashed):
            start = self._own.index(stashed)
            # After a conflict, the pop and its resolution are several changes.
            for first in reversed(range(start + 1, len(self._own))[-POP_CHANGES_MAX:]):
                popped = squash_consecutive([placed.change for placed in reversed(self._own[first:])])
                if len(popped) == 1 and self._are_opposite(stashed.change, popped[0]):
                    del self._own[first:]
                    del self._own[start]
                    return
        if any(move.message == _STASH_MESSAGE for move in record.moves):
            self._stashed = [*self._stashed, latest][-STASHES_MAX:]

    def select_present(self, current: FileVersion, branch: bytes, head: bytes) -> OwnWork:
        """Return the own changes that a version has. A switch, stash or reset may have taken others out of it.

        `branch` and the commit `head` were checked out when the file had that version.
        """
        if not self._has_head_moved:
            return OwnWork([placed.change for placed in reversed(self._own)])
        work = OwnWork()
        absent_ids = set()
        version = current
        for placed in reversed(self._own):
            change = placed.change
            reverted = revert(self._journal, version, change.old, change.new)
            is_other_branch = placed.branch not in (b"", branch)
            is_absent = reverted == version or (is_other_branch and not self._was_carried_over(placed, version, head))
            if is_absent and change.old != change.new:
                absent_ids.add(change.id)
                if not self._is_reverted(change):
                    continue
                if is_other_branch:
                    name = placed.branch[:100].decode(errors="replace")
                    work.absence = f"was changed on {name}; switch to that branch and repeat the undo"
                elif not work.absence:
                    work.absence = f"lacks the change of c-{change.call}; it is stashed, reverted or on another branch"
                continue
            work.changes.append(change)
            if reverted is not None and self._is_reverted(change):
                version = reverted
        # Without its id, a change is not marked as undone, so its other part can be undone later.
        work.changes = [change._replace(id=0) if change.id in absent_ids else change for change in work.changes]
        return work

    def _replay(self, change: SavedChange, operations: list[GitOperation], record: HeadRecord) -> None:
        """Apply git's operations to `change.old`, and add each difference that they do not explain as an own change."""
        version = change.old
        branch = record.before.branch
        for operation in operations:
            former_branch = branch
            branch = operation.new_branch or branch
            if not self._touches(operation):
                continue
            base = self._check_out(operation.base, change)
            result = self._check_out(operation.result, change)
            applied = revert(self._journal, version, old=result, new=base)
            if operation.is_commit:
                applied = result if applied is None else applied
                self._add_difference(change._replace(old=version, new=applied), branch, operation.base)
            elif applied is None:
                work = self.select_present(version, former_branch, record.before.commit)
                applied = self._apply_without(work, change._replace(old=version), base, result)
            version = applied
        self._add_difference(change._replace(old=version), record.after.branch, record.after.commit)

    def _apply_without(self, work: OwnWork, change: SavedChange, base: FileVersion, result: FileVersion) -> FileVersion:
        """Return `change.old` without the earlier `work`, and with the difference from `base` to `result`."""
        earlier = [own for own in work.changes if self._is_reverted(own)]
        version: FileVersion | None = change.old
        for own in squash_consecutive(earlier):
            if version is not None:
                version = revert(self._journal, version, own.old, own.new)
        if version is not None:
            version = revert(self._journal, version, old=result, new=base)
        if version is None:
            raise InseparableChange("git brought changes that conflict with other work in it")
        # Reverting the rest of `change` now reverts the earlier changes too.
        if self._is_reverted(change):
            for index, placed in enumerate(self._own):
                if placed.change in earlier:
                    self._own[index] = _without_effect(placed, placed.change.id, version)
        return version

    def _add_difference(self, change: SavedChange, branch: bytes, commit: bytes) -> None:
        if _as_git_sees(change.old) != _as_git_sees(change.new):
            self._own.append(PlacedChange(change, branch, commit))

    def _touches(self, operation: GitOperation) -> bool:
        if operation.base == operation.result:
            return False
        before = self._commits.find_entry(operation.base, self._path)
        return before != self._commits.find_entry(operation.result, self._path)

    def _check_out(self, commit: bytes, change: SavedChange) -> FileVersion:
        """Return the path's version in a commit, with the permissions and line endings that it has in `change`."""
        entry = self._commits.find_entry(commit, self._path)
        on_disk = [version for version in (change.old, change.new) if version != ABSENT]
        for version in on_disk:
            if _as_git_sees(version) == _as_git_sees(entry):
                return version
        if entry == ABSENT or entry.is_directory:
            return entry
        texts = [self._journal.read(version) for version in on_disk if not version.is_directory]
        if None in texts:
            raise InseparableChange("git changed it, and it cannot be compared with the commit")

        data = self._commits.read(entry)
        has_crlf = all(text and b"\r\n" in text for text in texts)
        if has_crlf and b"\r" not in data and b"\0" not in data:
            data = data.replace(b"\n", b"\r\n")
        modes = [version.mode for version in on_disk if _as_git_sees(version).mode == _as_git_sees(entry).mode]
        version = FileVersion(modes[0] if modes else entry.mode, self._journal.save(data))
        if not version.is_copied:  # two unsaved versions look equal, as if git had changed nothing
            raise InseparableChange("git changed it, and the snapshots have no room to compare it with the commit")
        return version

    def _has_unexplained_lines(self, changes: list[SavedChange], incoming: list[GitOperation]) -> bool:
        """Return whether a change of uncertain authorship has added or removed a line for good, and git has not.

        The command that stops at a conflict does not name the file, so its change is always uncertain.
        """
        if self._journal.read(changes[-1].new) is None:
            return True
        old_lines = self._read_lines(changes[0].old)
        new_lines = self._read_lines(changes[-1].new)
        added = new_lines - old_lines
        removed = old_lines - new_lines
        for operation in incoming:
            incoming_lines = self._read_committed_lines(operation.result)
            added -= incoming_lines
            removed -= self._read_committed_lines(operation.base) - incoming_lines
        unexplained = added | removed
        for change in changes:
            lines = unexplained & (self._read_lines(change.old) ^ self._read_lines(change.new))
            if change.is_unclear and not all(line.startswith(_CONFLICT_MARKERS) for line in lines):
                return True
        return False

    def _was_carried_over(self, placed: PlacedChange, version: FileVersion, head: bytes) -> bool:
        """Return whether a version from another branch has a change, as after a merge or `git switch -c`."""
        old_lines = self._read_lines(placed.change.old)
        new_lines = self._read_lines(placed.change.new)
        added_lines = new_lines - old_lines
        if added_lines:
            return added_lines <= self._read_lines(version)

        # A deletion leaves no trace. It is here if this branch once had what was deleted.
        with suppress(InseparableChange):
            was_uncommitted = bool(old_lines - new_lines - self._read_committed_lines(placed.commit))
            if was_uncommitted or not self._touches(GitOperation(placed.commit, head)):
                return True
            return self._commits.find_common_ancestor(placed.commit, head) == placed.commit
        return False

    def _are_opposite(self, one: SavedChange, other: SavedChange) -> bool:
        """Return whether each of two changes adds exactly the lines that the other removes."""
        if (one.old, one.new) == (other.new, other.old):
            return one.old.is_copied or one.new.is_copied
        versions = (one.old, other.old, one.new, other.new)
        texts = [text for text in map(self._journal.read, versions) if text is not None]
        if len(texts) < len(versions):
            return False
        one_old, other_old, one_new, other_new = (Counter(text.splitlines()) for text in texts)
        return one_old != one_new and one_old + other_old == one_new + other_new

    def _read_lines(self, version: FileVersion) -> set[bytes]:
        return set((self._journal.read(version) or b"").splitlines())

    def _read_committed_lines(self, commit: bytes) -> set[bytes]:
        return set(self._commits.read(self._commits.find_entry(commit, self._path)).splitlines())


def _without_effect(placed: PlacedChange, change_id: int, version: FileVersion) -> PlacedChange:
    """Return a change that reverts nothing, but makes the undo mark `change_id` as undone."""
    return placed._replace(change=placed.change._replace(id=change_id, old=version, new=version))


def _as_git_sees(version: FileVersion) -> FileVersion:
    """Return a version without the permissions that git does not store."""
    if version.is_directory:
        return FileVersion(stat.S_IFDIR, b"")
    executable = version.mode & stat.S_IXUSR if stat.S_ISREG(version.mode) else 0
    return FileVersion(stat.S_IFMT(version.mode) | executable, version.content)
