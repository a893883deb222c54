"""A clone's random id. It is in the Git directory, so it moves with the folder, and `git clone` omits it."""

from __future__ import annotations

import os
from pathlib import Path

from claudebench.base.machine.file_locks import open_locked
from claudebench.base.machine.repository import read_start

STATE_FOLDER = "claudebench-landing"
ID_FILE = "clone-id"


def read_clone_id(git_directory: Path | str) -> str:
    """Return a clone's id, or '' if it has none."""
    return read_start(f"{git_directory}/{STATE_FOLDER}/{ID_FILE}") if git_directory else ""


def may_assign_clone_id(git_directory: str) -> bool:
    """Return whether a command that only runs in a repository may write its id."""
    # After `sudo`, the owner could not write to the id's folder. An unpacked archive can link it to another clone's.
    is_own = bool(git_directory) and Path(git_directory).stat().st_uid == os.geteuid()
    return is_own and not Path(git_directory, STATE_FOLDER).is_symlink()


def assign_clone_id(git_directory: Path | str, *, replacing: str = "") -> str:
    """Return a clone's id, after giving it a new one if it has none, or has `replacing`. Processes agree on it."""
    clone_id = read_clone_id(git_directory)
    if clone_id not in {"", replacing}:
        return clone_id
    folder = Path(git_directory, STATE_FOLDER)
    folder.mkdir(exist_ok=True)
    lock_file = folder / f"{ID_FILE}.lock"
    if lock_file.is_symlink():  # an unpacked archive can have links to the user's files
        lock_file.unlink()
    with open_locked(lock_file):
        if read_clone_id(git_directory) in {"", replacing}:
            temporary = folder / f"{ID_FILE}.new"
            temporary.unlink(missing_ok=True)
            temporary.write_text(os.urandom(8).hex())
            temporary.replace(folder / ID_FILE)
    return read_clone_id(git_directory)
