"""Deals with the files that a scan does not save: saves those that a call or an undo needs, and reports the others."""

from __future__ import annotations

import os
from collections import Counter
from fnmatch import fnmatchcase
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from claudebench.agents.undo.authors import RunningCall, find_fixed_part, session_of_agent
from claudebench.agents.undo.journal import is_within
from claudebench.agents.undo.model import WAIT_S, CheckoutProtection, LeftOutFolder
from claudebench.agents.undo.path_globs import PathGlobs
from claudebench.agents.undo.priorities.generated import can_be_rebuilt
from claudebench.agents.undo.restore import relative
from claudebench.agents.undo.versions import ABSENT, UNSAVED

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.agents.undo.journal import Journal
    from claudebench.agents.undo.model import ProtectionState
    from claudebench.agents.undo.priorities.ignores import FileGroup
    from claudebench.agents.undo.priorities.samples import DataFile
    from claudebench.agents.undo.scanner import Scanner

LATE_COMMANDS_MIN = 3  # in a row, before a checkout counts as slow
LEFT_OUT_MAX = 20
UNSAVED_CHECKED_MAX = 10_000  # for one glob
SEARCHES_MAX = 8  # of unsaved folders, for one call
DISK_FULL = "the disk of the snapshots is nearly full"
_IGNORE_HINT = "add data and build output to .gitignore"
_CREATOR = """SELECT agent, call FROM changes JOIN authors ON change = changes.id JOIN calls ON call = calls.id
    WHERE path = ? AND old_mode = 0 ORDER BY change DESC LIMIT 1"""
_HAS_DELETED = "SELECT 1 FROM authors JOIN changes ON change = id WHERE call = ? AND new_mode = 0 AND NOT is_history"


class DiscardedPaths(NamedTuple):
    """The paths that a command deletes or reverts."""

    globs: PathGlobs  # matches them and everything below them
    fixed_part: bytes  # of the glob
    patterns: list[bytes]  # for each level of the glob
    includes_ignored: bool  # False for commands such as `git reset --hard`


class CheckoutCoverage:
    """Knows which parts of each checkout are not saved, and why."""

    def __init__(self, journal: Journal, scanner: Scanner) -> None:
        self._journal = journal
        self._scanner = scanner
        self._late_commands: Counter[bytes] = Counter()  # by checkout

    def scan_with_named(self, call: RunningCall, tree_scan: Iterator[None]) -> Iterator[None]:
        """Run the scan of a command's trees, and also save what the command names or discards."""
        scanner = self._scanner
        for path, root in call.files.items():  # first, because the scan of the trees may be late
            if root not in scanner.scanned_roots or scanner.may_skip(path):
                scanner.scan_file(root, path)
                yield
        yield from tree_scan

        discards = _list_discards(call)
        skipped = [paths.fixed_part for paths in discards if scanner.may_skip(paths.fixed_part)]
        for path in skipped:
            if root := scanner.ignores.rules_for(path).root:
                scanner.scan_discarded(root, path)
                yield
        if skipped:
            yield from scanner.visit_pending(call.trees)
        for path, root in call.files.items():
            if next(self._journal.list_unsaved(path), b"") == path:  # the scan has deferred it, or left out its folder
                scanner.scan_file(root, path)
                yield
        if discards:
            yield from scanner.catch_up(lambda path: any(self._reaches(paths, path) for paths in discards))

    def read_moved(self, call: RunningCall) -> Iterator[None]:
        """Read the deferred files that an ended call may have moved. Without their content, they would look lost."""
        if self._scanner.has_deferred_changes:
            changes = self._journal.list_changes([call.id])
            deleted_names = {os.path.basename(change.path) for change in changes if change.new == ABSENT}
            moved = {change.path for change in changes if os.path.basename(change.path) in deleted_names}
            yield from self._scanner.catch_up(moved.__contains__)

    def refresh(self, paths: set[bytes]) -> Iterator[None]:
        """Bring the paths of an undo up to date, including those that wait in a backlog or are left out."""
        yield from self._scanner.catch_up(paths.__contains__)
        left_out = set(self._journal.list_left_out())
        for path in paths if left_out else ():
            rules = self._scanner.ignores.rules_for(path)
            if rules.ignored_folder in left_out:
                self._scanner.scan_file(rules.root, path)
                yield

    def find_unsaved(self, call: RunningCall) -> bytes:
        """Return a path that a call names or discards and that is not saved, or b''."""
        for path in call.files:
            if unsaved := next(self._journal.list_unsaved(path), b""):
                return unsaved
        for paths in _list_discards(call):
            candidates = self._journal.list_unsaved(paths.fixed_part)
            for path in islice(candidates, UNSAVED_CHECKED_MAX):
                if self._reaches(paths, path):
                    return path
            if unchecked := next(candidates, b""):
                return unchecked
        return b""

    def find_doomed_data(self, call: RunningCall) -> bytes:
        """Return an unsaved path in which a call deletes ignored files that no tool can rebuild, or b''."""
        for paths, unsaved in islice(self._list_reached_data(call), SEARCHES_MAX):
            # Look at the files, because `find . -name '*.orig' -delete` reaches every folder and harms none.
            for file in self._scanner.samples.walk(unsaved):
                if paths.globs.match(file.path) and self._is_data(file.path):
                    return unsaved
        return b""

    def _list_reached_data(self, call: RunningCall) -> Iterator[tuple[DiscardedPaths, bytes]]:
        for paths in _list_discards(call):
            if not paths.includes_ignored:
                continue
            for path in islice(self._journal.list_unsaved(paths.fixed_part), UNSAVED_CHECKED_MAX):
                if os.path.isdir(path):
                    is_reached = self._reaches(paths, path) and self._is_data(path + b"/")
                else:
                    is_reached = paths.globs.match(path) and self._is_data(path)
                if is_reached and not self._is_own_output(path, call):
                    yield paths, path

    def _is_data(self, path: bytes) -> bool:
        group = self._scanner.ignores.group_of(path)
        return group.is_ignored and not can_be_rebuilt(path, group.root)

    def _is_own_output(self, path: bytes, call: RunningCall) -> bool:
        """Return whether the call's session has created a path or its ignored folder, and not by a move."""
        for created in (path, self._scanner.ignores.rules_for(path).ignored_folder):
            agent, creation = self._journal.run(_CREATOR, (created,)).fetchone() or ("", 0)
            if session_of_agent(agent) == session_of_agent(call.start.agent):
                return not self._journal.read_value(_HAS_DELETED, creation)
        return False

    def sample_named(self, call: RunningCall) -> None:
        """Add the files that a call's patterns match in unsaved ignored folders to the samples.

        After `mv data/raw .`, an undo would otherwise see only new files, and remove the only copy.
        """
        samples = self._scanner.samples
        named: dict[bytes, list[DataFile]] = {}  # by folder
        for folder, top, glob in islice(self._list_unsaved_globs(call), SEARCHES_MAX):
            pattern = PathGlobs({glob})
            named.setdefault(folder, []).extend(file for file in samples.walk(top) if pattern.match(file.path))
        for folder, files in named.items():
            samples.add(folder, files)

    def _list_unsaved_globs(self, call: RunningCall) -> Iterator[tuple[bytes, bytes, bytes]]:
        for glob in sorted(call.written_globs | call.edited_globs):
            top = os.fsencode(find_fixed_part(os.fsdecode(glob)))
            if top == glob or not os.path.isdir(top):  # a directory alone matches no file
                continue
            folder = self._scanner.ignores.rules_in(top).ignored_folder
            if folder and not call.discards(top) and any(self._journal.list_unsaved(top)):
                yield folder, top, glob

    def _reaches(self, paths: DiscardedPaths, path: bytes) -> bool:
        """Return whether a command may discard a path, or something below it."""
        if not is_within(path, paths.fixed_part):
            return False
        if paths.includes_ignored:
            return all(map(fnmatchcase, path.split(b"/"), paths.patterns))
        # Git's own wildcards also match slashes, so the levels of the glob rule nothing out.
        is_directory = self._journal.get(path).version.is_directory
        group = self._scanner.ignores.group_of(path + b"/" if is_directory else path)
        return not group.is_ignored and b"/.git/" not in path

    def count_command(self, checkout: bytes, *, is_late: bool) -> None:
        """Note whether the snapshot before a command was late."""
        if is_late:
            self._late_commands[checkout] += 1
        else:
            self._late_commands.pop(checkout, None)

    def list_protection(self) -> list[CheckoutProtection]:
        """Return the state of each known checkout that still exists."""
        refused_groups = self._list_refused()
        folders = self._journal.list_left_out()
        protections = []
        for root in sorted(self._scanner.roots):
            if not os.path.lexists(root + b"/.git"):
                continue
            refused = {group: path for group, path in refused_groups.items() if group.root == root}
            state, reason, remedy = self._assess(root, refused)
            left_out = list(islice(self._describe_left_out(root, folders, refused), LEFT_OUT_MAX))
            name = root.decode(errors="replace")
            protections.append(
                CheckoutProtection(checkout=name, state=state, reason=reason, remedy=remedy, left_out=left_out)
            )
        return protections

    def _list_refused(self) -> dict[FileGroup, bytes]:
        """Return an example of each group that still gets no space. The user may have ignored or deleted it since."""
        shares = self._scanner.shares
        shares.refused = {
            self._scanner.ignores.group_of(path): path
            for path in shares.refused.values()
            if self._journal.get(path.rstrip(b"/")).version.content == UNSAVED
        }
        return shares.refused

    def _assess(self, root: bytes, refused: dict[FileGroup, bytes]) -> tuple[ProtectionState, str, str]:
        """Return a checkout's state, with its reason and remedy."""
        if self._journal.is_disk_full:
            return "disk_full", DISK_FULL, "free some space"
        for group, path in refused.items():
            if not group.is_ignored and group.folder != b".git/":
                reason = f"some files, such as {relative(path, root)[-200:]}, do not fit"
                return "full", reason, f"raise undo_max_mb, or {_IGNORE_HINT}"
        if self._late_commands[root] >= LATE_COMMANDS_MIN:
            return "slow", f"its snapshots take longer than {WAIT_S:g} seconds", _IGNORE_HINT
        return ("protected" if root in self._scanner.scanned_roots else "scanning"), "", ""

    def _describe_left_out(
        self, root: bytes, folders: list[bytes], refused: dict[FileGroup, bytes]
    ) -> Iterator[LeftOutFolder]:
        for folder in folders:
            if self._scanner.ignores.rules_for(folder).root == root:
                reason = f"ignored by git, {self._scanner.bounds.describe_excess(folder)}"
                yield LeftOutFolder(f"{relative(folder, root)}/", reason, is_ignored=True)
        for group in refused:
            pattern = (group.folder + b"*" + group.extension).decode(errors="replace")
            if group.is_ignored:
                yield LeftOutFolder(pattern, "ignored by git, too large", is_ignored=True)
            elif group.folder == b".git/":
                yield LeftOutFolder(pattern, "git's own data, too large", is_ignored=True)


def _list_discards(call: RunningCall) -> list[DiscardedPaths]:
    discards = []
    for fixed_part, (glob, kind) in zip(call.discarded, call.start.discarded, strict=False):
        # `**` stands for any number of levels, and so can any wildcard in a git command.
        head, recursive, _ = os.fsencode(glob).partition(b"**")
        patterns = (head + recursive).rstrip(b"/").split(b"/") if kind == "all" else []
        includes_ignored = kind not in ("tracked", "untracked")
        globs = PathGlobs({os.fsencode(f"{glob}/**")})
        discards.append(DiscardedPaths(globs, fixed_part, patterns, includes_ignored))
    return discards
