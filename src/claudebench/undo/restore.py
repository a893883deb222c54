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

from claudebench.undo.history import HEAD
from claudebench.undo.journal import ABSENT, HASH_BYTES
from claudebench.undo.model import UndoStep
from claudebench.undo.plan import is_real_directory
from claudebench.undo.scanner import IGNORED, TEMPORARY

if TYPE_CHECKING:
    from claudebench.undo.journal import FileVersion, Journal, SavedChange
    from claudebench.undo.plan import FileStep
    from claudebench.undo.scanner import Scanner

STEPS_MAX = 5_000
ORDER = ("lost", "skip", "merge", "history", "restore", "remove")


def fingerprint(steps: list[FileStep]) -> str:
    written = sorted((step.path, *step.now, *step.target) for step in steps if step.writes)
    return hashlib.sha256(repr(written).encode()).hexdigest()[:16]


def describe(steps: list[FileStep], root: bytes) -> list[UndoStep]:
    """Return the steps for people. A directory stands for the files in it that share its fate."""
    shown: dict[bytes, UndoStep] = {}
    for step in sorted((each for each in steps if each.name != "-"), key=lambda each: each.path.split(b"/")):
        versions = (step.target, step.now, *(change.old for change in step.changes))
        is_directory = next((each.is_directory for each in versions if each != ABSENT), False)
        parent = shown.get(os.path.dirname(step.path))
        if not parent or (parent.action, parent.detail) != (step.action, step.detail) or step.name:
            parent = UndoStep(step.action, step.name or relative(step.path, root) + "/" * is_directory, 0, step.detail)
        parent.files += not is_directory
        shown[step.path] = parent
    unique = {id(each): each for each in shown.values()}.values()
    return sorted(unique, key=lambda each: ORDER.index(each.action))[:STEPS_MAX]


def relative(path: bytes, root: bytes) -> str:
    return (b"." if path == root else path.removeprefix(root + b"/")).decode(errors="replace")


def carry_out(
    journal: Journal, scanner: Scanner, call: int, steps: list[FileStep], cancelled: list[SavedChange]
) -> None:
    """Make the changes of an undo as `call`. A step that fails becomes a `skip`. `cancelled` count as undone too."""
    steps = [step for step in steps if step.writes]
    for step in steps:
        is_history = b"/.git/" in step.path + b"/" * step.target.is_directory
        change = journal.add_change(step.path, step.now, step.target, {call: True}, is_history=is_history)
        for undone in step.changes + (cancelled if step is steps[0] else []):
            journal.run("UPDATE changes SET undone_by = ? WHERE id = ?", (change, undone.id))
    journal.flush()
    for step in (each for each in steps if each.now.is_directory):
        with suppress(OSError):  # a directory is writable until `settle`
            os.chmod(step.path, stat.S_IMODE(step.now.mode) | stat.S_IRWXU)
    removals = sorted((each for each in steps if each.target == ABSENT), key=lambda each: each.path, reverse=True)
    # While HEAD or the log of the stashes is not back, a repeated undo still sees what is missing.
    last = {each.path for each in steps if HEAD.search(each.path) or each.path.endswith(b"/logs/refs/stash")}
    writes = sorted((each for each in steps if each.target != ABSENT), key=lambda each: (each.path in last, each.path))
    for step in removals + writes:
        try:
            _write(journal, scanner, step)
        except OSError as error:
            step.skip(error.strerror or str(error))
    settle(journal, scanner, call)


def settle(journal: Journal, scanner: Scanner, call: int) -> None:
    """End an undo: keep the changes that are on the disk, and let what they have taken back count as undone."""
    for change in sorted(journal.list_changes([call]), key=lambda each: each.path, reverse=True):
        path = change.path
        found = ABSENT
        directory = change.new if change.new.is_directory else change.old
        with suppress(OSError):
            if is_real_directory(os.path.dirname(path)):
                _unlink(os.path.join(os.path.dirname(path), TEMPORARY))
                if directory.is_directory and is_real_directory(path):
                    os.chmod(path, stat.S_IMODE(directory.mode))
                found = scanner.accept(path)
        # Of a large file the inode counts, because it can have been written to.
        if (found.mode, found.content[:HASH_BYTES]) != (change.new.mode, change.new.content[:HASH_BYTES]):
            journal.run("DELETE FROM changes WHERE id = ?", (change.id,))
            if found != change.old:  # half a replacement, or the work of somebody else
                journal.add_change(path, change.old, found, {call: found == ABSENT}, is_history=change.is_history)
    query = "SELECT id FROM changes JOIN authors ON undone_by = change WHERE call = ?"
    journal.run(f"UPDATE changes SET undone_by = NULL WHERE undone_by IN ({query})", (call,))  # an undo was undone
    journal.update_call(call, running=None, is_listed=True)
    journal.commit()


def _write(journal: Journal, scanner: Scanner, step: FileStep) -> None:
    path = step.path
    target = step.target
    directory = os.path.dirname(step.path)
    if not is_real_directory(directory):
        raise OSError("its directory is gone, or is a symbolic link now")
    temporary = os.path.join(directory, TEMPORARY)
    is_file = target != ABSENT and not target.is_directory
    if is_file:
        _write_temporary(journal, temporary, target)
    if not scanner.is_unchanged(path, step.now):
        raise OSError("it was changed during the undo")
    if step.now.is_directory and not target.is_directory:
        for name in IGNORED:
            shutil.rmtree(os.path.join(path, name), ignore_errors=True)
            _unlink(os.path.join(path, name))
        os.rmdir(path)
    elif step.now != ABSENT and not step.now.is_directory and not is_file:
        os.unlink(path)
    if is_file:
        if stat.S_ISREG(target.mode):  # not before the check, since a hard link shares its mode with the file
            os.chmod(temporary, stat.S_IMODE(target.mode))
        os.rename(temporary, path)
    elif target.is_directory and not step.now.is_directory:
        os.mkdir(path, stat.S_IRWXU)


def _write_temporary(journal: Journal, path: bytes, version: FileVersion) -> None:
    _unlink(path)
    if version.is_linked:
        os.link(journal.find_link(version)[0], path)
    elif (data := journal.read(version)) is None:
        raise OSError("its content is not in the snapshots")
    elif stat.S_ISLNK(version.mode):
        os.symlink(data, path)
    else:
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            file.write(data)


def _unlink(path: bytes) -> None:
    with suppress(OSError):
        os.unlink(path)
