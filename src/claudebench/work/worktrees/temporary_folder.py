"""The folder for the scratch files of a task that has no sandbox, such as `/tmp/cb-k3x9q2mf`.

It does not lie beside the worktree. A Unix socket's path has at most 108 bytes, and tools that run there must not find
a repository in a parent folder.
"""

from __future__ import annotations

import os
import stat
import tempfile
from contextlib import suppress
from pathlib import Path

from claudebench.base.machine.files import erase

SHORT_PARENT = Path("/tmp")  # noqa: S108 - the folder in it is private
PARENT_BYTES_MAX = 32


def create_temporary_folder(former: str) -> str:
    """Return a task's folder. It keeps its `former` path if possible, because the task's conversation names that."""
    if former:
        with suppress(OSError):
            Path(former).mkdir(0o700)
        if _is_ours(former):
            return former
    return tempfile.mkdtemp(prefix="cb-", dir=_choose_parent())


def delete_temporary_folder(folder: str) -> None:
    """Delete a task's folder, if it has one."""
    if _is_ours(folder):
        with suppress(OSError):  # a container can leave another user's files
            erase(Path(folder))


def _choose_parent() -> Path:
    usual = Path(tempfile.gettempdir()).resolve()
    is_in_repository = any(os.path.lexists(folder / ".git") for folder in (usual, *usual.parents))
    is_unsuitable = is_in_repository or len(bytes(usual)) > PARENT_BYTES_MAX
    return SHORT_PARENT.resolve() if is_unsuitable and os.access(SHORT_PARENT, os.W_OK) else usual


def _is_ours(folder: str) -> bool:
    """Return whether a path is this user's folder. After a restart, another user can have taken its name."""
    with suppress(OSError):
        status = os.lstat(folder)
        return stat.S_ISDIR(status.st_mode) and status.st_uid == os.geteuid()
    return False
