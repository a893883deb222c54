"""Finds the checkout that contains a file: a repository's main directory, a worktree or a clone.

The same file has the same repository and path in all checkouts. Outside a repository, the path is absolute. The disk of
another machine cannot be read, so there only the text of a path counts. On a disk that ignores case, all spellings of a
path have one location.
"""

from __future__ import annotations

import os
import posixpath
import re
from functools import lru_cache
from hashlib import sha256
from ipaddress import ip_address
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.identity import CHECKOUT_ROLE_PREFIX
from claudebench.base.machine.repository import find_repository
from claudebench.base.machine.spelling import fold, ignores_case, stored_name, stored_path
from claudebench.core.threads import ThreadedFunction, ThreadsBusy

if TYPE_CHECKING:
    from collections.abc import Iterable

CACHED_S = 60.0
CACHED_MAX = 10_000  # directories
SPELLINGS_MAX = 50_000
ROLE_NAME_MAX = 40  # characters
_INVALID_IN_ROLE = re.compile(r"[^A-Za-z0-9_-]+")


class FileLocation(NamedTuple):
    """The location of a file or directory. `checkout` is its host and top directory: `HOST:/home/ada/shop`.

    Only directories in a repository have a `name`: the last part of the repository's name, such as `shop`.
    """

    repository: str
    path: str
    checkout: str
    name: str = ""

    @classmethod
    def from_key(cls, key: bytes) -> FileLocation:
        """Parse a location from its `key`, the form in which the store keeps it."""
        return cls(*key.decode().split("\0"))

    @property
    def key(self) -> str:
        """The text that stands for a file in the store."""
        return f"{self.repository}\0{self.path}\0{self.checkout}"

    @property
    def absolute(self) -> str:
        """The path with its host, as text that begins with `checkout`."""
        separator = "" if self.path.startswith("/") else "/"
        return f"{self.checkout}{separator}{self.path}".rstrip("/")

    @property
    def workplace(self) -> tuple[str, str]:
        """The repository and the checkout of this directory. Outside a repository, the directory stands for both."""
        is_outside_repository = self.checkout.endswith(":")  # only `HOST:`, without a top directory
        if is_outside_repository:
            return self.absolute, self.absolute
        return self.repository, self.checkout

    @property
    def parent(self) -> FileLocation:
        """The directory of a file."""
        return self._replace(path=posixpath.dirname(self.path))


class CheckoutFinder:
    """Finds the locations of directories and of the files in them, and caches the directory locations."""

    def __init__(self, host: str) -> None:
        """Create a finder with an empty cache. `host` identifies this machine."""
        self.host = host
        self._cached: dict[str, tuple[float, FileLocation]] = {}
        self._locate_in_thread = ThreadedFunction(self._locate_all, "checkouts").call
        self._spell_in_thread = ThreadedFunction(self._spell_files, "spellings").call
        self._spellings: dict[str, str] = {}  # folded path -> the spelling of its last name
        self._caseless: set[str] = set()  # the cached directories whose disk ignores case

    def is_local(self, location: FileLocation) -> bool:
        """Return whether a location is on this machine."""
        return location.checkout.startswith(f"{self.host}:")

    async def locate_files(self, paths: Iterable[str], address: str) -> list[FileLocation]:
        """Return the locations of files, whose absolute paths a client has named; `address` is `Caller.host`.

        Symbolic links are resolved in the directory only.

        Raises:
            ThreadsBusy: the disk does not respond.
        """
        parts = [posixpath.split(posixpath.normpath(path)) for path in paths]
        directories = await self.locate([directory for directory, _ in parts], address)
        if self._caseless and not _is_remote(address):
            parts = await self._spell_in_thread(parts, directories)
        return [
            directory._replace(path=_readable(posixpath.join(directory.path, file)), name="")
            for directory, (_, file) in zip(directories, parts, strict=True)
        ]

    async def locate(self, directories: list[str], address: str) -> list[FileLocation]:
        """Return the locations of absolute directories. Symbolic links are resolved.

        Raises:
            ThreadsBusy: the disk does not respond.
        """
        if _is_remote(address):
            return [FileLocation(address, posixpath.normpath(path), f"{address}:") for path in directories]
        now_s = monotonic()
        cached = {path: self._cached[path] for path in directories if path in self._cached}
        located = {path: location for path, (since_s, location) in cached.items() if now_s - since_s < CACHED_S}
        if missing := set(directories) - located.keys():
            located |= await self._locate_in_thread(missing)
            for path in missing:
                self._cached.pop(path, None)  # the oldest entry is the first
                self._cached[path] = now_s, located[path]
            while len(self._cached) > CACHED_MAX:
                oldest = next(iter(self._cached))
                del self._cached[oldest]
                self._caseless.discard(oldest)
        return [located[path] for path in directories]

    async def find_role(self, directory: str, address: str, *, needs_repository: bool = False) -> str:
        """Return the role of the sessions in a directory's checkout, such as `checkout.shop.3fa2c1d4`.

        It is '' while the disk does not respond, and with `needs_repository` also outside a repository.
        """
        try:
            (location,) = await self.locate([directory], address)
        except ThreadsBusy:
            return ""
        if needs_repository and not location.name:
            return ""
        _, checkout = location.workplace
        name = _INVALID_IN_ROLE.sub("-", posixpath.basename(checkout))[:ROLE_NAME_MAX]
        digest = sha256(checkout.encode()).hexdigest()[:8]
        return f"{CHECKOUT_ROLE_PREFIX}{name}.{digest}"

    def _locate_all(self, directories: Iterable[str]) -> dict[str, FileLocation]:
        return {path: self._locate(path) for path in directories}

    def _locate(self, directory: str) -> FileLocation:
        """Find a directory's location on disk, and remember whether that disk ignores case. Runs in a thread."""
        real = stored_path(directory.replace("\0", ""))
        if ignores_case(real):
            self._caseless.add(directory)
        repository = find_repository(real)
        if repository is None or not repository.root:
            return FileLocation(self.host, _readable(real), f"{self.host}:")
        inner = "" if real == repository.root else os.path.relpath(real, repository.root)
        if inner and directory in self._caseless:
            inner = self._spell(repository.root, inner)
        checkout = f"{self.host}:{repository.root}"
        name = Path(repository.identity).name
        return FileLocation(repository.id, _readable(inner), _readable(checkout), _readable(name))

    def _spell_files(self, parts: list[tuple[str, str]], directories: list[FileLocation]) -> list[tuple[str, str]]:
        """Return the (directory, file) pairs, with the canonical spelling of each file whose disk ignores case."""
        spelled = []
        for (path, file), location in zip(parts, directories, strict=True):
            if path in self._caseless:
                real_directory = location.absolute.removeprefix(f"{self.host}:")
                spelled.append((path, self._spell(real_directory, file)))
            else:
                spelled.append((path, file))
        return spelled

    def _spell(self, directory: str, inner: str) -> str:
        """Return the relative path `inner` in the upper and lower case in which it was first seen.

        The disk alone cannot decide this, because a file can be leased before it exists.
        """
        if len(self._spellings) > SPELLINGS_MAX:
            self._spellings.clear()
        path = directory
        for name in inner.split("/"):
            key = fold(f"{path}/{name}")
            spelling = self._spellings.get(key)
            if not spelling:
                spelling = self._spellings.setdefault(key, stored_name(path, name))
            path += "/" + spelling
        return path[len(directory) + 1 :]


def _readable(path: str) -> str:
    """Return a path as valid Unicode without null characters, since file names can be any bytes."""
    return os.fsencode(path.replace("\0", "")).decode(errors="replace")


@lru_cache(maxsize=1_000)
def _is_remote(address: str) -> bool:
    """Return whether a caller's address (`Caller.host`) belongs to another machine."""
    try:
        return not ip_address(address).is_loopback
    except ValueError:  # the machine of a member, or a Unix socket, which has no address
        return "@" in address
