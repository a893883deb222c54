"""Gives each task a Git worktree with a branch of its own, next to the repository: `shop.worktrees/t-17`.

The next attempt at a task continues in its worktree. Another task with the same id, of another server or after a reset,
gets another one. `.git/claudebench-tasks/t-17.lock` is locked until all processes of an attempt have ended.
The check has a worktree of its own, in which no agent runs.
"""

from __future__ import annotations

import asyncio
import fcntl
import json
import os
import re
from contextlib import asynccontextmanager, suppress
from itertools import count
from typing import TYPE_CHECKING, Any

from claudebench.work.file_locks import try_to_lock
from claudebench.work.git import GitError
from claudebench.work.model import LANDED, CheckResult, Snapshot
from claudebench.work.worktrees.check import SetupFailed, reserve_port, run_shell
from claudebench.work.worktrees.directory import (
    CACHE_MARKERS,
    MANIFESTS,
    RECORDS,
    SUBMODULE,
    WorktreeDirectory,
    WorktreeRecord,
    erase,
    read_small,
)
from claudebench.worker.job import FailTask

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Mapping
    from pathlib import Path

    from claudebench.machine.project import Project
    from claudebench.work.worktrees.checkout import Checkout

LOCK_CHECK_S = 0.1
MARKER = re.compile(rb"^(<{7}|>{7}) ", re.MULTILINE)
STARTED_FROM = ("rebase-merge/orig-head", "rebase-apply/orig-head", "BISECT_START")
"""During a rebase or a bisection, one of these names the work, of which the files have only a part."""


class Worktree:
    """The worktree of a task. `directory` corresponds to the one in which the worker was started.

    `lock` is a file descriptor. While it is open, no other program of the task starts.
    """

    def __init__(self, files: WorktreeDirectory, project: Project, on_output: Callable[[bytes], None]) -> None:
        self._files = files
        self._git = files.git
        self._project = project
        self._on_output = on_output
        self.path = files.path
        self.branch = files.branch
        self.lock = files.lock
        self.is_new = not files.record.base
        self.memory = files.record.memory
        self._submodules: list[str] = []

    @property
    def base(self) -> str:
        """The landed commit that the work is on top of."""
        return self._files.record.base

    @property
    def directory(self) -> Path:
        """Where the program runs."""
        wanted = self.path / self._files.checkout.subdirectory
        return wanted if wanted.is_dir() and wanted.resolve().is_relative_to(self.path.resolve()) else self.path

    @property
    def environment(self) -> dict[str, str]:
        """The complete environment of the program. `PORT` is a free port."""
        return {**self._files.environment, "PWD": str(self.directory)}

    def remember(self, **fields: Any) -> None:
        """Add fields to `memory`, which lasts until `remove`."""
        self.memory.update(fields)
        self._files.save(memory=self.memory)

    async def open(self, start: str) -> None:
        """Create the worktree at `start`, or repair what the last attempt left. Then set it up."""
        if self.is_new:
            await self._files.move_to(start, base=start)
            await self._set_up(start, start)
        else:
            await self._set_up(*await self._save_work())

    async def snapshot(self) -> Snapshot:
        """Commit all that the agent left, except caches, nested repositories and files of the set-up.

        Raises:
            FailTask: the agent added or moved a submodule, whose commit may exist only in this worktree.
        """
        snapshot = await self._save_work()
        if self._submodules:
            name = self._submodules[0]
            raise FailTask(f"a change of the submodule {name} cannot land; commit it by hand from {self.path}")
        return snapshot

    async def update(self, tip: str) -> list[str]:
        """Put the work on top of `tip`, and return the files with conflicts."""
        files = self._files
        base, work = await self._save_work()
        if base == tip:
            return []
        tree, conflicts = await files.checkout.git.merge(base, work, tip)
        # If the tip is older, `base` must not stay below the work: the difference between them would land as a revert
        parents = [tip] if await self._git.is_ahead(base, tip) else [work, tip]
        if conflicts and work not in parents:
            await self._keep(work)
        commit = tip if work == base else await self._git.commit(tree, f"Merge {LANDED}", *parents)
        changed = (await self._git.run("ls-files", "-z", "--modified")).split("\0")
        setup = "" if any(map(files.is_from_setup, changed)) else files.record.setup  # the move restores such a file
        await files.move_to(commit, base=tip, setup=setup, conflicts=sorted({*conflicts, *await self.unresolved()}))
        await self._set_up(tip, commit)
        return conflicts

    async def unresolved(self) -> list[str]:
        """Return the files of the last conflict that still have markers."""
        return [each for each in self._files.record.conflicts if MARKER.search(read_small(self.path / each) or b"")]

    async def remove(self) -> list[str]:
        """Delete worktree and branch, unless the task made files that no commit has. Return their names."""
        files = self._files
        files.attach()
        names = await files.list_uncommitted()
        kept = await asyncio.to_thread(lambda: [each for each in names if self._files_of_task([each])])
        if (self.path / ".git").is_dir():
            kept.append(".git/")
        if kept:
            return kept
        await files.delete()
        await files.checkout.git.run("update-ref", "-d", f"refs/heads/{self.branch}")
        files.save(base="", conflicts=[], memory={})
        return []

    async def close(self) -> None:
        """Commit the work. Remove the worktree if there is none, but keep `memory`, as for the answer to a question."""
        if self.base:
            await self._save_work()
            if await self._git.resolve("HEAD") == self.base and not await self.remove():
                self._files.save(memory=self.memory)

    def _files_of_task(self, names: list[str]) -> list[str]:
        files = self._files
        found = [each for name in names for each in files.walk(name) if not files.is_cache(each)]
        plain = [each for each in found if (self.path / each).is_symlink() or (self.path / each).is_file()]
        return [each for each in plain if not files.is_from_setup(each)]

    async def _set_up(self, base: str, work: str) -> None:
        files = self._files
        included = await files.checkout.included_files()
        setup = await files.describe_setup(self._project.setup, base, included)
        if setup == files.record.setup:
            return
        own = files.record.own
        if own is None and (files.record.setup or not self.is_new):
            changed = await self._git.run("diff-tree", "-r", "-z", "--name-only", base, work, "--")
            own = changed.split("\0") + self._files_of_task(await files.list_uncommitted())
        try:
            await files.set_up(self._project, setup, included, own or [], self._on_output)
        except SetupFailed:
            if work == base:  # else the change can be the cause, and only the agent can repair it
                raise

    async def _save_work(self) -> Snapshot:
        files = self._files
        branch = f"refs/heads/{self.branch}"
        if not self.path.is_dir() or self.path.is_symlink():
            commit = files.record.moving_to or await files.checkout.git.resolve(branch) or self.base
            await files.delete()
            await files.move_to(commit)
        elif files.record.moving_to:
            await files.move_to(files.record.moving_to)
        files.attach()
        head, former, merged = await asyncio.gather(*map(self._git.resolve, ("HEAD", branch, "MERGE_HEAD")))
        head = head or former or self.base
        if files.record.own is not None:  # the set-up was interrupted, and no agent has run since
            return Snapshot(self.base, head)
        if not (files.git_dir / "index").exists():
            await self._git.run("read-tree", head)
        parents = [head, merged] if merged else [head]
        base = await self._find_base(parents)
        is_changed = await self._stage(base)
        tree, committed = await asyncio.gather(self._git.run("write-tree"), self._git.resolve(f"{head}^{{tree}}"))
        commit = head if tree == committed and not merged else await self._git.commit(tree, "Save the work", *parents)
        for name in STARTED_FROM:
            origin = read_small(files.git_dir / name)
            if origin and (work := await self._git.resolve(os.fsdecode(origin).strip())):
                if commit != head:
                    await self._keep(commit)
                await files.move_to(work)
                return await self._save_work()
        if former not in {"", head} and await self._git.is_ahead(former, commit, self.base):
            await self._keep(former)  # the agent has left these commits for another branch
        await files.set_head(commit)
        files.save(base=base)
        return Snapshot(base, commit if is_changed else base)

    async def _find_base(self, parents: list[str]) -> str:
        """Return the newest landed commit below the work, which an agent changes by a merge, a rebase or a reset."""
        if parents == [self.base]:
            return self.base
        work = await self._git.commit(f"{parents[0]}^{{tree}}", "Merge", *parents) if parents[1:] else parents[0]
        landed = await self._git.resolve(f"refs/heads/{LANDED}") or self.base
        return await self._git.run("merge-base", work, self.base, landed, codes=(0, 1)) or self.base

    async def _stage(self, base: str) -> bool:
        """Do what `git add --all` does, which would run git in nested repositories. Return whether anything differs."""
        listed = await self._files.list_files("--modified", "--exclude-standard")
        if conflicts := {each.path for each in listed if each.tag == "M"}:
            self._files.save(conflicts=sorted({*conflicts, *self._files.record.conflicts}))
        # The order is for a file that has become a directory. A sparse checkout deletes nothing.
        listed = [
            each
            for each in sorted(listed, key=lambda each: each.tag == "?")
            if not each.path.endswith("/") and (each.tag not in "Ss" or (self.path / each.path).exists())
        ]
        foreign = self._not_by_agent([each.path for each in listed if each.tag == "?"])
        linked = {each.path for each in listed if self._files.is_behind_link(each.path)}
        entries = [f"{each.entry}\t{each.path}" for each in listed if each.tag in "Ssh"]  # this clears their flags
        await self._update_index("--index-info", entries + [f"0 {'0' * len(base)}\t{each}" for each in linked])
        names = [each.path for each in listed if each.path not in foreign and each.path not in linked]
        await self._update_index("--stdin", list(dict.fromkeys(names)))

        fields = (await self._git.run("diff-index", "--cached", "--ignore-submodules=none", "-z", base)).split("\0")
        changes = {name: line[1:].split() for line, name in zip(fields[::2], fields[1::2], strict=False)}
        nested = [name for name, (_, mode, *_) in changes.items() if mode == SUBMODULE]
        self._submodules = [each for each in nested if changes[each][0] == SUBMODULE or ".gitmodules" in changes]
        foreign = self._not_by_agent([name for name, (*_, status) in changes.items() if status != "D"]) | set(nested)
        await self._update_index("--index-info", [f"{changes[each][0]} {changes[each][2]}\t{each}" for each in foreign])
        return len(changes) > len(foreign)

    def _not_by_agent(self, names: list[str]) -> set[str]:
        """Return the files that are not the work of the agent. Included files can be secrets, and never are."""
        files = self._files
        included = set(self._files.record.included)
        marked = tuple(f"{os.path.dirname(each)}/" for each in names if each.endswith(CACHE_MARKERS))  # noqa: PTH120
        return {
            each
            for each in names
            if each in included or each.startswith(marked) or files.checkout.is_cache(each) or files.is_from_setup(each)
        }

    async def _update_index(self, option: str, lines: list[str]) -> None:
        if lines:
            stdin = os.fsencode("\0".join(lines) + "\0")
            await self._git.run("update-index", "--add", "--remove", "--replace", "-z", option, stdin=stdin)

    async def _keep(self, commit: str) -> None:
        await self._git.run("update-ref", f"refs/heads/{self.branch}-kept-{commit[:8]}", commit)


class Worktrees:
    """The worktrees of a repository. `prefix` begins the names of those for the tasks of another workspace."""

    def __init__(self, checkout: Checkout, project: Project, prefix: str = "") -> None:
        self.checkout = checkout
        self.project = project
        self._prefix = prefix
        self._folder = checkout.main.with_name(f"{checkout.main.name}.worktrees")
        self._records = checkout.common_dir / RECORDS

    @asynccontextmanager
    async def check_out(
        self, task: Mapping[str, Any], start: str, on_output: Callable[[bytes], None] = lambda _: None
    ) -> AsyncIterator[Worktree]:
        """Yield the worktree of a task. A new one begins at `start`. At the end, it is removed if nothing was made.

        This waits while another program of the task runs on this machine. `on_output` is for the set-up.

        Raises:
            GitError: the worktree cannot be created.
            SetupFailed: the set-up failed, and the worktree has no change that could be the cause.
        """
        for number in count(1):
            name = self._prefix + task["id"] + (f"-{number}" if number > 1 else "")
            async with self._lock(name, f"claudebench/{name}", task["createdAt"]) as files:
                if not files:
                    continue
                worktree = Worktree(files, self.project, on_output)
                try:
                    await worktree.open(start)
                    yield worktree
                finally:
                    with suppress(GitError, OSError):  # it stays; the outcome of the task does not change
                        await worktree.close()
                return

    async def run_check(self, commit: str) -> CheckResult:
        """Run the check on the files of a commit and of its set-up. This waits for other checks of the repository."""
        if not self.project.check:
            return CheckResult("unchecked")
        async with self._lock("check", "", "") as files:
            if not files:
                raise GitError(f"{self._folder / 'check'} is needed for the check; move it away")
            included = await self.checkout.included_files()
            setup = await files.describe_setup(self.project.setup, commit, included)
            if setup != files.record.setup or not await _reuse(files, commit):
                await files.delete()  # a set-up would leave the packages of another commit installed
                await files.move_to(commit, base=commit)
                try:
                    await files.set_up(self.project, setup, included, [], lambda _: None)
                except SetupFailed as error:
                    return CheckResult("failed", error.command, 0, error.output)
            check = self.project.check
            timeout_s = self.project.timeout_s
            return await run_shell(check, files.environment, timeout_s, files.lock, lambda _: None)

    @asynccontextmanager
    async def _lock(self, name: str, branch: str, created_at: str) -> AsyncIterator[WorktreeDirectory | None]:
        """Wait for the lock of a worktree. Yield None if its name belongs to another task or to the user."""
        self._records.mkdir(exist_ok=True)
        path = self._folder / name
        file = self._records / f"{name}.json"
        lock_file = self._records / f"{name}.lock"
        while True:
            with lock_file.open("a") as lock:
                is_locked = try_to_lock(lock) and os.fstat(lock.fileno()).st_nlink  # a holder can delete the file
                record = WorktreeRecord(created_at)
                with suppress(FileNotFoundError):
                    record = WorktreeRecord(**json.loads(file.read_text()))
                if record.created_at != created_at:
                    yield None
                    return
                if is_locked:
                    is_taken = not record.base and (
                        path.exists() or await self.checkout.git.resolve(f"refs/heads/{branch}")
                    )
                    with reserve_port(record.port) as reservation:
                        record.port = reservation.getsockname()[1]
                        files = WorktreeDirectory(self.checkout, path, branch, lock.fileno(), record)
                        try:
                            yield None if is_taken else files
                        finally:
                            if not (files.record.base or files.record.memory):
                                erase(file)
                                erase(lock_file)
                            fcntl.flock(lock, fcntl.LOCK_UN)  # git can leave a daemon that has inherited the file
                    return
            await asyncio.sleep(LOCK_CHECK_S)


async def _reuse(files: WorktreeDirectory, commit: str) -> bool:
    """Undo what the last check did, and move to a commit. Return False if only a new worktree would be right."""
    if not (files.path / ".git").is_file() or files.path.is_symlink() or files.record.moving_to:
        return False
    files.attach()
    listed = await files.list_files("--directory")

    def delete_new_files() -> None:
        for each in [name for entry in listed for name in files.walk(entry.path)]:
            if each not in files.record.made:
                erase(files.path / each)

    await asyncio.to_thread(delete_new_files)
    await files.move_to(commit)
    results = [each for each in files.record.made if not MANIFESTS.search(each)]  # the move restores a lock file
    return all(each.tag in "?H" for each in listed) and await asyncio.to_thread(all, map(files.is_from_setup, results))
