"""Finds out what git ignores, without running git.

An *ignored folder* is the topmost directory whose entries are all ignored, as with `data/` or `data/*`. A directory
with a tracked file is never one. Neither is a root, so an agent is protected in a worktree inside an ignored folder.

Dulwich translates the patterns. RE2 matches them, because a hostile pattern would stall Python's own engine.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from functools import lru_cache
from io import BytesIO
from typing import NamedTuple

import re2
from dulwich.config import ConfigFile
from dulwich.ignore import read_ignore_patterns, translate

from claudebench.agents.undo.priorities.tracked import IndexNames, find_index, read_git_file, read_regular_file
from claudebench.base.machine.repository import CONFIG_BYTES

RULE_FILES = (b"/.gitignore", b"/.git/info/exclude")
PATTERN_BYTES_MAX = 500
CACHED_DIRECTORIES_MAX = 100_000
_ANY_NAME = b"/\x01\x02\x03\x04\x05"  # only a pattern for all entries of a directory matches this name
_EXTENSION = re.compile(rb"\.[A-Za-z]\w{0,11}\Z")


class IgnorePatterns:
    """The patterns of one ignore file. Invalid patterns match nothing."""

    def __init__(self, text: bytes) -> None:
        options = re2.Options()
        options.encoding = re2.Options.Encoding.LATIN1  # file names are bytes
        options.log_errors = False
        self._expressions = re2.Set.FullMatchSet(options)
        self._lines: list[bytes] = []
        for line in read_ignore_patterns(BytesIO(text.removeprefix(b"\xef\xbb\xbf"))):
            pattern = line.removeprefix(b"!").rstrip(b"/")
            if 0 < len(pattern) <= PATTERN_BYTES_MAX:
                with suppress(Exception):  # the error for a malformed pattern depends on Dulwich's version
                    self._expressions.Add(translate(pattern).removesuffix(rb"\Z"))
                    self._lines.append(line)
        try:
            self._expressions.Compile()
        except re2.error:  # over RE2's memory limit
            self._lines.clear()

    def decide(self, name: bytes, *, is_directory: bool) -> bool | None:
        """Return whether the last pattern that matches a relative path ignores it, or None if none matches."""
        matches = self._expressions.Match(name) if self._lines else None
        for number in sorted(matches or (), reverse=True):
            line = self._lines[number]
            if is_directory or not line.endswith(b"/"):
                return not line.startswith(b"!")
        return None


_compile = lru_cache(maxsize=256)(IgnorePatterns)


class DirectoryRules(NamedTuple):
    """What applies to the entries of one directory."""

    root: bytes  # the innermost root that contains it, or b''
    tracked: IndexNames | None = None  # None inside `.git` and outside any root
    patterns: tuple[tuple[bytes, IgnorePatterns], ...] = ()  # each with its directory, innermost first
    is_matched: bool = False  # a pattern ignores the directory or one of its parents
    ignored_folder: bytes = b""  # the ignored folder that it is or lies in

    def matches(self, path: bytes, *, is_directory: bool = False) -> bool:
        """Return whether the patterns ignore an entry, tracked or not."""
        if self.is_matched:
            return True
        for directory, patterns in self.patterns:
            decision = patterns.decide(path[len(directory) + 1 :], is_directory=is_directory)
            if decision is not None:
                return decision
        return False

    def tracks(self, path: bytes) -> bool:
        """Return whether a path is a tracked file, or a directory with one."""
        return self.tracked is not None and path in self.tracked


class FileGroup(NamedTuple):
    """The files of one type below a top-level folder, such as the `.jpg` files in `data/`.

    Time and space are rationed by group, which separates a data set from the scripts beside it.
    """

    root: bytes
    folder: bytes  # its name and a slash, or b'' for the files directly in the root
    extension: bytes
    is_ignored: bool


class GitIgnores:
    """Classifies the paths in the scanner's `roots`. It caches the rules until `reload` is called."""

    def __init__(self, roots: set[bytes]) -> None:
        self._roots = roots
        self._rules: dict[bytes, DirectoryRules] = {}
        self._split_off: set[bytes] = set()

    def reload(self) -> None:
        """Read the ignore files again when they are next needed."""
        self._rules.clear()

    def split_off(self, directory: bytes) -> None:
        """Treat a directory inside an ignored folder as an ignored folder of its own."""
        if len(self._split_off) < CACHED_DIRECTORIES_MAX:
            self._split_off.add(directory)
            self.reload()

    def rules_in(self, directory: bytes) -> DirectoryRules:
        """Return the rules for a directory's entries."""
        if len(self._rules) > CACHED_DIRECTORIES_MAX:
            self.reload()
        unknown = []
        while directory and directory not in self._rules:
            unknown.append(directory)
            directory = directory.rpartition(b"/")[0]
        rules = self._rules[directory] if directory else DirectoryRules(root=b"")
        for path in reversed(unknown):
            rules = self._read_rules(path, rules)
            self._rules[path] = rules
        return rules

    def rules_for(self, path: bytes) -> DirectoryRules:
        """Return the rules of the directory that contains a path."""
        return self.rules_in(path.rpartition(b"/")[0])

    def group_of(self, path: bytes) -> FileGroup:
        """Return a file's group."""
        rules = self.rules_for(path)
        name = path[len(rules.root) + 1 :]
        top_folder = name[: name.find(b"/") + 1]
        extension = _EXTENSION.search(name)
        is_ignored = bool(rules.ignored_folder) or (rules.matches(path) and not rules.tracks(path))
        return FileGroup(rules.root, top_folder, extension[0] if extension else b"", is_ignored)

    def _read_rules(self, directory: bytes, parent: DirectoryRules) -> DirectoryRules:
        is_git_directory = b"/.git/" in directory + b"/"
        if directory in self._roots:
            return DirectoryRules(directory) if is_git_directory else _read_checkout_rules(directory, directory)
        if parent.ignored_folder:
            return parent._replace(ignored_folder=directory) if directory in self._split_off else parent
        if is_git_directory or not parent.root:
            return DirectoryRules(parent.root)

        is_matched = parent.matches(directory, is_directory=True)
        rules = _add_gitignore(parent._replace(is_matched=is_matched), directory)
        any_entry = directory + _ANY_NAME
        ignores_all = rules.matches(any_entry) and rules.matches(any_entry, is_directory=True)
        if ignores_all and not parent.tracks(directory):
            return rules._replace(ignored_folder=directory)
        if os.path.lexists(directory + b"/.git"):
            return _read_checkout_rules(parent.root, directory)
        return rules


def _read_checkout_rules(root: bytes, checkout: bytes) -> DirectoryRules:
    texts = (read_git_file(checkout, b"info/exclude"), _read_user_patterns(checkout))
    patterns = tuple((checkout, _compile(text)) for text in texts if text)
    return _add_gitignore(DirectoryRules(root, find_index(checkout), patterns), checkout)


def _add_gitignore(rules: DirectoryRules, directory: bytes) -> DirectoryRules:
    text = read_regular_file(directory + b"/.gitignore", CONFIG_BYTES)
    if len(text) == CONFIG_BYTES:  # a pattern that was cut off could match too much
        text = text.rpartition(b"\n")[0]
    return rules._replace(patterns=((directory, _compile(text)), *rules.patterns)) if text else rules


def _read_user_patterns(checkout: bytes) -> bytes:
    """Return the text of the file that git's setting `core.excludesFile` names."""
    config_home = os.environb.get(b"XDG_CONFIG_HOME") or os.path.expanduser(b"~/.config")
    path = config_home + b"/git/ignore"
    for config in (
        read_regular_file(config_home + b"/git/config", CONFIG_BYTES),
        read_regular_file(os.path.expanduser(b"~/.gitconfig"), CONFIG_BYTES),
        read_git_file(checkout, b"config"),
    ):
        with suppress(Exception):  # the setting is missing, or the file is damaged
            settings = ConfigFile.from_file(BytesIO(config), expand_includes=False)
            path = os.path.expanduser(settings.get(b"core", b"excludesFile"))
    return read_regular_file(os.path.join(checkout, path), CONFIG_BYTES)
