"""Works out what an undo does with each file. It changes nothing in the checkout.

The changes of a file are taken back newest first. What others have changed since is kept by a three-way merge. If
that is not possible, or the present content could not be saved, the file is left alone.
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
from claudebench.undo.journal import ABSENT, EXCLUDED, FORGOTTEN, UNSAVED, FileVersion, is_within
from claudebench.undo.scanner import IGNORED

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.undo.journal import Journal, SavedChange
    from claudebench.undo.model import Action, UndoSelection

MERGE_WITHIN_S = 10
WRITES = ("restore", "remove", "merge", "history")
_NOT_SAVED = {
    EXCLUDED: "is never saved; install or build it again",
    FORGOTTEN: "was erased by `undo forget`",
    UNSAVED: "was not saved",
}
_OF_DATABASE = (b"", b"-wal", b"-shm", b"-journal")  # the files of one SQLite database
_UNDONE_AGENTS = """SELECT DISTINCT agent FROM authors AS own JOIN changes ON undone_by = own.change
    JOIN authors ON authors.change = changes.id JOIN calls ON calls.id = authors.call WHERE own.call = ?"""
ANYWAY = "to take it back anyway, name it with --only"


@dataclass(slots=True)
class FileStep:
    """What happens to a path. A `name` replaces it for people, and '-' hides the step."""

    action: Action
    path: bytes
    now: FileVersion
    target: FileVersion
    note: str = ""
    changes: list[SavedChange] = field(default_factory=list)  # that it takes back
    name: str = ""


class UndoPlanner:
    """`calls` has the agent and the checkout of each selected call."""

    def __init__(self, journal: Journal, calls: dict[int, tuple[str, bytes]], selection: UndoSelection) -> None:
        self._journal, self._calls, self._leased = journal, calls, selection.leased
        self._only = [
            os.path.normpath(os.path.join(root, os.fsencode(path)))
            for path in selection.only
            for root in {root for _, root in calls.values()}
        ]
        self.agents = {agent for agent, _ in calls.values()} - {""}
        for call in calls:  # if it is an undo, it has taken back the work of these
            self.agents |= {agent for (agent,) in journal.run(_UNDONE_AGENTS, (call,)) if agent}
        self._sessions = {agent.partition(".")[0] for agent in self.agents}

    def plan(self) -> list[FileStep]:
        by_call: dict[int, list[SavedChange]] = {}
        for change in self._journal.list_changes(self._calls):
            by_call.setdefault(change.call, []).append(change)
        by_path: dict[bytes, list[SavedChange]] = {}
        kept: dict[bytes, str] = {}
        for call, changes in by_call.items():
            kept |= self._find_kept(call, changes)
            for change in self._select(changes):
                by_path.setdefault(change.path, []).append(change)
        steps: dict[bytes, FileStep] = {}
        for path in sorted(by_path, reverse=True):  # entries before their directory
            step = self._plan_file(path, sorted(by_path[path], reverse=True), kept.get(path, ""))
            if step and not (step.now.is_directory and step.action == "remove" and not _is_emptied(path, steps)):
                steps[path] = step
        self._keep_databases_whole(steps)
        for changes in by_call.values() if not self._only else ():
            steps |= {step.path: step for step in self._plan_history(changes) if step.path not in steps}
        return [*steps.values()]

    def _select(self, changes: list[SavedChange]) -> Iterator[SavedChange]:
        """Git's own files count if the call has deleted their whole directory, or the person names them."""
        gone = [
            os.path.dirname(each.path)
            for each in changes
            if each.path.endswith(b"/HEAD") and each.new == ABSENT == self._journal.get(each.path)[1]
            if b"/logs/" not in each.path and b"/refs/" not in each.path
        ]
        for each in changes:
            named = [path for path in self._only if is_within(each.path, path)]
            is_above = (
                each.old.is_directory and each.new == ABSENT and any(is_within(path, each.path) for path in self._only)
            )
            is_gone = any(is_within(each.path, path) or is_within(path, each.path) for path in gone)
            if not each.is_history or is_gone or any(b"/.git/" in path for path in named):
                yield from [each] if named or is_above or not self._only else []

    def _find_kept(self, call: int, changes: list[SavedChange]) -> dict[bytes, str]:
        """Return the files of a call that stay unless the person names them, each with the reason."""
        if self._only:
            return {}
        files, root = [each for each in changes if not each.is_history], self._calls[call][1]
        kept = {each.path: f"somebody else may have changed it; {ANYWAY}" for each in files if each.is_unclear}
        if lost := next((each for each in files if each.new == ABSENT and each.old.content in _NOT_SAVED), None):
            reason = f"may be {_show(os.path.basename(lost.path))} under another name; {ANYWAY}"
            kept |= {each.path: reason for each in files if each.old == ABSENT}
        move = history.find_head_move(self._journal, changes, root)
        if move and move.replaces_files:
            reason = f"git changed it when c-{call} left commit {move.commit[:7].decode()}; {ANYWAY}"
            with suppress(Exception), CommittedFiles(os.fsdecode(root)) as commits:  # a damaged one raises any error
                for each in files:
                    blob = commits.find_blob(os.fsdecode(each.path[len(root) + 1 :]), move.commit)
                    if blob == each.old.content.hex() or (blob and not each.old.is_copied):
                        kept[each.path] = reason
        return kept

    def _plan_file(self, path: bytes, changes: list[SavedChange], kept: str) -> FileStep | None:
        now = self._journal.get(path)[1]
        if now == ABSENT and os.path.lexists(path):  # where no scan looks
            now = FileVersion(stat.S_IFREG, UNSAVED)
        step = FileStep("restore", path, now, now, changes=changes)
        for new, old in _join(changes):
            if problem := self._check(old, step):
                step.action, step.note = "lost", problem
                return step
            target = self._take_back(new, step.target, old)
            if target is None:
                step.action, step.note = "skip", self._describe_conflict(step)
                return step
            if target != old:
                author = self._journal.find_last_author(path, self._calls)
                step.action, step.note = "merge", f"keeps the later change by {author or 'you'}"
                self.agents |= {author} - {""}
            step.target = target
        if step.target == now:
            return None
        holder = self._leased.get(os.fsdecode(path))
        if holder and holder not in self._sessions:
            kept = f"{holder} is changing it; repeat the undo when it has finished"
        if kept or now.content in _NOT_SAVED:
            step.action, step.note = "skip", kept or "its present content is not saved, so it would be lost"
        elif step.target == ABSENT:
            step.action, step.note = "remove", ""
        return step

    def _check(self, old: FileVersion, step: FileStep) -> str:
        """Return why a former version cannot come back, or ''."""
        if old.is_directory and step.now.is_directory:
            return ""
        if not old.is_linked:
            is_damaged = old.is_copied and self._journal.read(old) is None
            return "was thinned out or is damaged" if is_damaged else _NOT_SAVED.get(old.content, "")
        link, is_intact = self._journal.find_link(old)
        if link and not is_intact and step.now == ABSENT:
            step.note = "as it was when it was deleted"
        elif not is_intact:
            return "is larger than 10 MB, and was changed in place" if link else "has made room for newer snapshots"
        return ""

    def _take_back(self, new: FileVersion, now: FileVersion, old: FileVersion) -> FileVersion | None:
        """Return `now` without the change from `old` to `new`, or None for a conflict."""
        if now in (new, old):
            return old
        if not stat.S_IFMT(new.mode) == stat.S_IFMT(now.mode) == stat.S_IFMT(old.mode):
            return now if now.is_directory and (old.is_directory or new.is_directory) else None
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
        if step.now == ABSENT:
            return f"{author} deleted it later"
        if step.changes[0].new == ABSENT:
            return f"{author} created it again"
        is_text = all(each.is_copied for each in (step.now, step.changes[-1].old)) and b"\0" not in (
            self._journal.read(step.now) or b""
        )
        return f"{author} changed {'the same lines' if is_text else 'it later'}"

    def _keep_databases_whole(self, steps: dict[bytes, FileStep]) -> None:
        """A database beside the write-ahead log of another version would be damaged."""
        for path in list(steps):
            base = next(path.removesuffix(end) for end in reversed(_OF_DATABASE) if path.endswith(end))
            own = [steps[base + end] for end in _OF_DATABASE if base + end in steps]
            has_other_log = base + b"-wal" not in steps and os.path.lexists(base + b"-wal")
            if has_other_log or any(each.action not in WRITES for each in own):
                for each in (each for each in own if each.action in WRITES):
                    each.action, each.note = "skip", "the other files of this database have changed, or it is open"

    def _plan_history(self, changes: list[SavedChange]) -> Iterator[FileStep]:
        lost = list(history.find_lost_references(self._journal, changes))
        for reference in lost:
            for at, (name, data) in enumerate(reference.files.items()):
                path, target = b"%b/%b" % (reference.git, name), FileVersion(history.MODE, self._journal.save(data))
                shown = "-" if at else reference.name
                yield FileStep("history", path, self._journal.get(path)[1], target, reference.note, name=shown)
        for path, version in history.find_deleted_objects(self._journal, changes, lost):
            yield FileStep("restore", path, ABSENT, version)


def _join(changes: list[SavedChange]) -> list[tuple[FileVersion, FileVersion]]:
    """Return the new and old version of each change, newest first. Changes that follow each other count as one."""
    joined: list[tuple[FileVersion, FileVersion]] = []
    for change in changes:
        follows = joined and joined[-1][1] == change.new
        joined.append((joined.pop()[0] if follows else change.new, change.old))
    return [(new, old) for new, old in joined if new != old or old.content in _NOT_SAVED]


def _is_emptied(directory: bytes, steps: dict[bytes, FileStep]) -> bool:
    with suppress(OSError):
        entries = (steps.get(b"%b/%b" % (directory, name)) for name in os.listdir(directory) if name not in IGNORED)
        return all(each and each.action == "remove" for each in entries)
    return False


def _show(path: bytes) -> str:
    return path.decode(errors="replace")
