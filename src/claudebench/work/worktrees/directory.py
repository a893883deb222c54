"""The directory of a worktree: its files, its set-up, and who made which file.

An agent can change everything in it. So git is never left to find the repository from there, runs only plumbing that
enters no nested repository, and `attach` rewrites the worktree's files in `.git` before each use.

`.git/claudebench-tasks/NAME.json` is the record. A step that takes several writes is recorded before it begins, and is
repeated after a kill.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from stat import S_ISDIR, S_ISREG
from typing import TYPE_CHECKING, Any, NamedTuple
from uuid import uuid4

import msgspec

from claudebench.work.git import Git
from claudebench.work.worktrees.check import SetupFailed, run_shell
from claudebench.work.worktrees.checkout import BYTECODE

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from claudebench.machine.project import Project
    from claudebench.work.worktrees.checkout import Checkout

RECORDS = "claudebench-tasks"  # not "claudebench": git would take .git/claudebench/t-17 for a broken branch
SUBMODULE = "160000"
DIGEST_BYTES_MAX = 4_000_000
CACHE_MARKERS = ("CACHEDIR.TAG", "pyvenv.cfg")
MANIFESTS = re.compile(
    r"(^|/)(pyproject\.toml|setup\.(py|cfg)|[^/]*(requirements|constraints)[^/]*(/[^/]*)?\.(txt|in)|Pipfile|Gemfile"
    r"|environment\.ya?ml|(package|composer|deno)\.json|[^/]*[.-](lock|lockb|lock\.json|lock\.yaml|gemspec|csproj)"
    r"|pnpm-workspace\.yaml|Cargo\.toml|go\.(mod|sum)|pom\.xml|[^/]*\.gradle(\.kts)?|mix\.exs|Makefile|[jJ]ustfile"
    r"|CMakeLists\.txt|\.(gitmodules|npmrc|python-version|tool-versions))$"
)
UNFINISHED = ("rebase-merge", "rebase-apply", "sequencer", "MERGE_*", "*_HEAD", "AUTO_MERGE", "BISECT_*", "refs/bisect")
ERASER = ThreadPoolExecutor(1)
"""Deletes files while the worker goes on. A disk that discards freed blocks can need a minute for a large worktree."""


class WorktreeRecord(msgspec.Struct):
    """What is known about a worktree after a kill.

    Args:
        created_at: when its task was created.
        moving_to: the commit whose files are being written.
        setup: a digest of all that the last set-up depended on; '' if it has not succeeded.
        own: during the set-up, the files that the task had made before.
        made: the files that the set-up made or changed, with their stamps.
        included: the files that were copied from the user's checkout.
    """

    created_at: str = ""
    base: str = ""
    moving_to: str = ""
    setup: str = ""
    own: list[str] | None = None
    made: dict[str, str] = {}
    included: list[str] = []
    conflicts: list[str] = []
    port: int = 0
    memory: dict[str, Any] = {}


class ListedFile(NamedTuple):
    """A line of `git ls-files -v --stage`. The tag is `?` if untracked, `C` if changed, `M` if in conflict."""

    tag: str
    entry: str
    path: str


class WorktreeDirectory:
    """A worktree whose `lock` this process holds. Without a branch, its HEAD is detached."""

    def __init__(self, checkout: Checkout, path: Path, branch: str, lock: int, record: WorktreeRecord) -> None:
        self.checkout = checkout
        self.path = path
        self.branch = branch
        self.lock = lock
        self.record = record
        self.git_dir = checkout.common_dir / "worktrees" / f"claudebench-{path.name}"
        settings = ("-c", "core.sparseCheckout=false", "-c", "checkout.workers=0", *checkout.filters)
        self.git = Git(path, (f"--git-dir={self.git_dir}", f"--work-tree={path}", *settings), (lock,))
        self.environment = {**checkout.environment_for(path), "PORT": str(record.port)}

    def save(self, **fields: Any) -> None:
        """Change the record in one step."""
        self.record = msgspec.structs.replace(self.record, **fields)
        file = self.checkout.common_dir / RECORDS / f"{self.path.name}.json"
        file.with_suffix(".new").write_text(json.dumps(msgspec.structs.asdict(self.record)))  # names need not be UTF-8
        file.with_suffix(".new").replace(file)

    def attach(self) -> None:
        """Create or repair the links between worktree and repository (gitrepository-layout), and remove stale locks."""
        for folder in (self.path, self.git_dir):
            if folder.is_symlink():
                folder.unlink()
            folder.mkdir(parents=True, exist_ok=True)
        branch_lock = self.checkout.common_dir / "refs" / "heads" / f"{self.branch}.lock"
        for each in (*self.git_dir.glob("*.lock"), self.git_dir / "config.worktree", branch_lock):
            erase(each)
        if not (self.git_dir / "HEAD").exists():
            (self.git_dir / "reftable").mkdir(exist_ok=True)  # needed if the repository has this format
            (self.git_dir / "HEAD").write_text(f"ref: refs/heads/{self.branch or 'claudebench/check'}\n")
        link = self.path / ".git"
        files = {self.git_dir / "commondir": "../..", link: f"gitdir: {self.git_dir}", self.git_dir / "gitdir": link}
        for file, line in files.items():
            if file.is_symlink() or not (file.is_dir() or read_small(file) == os.fsencode(f"{line}\n")):
                erase(file)
                file.write_bytes(os.fsencode(f"{line}\n"))

    async def move_to(self, commit: str, **fields: Any) -> None:
        """Make the tracked files and HEAD those of a commit. `fields` are recorded in the same step."""
        self.save(moving_to=commit, **fields)
        self.attach()
        await self.git.run("read-tree", "--reset", "-u", commit)
        await self.set_head(commit)
        self.save(moving_to="")

    async def set_head(self, commit: str) -> None:
        """Move the branch and check it out, without changing a file. A merge, rebase or bisection is forgotten."""
        if self.branch:
            await self.git.run("update-ref", f"refs/heads/{self.branch}", commit)
            await self.git.run("symbolic-ref", "HEAD", f"refs/heads/{self.branch}")
        else:
            await self.git.run("update-ref", "--no-deref", "HEAD", commit)
        for each in [found for pattern in UNFINISHED for found in self.git_dir.glob(pattern)]:
            erase(each)

    async def list_files(self, *options: str) -> list[ListedFile]:
        """Return the files that `ls-files` lists with these options, and those with special entries in the index."""
        listed = await self.git.run("ls-files", "-z", "-v", "--stage", "--cached", "--others", *options)
        lines = [each for each in listed.split("\0") if each and not each.startswith(("H 10", "H 12"))]
        return [
            ListedFile("?", "", each[2:]) if each[0] == "?" else ListedFile(each[0], *each[2:].split("\t", 1))
            for each in lines
        ]

    def walk(self, name: str) -> Iterator[str]:
        """Yield a name and all below it, but nothing within a cache."""
        path = self.path / (name := name.rstrip("/"))
        yield name
        if path.is_dir() and not path.is_symlink() and not self.is_cache(name):
            for child in sorted(path.iterdir()):
                yield from self.walk(f"{name}/{child.name}")

    def is_behind_link(self, name: str) -> bool:
        """Return whether a directory above a file is a symbolic link, which can lead out of the worktree."""
        return any((self.path / each).is_symlink() for each in Path(name).parents)

    def is_cache(self, name: str) -> bool:
        """Return whether tools can make this file or directory again."""
        return self.checkout.is_cache(name) or any(os.path.lexists(self.path / name / each) for each in CACHE_MARKERS)

    def is_from_setup(self, name: str) -> bool:
        """Return whether a file is as the set-up left it."""
        stamp, _, digest = self.record.made.get(name, "").partition(" ")
        return stamp == _stamp(self.path / name) or (bool(digest) and digest == _digest(self.path / name))

    async def list_uncommitted(self) -> list[str]:
        """Return what no commit has, also ignored files. A new directory and a submodule have one name each."""
        return list(dict.fromkeys(each.path for each in await self.list_files("--modified", "--directory")))

    async def describe_setup(self, command: str, commit: str, included: list[str]) -> str:
        """Return a digest of the command, the included files, and the manifests and named files of a commit."""
        words = {each.removeprefix("./") for each in re.findall(r"[^\s'\";&|<>()=]+", command)}
        lines = (await self.checkout.git.run("ls-tree", "-r", "-z", commit)).split("\0") if command else ()
        files = [
            line
            for line in lines
            if (name := line.partition("\t")[2]) in words or line.startswith(SUBMODULE) or MANIFESTS.search(name)
        ]
        stamps = [(each, _stamp((self.checkout.top / each).resolve())) for each in included]
        return hashlib.sha256(ascii((command, files, stamps)).encode()).hexdigest()

    async def set_up(
        self, project: Project, setup: str, included: list[str], own: list[str], on_output: Callable[[bytes], None]
    ) -> None:
        """Copy the included files and run the set-up. Record what they made: all uncommitted files except `own`.

        Raises:
            SetupFailed: the command failed.
        """
        secrets = {*self.record.included, *(each for each in included if not self.checkout.is_cache(each))}
        self.save(setup="", own=own, included=sorted(secrets))
        await asyncio.to_thread(self._copy, included)
        result = None
        if project.setup:
            result = await run_shell(project.setup, self.environment, project.timeout_s, self.lock, on_output)
            self.attach()
        names = await self.list_uncommitted() if result or included else []
        made = await asyncio.to_thread(self._describe, names, set(own))
        if result and result.state == "failed":
            self.save(own=None, made=made)
            raise SetupFailed(project.setup, result.output)
        self.save(setup=setup, own=None, made=made)

    def _copy(self, names: list[str]) -> None:
        for name in names:
            source = self.checkout.top / name
            copy = self.path / name
            if not (self.is_behind_link(name) or name in (self.record.own or ()) or copy.is_dir()):
                with suppress(FileExistsError, NotADirectoryError):  # the commit has a file in place of the directory
                    copy.parent.mkdir(parents=True, exist_ok=True)
                    erase(copy)
                    shutil.copy2(source, copy, follow_symlinks=source.is_file() and not self.checkout.is_cache(name))

    def _describe(self, names: list[str], own: set[str]) -> dict[str, str]:
        found = [each for name in names for each in self.walk(name) if each not in own]
        kept = [each for each in found if not BYTECODE.search(each)]
        return {each: f"{_stamp(self.path / each)} {_digest(self.path / each)}" for each in kept}

    async def delete(self) -> None:
        """Delete the worktree. A kill leaves all of its files or none, because missing files would be a change."""
        await asyncio.wrap_future(ERASER.submit(lambda: None))  # wait for earlier deletions, or they would pile up
        with suppress(FileNotFoundError):
            self.path.rename(self.path.with_name(f".deleted-{uuid4().hex}"))
        for each in (self.git_dir / "gitdir", self.git_dir):  # git skips a worktree without the first
            erase(each)
        self.save(setup="", own=None, made={}, included=[], moving_to="")
        for each in self.path.parent.glob(".deleted-*"):  # also those of a killed worker
            ERASER.submit(erase, each)


def erase(path: Path) -> None:
    """Delete a file or a directory, if it exists. No link is followed."""
    if path.is_symlink() or not path.is_dir():
        with suppress(FileNotFoundError, NotADirectoryError):
            path.unlink()
        return
    shutil.rmtree(path, ignore_errors=True)
    if path.exists():  # Go and Bazel make directories read-only
        path.chmod(0o700)
        for child in path.iterdir():
            erase(child)
        path.rmdir()


def _stamp(path: Path) -> str:
    try:
        status = path.lstat()
    except OSError:
        return "missing"
    return "directory" if S_ISDIR(status.st_mode) else f"{status.st_size}:{status.st_ctime_ns}"


def read_small(path: Path) -> bytes | None:
    """Return the content of a regular file of at most 4 MB, or None."""
    with suppress(OSError):
        if S_ISREG((status := path.lstat()).st_mode) and status.st_size <= DIGEST_BYTES_MAX:
            return path.read_bytes()
    return None


def _digest(path: Path) -> str:
    return "" if (content := read_small(path)) is None else hashlib.sha256(content).hexdigest()[:32]
