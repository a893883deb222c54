"""Keeps the workers of one clone on one project of a monorepo, because they share the landing branch."""

from __future__ import annotations

import hashlib
import os
from contextlib import contextmanager
from typing import TYPE_CHECKING

from claudebench.base.machine.file_locks import try_to_lock, unlock, wait_for_lock
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@contextmanager
def hold_project_folder(state_dir: Path, directory: str) -> Iterator[None]:
    """Hold a shared lock for a project's folder. Raise `SettingsError` if a worker holds another folder's lock."""
    digest = hashlib.sha256(os.fsencode(directory)).hexdigest()[:16]
    own_path = state_dir / f"folder-{digest}.lock"
    with own_path.open("a") as own_lock, (state_dir / "folders.lock").open("a") as probe_lock:
        wait_for_lock(probe_lock)  # another process's probe would look like a running worker
        for path in state_dir.glob("folder-*.lock"):
            with path.open("a") as other_lock:
                if path != own_path and not try_to_lock(other_lock):
                    raise SettingsError("a worker runs for another folder of this clone. Stop it, or use another clone")
        wait_for_lock(own_lock, shared=True)
        unlock(probe_lock)
        yield
