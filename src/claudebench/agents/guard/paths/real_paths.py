"""Normalises paths and resolves symbolic links."""

from __future__ import annotations

import os
import posixpath
import re
import stat
from contextlib import suppress
from functools import cached_property

from claudebench.agents.guard.paths.path_classes import GLOB_CHARS
from claudebench.base.shell.model import UNKNOWN, UNKNOWN_NONEMPTY

_PROCESS_ROOT = re.compile(r"^(/proc/[^/]+(/task/[^/]+)?/root(?=/|$))+")  # another name for `/`
# /dev/null, and links that lead to files of the guard's own process
_NOT_RESOLVED = re.compile(r"/dev/(null|std(in|out|err)|fd/\d+)$")
_GLOB_PART = re.compile(r"/[^/]*[*?\[{]")
DRIVE = re.compile(r"([A-Za-z]):(?=[\\/]|$)")


class LinkResolver:
    """Resolves the links in the paths of one call. For the next call, they may have changed.

    Most paths are below the working directory, so that is resolved only once.
    """

    def __init__(self, directory: str) -> None:
        """Create a resolver for a working directory: an absolute path with a slash at its end."""
        self.has_read_disk = False
        self._cwd_prefix = directory
        self._cache: dict[str, str] = {}

    def resolve(self, path: str) -> str:
        """Return a path with its links resolved, up to its first glob. A path that is not absolute stays."""
        resolved = self._cache.get(path)
        if resolved is None:
            resolved = self._resolve(path)
            self._cache[path] = resolved
        return resolved

    @cached_property
    def real_directory(self) -> str:
        """The working directory without links, with a slash at its end."""
        return real_path(self._cwd_prefix[:-1] or "/").rstrip("/") + "/"

    def _resolve(self, path: str) -> str:
        """Resolve a path without the cache. Reading the disk sets `has_read_disk`, so the decision is not cached."""
        if not path.startswith("/") or UNKNOWN in path or UNKNOWN_NONEMPTY in path:
            return path
        if path.startswith("/dev/") and _NOT_RESOLVED.match(path):
            return path
        self.has_read_disk = True
        glob = _GLOB_PART.search(path) if "{" in path or not GLOB_CHARS.isdisjoint(path) else None
        if glob:
            return normalise(self._follow_links(path[: glob.start()] or "/") + path[glob.start() :])
        resolved = self._follow_links(path)
        return path if resolved == path else normalise(resolved)

    def _follow_links(self, path: str) -> str:
        """Return a path without links, reusing the resolved working directory if there is no link below it."""
        start = len(self._cwd_prefix)
        if not path.startswith(self._cwd_prefix) or has_link(path, start):
            return real_path(path)
        return self.real_directory + path[start:]


def real_path(path: str) -> str:
    """Return the same as `os.path.realpath`, which takes twice the time for a path without links."""
    if has_link(path, 0):  # anywhere in the path
        with suppress(PermissionError):  # links of other users' processes, such as /proc/1/cwd
            return os.path.realpath(path)
    return path


def from_windows(path: str) -> str:
    r"""Return `C:\Users` as `/C:/Users`, and `\\host\share` as `//host/share`. Other paths stay."""
    if ":" not in path and "\\" not in path:
        return path
    drive = DRIVE.match(path)
    if drive:
        return f"/{drive[1].upper()}:{path[drive.end() :]}".replace("\\", "/")
    return path.replace("\\", "/") if path.startswith("\\\\") else path


def has_link(path: str, start: int) -> bool:
    """Whether a part of the path after the index `start` is a symbolic link."""
    end = start
    while end != -1:
        end = path.find("/", end + 1)
        try:
            if stat.S_ISLNK(os.lstat(path if end == -1 else path[:end]).st_mode):
                return True
        except OSError:
            return False  # a missing file is not a link, and there is nothing below it
    return False


def normalise(path: str) -> str:
    """Return an absolute path without `.`, `..` and double slashes. Globs stay."""
    if path[:1] == "/" and path[-1] != "/" and "//" not in path and "/." not in path and path[:6] != "/proc/":
        return path
    if path.startswith(("~", UNKNOWN, UNKNOWN_NONEMPTY)):
        return _normalise_below_unknown(path)
    plain = posixpath.normpath(path)
    if plain.startswith("/proc/"):
        plain = _PROCESS_ROOT.sub("", plain) or "/"
    if plain.startswith("/"):
        return "/" + plain.lstrip("/")
    return plain if plain.startswith(".") else f"./{plain}"


def _normalise_below_unknown(path: str) -> str:
    """Normalise a path that begins with `~` or an unknown value. The parent of `~` is assumed to be `/home`."""
    head, slash, rest = path.partition("/")
    if not slash:
        return path
    rest = posixpath.normpath(rest) if rest else ""
    if rest == ".." and head == "~":
        return "/home"
    if rest.startswith("../") and head == "~":
        return posixpath.normpath("/home/" + rest[3:])
    return f"{head}/{rest}" if rest != "." else f"{head}/"
