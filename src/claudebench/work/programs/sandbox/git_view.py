"""The `.git` that a sandbox sees: a throwaway copy of refs, index and settings, which reads the repository's objects.

It has no credentials, hooks, reflogs or records of other worktrees. Git never reads it outside the sandbox.
"""

from __future__ import annotations

import asyncio
import os
import re
import shutil
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from claudebench.base.machine.files import erase, read_small
from claudebench.work.git.command import Git, format_setting
from claudebench.work.programs.sandbox.policy import Mount
from claudebench.work.programs.sandbox.variables import is_secret, remove_logins

STORAGE = Path("/run/claudebench/repository/.git")  # Git LFS looks for `lfs/objects` beside each alternate
VISIBLE_REFS = ("refs/heads", "refs/remotes", "refs/tags")
COPIED_FILES = ("shallow", "info/exclude", "info/attributes", "refs/remotes/origin/HEAD")
OMITTED_SETTINGS = re.compile(
    r"(credential|include|includeif|sendemail|imap)\..*|.*\.(extraheader|cookiefile)|lfs\.storage"
    r"|core\.(hookspath|fsmonitor|worktree|bare|askpass|sshcommand|sparsecheckout)|extensions\.refstorage"
)
ALTERNATES_DEPTH_MAX = 5  # as in git
NO_REBASE = "rebase.stat\nthe sandbox allows no rebase; edit the files instead\0"
"""A rebase would remove the task's work from the files, and then fail. This invalid value stops it at its start."""


class GitView(NamedTuple):
    """A worktree's repository. `git` runs in the worktree, and `branch` is '' if HEAD is detached."""

    git: Git
    git_dir: Path
    common_dir: Path
    branch: str

    async def create(self, folder: Path, *, can_move_refs: bool) -> list[Mount]:
        """Write the copy into a folder, and return the mounts that put it in the repository's place."""
        settings, refs, head = await asyncio.gather(
            self.git.run("config", "--local", "--includes", "--list", "-z"),
            self.git.run("for-each-ref", "--format=%(objectname) %(refname)", *VISIBLE_REFS),
            self._read_head(),
        )
        if not can_move_refs:
            settings += NO_REBASE
        await asyncio.to_thread(self._write, folder, settings, refs, head)
        mounts = [
            Mount(folder, self.common_dir, is_writable=True),
            Mount(self.common_dir / "lfs/objects", STORAGE / "lfs/objects"),
            *_mount_objects(self.common_dir / "objects", STORAGE / "objects"),
        ]
        for name in ("modules", "tools"):  # the worktree's submodules and packages outlast a run
            (self.git_dir / name).mkdir(exist_ok=True)
            mounts.append(Mount(self.git_dir / name, self.git_dir / name, is_writable=True))
        if not can_move_refs:  # a merge first writes ORIG_HEAD, so it fails before it changes a file
            fixed = ("refs", self._worktree_dir / "HEAD", self._worktree_dir / "ORIG_HEAD")
            mounts += [Mount(folder / name, self.common_dir / name) for name in fixed]
        return mounts

    @property
    def _worktree_dir(self) -> Path:
        return self.git_dir.relative_to(self.common_dir)

    async def _read_head(self) -> str:
        return f"ref: refs/heads/{self.branch}" if self.branch else await self.git.resolve("HEAD")

    def _write(self, folder: Path, settings: str, refs: str, head: str) -> None:
        erase(folder)
        worktree_dir = folder / self._worktree_dir
        for name in ("refs/remotes/origin", "hooks", "info", "objects/info", self._worktree_dir):
            (folder / name).mkdir(parents=True)
        contents = {
            folder / "HEAD": "ref: refs/heads/claudebench/hidden",
            folder / "config": _format_config(settings),
            folder / "packed-refs": refs,
            folder / "objects/info/alternates": STORAGE / "objects",
            worktree_dir / "HEAD": head,
            worktree_dir / "ORIG_HEAD": head,
            worktree_dir / "commondir": "../..",
            worktree_dir / "gitdir": self.git.directory / ".git",
        }
        for path, text in contents.items():
            path.write_bytes(os.fsencode(f"{text}\n"))
        indexes = [self._worktree_dir / index.name for index in self.git_dir.glob("*index*")]
        for file in (*map(Path, COPIED_FILES), *indexes):
            with suppress(FileNotFoundError, NotADirectoryError):
                shutil.copy2(self.common_dir / file, folder / file)  # git needs the time of an index


def _format_config(listing: str) -> str:
    """Return the output of `git config --list -z` as a configuration file without credentials."""
    sections = []
    for setting in listing.split("\0")[:-1]:
        key, has_value, value = remove_logins(setting).partition("\n")
        if not OMITTED_SETTINGS.fullmatch(key) and not is_secret(key, value):
            sections.append(format_setting(key, value if has_value else "true"))
    return "\n".join([*sections, format_setting("gc.auto", "0")])


def _mount_objects(source: Path, target: Path, depth: int = 0) -> list[Mount]:
    """Return the mounts of an object store and its alternates."""
    mounts = [Mount(source, target)]
    alternates = os.fsdecode(read_small(source / "info/alternates") or b"")
    if depth < ALTERNATES_DEPTH_MAX:
        for path in filter(None, alternates.splitlines()):
            mounts += _mount_objects(source / path, target / path, depth + 1)
    return mounts
