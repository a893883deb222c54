"""Makes the paths in a command absolute and sorts them into classes, such as `home` or `credentials`.

An unknown home is written `~`, an unknown working directory `.`. Globs stay in the path: `/*` has the classes of `/`.
A Windows path gets the form `/C:/Users/dev`, so that all classes and comparisons work for it too.

The parser assumes that every `cd` succeeds, so that `cd build; rm -rf *` empties `build`. If there is no `build`, the
line empties the working directory instead, so such a `cd` is found here.
"""

from __future__ import annotations

import os
import posixpath
import re
from functools import cached_property, lru_cache
from os.path import isdir
from typing import NamedTuple

from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.paths.globs import globs_of, matches_name
from claudebench.agents.guard.paths.path_classes import (
    ALL_HOMES,
    CACHED_PATHS_MAX,
    CAPITALISED,
    GLOB_CHARS,
    HOMES,
    NO_CLASSES,
    PATH_CLASSES,
    SHARED_TEMPORARY,
    TEMPORARY,
    PathClass,
    classes_of,
    may_be_secret,
    secret_classes,
)
from claudebench.agents.guard.paths.real_paths import DRIVE, LinkResolver, from_windows, has_link, normalise, real_path
from claudebench.base.machine.build import PACKAGE
from claudebench.base.machine.spelling import fold, ignores_case
from claudebench.base.shell.model import UNKNOWN, UNKNOWN_NONEMPTY

DEFAULT_DATA_DIRS = (".local/share/claudebench", "Library/Application Support/claudebench")
SERVER_DATA: frozenset[PathClass] = frozenset({"claudebench-data", "claudebench-secrets"})
SERVER_DATA_PARENT: frozenset[PathClass] = frozenset({"claudebench-parent"})
_GUARD_FILE_CLASSES: frozenset[PathClass] = frozenset({*SERVER_DATA, "agent-settings", "agent-plugins"})
_SECRET_NAMES = ("token", "hook-token", "audit.key", "record.db", "claudebench")  # the last for `find -path`
_OWN_CODE = f"{PACKAGE.resolve()}/".lower()

PATH_CHARS_MAX = 4_096  # the limit of Linux
PARTS_MAX = 400  # a deeper path is not resolved
_PATH_CHARS = frozenset("/.~")
_PLAIN_FOLDER = re.compile(r"[\w-]+(/[\w-]+)*")  # below the working directory
_GIT_BASH_DRIVE = re.compile(r"/[A-Za-z]/")  # `/c/Users` is `C:\Users`
_ABSOLUTE_STARTS = frozenset(("/", "~", UNKNOWN, UNKNOWN_NONEMPTY))
_OUTSIDE: frozenset[PathClass] = frozenset({"outside"})
_ONLY_TEMPORARY: frozenset[PathClass] = frozenset({"temporary"})
_BROAD_CLASSES: frozenset[PathClass] = frozenset({"root", "home", "system", "workdir", "parent"})

# `cd DIR` as the first command, and the commands that run even if it fails. A later `cd` is not checked, because the
# line itself may create its directory.
_FIRST_CD = re.compile(
    r"""
    \s*(?:cd|pushd)\s+(?:-[PL]\s+|--\s+)?
    (?:"([^"$`\\]{1,999})"|'([^']{1,999})'|([\w./~@+-]{1,999}))
    (?:\s*[12&]?>\s*(?:/dev/null|&[12]))*
    \s*(?:
        \|\|\s*(?:(?:true|:)[ ]*|echo\s(?>(?:[\w .,:/-]|"[^"$`\\]*"|'[^']*')*))  # `|| exit` would end the line
      | (?:&&(?!\s*(?:for|while|until|if|case|select)\b)[^;&|\n"'`<(){}\\\#]*)*  # runs only in the directory
    )
    (?:\#[^\n]*)?
    [;\n](.*)""",
    re.DOTALL | re.VERBOSE,
)


class CallDirectories(NamedTuple):
    """The directories by which a call's paths are classified. `cwd` and `home` are absolute, or None if unknown."""

    cwd: str | None
    prefix: str  # the working directory with a slash at its end
    home: str | None
    root: str  # the repository's root
    data: tuple[str, ...]  # the server's data directories
    on_windows: bool
    cwd_is_ordinary: bool  # as in a repository, a path below `cwd` has a class only because of its name or a link
    cwd_may_be_secret: bool  # so any path below `cwd` may have a class, whatever its name
    spellings: dict[str, str]  # folded name -> name, of these directories and of the classes; empty if case matters

    def respell(self, path: str) -> str:
        """Return a path with known names in their usual case, for disks that ignore case: `/Users` for `/users`."""
        return "/".join([self.spellings.get(name, name) for name in fold(path).split("/")])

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
        for directory in self.data:
            if f"{path}/".startswith(f"{directory}/"):
                return SERVER_DATA
            if directory.startswith(path) and directory[len(path)] == "/":
                return SERVER_DATA_PARENT
            if not GLOB_CHARS.isdisjoint(path) and matches_leading_parts(path, directory):
                return SERVER_DATA if path.count("/") > directory.count("/") else SERVER_DATA_PARENT
        return NO_CLASSES


def matches_leading_parts(glob: str, path: str) -> bool:
    """Whether the components of a glob match a path's components, up to the end of the shorter one."""
    return all(globs_of((part,)).match(name) for part, name in zip(glob.split("/"), path.split("/"), strict=False))


@lru_cache(maxsize=CACHED_PATHS_MAX)  # an agent rarely changes its directory
def call_directories(cwd: str, home: str, root: str, own_directories: tuple[str, ...]) -> CallDirectories:
    """Return the directories of a call. If `home` is unknown, it is the home that contains `cwd`."""
    cwd, home, root = map(_normalised, (cwd, home, root))
    known_cwd = cwd if cwd[:1] == "/" else None
    known_home = home if home[:1] == "/" else None
    if known_home is None:
        enclosing_home = HOMES.match(known_cwd or "")
        if enclosing_home and not ALL_HOMES.fullmatch(enclosing_home[0]):
            known_home = enclosing_home[0]
    prefix = (known_cwd or "/").rstrip("/") + "/"
    data = (*own_directories, *[f"{known_home or '~'}/{name}" for name in DEFAULT_DATA_DIRS])
    is_caseless = any(ignores_case(directory) for directory in (known_cwd, known_home) if directory)
    names = (*CAPITALISED, *"/".join((cwd, root, home, *data)).split("/")) if is_caseless else ()
    return CallDirectories(
        known_cwd,
        prefix,
        known_home,
        (root or known_cwd or "").rstrip("/"),
        data,
        on_windows=cwd.find(":") > 0 and DRIVE.match(cwd[1:]) is not None,
        cwd_is_ordinary=_is_ordinary(prefix, known_home, data),
        cwd_may_be_secret=_may_be_secret(f"{known_cwd}/", data),
        spellings={fold(name): name for name in names},
    )


def _normalised(directory: str) -> str:
    """Return `/srv/shop` for `/srv/shop/` and `//srv/shop`. A path that is not absolute stays."""
    path = from_windows(directory)
    return normalise(path) if path[:1] == "/" else path


def _is_ordinary(prefix: str, home: str | None, data: tuple[str, ...]) -> bool:
    """Whether a working directory is a plain project folder, whose files have no class merely by their location.

    It must be at least two levels deep, have no other class, not contain `home`, and not overlap the server's `data`
    directories. `prefix` is its path with a final slash.
    """
    folder = prefix[:-1]
    return (
        folder.count("/") > 1
        and classes_of(folder, folder, home) == {"workdir"}
        and not f"{home}/".startswith(prefix)
        and not _overlaps(prefix, data)
    )


def _may_be_secret(prefix: str, data: tuple[str, ...]) -> bool:
    """Whether a path can have a class merely because it is below this directory."""
    return not GLOB_CHARS.isdisjoint(prefix) or may_be_secret(prefix) or _overlaps(prefix, data)


def _overlaps(prefix: str, data: tuple[str, ...]) -> bool:
    """Whether a directory contains one of the data directories, or is in one."""
    return any(f"{directory}/".startswith(prefix) or prefix.startswith(f"{directory}/") for directory in data)


class PathClassifier:
    """Classifies the paths of one call. With a known working directory, symbolic links are followed."""

    def __init__(
        self,
        cwd: str | None = None,
        home: str | None = None,
        root: str | None = None,
        own_directories: tuple[str, ...] = (),
        call: ToolCall | None = None,
    ) -> None:
        """Create a classifier.

        Args:
            cwd: the working directory of the call.
            home: the home directory of its user; by default the one that contains `cwd`.
            root: the repository of the call; by default `cwd`.
            own_directories: directories of the class `claudebench-data`.
            call: the call, for the names of its session.
        """
        self._call = call
        self._directories = call_directories(cwd or "", home or "", root or "", own_directories)
        self.cwd = self._directories.cwd
        self.ignores_case = bool(self._directories.spellings)
        self.own_directories = own_directories
        self._links = LinkResolver(self._directories.prefix)
        self._cache: dict[tuple[str, str], frozenset[PathClass]] = {}

    @property
    def depends_on_disk(self) -> bool:
        """Whether the disk was read, so that the decision must not be cached."""
        return self._links.has_read_disk

    def read_call(self) -> ToolCall:
        """Return the call, and mark its decision as not cacheable, because it now depends on the session."""
        self._links.has_read_disk = True
        return self._call or ToolCall("", None, self.cwd)  # a call without a tool or parameters

    # -- classes

    def classify(self, word: str, directory: str = "") -> frozenset[PathClass]:
        """Return all classes of a path in `directory`, which can be relative to the working directory.

        An empty path, or one that is too long for the system, has no class. One that is too deep to be resolved has all
        classes.
        """
        if not word or len(word) > PATH_CHARS_MAX:
            return frozenset()
        if word.count("/") > PARTS_MAX:
            return frozenset(PATH_CLASSES)
        cached = self._cache.get((word, directory))
        if cached is None:
            path = self.absolute(word, directory)
            real = self._resolve(path)
            is_ordinary = real == path and self._directories.is_ordinary_entry(path)
            if is_ordinary and self.ignores_case:
                is_ordinary = not may_be_secret(self._directories.respell(path))
            cached = NO_CLASSES if is_ordinary else self._classify(path, real)
            self._cache[word, directory] = cached
        return cached

    def classify_entry(self, word: str, directory: str = "") -> frozenset[PathClass]:
        """Return the classes of what `rm` or `mv` removes: the link itself for `link`, its target for `link/`."""
        link = self._find_link(word, directory)
        return self._classify(link, self.real_entry(word, directory)) if link else self.classify(word, directory)

    def classify_name(self, word: str, directory: str = "") -> frozenset[PathClass]:
        """Return the classes that follow from a name, such as `agent-settings`, without reading the disk."""
        if len(word) > PATH_CHARS_MAX:
            return NO_CLASSES
        path = self.absolute(word, directory)
        if self.ignores_case:
            return NO_CLASSES.union(*map(self._classify_name, {path, fold(path), self._directories.respell(path)}))
        return self._classify_name(path)

    def _classify_name(self, path: str) -> frozenset[PathClass]:
        """Return a path's secret and settings classes, or all its classes if it is in or above the server's data."""
        return self._classify_absolute(path) if self._directories.server_data_classes(path) else secret_classes(path)

    def may_name_class(self, text: str, directory: str = "") -> bool:
        """Whether `classify_name` can return a class for a part of the text. This test is cheap, and usually false."""
        is_special = self._directories.cwd_may_be_secret  # then any name in it may have a class
        if not directory and _PATH_CHARS.isdisjoint(text):  # only in the data directory can any word be a secret
            return is_special and "claudebench-secrets" in self.classify_name(".")
        if directory:
            is_special = is_special or _PLAIN_FOLDER.fullmatch(directory) is None
            text = f"{directory}/{text}"
        return (
            is_special
            or not GLOB_CHARS.isdisjoint(text)
            or may_be_secret(text)
            or (self.ignores_case and may_be_secret(self._directories.respell(text)))
            or (bool(self.own_directories) and any(data_dir.split("/")[1] in text for data_dir in self.own_directories))
        )

    def reaches_secrets(self, tree: str, directory: str, only: list[str], skipped: list[str]) -> bool:
        """Whether reading `tree` recursively reaches the secrets in one of the server's data directories.

        Args:
            tree: the path at which the walk starts, which can contain globs.
            directory: the directory in which the command runs.
            only: globs for the names of the files that are read. If empty, all are read.
            skipped: globs for the names of the folders that are not entered.
        """
        if only and not matches_name(only, _SECRET_NAMES):
            return False
        top = self.real(tree, directory).rstrip("/").replace("/*", "/[!.]*")  # `*` matches no hidden name
        depth = top.count("/")
        if self.ignores_case:
            top = self._directories.respell(top)
        # `[:-1]` omits the default of macOS: it is not hidden, and a server that uses it has it in `own_directories`.
        below = [
            data
            for data in self._directories.data[:-1]
            if data.count("/") >= depth and matches_leading_parts(top, data)
        ]
        return any(not matches_name(skipped, data.split("/")[depth + 1 :]) for data in below)

    def classify_replaced(self, tree: str, directory: str) -> frozenset[PathClass]:
        """Return which of the server's data, agent settings and agent plugins a copy to `tree` can overwrite.

        A copy to a broad directory such as `~` or `~/.config` can replace agent settings without naming them.
        """
        classes = self.classify(tree, directory)
        path = self.absolute(tree, directory)
        contains_settings = not classes.isdisjoint(("root", "home", "claudebench-parent")) and not path.endswith("/*")
        contains_settings = contains_settings or path.endswith(
            ("/.config", "/.config/*", "/.config/opencode", "/.local/*")
        )
        return _GUARD_FILE_CLASSES.intersection([*classes, "agent-settings"] if contains_settings else classes)

    def _classify(self, path: str, real: str) -> frozenset[PathClass]:
        """Return the classes of an absolute path, combined with the classes of `real`, its form without links."""
        classes = self._classify_absolute(path)
        if f"{real}/".lower().startswith(_OWN_CODE) and self._location_classes(real):  # not in a developer's checkout
            classes |= {"claudebench-data"}
        if real != path:
            classes |= self._classify_absolute(real)
        if "git-hooks" in classes and self._location_classes(real) == _ONLY_TEMPORARY:
            classes -= {"git-hooks"}  # a repository in a temporary directory is an experiment
        if not self.ignores_case:
            return classes | self._location_classes(real)
        respelled = self._directories.respell(real)
        classes = classes.union(*map(self._classify_absolute, {respelled, fold(real), self._directories.respell(path)}))
        return classes | (self._location_classes(real) & self._location_classes(respelled))

    def _classify_absolute(self, path: str) -> frozenset[PathClass]:
        """Return the classes that follow from a path's name and from its position relative to the server's data."""
        classes = classes_of(path, self.cwd or ".", self._directories.home)
        data_classes = self._directories.server_data_classes(path)
        if data_classes is SERVER_DATA_PARENT and not classes.isdisjoint(_BROAD_CLASSES):
            return classes  # such as `~`, on which many harmless commands work
        return classes | data_classes

    def _location_classes(self, path: str) -> frozenset[PathClass]:
        """Classify a path by its position relative to the repository: `outside`, `temporary`, or both (`~/Downloads`).

        Paths inside the repository, caches, devices and unknown paths get neither.
        """
        root = self._directories.root
        if not root:
            return _OUTSIDE if path.startswith("../") else NO_CLASSES
        if not path.startswith(("/", "~")) or (path.startswith("/dev/") and not path.startswith("/dev/shm/")):  # noqa: S108
            return NO_CLASSES
        if f"{path}/".startswith((f"{root}/", f"{self.cwd}/")):
            return NO_CLASSES
        is_temporary = TEMPORARY.match(path) is not None
        may_be_in_root = not is_temporary or TEMPORARY.match(root)  # finding the real root reads the disk
        if may_be_in_root and f"{path}/".startswith(self._real_root_prefix):
            return NO_CLASSES
        shared = _ONLY_TEMPORARY if SHARED_TEMPORARY.match(path) else NO_CLASSES
        return shared if is_temporary else shared | _OUTSIDE

    @cached_property
    def _real_root_prefix(self) -> str:
        """The repository's root with links resolved and a final slash. It is often the already resolved `cwd`."""
        root = normalise(self._directories.root)
        return self._links.real_directory if self._directories.prefix == f"{root}/" else f"{real_path(root)}/"

    def is_temporary(self, path: str) -> bool:
        """Whether an absolute path is a temporary file or in a cache, and in no repository."""
        if not TEMPORARY.match(path) or (self._directories.root and f"{path}/".startswith(self._real_root_prefix)):
            return False
        while not os.path.lexists(f"{path}/.git"):
            path = posixpath.dirname(path)
            if not TEMPORARY.match(path):
                return True
        return False

    # -- paths

    def absolute(self, word: str, directory: str = "") -> str:
        """Return the path without `.`, `..` and double slashes. Globs stay."""
        if "\\" in word or ":" in word:
            word = from_windows(word).replace("\\", "/" if self._directories.on_windows else "\\")
        if directory and word[:1] not in _ABSOLUTE_STARTS:
            word = f"{from_windows(directory)}/{word}"
        if word[:1] not in _ABSOLUTE_STARTS:
            word = f"{self.cwd or '.'}/{word}"
        if word[:1] == "~" and self._directories.home and word[1:2] in ("", "/"):
            word = self._directories.home + word[1:]
        if self._directories.on_windows and _GIT_BASH_DRIVE.match(word):
            word = f"/{word[1].upper()}:{word[2:]}"
        return normalise(word)

    def real(self, word: str, directory: str = "") -> str:
        """Return the absolute path with symbolic links resolved, up to its first glob."""
        return self._resolve(self.absolute(word, directory))

    def real_entry(self, word: str, directory: str = "") -> str:
        """Return the real path of what `rm` or `mv` removes, which can be a link."""
        link = self._find_link(word, directory)
        if not link:
            return self.real(word, directory)
        return posixpath.join(self._resolve(posixpath.dirname(link)), posixpath.basename(link))

    def _find_link(self, word: str, directory: str) -> str:
        """Return the absolute path if the word names a symbolic link, or ""."""
        if self.cwd is None or word.endswith(("/", "/.")):
            return ""
        path = self.absolute(word, directory)
        if len(path) > PATH_CHARS_MAX or self._resolve(path) == path:
            return ""
        return path if has_link(path, len(path) - 1) else ""

    def _resolve(self, path: str) -> str:
        """Resolve an absolute path's symbolic links. Without a known working directory, the disk is not read."""
        return path if self.cwd is None else self._links.resolve(path)


def find_missing_directory(line: str, paths: PathClassifier) -> tuple[str, str] | None:
    """Return the missing directory of a `cd` at the start of the line, and the commands that run nevertheless."""
    match = _FIRST_CD.match(line)
    if match is None or paths.cwd is None:
        return None
    commands = match[4]
    if not commands:
        return None
    directory = match[1] or match[2] or match[3]  # in double quotes, in single quotes, or unquoted
    path = paths.absolute(directory)
    # If the working directory is missing too, the call runs on another machine. `Path.is_dir` can raise errors.
    is_missing = path.startswith("/") and not isdir(path) and isdir(paths.cwd)  # noqa: PTH112
    return (directory, commands) if is_missing else None
