"""Works out what an undo does with each file. It changes nothing in the checkout.

A file's changes are reverted newest first. A three-way merge preserves what others have changed since. If the merge
conflicts, or the current content could not be saved, the file is skipped. So is everything that depends on it: its
directory, the other files of its SQLite database, and any file to which its content was moved.

The *journal* is the SQLite database of saved file versions and changes. A *root* is the top directory of a checkout, or
a git directory.
"""

from __future__ import annotations

import os
import stat
from contextlib import closing, suppress
from dataclasses import dataclass, field
from itertools import pairwise
from textwrap import shorten
from typing import TYPE_CHECKING, NamedTuple

from claudebench.agents.undo import history
from claudebench.agents.undo.authors import session_of_agent
from claudebench.agents.undo.git.own_changes import GitWork, OwnWork
from claudebench.agents.undo.journal import ABSENT, EXCLUDED, FORGOTTEN, LISTED, UNSAVED, FileVersion, is_within
from claudebench.agents.undo.merging import revert, squash_consecutive
from claudebench.agents.undo.model import UNDO_MARK
from claudebench.agents.undo.open_files import OpenFiles, list_database_files
from claudebench.agents.undo.versions import LEFT_OUT

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from claudebench.agents.undo.journal import Journal, SavedChange
    from claudebench.agents.undo.model import Action, UndoSelection
    from claudebench.agents.undo.scanner import Scanner

COMMAND_CHARACTERS_MAX = 60
MOVED_LINES_MIN = 5  # two files can share fewer lines by chance
WRITES = ("restore", "remove", "merge", "history")  # the actions that change the disk
HIDDEN = "-"  # the label of a step that is not shown to the user
_NOT_SAVED_REASONS = {
    EXCLUDED: "is never saved; install or build it again",
    FORGOTTEN: "was erased by `undo forget`",
    LEFT_OUT: "is ignored by git, and was too large to save",
    UNSAVED: "was not saved",
}
# A directory that has all entries of one of these layouts is a repository: git's, or Jujutsu's.
_REPOSITORY_LAYOUTS = ((b"/HEAD", b"/objects", b"/refs"), (b"/repo/op_store",))
_AGENTS_UNDONE_BY_CALL = """SELECT DISTINCT agent FROM authors AS undo JOIN changes ON undone_by = undo.change
    JOIN authors ON authors.change = changes.id JOIN calls ON calls.id = authors.call WHERE undo.call = ?"""
_HAS_LATER_CHANGE = "SELECT 1 FROM changes WHERE path = ? AND id > ?"
# The calls, other than undos, that changed a file in a range of paths after a given change.
_LATER_CALLS_IN_RANGE = """SELECT DISTINCT call
    FROM changes JOIN authors ON change = changes.id JOIN calls ON call = calls.id
    WHERE path > ? AND path < ? AND change > ? AND (agent != '' OR summary NOT LIKE 'undo %') AND NOT is_history"""
_LAST_DIRECTORY_MODE = f"SELECT old_mode FROM changes WHERE path = ? AND old_mode & {stat.S_IFDIR} ORDER BY id DESC"
_OVERRIDE_HINT = "to revert it anyway, name it with --only"


class SelectedCall(NamedTuple):
    """A call that the user wants to undo."""

    agent: str
    checkout: bytes


SelectedCalls = dict[int, SelectedCall]  # by call id, newest first


@dataclass(slots=True)
class FileStep:
    """The planned action for one path, which takes it from its `current` version to the `target` version."""

    action: Action
    path: bytes
    current: FileVersion
    target: FileVersion
    detail: str = ""  # an explanation for the user
    changes: list[SavedChange] = field(default_factory=list)  # the changes that the step reverts, newest first
    label: str = ""  # shown instead of the path, or HIDDEN

    @property
    def writes(self) -> bool:
        """Whether the step changes the disk."""
        return self.action in WRITES

    def skip(self, reason: str) -> None:
        """Change the step so that it leaves the path alone."""
        self.action = "skip"
        self.detail = reason


class UndoPlanner:
    """Plans one undo: chooses an action for every path that the selected calls have changed.

    Attributes:
        only: the paths that the user named with `--only`. If it is empty, all paths are planned.
        agents: the agents that the undo affects, and that should be notified. `plan` adds to it.
        cancelled: changes that need no step, as when a file was created and then deleted. `plan` fills it.
    """

    def __init__(self, journal: Journal, scanner: Scanner, calls: SelectedCalls, selection: UndoSelection) -> None:
        self._journal = journal
        self._scanner = scanner
        self._calls = calls
        self._lease_holders = selection.leased
        self._with_unsure = selection.with_unsure
        self._steps: dict[bytes, FileStep] = {}
        self._remarks: list[FileStep] = []  # about changes that stay; their path can be in `_steps` too
        self.cancelled: list[SavedChange] = []
        self.only = {path for name in selection.only for path in self.locate(name)}
        self.agents = {call.agent for call in calls.values() if call.agent}
        for call_id in calls:  # undoing an undo affects the agents whose work it reverted
            self.agents |= {agent for (agent,) in journal.run(_AGENTS_UNDONE_BY_CALL, (call_id,)) if agent}
        self._selected_sessions = {session_of_agent(agent) for agent in self.agents}

    def locate(self, name: str) -> set[bytes]:
        """Resolve a path from `--only` in each selected checkout, and add its possible SQLite companion files."""
        paths: set[bytes] = set()
        for call in self._calls.values():
            path = os.path.normpath(os.path.join(call.checkout, os.fsencode(name)))
            paths.update(list_database_files(path))
        return paths

    def includes(self, path: bytes) -> bool:
        """Return whether a path passes the `--only` filter."""
        return not self.only or any(is_within(path, named) for named in self.only)

    def plan(self) -> list[FileStep]:
        """Return all steps of the undo, including the skipped ones."""
        changes = self._journal.list_changes(self._calls)
        self._plan_own_work(changes)
        if not self.only:
            for step in self._plan_history(changes):
                self._steps.setdefault(step.path, step)

        self._fall_back_to_earlier_copies()
        self._keep_open_files(list(self._steps.values()))
        written_paths = {path for path, step in self._steps.items() if step.writes}
        self._remarks = [step for step in self._remarks if step.action != "unsure" or step.path in written_paths]

        # Skipping or adding one step can affect others, so repeat these checks until nothing changes.
        previous_writes = None
        while True:
            writes = [step for step in self._steps.values() if step.writes]
            if writes == previous_writes:
                return [*self._steps.values(), *self._remarks]
            self._keep_databases_whole(writes)
            self._keep_moved_files(writes)
            self._plan_directories(writes)
            previous_writes = writes

    def _plan_own_work(self, changes: list[SavedChange]) -> None:
        """Add a step for each path that the calls themselves have changed. Changes that git has brought stay."""
        risks = self._find_risks(changes)
        changes_by_path = self._select_changes(changes)
        # A clone or worktree that the calls have created goes as a whole, with everything that they pulled into it.
        created = [change.path for change in changes if change.old == ABSENT]
        new_checkouts = tuple(path.removesuffix(b".git") for path in created if path.endswith(b"/.git"))
        with closing(GitWork(self._journal, self._calls, self._is_reverted)) as git_work:
            for path in sorted(changes_by_path, reverse=True):  # entries before their directory
                current = self._find_current_version(path)
                work = OwnWork(changes_by_path[path])
                if not path.startswith(new_checkouts):
                    work = git_work.subtract(path, work.changes, current)
                step = None
                if work.risk:
                    step = self._plan_file(path, work.changes, work.risk)
                elif work.changes:
                    step = self._plan_path(path, work.changes, risks.get(path, ""))
                if step:
                    self._steps[path] = step
                    if step.action == "merge" and path in git_work.changed_paths:
                        step.detail = "keeps what git brought"
                if work.absence:
                    self._explain_absence(path, current, work)

        database_logs = [path for path in changes_by_path if path.endswith(b"-wal")]
        for log in database_logs:
            self._plan_closed_database(log, changes_by_path)

        if kept_count := len(git_work.changed_paths - self._steps.keys()):
            checkout = next(iter(self._calls.values())).checkout
            files = "1 file" if kept_count == 1 else f"{kept_count} files"
            detail = f"{files} that only git changed, as in a pull or a switch; use git to go back"
            self._remarks.append(FileStep("skip", checkout, ABSENT, ABSENT, detail))

    def _explain_absence(self, path: bytes, current: FileVersion, work: OwnWork) -> None:
        """State that git has taken a change out of a file. This replaces a conflict, which only follows from it."""
        step = self._steps.get(path)
        if step and step.action == "skip" and not work.risk:
            step.detail = work.absence
        else:
            self._remarks.append(FileStep("skip", path, current, current, work.absence))

    def _is_reverted(self, change: SavedChange) -> bool:
        """Return whether the undo may revert a change, as far as its authorship is concerned."""
        if not change.is_unclear or self.only or self._with_unsure:
            return True
        # Restoring a deleted or emptied file destroys nothing, whoever has erased it.
        return self._erases(change)

    def _select_changes(self, changes: list[SavedChange]) -> dict[bytes, list[SavedChange]]:
        """Return the changes that are reverted file by file, grouped by path.

        Reverting some of a repository's internal files would corrupt it. Files in `.git` are therefore selected only if
        the whole git directory was deleted or the user named them. Files of other repositories are never selected.
        """
        allowed_git_paths = [path for path in self.only if b"/.git/" in path]
        for change in changes:
            if change.new == ABSENT and history.HEAD.search(change.path) and not os.path.lexists(change.path):
                deleted_git_dir = os.path.dirname(change.path)
                allowed_git_paths.append(deleted_git_dir)
        other_repositories = _find_other_repositories(changes, self._scanner.roots)

        changes_by_path: dict[bytes, list[SavedChange]] = {}
        for change in changes:
            if change.is_history:
                is_allowed = any(is_within(change.path, path) for path in allowed_git_paths)
            else:
                is_allowed = not change.path.startswith(other_repositories)
            if is_allowed and self.includes(change.path):
                changes_by_path.setdefault(change.path, []).append(change)
        return changes_by_path

    def _find_risks(self, changes: list[SavedChange]) -> dict[bytes, str]:
        """Return the paths that are too risky to revert unless the user names them, each with the reason."""
        risks: dict[bytes, str] = {}
        for call_id in self._calls:
            risks |= _find_possible_renames(self._journal.list_changes([call_id]), self._is_unsaved)
        risks |= self._find_files_in_shared_checkouts(changes)
        return risks

    def _find_files_in_shared_checkouts(self, changes: list[SavedChange]) -> dict[bytes, str]:
        """Return the files of newly created worktrees and clones that others have since worked in, with a reason."""
        risks = {}
        creations = [change for change in changes if change.old == ABSENT]
        for creation in creations:
            if not creation.path.endswith(b"/.git"):
                continue
            checkout = os.path.dirname(creation.path)
            # "0" follows "/" in ASCII, so this range covers all paths below the checkout.
            rows = self._journal.run(_LATER_CALLS_IN_RANGE, (checkout + b"/", checkout + b"0", creation.id))
            other_calls = {call_id for (call_id,) in rows} - self._calls.keys()
            if other_calls:
                reason = f"somebody else has worked in the checkout {_display_name(checkout)}"
                risks.update({change.path: reason for change in creations if is_within(change.path, checkout)})
        return risks

    def _plan_path(self, path: bytes, changes: list[SavedChange], risk: str) -> FileStep | None:
        """Return a path's step, if it needs one. Changes of uncertain authorship stay unless the user named it."""
        unsure = [change for change in changes if change.is_unclear]
        if not unsure:
            return self._plan_file(path, changes, risk)
        remark = self._describe_doubt(unsure[0])
        unsure = [change for change in unsure if not self._is_reverted(change)]
        if not unsure:
            step = self._plan_file(path, changes, risk)
            if step and not step.detail:
                step.detail = remark
            return step

        doubt = self._describe_doubt(unsure[0])
        certain = [change for change in changes if self._is_reverted(change)]
        step = self._plan_file(path, certain, risk) if certain else None
        if step and step.writes:
            if step.action == "merge":
                step.detail = "keeps the changes that others may have made"
            self._remarks.append(FileStep("unsure", path, step.current, step.current, doubt, unsure))
            return step

        # Offer the path only if naming it would revert it. Otherwise, the obstacle is the more useful message.
        step = self._plan_file(path, changes, risk)
        if step and step.writes:
            step.action = "unsure"
            step.detail = doubt
        return step

    def _erases(self, change: SavedChange) -> bool:
        """Return whether a change has deleted or emptied a path that existed."""
        is_emptied = change.new.content != change.old.content and self._journal.read(change.new) == b""
        return change.old != ABSENT and (change.new == ABSENT or is_emptied)

    def _describe_doubt(self, change: SavedChange) -> str:
        """Explain to the user why the author of a change is uncertain."""
        summary = self._journal.read_value("SELECT summary FROM calls WHERE id = ?", change.call)
        when = summary  # the summary of a row without an agent states when its changes happened
        if self._calls[change.call].agent or summary.startswith(UNDO_MARK):
            when = f"while `{shorten(summary, COMMAND_CHARACTERS_MAX, placeholder=' ...')}` ran"
        if self._erases(change):
            return f"deleted {when}" if change.new == ABSENT else f"emptied {when}"
        return f"changed {when}; you or another program may have written it"

    def _plan_file(self, path: bytes, changes: list[SavedChange], risk: str) -> FileStep | None:
        """Return the step that reverts a path's changes, or None if the path already has the resulting version.

        `risk` is a reason to skip the path unless the user named it, or ''.
        """
        current = self._find_current_version(path)
        risk = risk or self._find_hidden_work(changes, current)
        step = FileStep("restore", path, current, target=current, changes=changes)
        self._compute_target(step)
        if step.action == "skip":
            step = self._retry_without_formatting(step)
        if not step.writes:
            return step
        if step.target == current:
            self.cancelled += changes
            return None
        if step.target == ABSENT:
            step.action = "remove"
        if risk:
            step.detail = risk

        holder = self._lease_holders.get(os.fsdecode(path))
        # A lease holder is an agent session that is editing the file now.
        if holder and holder not in self._selected_sessions and current != ABSENT:
            step.skip(f"{holder} is changing it; wait, or use `claudebench agent lease release`, and repeat the undo")
        elif risk and not self.only:
            step.skip(f"{risk}; {_OVERRIDE_HINT}")
        elif self._is_unsaved(current):
            step.skip("its present content is not saved, so it would be lost")
        elif holder:
            self.agents.add(holder)
        return step

    def _retry_without_formatting(self, skipped: FileStep) -> FileStep:
        """Return a step that also reverts the later runs of formatters, if that resolves the conflict."""
        later = self._journal.list_reformats(skipped.path, after_id=skipped.changes[-1].id)
        reformats = [change for change in later if change.call not in self._calls]
        if not reformats:
            return skipped
        changes = sorted([*skipped.changes, *reformats], key=lambda change: change.id, reverse=True)
        step = FileStep("restore", skipped.path, skipped.current, target=skipped.current, changes=changes)
        self._compute_target(step)
        if not step.writes:
            return skipped
        agents = {self._journal.read_value("SELECT agent FROM calls WHERE id = ?", change.call) for change in reformats}
        self.agents |= agents
        step.detail = f"also reverts the formatting by {' and '.join(sorted(agents))}"
        return step

    def _find_hidden_work(self, changes: list[SavedChange], current: FileVersion) -> str:
        """Return a risk if two changes only seem to follow each other, because all unsaved versions look equal."""
        if current == ABSENT:
            return ""
        query = f"{_HAS_LATER_CHANGE} AND id < ?"
        for later, earlier in pairwise(changes):
            if later.old.content == UNSAVED and self._journal.read_value(query, later.path, earlier.id, later.id):
                return "somebody else changed it while it was not saved"
        return ""

    def _compute_target(self, step: FileStep) -> None:
        """Revert the step's changes one by one in `step.target`, which starts as the file's current version.

        The action becomes `lost` if an old version is unavailable, `skip` on a conflict, and `merge` if somebody's
        later change is preserved.
        """
        for change in squash_consecutive(step.changes):
            if problem := self._check_restorable(change.old, step):
                step.action = "lost"
                step.detail = problem
                return
            target = revert(self._journal, step.target, change.old, change.new)
            if target is None:
                step.skip(self._describe_conflict(step))
                return
            # A result other than the old version means that a later change was merged into it.
            if target != change.old:
                step.action = "merge"
                author, is_sure = self._journal.find_last_author(step.path, ignored_calls=self._calls)
                if author:
                    step.detail = f"keeps the later change by {_name_author(author, is_sure=is_sure)}"
                    self.agents.add(author)
                else:
                    step.detail = "keeps your later change"
            step.target = target

    def _find_current_version(self, path: bytes) -> FileVersion:
        """Return a path's current version. If the disk differs from the journal, return an UNSAVED file."""
        if not is_real_directory(os.path.dirname(path)):
            return ABSENT
        last_seen = self._journal.get(path).version
        with suppress(OSError):
            if self._scanner.is_unchanged(path, last_seen):
                return last_seen
        return FileVersion(stat.S_IFREG, UNSAVED)

    def _check_restorable(self, old: FileVersion, step: FileStep) -> str:
        """Return why an old version cannot be restored, or '' if it can."""
        if old.is_directory and step.current.is_directory:
            return ""
        if old.is_copied and self._journal.read(old) is None:
            return "was thinned out or is damaged"
        if old.is_large and not self._journal.contents.has(old):
            return f"was not saved: with {old.large_bytes / 1e6:,.0f} MB, it did not fit or changed too often"
        return _NOT_SAVED_REASONS.get(old.content, "")

    def _is_unsaved(self, version: FileVersion) -> bool:
        if version.is_large:
            return not self._journal.contents.has(version)
        return version.content in _NOT_SAVED_REASONS

    def _fall_back_to_earlier_copies(self) -> None:
        """Restore a deleted or emptied large file from an earlier copy if its last version was not saved."""
        query = "SELECT old_mode, old_content FROM changes WHERE path = ? AND id < ? ORDER BY id DESC"
        for step in self._steps.values():
            if step.action != "lost" or not step.changes[-1].old.is_large:
                continue
            is_erased = step.current == ABSENT or self._journal.read(step.current) == b""
            companions = set(list_database_files(step.path)) - {step.path}  # they would not match an earlier copy
            if not is_erased or any(path in self._steps or os.path.lexists(path) for path in companions):
                continue
            for row in self._journal.run(query, (step.path, step.changes[-1].id)).fetchall():
                earlier = FileVersion(*row)
                if earlier.is_large and self._journal.contents.has(earlier):
                    step.action = "restore"
                    step.target = earlier
                    step.detail = "from an earlier copy; its last changes were not saved"
                    break

    def _plan_closed_database(self, log: bytes, changes_by_path: dict[bytes, list[SavedChange]]) -> None:
        """Offer to restore a whole SQLite database if the calls changed its write-ahead log, which is gone now.

        When the last program closes a database, SQLite moves the log's content into the main file. The calls' writes
        can then no longer be separated from later ones.
        """
        database = log.removesuffix(b"-wal")
        if changes_by_path[log][0].new == ABSENT or os.path.lexists(log) or not os.path.isfile(database):
            return
        files = list_database_files(database)
        changes = sorted((change for path in files for change in changes_by_path.get(path, ())), reverse=True)
        query = "SELECT old_mode, old_content FROM changes WHERE path = ? AND id >= ? ORDER BY id LIMIT 1"
        is_wanted = self.only or self._with_unsure
        steps = {}
        for path in (database, log):
            current = self._find_current_version(path)
            row = self._journal.run(query, (path, changes[-1].id)).fetchone()
            target = FileVersion(*row) if row else current
            if not all(version == ABSENT or self._journal.contents.has(version) for version in (current, target)):
                return
            if target != current:
                action: Action = "remove" if target == ABSENT else "restore"
                detail = "reverts the whole database, including what other programs have written since"
                steps[path] = FileStep(action if is_wanted else "unsure", path, current, target, detail)
        if not steps:
            return
        # After a crash between the two writes, the changes must not count as undone. The log is written last.
        steps[max(steps)].changes = changes
        for path in files:
            self._steps.pop(path, None)
        self._steps |= steps

    def _keep_open_files(self, steps: list[FileStep]) -> None:
        """Skip the files that a running program writes to, even if the user has named them."""
        open_files = OpenFiles(step.path for step in steps)
        for step in steps:
            writer = open_files.find_writer(step.path)
            if writer and step.action in ("skip", "lost"):
                step.detail += f"; {writer.describe()}"
            elif writer:
                step.skip(writer.describe_with_remedy())

    def _describe_conflict(self, step: FileStep) -> str:
        """Explain to the user which later change prevents a step."""
        agent, is_sure = self._journal.find_last_author(step.path, ignored_calls=self._calls)
        author = _name_author(agent, is_sure=is_sure)
        after_calls = step.changes[0].new
        before_calls = step.changes[-1].old
        if after_calls.content == FORGOTTEN:
            return "its saved content was erased by `undo forget`"
        if step.current == ABSENT:
            return f"{author} deleted it later"
        if after_calls == ABSENT:
            return f"{author} created it again"
        if before_calls.is_copied:
            data = self._journal.read(step.current)
            if data and b"\0" not in data:  # a text file
                return f"{author} changed the same lines"
            if data and not (agent and is_sure):  # nobody edits a database by hand
                return "a program changed it later"
        return f"{author} changed it later"

    def _keep_databases_whole(self, writes: list[FileStep]) -> None:
        """Skip a file of an SQLite database if another of its files would stay at a newer version.

        A write-ahead log from a different version would corrupt the database.
        """
        for step in writes:
            if not step.changes:
                continue
            newest_change_id = step.changes[0].id
            for path in list_database_files(step.path):
                stays_newer = False
                if path in self._steps:
                    stays_newer = not self._steps[path].writes
                elif os.path.isfile(path):
                    stays_newer = bool(self._journal.read_value(_HAS_LATER_CHANGE, path, newest_change_id))
                if stays_newer:
                    step.skip("the other files of this database have changed, or it is open")

    def _keep_moved_files(self, writes: list[FileStep]) -> None:
        """Skip the steps that would delete the only copy of moved content.

        If a call moved lines from file A to file B, and A cannot be restored, then B must keep these lines. A step is
        skipped if it would delete more than half of the lines that such a file A has lost.
        """
        if not writes:
            return
        sources = self._find_unrestored_lines()
        all_unrestored = {line for _, lines in sources for line in lines}
        if not all_unrestored:
            return
        for step in writes:
            if step.current == ABSENT:
                continue
            current_lines = self._read_lines(step.current)
            deleted_lines = current_lines - self._read_lines(step.target)
            endangered_lines = deleted_lines & all_unrestored
            if not endangered_lines:
                continue
            for source, lines in sources:
                is_whole_file = lines == current_lines  # it may have replaced a similar file
                if is_whole_file or len(lines & endangered_lines) > len(lines) / 2:
                    step.skip(f"has content of {_display_name(source)}, which cannot be restored; {_OVERRIDE_HINT}")
                    break

    def _find_unrestored_lines(self) -> list[tuple[bytes, set[bytes]]]:
        """Return the path and the removed lines of each change that the undo leaves in place, except small edits."""
        unrestored = []
        for step in (*self._steps.values(), *self._remarks):
            if step.writes:
                continue
            for change in step.changes:
                old_lines = self._read_lines(change.old)
                removed_lines = old_lines - self._read_lines(change.new)
                if len(removed_lines) >= min(len(old_lines), MOVED_LINES_MIN):
                    unrestored.append((change.path, removed_lines))
        return unrestored

    def _read_lines(self, version: FileVersion) -> set[bytes]:
        """Return a version's distinct lines. A large file is not read: its id serves as its only line."""
        if version.is_large:
            return {version.content}
        data = self._journal.read(version) or b""
        return set(data.splitlines())

    def _plan_directories(self, writes: list[FileStep]) -> None:
        """Add steps for missing parent directories. Skip steps that have no parent or remove a non-empty directory."""
        # Recreate each missing parent with its last known mode. Steps inside .git are not shown to the user.
        needed_directories = {os.path.dirname(step.path) for step in writes if step.target != ABSENT}
        for path in needed_directories - self._steps.keys():
            if not is_real_directory(path) and self._find_current_version(path) == ABSENT:
                mode = self._journal.read_value(_LAST_DIRECTORY_MODE, path) or (stat.S_IFDIR | 0o755)
                label = HIDDEN if b"/.git/" in path else ""
                self._steps[path] = FileStep("restore", path, ABSENT, FileVersion(mode, LISTED), label=label)

        for step in writes:
            parent = os.path.dirname(step.path)
            parent_step = self._steps.get(parent)
            restores_parent = parent_step is not None and parent_step.writes and parent_step.target.is_directory
            if not is_real_directory(parent) and not restores_parent:
                step.skip(f"its directory {_display_name(parent)} was replaced or deleted later")
            removes_directory = step.current.is_directory and not step.target.is_directory
            if removes_directory and (step.path in needed_directories or not self._removes_all_entries(step.path)):
                step.skip("has other files now")

    def _removes_all_entries(self, directory: bytes) -> bool:
        """Return whether the plan removes every known entry of a directory."""
        for name in self._journal.list_signatures(directory):
            step = self._steps.get(directory + b"/" + name)
            if step is None or step.action != "remove":
                return False
        return True

    def _plan_history(self, changes: list[SavedChange]) -> Iterator[FileStep]:
        """Yield the steps that restore lost branches, tags, stashes and git objects."""
        lost_references = list(history.find_lost_references(self._journal, changes))
        for reference in lost_references:
            for index, (name, data) in enumerate(reference.files.items()):
                path = reference.git_dir + b"/" + name
                label = reference.name if index == 0 else HIDDEN  # show each reference once
                target = FileVersion(stat.S_IFREG | 0o644, self._journal.save(data))
                yield FileStep("history", path, self._find_current_version(path), target, reference.detail, label=label)
        for change in history.find_lost_objects(self._journal, changes, lost_references):
            yield FileStep("restore", change.path, ABSENT, change.old, changes=[change])


def _find_possible_renames(changes: list[SavedChange], is_unsaved: Callable[[FileVersion], bool]) -> dict[bytes, str]:
    """Return the paths that one call wrote if it also deleted something unsaved, each with a reason to skip.

    The call may have renamed the unsaved file. Removing the new path would then destroy the only copy.
    """
    file_changes = [change for change in changes if not change.is_history]
    lost_paths = [change.path for change in file_changes if change.new == ABSENT and is_unsaved(change.old)]
    if not lost_paths:
        return {}
    lost_names = set(map(os.path.basename, lost_paths))
    risks = {}
    for change in file_changes:
        if change.new != ABSENT and os.path.basename(change.path) in lost_names:  # a move can also replace a file
            risks[change.path] = "may have been moved here, and cannot be moved back"
        elif change.old == ABSENT:
            risks[change.path] = f"may be {_display_name(lost_paths[0])} under another name"
    return risks


def _find_other_repositories(changes: list[SavedChange], roots: set[bytes]) -> tuple[bytes, ...]:
    """Return the path prefixes of the bare git repositories and Jujutsu stores that contain changed files."""
    # Collect each change's ancestors. Stop at a checkout's root, because a worktree can be inside its bare repository.
    visited = set(roots)
    for change in changes:
        if change.is_history:
            continue
        directory = os.path.dirname(change.path)
        while directory not in visited:
            visited.add(directory)
            directory = os.path.dirname(directory)

    deleted_paths = {change.path for change in changes if change.new == ABSENT}
    prefixes = []
    for directory in visited - roots:
        for layout in _REPOSITORY_LAYOUTS:
            required_paths = [directory + entry for entry in layout]
            if all(os.path.lexists(path) and path not in deleted_paths for path in required_paths):
                prefixes.append(directory + b"/")
    return tuple(prefixes)


def is_real_directory(path: bytes) -> bool:
    """Return whether a path is a directory, and no part of it is a symbolic link."""
    return os.path.isdir(path) and os.path.realpath(path) == path


def _name_author(agent: str, *, is_sure: bool) -> str:
    if not agent:
        return "you"
    return agent if is_sure else f"you or {agent}"


def _display_name(path: bytes) -> str:
    return os.path.basename(path).decode(errors="replace")
