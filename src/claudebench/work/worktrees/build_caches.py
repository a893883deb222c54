"""Keeps the build caches of the check worktree, such as Cargo's `target`, from one check to the next.

They are set aside while the worktree is cleaned or created again, and return to the same path. No other worktree gets
them. Only caches whose tools notice a changed source are kept: neither plain output such as `dist`, nor installed
packages.
"""

from __future__ import annotations

import asyncio
import os
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import quote, unquote_to_bytes

from claudebench.base.machine.files import erase

if TYPE_CHECKING:
    from claudebench.client.records.change import CheckResult
    from claudebench.work.worktrees.directory import WorktreeDirectory

UNTAGGED_CACHES = frozenset({".gradle", ".turbo", ".parcel-cache", ".zig-cache", "zig-cache", ".ccache"})
CACHE_PARENTS = frozenset({".next", ".nx", ".angular"})
"""Folders that have a build cache named `cache`, beside their output."""
NEVER_KEPT = frozenset({".pytest_cache", "__pycache__", "node_modules", ".tox", ".nox", ".pixi"})
"""Folders that select tests or hold packages, although they can have a `CACHEDIR.TAG`."""
PACKAGE_MARKERS = ("pyvenv.cfg", "*/pyvenv.cfg", "conda-meta", "node_modules")
FILE_CLOCK_LAG_S = 0.02  # file times come from a coarser clock


class BuildCaches:
    """The build caches of a worktree."""

    def __init__(self, files: WorktreeDirectory) -> None:
        self._files = files
        self._shelf = files.path.with_name(f".{files.path.name}-caches")  # a folder for each, named after its path

    async def set_aside(self, untracked: list[str]) -> None:
        """Move the caches at or below these paths out of the worktree. Those that the setup made stay in it."""
        has_caches = await asyncio.to_thread(self._move_out, untracked)
        if has_caches or self._shelf.exists():
            # Some tools compare times in whole seconds. The next commit's files must be newer than all they have seen.
            await asyncio.sleep(1 - time.time() % 1 + FILE_CLOCK_LAG_S)

    def put_back(self) -> None:
        """Move the caches back. One is deleted instead if its path is taken, or its project's folder is gone."""
        if self._shelf.is_dir() and not self._shelf.is_symlink():
            for cache in self._shelf.iterdir():
                name = os.fsdecode(unquote_to_bytes(os.fsencode(cache.name)))
                path = self._files.path / name
                is_inside = Path(os.path.realpath(path)).is_relative_to(self._files.path.resolve())
                if is_inside and not os.path.lexists(path):
                    with suppress(OSError):
                        if path.parent.name in CACHE_PARENTS:
                            path.parent.mkdir(exist_ok=True)
                        cache.rename(path)
        self.discard()

    async def end_check(self, result: CheckResult | None, *, was_interrupted: bool) -> None:
        """Record how a check has ended; None means aborted. `was_interrupted` is about the check before it.

        An interrupted check can leave a half-written cache. If the next one fails, its second try gets no caches.
        """
        files = self._files
        if result and result.has_failed and was_interrupted:
            await self.set_aside([file.path for file in await files.list_files("--directory") if file.is_untracked])
            await asyncio.to_thread(self.discard)
        files.save(is_interrupted=not result or result.timed_out)

    def discard(self) -> None:
        """Delete the caches that were set aside."""
        erase(self._shelf)

    def _move_out(self, untracked: list[str]) -> bool:
        """Move the check's caches to the shelf, and return whether the worktree had any cache."""
        files = self._files
        if self._shelf.is_symlink():
            erase(self._shelf)
        names = [name for top in untracked for name in files.walk(top)]
        names += [f"{name}/cache" for name in names if Path(name).name in CACHE_PARENTS]
        caches = [name for name in names if _is_build_cache(files.path / name) and not files.is_behind_link(name)]
        for name in caches:
            if name not in files.record.setup_files:
                with suppress(OSError):  # it is then deleted with the check's other files
                    _delete_cargo_output(files.path / name)
                    self._shelf.mkdir(exist_ok=True)
                    (files.path / name).rename(self._shelf / quote(os.fsencode(name), safe=""))
        return bool(caches)


def _is_build_cache(path: Path) -> bool:
    if path.name in NEVER_KEPT or path.is_symlink() or not path.is_dir():
        return False
    is_known = path.name in UNTAGGED_CACHES or (path.name == "cache" and path.parent.name in CACHE_PARENTS)
    if not is_known and not (path / "CACHEDIR.TAG").is_file():
        return False
    return not any(any(path.glob(marker)) for marker in PACKAGE_MARKERS)


def _delete_cargo_output(cache: Path) -> None:
    """Delete programs such as `target/debug/shop`, which outlive their source. Cargo restores them without a build."""
    for marker in (*cache.glob("*/.fingerprint"), *cache.glob("*/*/.fingerprint")):
        if marker.parent.resolve().is_relative_to(cache.resolve()):
            for path in marker.parent.iterdir():
                if not path.is_dir():
                    path.unlink()
