"""Carries out the steps of an undo, and describes them for people.

The journal gets all steps first, as the changes of a call of its own. Each file is then replaced by a rename. `settle`
finally removes the changes that were not made. It also runs after a crash, so a repeated undo does the rest.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
from contextlib import suppress
from typing import TYPE_CHECKING

from claudebench.undo.journal import ABSENT, LISTED
from claudebench.undo.model import UndoStep
from claudebench.undo.plan import WRITES
from claudebench.undo.scanner import IGNORED, TEMPORARY

if TYPE_CHECKING:
    from claudebench.undo.journal import Journal
    from claudebench.undo.plan import FileStep
    from claudebench.undo.scanner import Scanner

STEPS_MAX = 5_000
ORDER = ("lost", "skip", "merge", "history", "restore", "remove")


def fingerprint(steps: list[FileStep]) -> str:
    written = sorted((step.path, *step.now, *step.target) for step in steps if step.action in WRITES)
    return hashlib.sha256(repr(written).encode()).hexdigest()[:16]


def describe(steps: list[FileStep], root: bytes) -> list[UndoStep]:
    """Return the steps for people. A directory stands for the files in it that share its fate."""
    shown: dict[bytes, UndoStep] = {}
    for step in sorted((each for each in steps if each.name != "-"), key=lambda each: each.path.split(b"/")):
        is_directory = any(each.is_directory for each in (step.now, *(change.old for change in step.changes)))
        parent = shown.get(os.path.dirname(step.path))
        if not parent or (parent.action, parent.note) != (step.action, step.note) or step.name:
            name = relative(step.path, root) + "/" * (is_directory or step.target.is_directory)
            parent = UndoStep(step.action, step.name or name, 0, step.note)
        parent.files += not is_directory and not step.target.is_directory
        shown[step.path] = parent
    unique = {id(each): each for each in shown.values()}.values()
    return sorted(unique, key=lambda each: ORDER.index(each.action))[:STEPS_MAX]


def relative(path: bytes, root: bytes) -> str:
    return (b"." if path == root else path.removeprefix(root + b"/")).decode(errors="replace")


def carry_out(journal: Journal, scanner: Scanner, call: int, steps: list[FileStep]) -> None:
    """Make the changes of an undo as `call`. A step that fails becomes a `skip` with the reason."""
    steps = [step for step in steps if step.action in WRITES]
    for step in steps:
        is_history = b"/.git/" in step.path + b"/" * step.target.is_directory
        change = journal.add_change(step.path, step.now, step.target, {call: True}, is_history=is_history)
        for undone in step.changes:
            journal.run("UPDATE changes SET undone_by = ? WHERE id = ?", (change, undone.id))
    journal.flush()
    removals = sorted((each for each in steps if each.target == ABSENT), key=lambda each: each.path, reverse=True)
    # While HEAD is missing, a repeated undo still knows that the repository is gone.
    writes = sorted(
        (each for each in steps if each.target != ABSENT), key=lambda each: (each.path.endswith(b"/HEAD"), each.path)
    )
    for step in (*removals, *writes):
        try:
            _write(journal, scanner, step)
        except OSError as error:
            step.action, step.note = "skip", error.strerror or str(error)
    for step in reversed(writes):  # a directory may not be writable in the end
        with suppress(OSError):
            if step.target.is_directory and step.action in WRITES:
                os.chmod(step.path, stat.S_IMODE(step.target.mode))
    settle(journal, scanner, call)


def settle(journal: Journal, scanner: Scanner, call: int) -> None:
    """End an undo: keep the changes that are on the disk, and let what they have taken back count as undone."""
    for change in journal.list_changes([call]):
        with suppress(OSError):
            os.unlink(os.path.join(os.path.dirname(change.path), TEMPORARY))
        with suppress(OSError):
            if scanner.accept(change.path) == change.old:
                journal.run("DELETE FROM changes WHERE id = ?", (change.id,))
    query = "SELECT id FROM changes JOIN authors ON undone_by = change WHERE call = ?"
    journal.run(f"UPDATE changes SET undone_by = NULL WHERE undone_by IN ({query})", (call,))  # an undo was undone
    journal.update_call(call, running=None, is_listed=True)
    journal.commit()


def _write(journal: Journal, scanner: Scanner, step: FileStep) -> None:
    path, target, directory = step.path, step.target, os.path.dirname(step.path)
    if os.path.realpath(directory) != directory:
        raise OSError("a directory above it is a symbolic link now")
    temporary = os.path.join(directory, TEMPORARY)
    if target != ABSENT:
        os.makedirs(directory, exist_ok=True)
    if target != ABSENT and not target.is_directory:
        _write_temporary(journal, temporary, step)
    if not scanner.is_unchanged(path, step.now):
        raise OSError("it was changed during the undo")
    if step.now.is_directory and not target.is_directory:
        for name in IGNORED:
            shutil.rmtree(os.path.join(path, name), ignore_errors=True)
        os.rmdir(path)
    elif step.now != ABSENT and not step.now.is_directory and target.content == LISTED:  # absent, or a directory
        os.unlink(path)
    if target.is_directory and not step.now.is_directory:
        os.mkdir(path, stat.S_IMODE(target.mode) | stat.S_IRWXU)
    elif target != ABSENT and not target.is_directory:
        os.rename(temporary, path)


def _write_temporary(journal: Journal, path: bytes, step: FileStep) -> None:
    with suppress(FileNotFoundError):
        os.unlink(path)
    if step.target.is_linked:
        os.link(journal.find_link(step.target)[0], path)
    elif (data := journal.read(step.target)) is None:
        raise OSError("its content is not in the snapshots")
    elif stat.S_ISLNK(step.target.mode):
        os.symlink(data, path)
        return
    else:
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            file.write(data)
    os.chmod(path, stat.S_IMODE(step.target.mode))
