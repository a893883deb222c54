"""The folders in which sandboxed agents keep what outlasts a worktree. Their content is hostile."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.base.machine.files import erase

if TYPE_CHECKING:
    from claudebench.client.generated.types import Task


PRIVATE_FOLDER = 0o700
PRIVATE_FILE = 0o600
CONVERSATIONS_KEPT_S = 30 * 86_400
NAME_CHARACTERS = 24


def create_login_folder(login: Path) -> Path:
    """Return the folder for the shared copy of a login."""
    return _create_folder("logins", str(login.resolve()))


def create_conversation_folder(agent: str, task: Task, worktree: Path) -> Path:
    """Return the folder for an agent's conversations about a task. Delete the folders of tasks that ran long ago."""
    task_folder = _create_folder("conversations", f"{worktree} {task.id} {task.created_at}")
    task_folder.touch()
    for other in task_folder.parent.iterdir():
        with suppress(OSError):  # another worker is deleting it too
            if time.time() - other.stat().st_mtime > CONVERSATIONS_KEPT_S:
                erase(other)
    folder = task_folder / agent
    folder.mkdir(exist_ok=True)
    folder.chmod(PRIVATE_FOLDER)
    return folder


def _create_folder(kind: str, key: str) -> Path:
    root = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state", "claudebench", f"sandbox-{kind}")
    folder = root / sha256(os.fsencode(key)).hexdigest()[:NAME_CHARACTERS]
    folder.mkdir(PRIVATE_FOLDER, parents=True, exist_ok=True)
    return folder
