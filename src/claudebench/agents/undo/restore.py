"""Applies the steps of an undo to the disk, and summarises them for the user.

An undo survives a crash. It first records all its steps in the journal, as the changes of a new call. It then replaces
each file by an atomic rename. Finally, `settle` removes the recorded changes that did not reach the disk. `settle` also
runs after a crash, so repeating the undo completes the remaining steps.

The *journal* is the SQLite database of saved file versions and changes. A *root* is the top directory of a checkout, or
a git directory.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
from contextlib import suppress
from typing import TYPE_CHECKING

from claudebench.agents.undo.history import HEAD
from claudebench.agents.undo.model import UndoStep
from claudebench.agents.undo.open_files import OpenFiles, list_database_files
from claudebench.agents.undo.plan import HIDDEN, is_real_directory
from claudebench.agents.undo.scanner import IGNORED, TEMPORARY
from claudebench.agents.undo.versions import ABSENT

if TYPE_CHECKING:
    from claudebench.agents.undo.journal import FileVersion, Journal, SavedChange
    from claudebench.agents.undo.plan import FileStep
    from claudebench.agents.undo.scanner import Scanner

STEPS_MAX = 5_000
ACTIONS_BY_URGENCY = ("lost", "skip", "unsure", "merge", "history", "restore", "remove")


def fingerprint(steps: list[FileStep]) -> str:
    """Return a hash of a plan's writes, which shows whether the plan has changed since the dry run."""
    writes = sorted((step.path, *step.current, *step.target) for step in steps if step.writes)
    return hashlib.sha256(repr(writes).encode()).hexdigest()[:16]


def describe(steps: list[FileStep], root: bytes) -> list[UndoStep]:
    """Summarise the steps for the user, most urgent first.

    A path with the same action and detail as its directory is counted in the directory's row instead of getting one.
    """
    visible_steps = [step for step in steps if step.label != HIDDEN]
    visible_steps.sort(key=lambda step: step.path.split(b"/"))  # a directory before its entries
    rows = []
    row_by_path: dict[bytes, UndoStep] = {}
    for step in visible_steps:
        is_directory = _concerns_directory(step)
        row = row_by_path.get(os.path.dirname(step.path))
        if row is None or step.label or (row.action, row.detail) != (step.action, step.detail):
            path = relative(step.path, root) + ("/" if is_directory else "")
            row = UndoStep(step.action, step.label or path, files=0, detail=step.detail)
            rows.append(row)
        if not is_directory:
            row.files += 1
        row_by_path[step.path] = row
    rows.sort(key=lambda row: ACTIONS_BY_URGENCY.index(row.action))
    return rows[:STEPS_MAX]


def _concerns_directory(step: FileStep) -> bool:
    """Return whether a step's path is a directory after the undo or, if it will not exist, when it last existed."""
    old_versions = [change.old for change in step.changes]
    for version in (step.target, step.current, *old_versions):
        if version != ABSENT:
            return version.is_directory
    return False


def relative(path: bytes, root: bytes) -> str:
    """Return a path for display: relative to `root` if it is inside, and otherwise unchanged."""
    if path == root:
        return "."
    return path.removeprefix(root + b"/").decode(errors="replace")


def carry_out(
    journal: Journal, scanner: Scanner, call: int, steps: list[FileStep], cancelled: list[SavedChange]
) -> None:
    """Apply an undo's steps to the disk, and record them as the changes of `call`. A failed step becomes a `skip`.

    The `cancelled` changes need no step, but are marked as undone too.
    """
    steps = [step for step in steps if step.writes]
    _record_steps(journal, call, steps, cancelled)
    for step in steps:
        if step.current.is_directory:
            with suppress(OSError):  # make it writable; `settle` sets its final mode
                os.chmod(step.path, stat.S_IMODE(step.current.mode) | stat.S_IRWXU)
    open_files = OpenFiles(step.path for step in steps)
    failures: dict[bytes, str] = {}
    for step in _order_for_writing(steps):
        if step.path in failures:
            step.skip(failures[step.path])
            continue
        try:
            _apply_step(journal, scanner, open_files, step)
        except OSError as error:
            step.skip(error.strerror or str(error))
            # An old log beside a database that was not restored would corrupt it.
            failures |= dict.fromkeys(list_database_files(step.path), step.detail)
    settle(journal, scanner, call)


def _record_steps(journal: Journal, call: int, steps: list[FileStep], cancelled: list[SavedChange]) -> None:
    """Durably record each step as a change by `call`, and mark the changes that it reverts as undone."""
    for step in steps:
        is_git_dir = step.target.is_directory and step.path.endswith(b"/.git")
        is_history = is_git_dir or b"/.git/" in step.path
        change_id = journal.add_change(step.path, step.current, step.target, {call: True}, is_history=is_history)
        undone_changes = list(step.changes)
        if step is steps[0]:  # cancelled changes have no step of their own to refer to
            undone_changes += cancelled
        for undone in undone_changes:
            journal.run("UPDATE changes SET undone_by = ? WHERE id = ?", (change_id, undone.id))
    journal.flush()


def _order_for_writing(steps: list[FileStep]) -> list[FileStep]:
    """Order the steps: first removals, with entries before their directory, then writes, with directories first.

    Git's HEAD and stash reflog come last. Their absence is how a repeated undo detects unfinished work after a crash.
    """
    removals = []
    writes = []
    final_writes = []
    for step in sorted(steps, key=lambda step: step.path):
        if step.target == ABSENT:
            removals.append(step)
        elif HEAD.search(step.path) or step.path.endswith(b"/logs/refs/stash"):
            final_writes.append(step)
        else:
            writes.append(step)
    return [*reversed(removals), *writes, *final_writes]


def settle(journal: Journal, scanner: Scanner, call: int) -> None:
    """Finish the undo `call` by making its recorded changes match the disk. This also recovers from a crash."""
    for change in sorted(journal.list_changes([call]), key=lambda change: change.path, reverse=True):
        on_disk = _finish_path(scanner, change)
        if on_disk == change.new:
            continue
        # The step was not applied. Deleting it also clears `undone_by` in the changes that it was meant to revert.
        journal.run("DELETE FROM changes WHERE id = ?", (change.id,))
        if on_disk != change.old:
            # A missing path is a half-finished replacement. Anything else may be somebody else's work.
            is_sure = on_disk == ABSENT
            journal.add_change(change.path, change.old, on_disk, {call: is_sure}, is_history=change.is_history)

    # If this undo has reverted an earlier undo, the original changes are in effect again.
    reverted_changes = "SELECT id FROM changes JOIN authors ON undone_by = change WHERE call = ?"
    journal.run(f"UPDATE changes SET undone_by = NULL WHERE undone_by IN ({reverted_changes})", (call,))
    journal.update_call(call, running=None, is_listed=True)
    journal.commit()


def _finish_path(scanner: Scanner, change: SavedChange) -> FileVersion:
    """Clean up after one undo step, then store and return the path's version on disk (ABSENT if it is inaccessible).

    Cleaning up removes a leftover temporary file, and gives a directory its final permissions.
    """
    parent = os.path.dirname(change.path)
    version = change.new if change.new.is_directory else change.old
    with suppress(OSError):
        if is_real_directory(parent):
            _try_unlink(os.path.join(parent, TEMPORARY))
            if version.is_directory and is_real_directory(change.path):
                os.chmod(change.path, stat.S_IMODE(version.mode))
            return scanner.accept(change.path)
    return ABSENT


def _apply_step(journal: Journal, scanner: Scanner, open_files: OpenFiles, step: FileStep) -> None:
    """Give one path its target version. Raises OSError if that fails, or if the path has changed or is in use."""
    path = step.path
    current = step.current
    target = step.target
    parent = os.path.dirname(path)
    if not is_real_directory(parent):
        raise OSError("its directory is gone, or is a symbolic link now")
    current_is_file = current != ABSENT and not current.is_directory
    target_is_file = target != ABSENT and not target.is_directory

    # Do the slow write first, so that little time passes between the check and the rename.
    temporary = os.path.join(parent, TEMPORARY)
    if target_is_file:
        _write_temporary(journal, temporary, target)
    if writer := open_files.find_writer(path):
        raise OSError(writer.describe_with_remedy())
    if not scanner.is_unchanged(path, current):
        raise OSError("it was changed during the undo")

    if current.is_directory and not target.is_directory:
        for name in IGNORED:  # caches have no steps of their own, and would make `rmdir` fail
            shutil.rmtree(os.path.join(path, name), ignore_errors=True)
            _try_unlink(os.path.join(path, name))
        os.rmdir(path)
    elif current_is_file and not target_is_file:
        os.unlink(path)

    if target_is_file:
        os.rename(temporary, path)
    elif target.is_directory and not current.is_directory:
        os.mkdir(path, stat.S_IRWXU)


def _write_temporary(journal: Journal, path: bytes, version: FileVersion) -> None:
    """Recreate a saved file or symbolic link at a temporary path."""
    _try_unlink(path)
    if version.is_large:
        journal.contents.large.restore(version.content, path)
    elif (data := journal.read(version)) is None:
        raise OSError("its content is not in the snapshots")
    elif stat.S_ISLNK(version.mode):
        os.symlink(data, path)
    else:
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            file.write(data)
    if stat.S_ISREG(version.mode):
        os.chmod(path, stat.S_IMODE(version.mode))


def _try_unlink(path: bytes) -> None:
    with suppress(OSError):
        os.unlink(path)
