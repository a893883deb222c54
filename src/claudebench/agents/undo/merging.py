"""Takes a change out of a file's version, with a three-way merge where the file has changed since."""

from __future__ import annotations

import os
import stat
import subprocess
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from claudebench.agents.undo.versions import ABSENT, UNSAVED, FileVersion
from claudebench.base.machine.git import run_git

if TYPE_CHECKING:
    from claudebench.agents.undo.journal import Journal, SavedChange

MERGE_WITHIN_S = 10


def revert(journal: Journal, current: FileVersion, old: FileVersion, new: FileVersion) -> FileVersion | None:
    """Return `current` without the change from `old` to `new`, or None if a later change conflicts."""
    # An undo that is killed while it swaps a file and a directory leaves neither of them.
    may_be_half_replaced = current == ABSENT and new.is_directory != old.is_directory
    if current in (new, old) or may_be_half_replaced:
        return old

    have_same_type = stat.S_IFMT(new.mode) == stat.S_IFMT(current.mode) == stat.S_IFMT(old.mode)
    if not have_same_type:
        directory_can_stay = current.is_directory and (old.is_directory or old == ABSENT)
        return current if directory_can_stay else None

    # The mode and the content are reverted separately. A later change to either one is preserved.
    mode = old.mode if current.mode == new.mode else current.mode
    if current.is_directory or old.content in (new.content, current.content):
        return FileVersion(mode, current.content)
    content = old.content if current.content == new.content else _merge(journal, current, new, old)
    if not content or content == UNSAVED:
        return None
    return FileVersion(mode, content)


def _merge(journal: Journal, current: FileVersion, base: FileVersion, other: FileVersion) -> bytes:
    """Apply the difference between `base` and `other` to `current` with a three-way merge, and save the result.

    Return its content id, UNSAVED if it does not fit, or b'' if the versions cannot be merged.
    """
    texts = {
        "current": journal.read(current),
        "base": journal.read(base),
        "other": journal.read(other),
    }
    if None in texts.values() or not stat.S_ISREG(current.mode):
        return b""
    # In this environment, git finds no repository and reads no configuration.
    environment = {"PATH": os.environ.get("PATH", os.defpath), "GIT_DIR": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}
    with suppress(OSError, subprocess.SubprocessError), TemporaryDirectory(dir=journal.folder) as folder:
        for name, text in texts.items():
            Path(folder, name).write_bytes(text or b"")
        arguments = ("merge-file", "--stdout", "current", "base", "other")
        merged = run_git(folder, *arguments, env=environment, timeout_s=MERGE_WITHIN_S)
        merged.check_returncode()
        return journal.save(merged.stdout)
    return b""


def squash_consecutive(changes: list[SavedChange]) -> list[SavedChange]:
    """Combine one path's consecutive changes (newest first): A -> B and B -> C become A -> C.

    A result A -> A is dropped, unless A was not saved: two unsaved versions look equal but may differ.
    """
    squashed: list[SavedChange] = []
    for change in changes:
        if squashed and squashed[-1].old == change.new:
            squashed[-1] = squashed[-1]._replace(old=change.old)
        else:
            squashed.append(change)
    return [change for change in squashed if change.new != change.old or _is_marker(change.old)]


def _is_marker(version: FileVersion) -> bool:
    return len(version.content) == len(UNSAVED)
