"""The directories of a call, and the path classes that follow from them."""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

from claudebench.guard.paths.globs import globs_of
from claudebench.guard.paths.path_classes import (
    ALL_HOMES,
    CACHED_PATHS_MAX,
    GLOB_CHARS,
    HOMES,
    NO_CLASSES,
    PathClass,
    classes_of,
    may_be_secret,
)
from claudebench.guard.paths.real_paths import DRIVE, from_windows, normalise

DEFAULT_DATA_DIRS = (".local/share/claudebench", "Library/Application Support/claudebench")
SERVER_DATA: frozenset[PathClass] = frozenset({"claudebench-data", "claudebench-secrets"})
SERVER_DATA_PARENT: frozenset[PathClass] = frozenset({"claudebench-parent"})


class CallDirectories(NamedTuple):
    """All paths are absolute. `cwd` and `home` are None if they are unknown."""

    cwd: str | None
    prefix: str  # the working directory with a slash at its end
    home: str | None
    root: str  # of the repository
    data: tuple[str, ...]  # of the server
    on_windows: bool
    cwd_is_ordinary: bool  # as in a repository, a path below `cwd` has a class only because of its name or a link
    cwd_may_be_secret: bool  # so any path below `cwd` may have a class, whatever its name

    def is_ordinary_entry(self, path: str) -> bool:
        """Whether a path certainly has no class, if it contains no link. This is cheap, and true for most paths."""
        return (
            self.cwd_is_ordinary
            and path.startswith(self.prefix)
            and GLOB_CHARS.isdisjoint(path)
            and not may_be_secret(path)
        )

    def server_data_classes(self, path: str) -> frozenset[PathClass]:
        """Return the classes of a path that is in or above a data directory of the server. It can contain globs."""
        if self.cwd_is_ordinary and path.startswith(self.prefix):
            return NO_CLASSES
        has_glob = not GLOB_CHARS.isdisjoint(path)
        for directory in self.data:
            if f"{path}/".startswith(f"{directory}/"):
                return SERVER_DATA
            if directory.startswith(path) and directory[len(path)] == "/":
                return SERVER_DATA_PARENT
            if not has_glob:
                continue
            parts, data_parts = path.split("/"), directory.split("/")
            if all(globs_of((part,)).match(name) for part, name in zip(parts, data_parts, strict=False)):
                return SERVER_DATA if len(parts) > len(data_parts) else SERVER_DATA_PARENT
        return NO_CLASSES


@lru_cache(maxsize=CACHED_PATHS_MAX)  # an agent rarely changes its directory
def call_directories(cwd: str, home: str, root: str, own_directories: tuple[str, ...]) -> CallDirectories:
    """Return the directories of a call. If `home` is unknown, it is the home that contains `cwd`."""
    cwd, home, root = map(_normalised, (cwd, home, root))
    known_cwd = cwd if cwd[:1] == "/" else None
    known_home = home if home[:1] == "/" else None
    if known_home is None and (found := HOMES.match(known_cwd or "")) and not ALL_HOMES.fullmatch(found[0]):
        known_home = found[0]
    prefix = (known_cwd or "/").rstrip("/") + "/"
    data = (*own_directories, *[f"{known_home or '~'}/{name}" for name in DEFAULT_DATA_DIRS])
    return CallDirectories(
        known_cwd,
        prefix,
        known_home,
        (root or known_cwd or "").rstrip("/"),
        data,
        on_windows=cwd.find(":") > 0 and DRIVE.match(cwd[1:]) is not None,
        cwd_is_ordinary=_is_ordinary(prefix, known_home, data),
        cwd_may_be_secret=_may_be_secret(f"{known_cwd}/", data),
    )


def _normalised(directory: str) -> str:
    """Return `/srv/shop` for `/srv/shop/` and `//srv/shop`. A path that is not absolute stays."""
    path = from_windows(directory)
    return normalise(path) if path[:1] == "/" else path


def _is_ordinary(prefix: str, home: str | None, data: tuple[str, ...]) -> bool:
    folder = prefix[:-1]
    return (
        folder.count("/") > 1
        and classes_of(folder, folder, home) == {"workdir"}
        and not f"{home}/".startswith(prefix)
        and not _overlaps(prefix, data)
    )


def _may_be_secret(prefix: str, data: tuple[str, ...]) -> bool:
    return not GLOB_CHARS.isdisjoint(prefix) or may_be_secret(prefix) or _overlaps(prefix, data)


def _overlaps(prefix: str, data: tuple[str, ...]) -> bool:
    """Whether a directory contains one of the data directories, or is in one."""
    return any(f"{directory}/".startswith(prefix) or prefix.startswith(f"{directory}/") for directory in data)
