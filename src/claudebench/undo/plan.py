"""Works out what an undo does with each file. It changes nothing in the checkout.

The changes of a file are taken back newest first. What others have changed since is kept by a three-way merge. If
that is not possible, or the present content could not be saved, the file is left alone. So are the files that depend
on it: its directory, the other files of its database, and a file to which its content was moved.
"""

from __future__ import annotations

import os
import stat
import subprocess
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from claudebench.machine.commits import CommittedFiles
from claudebench.undo import history
from claudebench.undo.journal import ABSENT, EXCLUDED, FORGOTTEN, LISTED, UNSAVED, FileVersion, is_within

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.undo.journal import Journal, SavedChange
    from claudebench.undo.model import Action, UndoSelection
    from claudebench.undo.scanner import Scanner

MERGE_WITHIN_S = 10
MOVED_LINES_MIN = 5  # fewer can be in two files by chance
WRITES = ("restore", "remove", "merge", "history")
_NOT_SAVED = {
    EXCLUDED: "is never saved; install or build it again",
    FORGOTTEN: "was erased by `undo forget`",
    UNSAVED: "was not saved",
}
_OF_DATABASE = (b"-wal", b"-shm", b"-journal", b"")  # the files of one SQLite database
_REPOSITORY_PARTS = ((b"/HEAD", b"/objects", b"/refs"), (b"/repo/op_store",))  # of git, and of Jujutsu
_UNDONE_AGENTS = """SELECT DISTINCT agent FROM authors AS own JOIN changes ON undone_by = own.change
    JOIN authors ON authors.change = changes.id JOIN calls ON calls.id = authors.call WHERE own.call = ?"""
_LATER = "SELECT 1 FROM changes WHERE path = ? AND id > ?"
_CALLS_BELOW = """SELECT DISTINCT call FROM changes JOIN authors ON change = changes.id JOIN calls ON call = calls.id
    WHERE path > ? AND path < ? AND change > ? AND (agent != '' OR summary NOT LIKE 'undo %') AND NOT is_history"""
_LAST_MODE = f"SELECT old_mode FROM changes WHERE path = ? AND old_mode & {stat.S_IFDIR} ORDER BY id DESC"
ANYWAY = "to take it back anyway, name it with --only"
SelectedCalls = dict[int, tuple[str, bytes]]  # the agent and the checkout of each


@dataclass(slots=True)
class FileStep:
    """What happens to a path. A `name` replaces it for people, and '-' hides the step."""

    action: Action
    path: bytes
    now: FileVersion
    target: FileVersion
    detail: str = ""
    changes: list[SavedChange] = field(default_factory=list)  # that it takes back
    name: str = ""

    @property
    def writes(self) -> bool:
        return self.action in WRITES

    def skip(self, reason: str) -> None:
        self.action = "skip"
        self.detail = reason


class UndoPlanner:
    """`only` has the paths that the person names."""

    def __init__(self, journal: Journal, scanner: Scanner, calls: SelectedCalls, selection: UndoSelection) -> None:
        self._journal = journal
        self._scanner = scanner
        self._calls = calls
        self._leased = selection.leased
        self._steps: dict[bytes, FileStep] = {}
        self.cancelled: list[SavedChange] = []  # of files that are as they were before, such as one created and deleted
        self.only = {path for name in selection.only for path in self.locate(name)}
        self.agents = {agent for agent, _ in calls.values()} - {""}
        for call in calls:  # if it is an undo, it has taken back the work of these
            self.agents |= {agent for (agent,) in journal.run(_UNDONE_AGENTS, (call,)) if agent}
        self._sessions = {agent.partition(".")[0] for agent in self.agents}

    def locate(self, name: str) -> set[bytes]:
        """Return the paths that a name stands for: one in each checkout, with the other files of a database."""
        paths = {os.path.normpath(os.path.join(root, os.fsencode(name))) for _, root in self._calls.values()}
        return {file for path in paths for file in _name_database_files(path)}

    def plan(self) -> list[FileStep]:
        changes = self._journal.list_changes(self._calls)
        kept = {each.path: "somebody else may have changed it" for each in changes if each.is_unclear}
        for call, (_, root) in self._calls.items():
            kept |= self._find_kept(self._journal.list_changes([call]), root)
        kept |= self._find_used_checkouts(changes)
        for path, own in sorted(self._select(changes).items(), reverse=True):  # entries before their directory
            if step := self._plan_file(path, own, kept.get(path, "")):
                self._steps[path] = step
        for step in self._plan_history(changes) if not self.only else ():
            self._steps.setdefault(step.path, step)
        writes = None
        while writes != (writes := [step for step in self._steps.values() if step.writes]):  # a skip can cause others
            self._keep_databases_whole(writes)
            self._keep_moved_files(writes)
            self._keep_directories(writes)
        return [*self._steps.values()]

    def _select(self, changes: list[SavedChange]) -> dict[bytes, list[SavedChange]]:
        """Git's own files count if a call has deleted their whole directory, or the person names them."""
        heads = [each.path for each in changes if history.HEAD.search(each.path) and each.new == ABSENT]
        of_git = [os.path.dirname(path) for path in heads if not os.path.lexists(path)]
        of_git += [path for path in self.only if b"/.git/" in path]
        by_path: dict[bytes, list[SavedChange]] = {}
        repositories = _find_other_repositories(changes, self._scanner.roots)
        for each in (each for each in changes if each.is_history or not each.path.startswith(repositories)):
            is_named = not self.only or any(is_within(each.path, path) for path in self.only)
            if is_named and (not each.is_history or any(is_within(each.path, path) for path in of_git)):
                by_path.setdefault(each.path, []).append(each)
        return by_path

    def _find_kept(self, changes: list[SavedChange], root: bytes) -> dict[bytes, str]:
        """Return the files of one call that stay unless the person names them, each with the reason."""
        files = [each for each in changes if not each.is_history]
        kept = {}
        if lost := next((each for each in files if each.new == ABSENT and each.old.content in _NOT_SAVED), None):
            kept = {each.path: f"may be {_show(lost.path)} under another name" for each in files if each.old == ABSENT}
        if commit := history.find_left_commit(self._journal, changes, root, b"commit", b"reset"):
            reason = f"git changed it when c-{changes[0].call} left commit {commit[:7].decode()}"
            with suppress(Exception), CommittedFiles(os.fsdecode(root)) as commits:  # a damaged one raises any error
                for each in files:
                    blob = commits.find_blob(os.fsdecode(each.path[len(root) + 1 :]), commit)
                    if blob == each.old.content.hex() or (blob and not each.old.is_copied):
                        kept[each.path] = reason
        return kept

    def _find_used_checkouts(self, changes: list[SavedChange]) -> dict[bytes, str]:
        """Return the files of the worktrees and clones that the calls have created, if others have worked there."""
        kept: dict[bytes, str] = {}
        for made in (each for each in changes if each.path.endswith(b"/.git") and each.old == ABSENT):
            top = os.path.dirname(made.path)
            later = {call for (call,) in self._journal.run(_CALLS_BELOW, (top + b"/", top + b"0", made.id))}
            if later - self._calls.keys():
                reason = f"somebody else has worked in the checkout {_show(top)}"
                kept |= {each.path: reason for each in changes if is_within(each.path, top) and each.old == ABSENT}
        return kept

    def _plan_file(self, path: bytes, changes: list[SavedChange], kept: str) -> FileStep | None:
        now = self._find_present(path)
        step = FileStep("restore", path, now, now, changes=changes)
        for new, old in _join(changes):
            if problem := self._check(old, step):
                step.action = "lost"
                step.detail = problem
                return step
            target = self._take_back(new, step.target, old)
            if target is None:
                step.skip(self._describe_conflict(step))
                return step
            if target != old:
                author = self._journal.find_last_author(path, self._calls)
                step.action = "merge"
                step.detail = f"keeps the later change by {author}" if author else "keeps your later change"
                self.agents |= {author} - {""}
            step.target = target
        if step.target == now:
            self.cancelled += changes
            return None
        step.action, step.detail = "remove" if step.target == ABSENT else step.action, kept or step.detail
        holder = self._leased.get(os.fsdecode(path))
        if holder and holder not in self._sessions and now != ABSENT:
            step.skip(f"{holder} is changing it; repeat the undo when it has finished")
        elif kept and not self.only:
            step.skip(f"{kept}; {ANYWAY}")
        elif now.content in _NOT_SAVED:
            step.skip("its present content is not saved, so it would be lost")
        elif holder:
            self.agents.add(holder)
        return step

    def _find_present(self, path: bytes) -> FileVersion:
        """Return the version of a path. It counts as not saved where no scan looks, or if it has changed just now."""
        if not is_real_directory(os.path.dirname(path)):
            return ABSENT
        with suppress(OSError):
            if self._scanner.is_unchanged(path, seen := self._journal.get(path)[1]):
                return seen
        return FileVersion(stat.S_IFREG, UNSAVED)

    def _check(self, old: FileVersion, step: FileStep) -> str:
        """Return why a former version cannot come back, or ''."""
        if old.is_directory and step.now.is_directory:
            return ""
        if not old.is_linked:
            is_damaged = old.is_copied and self._journal.read(old) is None
            return "was thinned out or is damaged" if is_damaged else _NOT_SAVED.get(old.content, "")
        link, is_intact = self._journal.find_link(old)
        if link and not is_intact and step.now == ABSENT:
            step.detail = "as it was when it was deleted"
        elif not is_intact:
            return "is larger than 10 MB, and was changed in place" if link else "has made room for newer snapshots"
        return ""

    def _take_back(self, new: FileVersion, now: FileVersion, old: FileVersion) -> FileVersion | None:
        """Return `now` without the change from `old` to `new`, or None for a conflict."""
        if now in (new, old) or (now == ABSENT and new.is_directory != old.is_directory):
            return old  # the latter also finishes an undo that was killed while it replaced a directory
        if not stat.S_IFMT(new.mode) == stat.S_IFMT(now.mode) == stat.S_IFMT(old.mode):
            return now if now.is_directory and (old.is_directory or old == ABSENT) else None
        mode = old.mode if now.mode == new.mode else now.mode
        if now.is_directory or old.content in (new.content, now.content):
            return FileVersion(mode, now.content)
        content = old.content if now.content == new.content else self._merge(now, new, old)
        return FileVersion(mode, content) if content and content != UNSAVED else None

    def _merge(self, *versions: FileVersion) -> bytes:
        """Merge copies with git, which finds no repository and reads no settings. Return b'' for a conflict."""
        texts = [self._journal.read(each) for each in versions]
        if None in texts or not stat.S_ISREG(versions[0].mode):
            return b""
        variables = {"PATH": os.environ.get("PATH", os.defpath), "GIT_DIR": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}
        with suppress(OSError, subprocess.SubprocessError), TemporaryDirectory(dir=self._journal.folder) as folder:
            for name, text in zip("abc", texts, strict=True):
                Path(folder, name).write_bytes(text or b"")
            command = ("git", "merge-file", "--stdout", "a", "b", "c")
            ended = subprocess.run(  # noqa: S603 - a fixed command
                command, cwd=folder, env=variables, capture_output=True, check=True, timeout=MERGE_WITHIN_S
            )
            return self._journal.save(ended.stdout)
        return b""

    def _describe_conflict(self, step: FileStep) -> str:
        author = self._journal.find_last_author(step.path, self._calls) or "you"
        if step.changes[0].new.content == FORGOTTEN:
            return "its saved content was erased by `undo forget`"
        if ABSENT in (step.now, step.changes[0].new):
            return f"{author} {'deleted it later' if step.now == ABSENT else 'created it again'}"
        is_text = step.changes[-1].old.is_copied and b"\0" not in (self._journal.read(step.now) or b"\0")
        return f"{author} changed {'the same lines' if is_text else 'it later'}"

    def _keep_databases_whole(self, writes: list[FileStep]) -> None:
        """A database beside the write-ahead log of another version would be damaged."""
        for step in writes:
            for path in _name_database_files(step.path) if step.changes else ():
                has_changed = os.path.isfile(path) and self._journal.read_value(_LATER, path, step.changes[0].id)
                if not self._steps[path].writes if path in self._steps else has_changed:
                    step.skip("the other files of this database have changed, or it is open")

    def _keep_moved_files(self, writes: list[FileStep]) -> None:
        """If content cannot go back to its former file, the file that has it now has the only copy."""
        staying = [change for step in self._steps.values() if not step.writes for change in step.changes]
        moved = []
        for change in staying if writes else ():
            old = self._read_lines(change.old)
            if len(lines := old - self._read_lines(change.new)) >= min(len(old), MOVED_LINES_MIN):
                moved.append((change.path, lines))
        missing = {line for _, lines in moved for line in lines}
        for step in (each for each in writes if missing and each.now != ABSENT):
            found = (self._read_lines(step.now) - self._read_lines(step.target)) & missing
            if found and (path := next((path for path, lines in moved if len(lines & found) > len(lines) / 2), None)):
                step.skip(f"has content of {_show(path)}, which cannot go back; {ANYWAY}")

    def _read_lines(self, version: FileVersion) -> set[bytes]:
        return {version.content} if version.is_linked else set((self._journal.read(version) or b"").splitlines())

    def _keep_directories(self, writes: list[FileStep]) -> None:
        """Each file needs its directory, and a directory stays while anything is in it."""
        needed = {os.path.dirname(step.path) for step in writes if step.target != ABSENT}
        for path in needed - self._steps.keys():
            if not is_real_directory(path) and self._find_present(path) == ABSENT:
                target = FileVersion(self._journal.read_value(_LAST_MODE, path) or stat.S_IFDIR | 0o755, LISTED)
                self._steps[path] = FileStep("restore", path, ABSENT, target, name="-" * (b"/.git/" in path))
        for step in writes:
            parent = self._steps.get(directory := os.path.dirname(step.path))
            if not (is_real_directory(directory) or (parent and parent.writes and parent.target.is_directory)):
                step.skip(f"its directory {_show(directory)} was replaced or deleted later")
            if step.now.is_directory and not step.target.is_directory:
                names = self._journal.list_signatures(step.path)
                entries = [self._steps.get(b"%b/%b" % (step.path, name)) for name in names]
                if step.path in needed or not all(each and each.action == "remove" for each in entries):
                    step.skip("has other files now")

    def _plan_history(self, changes: list[SavedChange]) -> Iterator[FileStep]:
        lost = list(history.find_lost_references(self._journal, changes))
        for reference in lost:
            for at, (name, data) in enumerate(reference.files.items()):
                path = b"%b/%b" % (reference.git, name)
                shown = "-" if at else reference.name
                target = FileVersion(stat.S_IFREG | 0o644, self._journal.save(data))
                yield FileStep("history", path, self._find_present(path), target, reference.detail, name=shown)
        for change in history.find_lost_objects(self._journal, changes, lost):
            yield FileStep("restore", change.path, ABSENT, change.old, changes=[change])


def _find_other_repositories(changes: list[SavedChange], roots: set[bytes]) -> tuple[bytes, ...]:
    """Return the repositories not named `.git` in which changes were made. Taking some back would damage them."""
    directories = set(roots)
    deleted = {each.path for each in changes if each.new == ABSENT}
    for path in (each.path for each in changes if not each.is_history):
        while (path := os.path.dirname(path)) not in directories:  # a worktree can be inside of its repository
            directories.add(path)
    return tuple(
        directory + b"/"
        for directory in directories - roots
        for parts in _REPOSITORY_PARTS
        if all(os.path.lexists(path := directory + part) and path not in deleted for part in parts)
    )


def _join(changes: list[SavedChange]) -> list[tuple[FileVersion, FileVersion]]:
    """Return the new and old version of each change, newest first. Changes that follow each other count as one."""
    joined: list[tuple[FileVersion, FileVersion]] = []
    for change in changes:
        follows = joined and joined[-1][1] == change.new
        joined.append((joined.pop()[0] if follows else change.new, change.old))
    return [(new, old) for new, old in joined if new != old or old.content in _NOT_SAVED]


def is_real_directory(path: bytes) -> bool:
    """Return whether a path is a directory, and no part of it is a symbolic link."""
    return os.path.isdir(path) and os.path.realpath(path) == path


def _name_database_files(path: bytes) -> list[bytes]:
    database = next(path.removesuffix(end) for end in _OF_DATABASE if path.endswith(end))
    return [database + end for end in _OF_DATABASE]


def _show(path: bytes) -> str:
    return os.path.basename(path).decode(errors="replace")
