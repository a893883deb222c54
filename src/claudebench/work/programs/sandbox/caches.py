"""The download caches that a repository's sandboxes share, and the limit on their size."""

from __future__ import annotations

import os
import time
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, NamedTuple
from uuid import uuid4

from claudebench.base.machine.file_locks import open_locked, try_to_lock
from claudebench.base.machine.files import read_small
from claudebench.work.programs.eraser import discard
from claudebench.work.programs.sandbox.policy import Mount
from claudebench.work.programs.sandbox.registry_settings import expand_path

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence
    from pathlib import Path

SANDBOXES = ".sandbox"
FILLING = "filling-"
CACHE_BYTES_MAX = 10_000_000_000
MEASURE_EVERY_S = 24 * 3600  # measuring can take seconds


class ToolHome(NamedTuple):
    """The folder of a tool that keeps its downloads beside its settings. Only `downloads` and `locks` are shared."""

    variable: str
    default_name: str
    downloads: tuple[str, ...]
    locks: tuple[str, ...] = ()


TOOL_HOMES = (
    ToolHome("CARGO_HOME", ".cargo", ("registry", "git"), locks=(".package-cache", ".package-cache-mutate")),
    ToolHome("GRADLE_USER_HOME", ".gradle", ("caches", "wrapper", "jdks")),
    ToolHome("MAVEN_USER_HOME", ".m2", ("repository", "wrapper")),
)


def mount_downloads(cache: Path, environment: Mapping[str, str], untrusted: Sequence[Path]) -> Iterator[Mount]:
    """Yield the mounts for `TOOL_HOMES`. Their sources lie beside `cache`, where no sandbox can replace them."""
    for tool in TOOL_HOMES:
        target = expand_path(environment.get(tool.variable) or f"~/{tool.default_name}", environment)
        if not target.is_absolute() or any(map(target.is_relative_to, untrusted)):
            continue
        source = cache.with_name(cache.name + tool.default_name)
        for name in tool.downloads:
            (source / name).mkdir(parents=True, exist_ok=True)
        for name in tool.locks:
            (source / name).touch()
        for name in (*tool.downloads, *tool.locks):
            yield Mount(source / name, target / name, is_writable=True)


class SandboxCaches:
    """The caches of all worktrees in a folder."""

    def __init__(self, worktrees_dir: Path) -> None:
        self._worktrees_dir = worktrees_dir
        self.folder = worktrees_dir / SANDBOXES / "caches"
        self._lock_file = self.folder.with_suffix(".lock")  # its time shows when the caches were last measured

    @property
    def generation(self) -> bytes:
        """A value that changes when the caches are emptied. Setups must then run again, as packages can live there."""
        return read_small(self._lock_file) or b""

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Keep the caches from being emptied during the block. Empty them first if a setup has been killed."""
        self.folder.parent.mkdir(0o700, parents=True, exist_ok=True)
        with self._lock_file.open("a") as lock:
            # A running setup holds the shared lock. With the exclusive lock, any mark was left by a killed setup.
            if try_to_lock(lock) and any(self.folder.glob(f"{FILLING}*")):
                self._empty()
        with open_locked(self._lock_file, shared=True):  # this waits for one rename at most
            yield

    @contextmanager
    def filling(self) -> Iterator[None]:
        """Mark the caches while a setup runs. Package managers do not notice an entry that is half written."""
        self.folder.mkdir(parents=True, exist_ok=True)
        mark = self.folder / f"{FILLING}{uuid4().hex}"
        mark.touch()
        try:
            yield
        finally:
            mark.unlink(missing_ok=True)

    def trim(self) -> None:
        """Empty the caches if they are too large and not in use."""
        if not self.folder.exists() or time.time() - self._lock_file.stat().st_mtime < MEASURE_EVERY_S:
            return
        if self._measure() <= CACHE_BYTES_MAX:
            self._lock_file.touch()
            return
        with self._lock_file.open("a") as lock:
            if try_to_lock(lock):
                self._empty()

    def _empty(self) -> None:
        self._lock_file.write_text(uuid4().hex)
        discard([self.folder], self._worktrees_dir)

    def _measure(self) -> int:
        size = 0
        pending = [str(self.folder)]  # before Python 3.12, `os.walk` fails in a very deep tree
        while pending:
            with suppress(OSError):
                for entry in list(os.scandir(pending.pop())):
                    if entry.is_dir(follow_symlinks=False):
                        pending.append(entry.path)
                    else:
                        size += entry.stat(follow_symlinks=False).st_size
        return size
