"""Keeps a repository's key after a rename or a transfer, so that its issues are not imported again.

Each clone records the repositories that its workers have used, by URL.
"""

from __future__ import annotations

import os
from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec

from claudebench.errors import SettingsError
from claudebench.work.git.command import GitError

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.work.forge.api.model import ForgeRepository
    from claudebench.work.git.command import Git

NOTES_FILE = "claudebench-forges.json"


class KnownRepository(msgspec.Struct):
    """A repository's id on its site, and the key and the workspace of its records."""

    site: str
    id: int
    key: str
    workspace: str


async def remember_repository(git: Git, repository: ForgeRepository, repository_id: int, workspace: str) -> None:
    """Record a repository. If the clone knows it by another name, it keeps that name's key.

    Raises:
        SettingsError: the rename has also given the clone another workspace.
    """
    known = await _read_notes(git)
    entry = KnownRepository(repository.site, repository_id, repository.key, workspace)
    earlier = [other for other in known.values() if (other.site, other.id) == (entry.site, entry.id)]
    if earlier and repository.url not in known:
        former = earlier[-1]
        if former.workspace != workspace:
            raise SettingsError(
                f"{former.key} is now {repository.full_name}; "
                f"to continue with its tasks, type: claudebench init --workspace {former.workspace}"
            )
        entry.key = former.key
    path = await _find_notes(git)
    temporary = path.with_suffix(f".{os.getpid()}")
    temporary.write_bytes(msgspec.json.encode(known | {repository.url: entry}))
    temporary.replace(path)


async def with_former_key(git: Git, repository: ForgeRepository) -> ForgeRepository:
    """Return a repository with the key that the clone has recorded for it."""
    entry = (await _read_notes(git)).get(repository.url)
    return replace(repository, former_key=entry.key) if entry else repository


async def _read_notes(git: Git) -> dict[str, KnownRepository]:
    try:
        path = await _find_notes(git)
        return msgspec.json.decode(path.read_bytes(), type=dict[str, KnownRepository])
    except (GitError, OSError, msgspec.DecodeError):
        return {}


async def _find_notes(git: Git) -> Path:
    return git.directory / await git.run("rev-parse", "--git-common-dir") / NOTES_FILE
