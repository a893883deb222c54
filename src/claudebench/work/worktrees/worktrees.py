"""Gives each task a Git worktree with a branch of its own, next to the repository: `shop.worktrees/t-17`.

The next attempt at a task continues in its worktree. Another task with the same id, of another server or after a reset,
gets a different worktree. `.git/claudebench-tasks/t-17.lock` is locked until all processes of an attempt have ended.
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
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.work.file_locks import try_to_lock
from claudebench.work.git import GitError
from claudebench.work.model import LANDED, CheckResult, RoundState, Snapshot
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
CONFLICT_MARKER = re.compile(rb"^(<{7}|>{7}) ", re.MULTILINE)
STARTED_FROM = ("rebase-merge/orig-head", "rebase-apply/orig-head", "BISECT_START")
"""During a rebase or a bisection, one of these files names the commit at which it started."""


class StagedChange(NamedTuple):
    """One file in the raw output of `git diff-index`. `status` is `D` if the file is deleted."""

    old_mode: str
    new_mode: str
    old_object: str
    new_object: str
    status: str


class Worktree:
    """The worktree of a task, in which its agent runs.

    `state` records the task's rounds; call `save_state` after changing it.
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
        self.state = files.record.state
        self._changed_submodules: list[str] = []  # updated by each `_save_work`

    @property
    def base(self) -> str:
        """The landed commit that the work is on top of."""
        return self._files.record.base

    @property
    def directory(self) -> Path:
        """Where the program runs: the subdirectory in which the worker was started, if the worktree has it."""
        subdirectory = self.path / self._files.checkout.subdirectory
        if subdirectory.is_dir() and subdirectory.resolve().is_relative_to(self.path.resolve()):
            return subdirectory
        return self.path

    @property
    def environment(self) -> dict[str, str]:
        """The complete environment of the program. `PORT` is a free port."""
        return {**self._files.environment, "PWD": str(self.directory)}

    def save_state(self) -> None:
        """Write `state` to disk, where it stays until `remove`."""
        self._files.save(state=self.state)

    async def open(self, start: str) -> None:
        """Create the worktree at `start`, or repair what the last attempt left. Then set it up."""
        if self.is_new:
            await self._files.move_to(start, base=start)
            await self._set_up(start, start)
        else:
            snapshot = await self._save_work()
            await self._set_up(snapshot.base, snapshot.commit)

    async def snapshot(self) -> Snapshot:
        """Commit all that the agent left, except caches, nested repositories and files of the setup.

        Raises:
            FailTask: the agent added or moved a submodule, whose commit may exist only in this worktree.
        """
        snapshot = await self._save_work()
        if self._changed_submodules:
            name = self._changed_submodules[0]
            raise FailTask(f"a change of the submodule {name} cannot land; commit it by hand from {self.path}")
        return snapshot

    async def update(self, tip: str) -> list[str]:
        """Put the work on top of `tip`, and return the files with conflicts.

        The conflicts are left as markers in the files. The setup runs again if its inputs have changed.
        """
        files = self._files
        base, work = await self._save_work()
        if base == tip:
            return []
        tree, conflicts = await files.checkout.git.merge(base, work, tip)
        # After a reset of the landing branch, `base` must not stay an ancestor: the difference would land as a revert.
        was_reset = await self._git.is_ahead(base, tip)
        parents = [tip] if was_reset else [work, tip]
        if conflicts and work not in parents:
            await self._back_up(work)
        commit = tip if work == base else await self._git.commit(tree, f"Merge {LANDED}", *parents)

        # The move resets tracked files. If the setup has modified one, it must run again.
        modified = await self._git.run("ls-files", "-z", "--modified")
        undoes_setup = any(files.is_from_setup(path) for path in modified.split("\0"))
        setup_digest = "" if undoes_setup else files.record.setup
        all_conflicts = sorted({*conflicts, *await self.unresolved()})
        await files.move_to(commit, base=tip, setup=setup_digest, conflicts=all_conflicts)
        await self._set_up(tip, commit)
        return conflicts

    async def unresolved(self) -> list[str]:
        """Return the files of the last conflict that still have markers."""
        conflicts = self._files.record.conflicts
        return [path for path in conflicts if CONFLICT_MARKER.search(read_small(self.path / path) or b"")]

    async def remove(self) -> list[str]:
        """Delete the worktree and its branch. If that would lose uncommitted work, return its paths instead."""
        files = self._files
        files.attach()
        uncommitted = await files.list_uncommitted()
        leftovers = await asyncio.to_thread(lambda: [name for name in uncommitted if self._task_files_in(name)])
        if (self.path / ".git").is_dir():  # the agent has created a repository of its own
            leftovers.append(".git/")
        if leftovers:
            return leftovers
        await files.delete()
        await files.checkout.git.run("update-ref", "-d", f"refs/heads/{self.branch}")
        files.save(base="", conflicts=[], state=RoundState())
        return []

    async def close(self) -> None:
        """Commit the work at the end of an attempt. If there is none, remove the worktree."""
        if not self.base:  # already removed
            return
        await self._save_work()
        if await self._git.resolve("HEAD") == self.base:
            leftovers = await self.remove()
            if not leftovers:
                self.save_state()  # an agent that has asked a question resumes its conversation later

    def _task_files_in(self, name: str) -> list[str]:
        """Return the files and links at or below a path, except caches and the setup's output."""
        files = self._files
        paths = [path for path in files.walk(name) if not files.is_cache(path)]
        paths = [path for path in paths if (self.path / path).is_symlink() or (self.path / path).is_file()]
        return [path for path in paths if not files.is_from_setup(path)]

    async def _set_up(self, base: str, work: str) -> None:
        """Run the setup if its inputs have changed. `work` is the commit with the task's change on top of `base`."""
        files = self._files
        included = await files.checkout.included_files()
        digest = await files.setup_digest(self._project.setup, base, included)
        if digest == files.record.setup:
            return
        # List the task's files first, so that they are not mistaken for the setup's output.
        task_files = files.record.task_files  # already set if the last setup was interrupted
        may_have_work = files.record.setup or not self.is_new
        if task_files is None and may_have_work:
            committed = await self._git.run("diff-tree", "-r", "-z", "--name-only", base, work, "--")
            task_files = committed.split("\0")
            for name in await files.list_uncommitted():
                task_files += self._task_files_in(name)
        try:
            await files.set_up(self._project, digest, included, task_files or [], self._on_output)
        except SetupFailed:
            if work == base:  # otherwise the task's change may be the cause, and only the agent can fix it
                raise

    async def _save_work(self) -> Snapshot:
        """Commit the agent's work to the task's branch, whatever state the agent or a crash has left git in.

        Return that commit with the landed commit that it builds on. The two are equal if the task has changed nothing.
        """
        files = self._files
        await self._repair_directory()
        head, branch_tip, merge_head = await asyncio.gather(
            self._git.resolve("HEAD"), self._git.resolve(f"refs/heads/{self.branch}"), self._git.resolve("MERGE_HEAD")
        )
        head = head or branch_tip or self.base
        if files.record.task_files is not None:  # the setup was interrupted, and no agent has run since
            return Snapshot(self.base, head)
        if not (files.git_dir / "index").exists():
            await self._git.run("read-tree", head)

        parents = [head, merge_head] if merge_head else [head]
        base = await self._find_base(parents)
        await self._stage_files(base)
        has_change = await self._unstage_foreign_files(base)
        tree, head_tree = await asyncio.gather(self._git.run("write-tree"), self._git.resolve(f"{head}^{{tree}}"))
        commit = head
        if tree != head_tree or merge_head:
            commit = await self._git.commit(tree, "Save the work", *parents)

        # In the middle of a rebase or bisection, the files have only a part of the work. Abort it and start again.
        if original_head := await self._find_original_head():
            if commit != head:
                await self._back_up(commit)
            await files.move_to(original_head)
            return await self._save_work()

        has_left_branch = branch_tip and branch_tip != head
        if has_left_branch and await self._git.is_ahead(branch_tip, commit, self.base):
            await self._back_up(branch_tip)  # moving the branch would lose its commits
        await files.set_head(commit)
        files.save(base=base)
        return Snapshot(base, commit if has_change else base)

    async def _repair_directory(self) -> None:
        """Recreate a worktree that was deleted or replaced, finish an interrupted move, and reconnect it to git."""
        files = self._files
        if not self.path.is_dir() or self.path.is_symlink():
            commit = files.record.moving_to
            if not commit:
                commit = await files.checkout.git.resolve(f"refs/heads/{self.branch}") or self.base
            await files.delete()
            await files.move_to(commit)
        elif files.record.moving_to:
            await files.move_to(files.record.moving_to)
        files.attach()

    async def _find_original_head(self) -> str:
        """Return the commit at which an unfinished rebase or bisection started, or ''."""
        for name in STARTED_FROM:
            if revision := read_small(self._files.git_dir / name):
                commit = await self._git.resolve(os.fsdecode(revision).strip())
                if commit:
                    return commit
        return ""

    async def _find_base(self, parents: list[str]) -> str:
        """Return the newest landed ancestor of `parents`. It changes if the agent merges, rebases or resets."""
        if parents == [self.base]:
            return self.base
        work = parents[0]
        if len(parents) > 1:  # an unfinished merge: a temporary commit joins both histories
            work = await self._git.commit(f"{work}^{{tree}}", "Merge", *parents)
        landed = await self._git.resolve(f"refs/heads/{LANDED}") or self.base
        return await self._git.run("merge-base", work, self.base, landed, codes=(0, 1)) or self.base

    async def _stage_files(self, base: str) -> None:
        """Stage the agent's files. `git add --all` is not safe, because it would run git in nested repositories."""
        listed = await self._files.list_files("--modified", "--exclude-standard")
        if conflicts := {file.path for file in listed if file.is_unmerged}:
            self._files.save(conflicts=sorted({*conflicts, *self._files.record.conflicts}))

        candidates = []
        # Tracked files come first: a file that has become a directory must leave the index before its content enters.
        for file in sorted(listed, key=lambda file: file.is_untracked):
            is_nested_repository = file.path.endswith("/")
            is_outside_sparse_checkout = file.is_skipped and not (self.path / file.path).exists()
            if not is_nested_repository and not is_outside_sparse_checkout:
                candidates.append(file)
        foreign = self._foreign_files([file.path for file in candidates if file.is_untracked])
        behind_links = {file.path for file in candidates if self._files.is_behind_link(file.path)}

        # Writing an entry again clears its flags. An entry with mode 0 removes the path.
        null_object = "0" * len(base)
        entries = [f"{file.entry}\t{file.path}" for file in candidates if file.hides_changes]
        entries += [f"0 {null_object}\t{path}" for path in behind_links]
        await self._update_index("--index-info", entries)
        paths = [file.path for file in candidates if file.path not in foreign and file.path not in behind_links]
        await self._update_index("--stdin", list(dict.fromkeys(paths)))

    async def _unstage_foreign_files(self, base: str) -> bool:
        """Reset the index entries that must not land to `base`, even if the agent has committed them.

        Also record which submodules the agent has changed. Return whether the index still differs from `base`.
        """
        changes = await self._staged_changes(base)
        repositories = [path for path, change in changes.items() if change.new_mode == SUBMODULE]
        self._changed_submodules = [
            path for path in repositories if changes[path].old_mode == SUBMODULE or ".gitmodules" in changes
        ]
        foreign = self._foreign_files([path for path, change in changes.items() if change.status != "D"])
        foreign.update(repositories)
        old_entries = [f"{changes[path].old_mode} {changes[path].old_object}\t{path}" for path in foreign]
        await self._update_index("--index-info", old_entries)
        return len(changes) > len(foreign)

    async def _staged_changes(self, base: str) -> dict[str, StagedChange]:
        """Return the differences between `base` and the index, by path."""
        output = await self._git.run("diff-index", "--cached", "--ignore-submodules=none", "-z", base)
        fields = output.split("\0")  # descriptions and paths alternate
        return {
            path: StagedChange(*description.removeprefix(":").split())
            for description, path in zip(fields[::2], fields[1::2], strict=False)
        }

    def _foreign_files(self, paths: list[str]) -> set[str]:
        """Return the paths that are not the agent's work: included files (possibly secrets), caches, setup output."""
        files = self._files
        included = set(files.record.included)
        markers = [path for path in paths if path.endswith(CACHE_MARKERS)]
        cache_folders = tuple(f"{os.path.dirname(marker)}/" for marker in markers)  # noqa: PTH120
        foreign = set()
        for path in paths:
            is_cache = path.startswith(cache_folders) or files.checkout.is_cache(path)
            if path in included or is_cache or files.is_from_setup(path):
                foreign.add(path)
        return foreign

    async def _update_index(self, option: str, lines: list[str]) -> None:
        """Pass paths (`--stdin`) or index entries (`--index-info`) to `git update-index`."""
        if lines:
            stdin = os.fsencode("\0".join(lines) + "\0")
            await self._git.run("update-index", "--add", "--remove", "--replace", "-z", option, stdin=stdin)

    async def _back_up(self, commit: str) -> None:
        """Create a branch for a commit that would otherwise become unreachable."""
        await self._git.run("update-ref", f"refs/heads/{self.branch}-kept-{commit[:8]}", commit)


class Worktrees:
    """The worktrees of a repository. Their names start with `prefix` if the tasks belong to another workspace."""

    def __init__(self, checkout: Checkout, project: Project, prefix: str = "") -> None:
        self.checkout = checkout
        self.project = project
        self._prefix = prefix
        self._worktrees_dir = checkout.main.with_name(f"{checkout.main.name}.worktrees")
        self._records_dir = checkout.common_dir / RECORDS  # each worktree's lock file and `WorktreeRecord`

    @asynccontextmanager
    async def check_out(
        self, task: Mapping[str, Any], start: str, on_output: Callable[[bytes], None] = lambda _: None
    ) -> AsyncIterator[Worktree]:
        """Yield a task's worktree. A new one begins at `start`. Afterwards it is removed if it has no work.

        This waits while another program of the task runs on this machine. `on_output` receives the setup's output.

        Raises:
            GitError: the worktree cannot be created.
            SetupFailed: the setup failed, and the worktree has no change that could be the cause.
        """
        for number in count(1):
            name = self._prefix + task["id"] + (f"-{number}" if number > 1 else "")
            async with self._lock(name, f"claudebench/{name}", task["createdAt"]) as files:
                if not files:  # the name is taken, so try `t-17-2`, `t-17-3` and so on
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
        """Run the check on a commit, in the check worktree. This waits for other checks of the repository."""
        if not self.project.check:
            return CheckResult("unchecked")
        async with self._lock("check", branch="", created_at="") as files:
            if not files:
                raise GitError(f"{self._worktrees_dir / 'check'} is needed for the check; move it away")
            included = await self.checkout.included_files()
            digest = await files.setup_digest(self.project.setup, commit, included)
            if digest != files.record.setup or not await _reuse(files, commit):
                await files.delete()  # a setup would leave the packages of another commit installed
                await files.move_to(commit, base=commit)
                try:
                    await files.set_up(self.project, digest, included, task_files=[], on_output=lambda _: None)
                except SetupFailed as error:
                    return CheckResult("failed", error.command, seconds=0, output=error.output)
            check = self.project.check
            timeout_s = self.project.timeout_s
            return await run_shell(check, files.environment, timeout_s, files.lock, lambda _: None)

    @asynccontextmanager
    async def _lock(self, name: str, branch: str, created_at: str) -> AsyncIterator[WorktreeDirectory | None]:
        """Wait for the lock of a worktree. Yield None if its name belongs to another task or to the user.

        `created_at` is the task's creation time, which separates tasks with the same id. During the block, a port is
        reserved for the worktree. Afterwards its record and lock file are deleted, unless a later attempt needs them.
        """
        self._records_dir.mkdir(exist_ok=True)
        path = self._worktrees_dir / name
        record_file = self._records_dir / f"{name}.json"
        lock_file = self._records_dir / f"{name}.lock"
        while True:
            with lock_file.open("a") as lock:
                # The previous holder may have deleted the file, and a lock on a deleted file excludes nobody.
                is_locked = try_to_lock(lock) and os.fstat(lock.fileno()).st_nlink > 0
                record = WorktreeRecord(created_at)
                with suppress(FileNotFoundError):
                    record = msgspec.convert(json.loads(record_file.read_text()), WorktreeRecord)
                if record.created_at != created_at:
                    yield None
                    return
                if is_locked:
                    belongs_to_user = not record.base and await self._is_name_in_use(path, branch)
                    with reserve_port(record.port) as reservation:
                        record.port = reservation.getsockname()[1]
                        files = WorktreeDirectory(self.checkout, path, branch, lock.fileno(), record)
                        try:
                            yield None if belongs_to_user else files
                        finally:
                            if files.record.is_empty:
                                erase(record_file)
                                erase(lock_file)
                            fcntl.flock(lock, fcntl.LOCK_UN)  # git can leave a daemon that has inherited the file
                    return
            await asyncio.sleep(LOCK_CHECK_S)

    async def _is_name_in_use(self, path: Path, branch: str) -> bool:
        return path.exists() or bool(await self.checkout.git.resolve(f"refs/heads/{branch}"))  # noqa: ASYNC240


async def _reuse(files: WorktreeDirectory, commit: str) -> bool:
    """Clean the check worktree and move it to a commit. Return False if it has to be created again instead."""
    if not (files.path / ".git").is_file() or files.path.is_symlink() or files.record.moving_to:
        return False
    files.attach()
    listed = await files.list_files("--directory")

    def delete_new_files() -> None:
        paths = [path for file in listed for path in files.walk(file.path)]
        for path in paths:
            if path not in files.record.setup_files:
                erase(files.path / path)

    await asyncio.to_thread(delete_new_files)
    await files.move_to(commit)
    if not all(file.is_untracked or file.is_ordinary for file in listed):  # the last check has changed the index
        return False
    # The setup's output must be intact. Manifests are exempt, because the move resets a lock file that it rewrote.
    setup_output = [path for path in files.record.setup_files if not MANIFESTS.search(path)]
    return await asyncio.to_thread(lambda: all(files.is_from_setup(path) for path in setup_output))
