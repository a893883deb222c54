"""Makes a worktree safe for the worker and for the user's git, after a sandboxed program has ended.

Git waits for ever on a pipe named `.gitignore`, and `git status` runs the commands in a submodule's settings.
"""

from __future__ import annotations

import os
import re
import stat
import subprocess
from contextlib import suppress
from pathlib import Path

from claudebench.base.machine.files import erase, read_small
from claudebench.base.machine.git import run_git

PENDING = "needs-sanitising"
"""A file in the worktree's git directory, which outlasts a killed worker. It has the text of `.git` before the run."""
DEPTH_MAX = 100
PATH_BYTES_MAX = 3_500  # with one more name, a path stays below Linux's limit
LISTING_TIMEOUT_S = 30
POINTER_PREFIX = b"gitdir: "
SECTION = re.compile(rb'\[(\w+)( "[^"\\\0]*")?\]')
SETTING = re.compile(rb'\s*(\w+) = [^"\\\0]*')
HARMLESS_SETTINGS = re.compile(
    rb"core\.(repositoryformatversion|filemode|bare|logallrefupdates|ignorecase|symlinks|autocrlf|sparsecheckout\w*)"
    rb"|extensions\.(objectformat|refstorage)|remote\.(url|fetch)|branch\.(remote|merge)|submodule\.(url|active)"
    rb"|user\.(name|email)",
    re.IGNORECASE,
)


class WorktreeSanitiser:
    """Sanitises a worktree and its submodules' repositories. No program may be running in it."""

    def __init__(self, worktree: Path, git_dir: Path) -> None:
        self._worktree = worktree.parent.resolve() / worktree.name
        self._modules = git_dir.resolve() / "modules"
        self._tools = git_dir / "tools"
        self._pending = git_dir / PENDING
        self._nested_pointers: list[Path] = []

    @property
    def is_pending(self) -> bool:
        """Whether a sandboxed program has run since the last `sanitise`."""
        return self._pending.exists()

    def mark_pending(self) -> None:
        """Record that a sandboxed program is about to run."""
        self._pending.write_bytes(read_small(self._worktree / ".git") or b"")

    def sanitise(self) -> None:
        """Unlock folders, and delete pipes, sockets, very deep folders, and nested repositories' commands."""
        pointer = read_small(self._pending)
        for top in (self._worktree, self._modules, self._tools):
            if top.is_dir() and not top.is_symlink():
                self._sanitise_folder(str(top), depth=0, is_git_data=top == self._modules)
        while self._nested_pointers:  # only now, because a locked folder could hide a link
            self._sanitise_pointer(self._nested_pointers.pop())
        dot_git = self._worktree / ".git"
        # A program can delete this mount point from a namespace of its own.
        if pointer and self._worktree.is_dir() and read_small(dot_git) != pointer:
            erase(dot_git)
            dot_git.write_bytes(pointer)
        erase(self._pending)

    def _sanitise_folder(self, folder: str, depth: int, *, is_git_data: bool) -> None:
        """Sanitise a folder and all below it. Paths are strings, because there can be 100,000 of them."""
        if depth > DEPTH_MAX or len(os.fsencode(folder)) > PATH_BYTES_MAX:
            erase(Path(folder))
            return
        for entry in _unlock_and_list(folder):
            is_dot_git = entry.name == ".git"
            if entry.is_dir(follow_symlinks=False):
                self._sanitise_folder(entry.path, depth + 1, is_git_data=is_git_data or is_dot_git)
            elif entry.is_file(follow_symlinks=False):
                if is_dot_git and depth:
                    self._nested_pointers.append(Path(entry.path))
            elif is_git_data or is_dot_git or not entry.is_symlink():
                erase(Path(entry.path))
        if is_git_data:
            _sanitise_repository(Path(folder))

    def _sanitise_pointer(self, file: Path) -> None:
        """Delete a `.git` file, unless it leads straight to a repository that is sanitised too."""
        content = read_small(file)
        if content == b"":  # uv marks its cache in this way
            return
        named = os.fsdecode((content or b"").removeprefix(POINTER_PREFIX).rstrip(b"\r\n"))
        target = Path(os.path.normpath(file.parent / named))
        is_nested = target.is_relative_to(self._worktree) and ".git" in target.relative_to(self._worktree).parts
        is_plain = "\0" not in named and named == os.path.normpath(named)  # `link/..` can lead anywhere
        is_sanitised = is_nested or target.is_relative_to(self._modules)
        if not (is_plain and is_sanitised) or any(map(os.path.islink, target.parents)):
            erase(file)


def _unlock_and_list(folder: str) -> list[os.DirEntry[str]]:
    with suppress(FileNotFoundError, PermissionError):  # the user has deleted it, or it is another user's
        if not os.access(folder, os.R_OK | os.W_OK | os.X_OK):
            Path(folder).chmod(Path(folder).stat().st_mode | stat.S_IRWXU)
        return list(os.scandir(folder))
    return []


def _sanitise_repository(folder: Path) -> None:
    """If a folder is a git directory, delete its hooks, and all settings that are not known to be harmless."""
    if not os.path.lexists(folder / "HEAD"):
        return
    erase(folder / "commondir")
    if not (folder / "objects").exists():
        return
    erase(folder / "hooks")
    original = read_small(folder / "config")
    harmless = _filter_config(original or b"")
    if harmless != original:
        erase(folder / "config")
        (folder / "config").write_bytes(harmless)
    if (folder / "index").exists() and not _has_harmless_index(folder):
        erase(folder / "index")


def _has_harmless_index(git_dir: Path) -> bool:
    """Return whether all paths in an index stay in its worktree. Git would enter a submodule named `../../x`."""
    try:
        listing = run_git("/", f"--git-dir={git_dir}", "ls-files", "-z", timeout_s=LISTING_TIMEOUT_S)
        listing.check_returncode()
    except subprocess.SubprocessError:
        return False
    return not any(path.startswith(b"/") or b".." in path.split(b"/") for path in listing.stdout.split(b"\0"))


def _filter_config(config: bytes) -> bytes:
    """Return the headings and harmless settings. A line in another form than git writes is left out."""
    lines = []
    section = b""
    for line in config.splitlines():
        if heading := SECTION.fullmatch(line):
            section = heading[1]
        setting = SETTING.fullmatch(line)
        if heading or (setting and HARMLESS_SETTINGS.fullmatch(section + b"." + setting[1])):
            lines.append(line + b"\n")
    return b"".join(lines)
