"""Gives a worktree its own copy of each installed file that it shares with a package store or the user's checkout.

`tool_settings` asks package managers to copy. This module handles the rest: tools without such a setting, options that
override it, and packages that `.worktreeinclude` has copied.
"""

from __future__ import annotations

import os
import re
import shutil
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from stat import S_ISDIR, S_ISLNK, S_ISREG
from typing import TYPE_CHECKING
from uuid import uuid4

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

PACKAGE_FOLDERS = frozenset({"node_modules", "site-packages", ".venv", "venv", "vendor"})
FILES_WITH_PATHS = re.compile(r"/\.?bin/[^/]+$|\.(pth|egg-link)$|/(__editable__[^/]*\.py|direct_url\.json)$")
"""Launchers and editable installs, into which installers write absolute paths."""
WHEEL_DATA = re.compile(r"\.data/(scripts|data|headers)/")  # installed outside `site-packages`, such as `bin/ruff`
LAUNCHER_BYTES_MAX = 1_000_000


def unshare(worktree: Path, names: Iterable[str], checkout: Path) -> None:
    """Replace the hard links and package links that lead out of a worktree, at or below its untracked `names`."""
    hard_links = defaultdict(list)
    for path, status in _walk(worktree / name for name in names):
        if S_ISLNK(status.st_mode):
            _unshare_link(Path(path), worktree, checkout)
        elif S_ISREG(status.st_mode) and status.st_nlink > 1:
            hard_links[status.st_ino, status.st_nlink].append(path)
    for (_, link_count), paths in hard_links.items():
        if len(paths) < link_count:  # otherwise all links are in this worktree, as in Cargo's `target`
            for path in paths:
                _replace_with_copy(Path(path))


def relocate(paths: Iterable[Path], old: Path, new: Path) -> None:
    """Make the copied launchers and editable installs at or below `paths` refer to `new` instead of `old`."""
    old_path = re.compile(rb"(?<![\w.-])" + re.escape(bytes(old)) + rb"(?![\w.-])")
    for path, status in _walk(paths):
        if S_ISREG(status.st_mode) and status.st_size <= LAUNCHER_BYTES_MAX and FILES_WITH_PATHS.search(path):
            content = Path(path).read_bytes()
            if b"\0" not in content and old_path.search(content):
                with suppress(PermissionError):
                    Path(path).write_bytes(old_path.sub(lambda _: bytes(new), content))


def _walk(tops: Iterable[Path]) -> Iterator[tuple[str, os.stat_result]]:
    """Yield each file and link at or below `tops`. Paths are strings, because there can be 100,000 of them."""
    pending = [str(top) for top in tops]
    while pending:
        path = pending.pop()
        with suppress(FileNotFoundError, NotADirectoryError, PermissionError):
            status = os.lstat(path)
            if S_ISDIR(status.st_mode):
                pending += [entry.path for entry in os.scandir(path)]
            else:
                yield path, status


def _unshare_link(link: Path, worktree: Path, checkout: Path) -> None:
    parts = link.relative_to(worktree).parts
    target = Path(os.path.realpath(link))
    if PACKAGE_FOLDERS.isdisjoint(parts) or target.is_relative_to(worktree.resolve()) or not target.exists():
        return
    is_same_package = target.name == link.name and not worktree.is_relative_to(target)
    if link.name in PACKAGE_FOLDERS and (is_same_package or (target / "pyvenv.cfg").exists()):
        _replace_with_copy(link)
        relocate([link], target, link)
        relocate([link], checkout, worktree)
        for path, status in _walk([link]):
            if S_ISLNK(status.st_mode):
                _redirect_link(Path(path), worktree, checkout)
    elif _redirect_link(link, worktree, checkout):
        return
    elif is_same_package and ("site-packages" in parts or WHEEL_DATA.search(str(target))):
        # Other links must stay: interpreters and Node packages find their libraries beside their real path.
        _replace_with_copy(link)


def _redirect_link(link: Path, worktree: Path, checkout: Path) -> bool:
    """Point a link into the checkout at the same file of the worktree. Return whether there is such a file."""
    target = Path(os.path.realpath(link))
    if not target.is_relative_to(checkout):
        return False
    counterpart = worktree / target.relative_to(checkout)
    if counterpart.is_symlink() or not counterpart.exists():
        return False
    link.unlink()
    link.symlink_to(counterpart)
    return True


def _replace_with_copy(path: Path) -> None:
    copy = path.with_name(f".copy-{uuid4().hex}")
    with suppress(PermissionError):  # a read-only folder, such as Go's module cache
        if path.is_dir():
            shutil.copytree(path, copy, symlinks=True)
            path.unlink()
        elif path.is_file():
            shutil.copy2(path, copy)
        else:
            return
        copy.replace(path)
