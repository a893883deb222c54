"""Gives each task a Git worktree with a branch of its own, next to the repository: `shop.worktrees/t-17`.

The next attempt at a task continues in its worktree. Another task with the same id, of another server or after a reset,
gets a different worktree. `.git/claudebench-tasks/t-17.lock` is locked until all processes of an attempt have ended.
Checks have worktrees of their own, in which no agent runs: `check`, and on demand `check-2` and so on.
"""

from __future__ import annotations

import asyncio
import os
import re
import socket
import time
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.base.machine.file_locks import try_to_lock, unlock
from claudebench.base.machine.files import erase, exists_inside, read_small
from claudebench.client.records.change import CheckResult, change_id_of
from claudebench.client.worker.job import FailTask
from claudebench.work.git.command import ChangedEntry, GitError, parse_raw_diff
from claudebench.work.git.merging.three_way import cherry_pick, merge
from claudebench.work.model import LANDED, RoundState, Snapshot, WorktreeLocation, list_names
from claudebench.work.programs.eraser import is_eraser_behind, start_eraser
from claudebench.work.programs.sandbox.caches import SandboxCaches
from claudebench.work.programs.sandbox.network.refusals import NetworkLog
from claudebench.work.programs.sandbox.sandbox import SCRATCH
from claudebench.work.programs.sandbox.user_paths import list_lasting_paths
from claudebench.work.worktrees.base import choose_base, find_upstreams
from claudebench.work.worktrees.check import SetupFailed, reserve_port
from claudebench.work.worktrees.check_output import read_check_output
from claudebench.work.worktrees.check_progress import CheckProgress
from claudebench.work.worktrees.check_worktree import check_commit, try_setup
from claudebench.work.worktrees.directory import (
    CACHE_MARKERS,
    RECORDS,
    SUBMODULE,
    WorktreeDirectory,
    WorktreeRecord,
    git_dir_of,
    read_record,
    select_manifests,
)
from claudebench.work.worktrees.hooks.checkpoint import restore_checkpoint
from claudebench.work.worktrees.leftovers import find_leftovers, set_up_again, trim, undo_interrupted_setup
from claudebench.work.worktrees.personal_instructions import remove_instructions, remove_moved_copies
from claudebench.work.worktrees.relocation import find_former_path, follow_repository, is_orphan, report_new_path
from claudebench.work.worktrees.temporary_folder import create_temporary_folder, delete_temporary_folder

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence

    from claudebench.base.machine.project import Project
    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.generated.types import Task
    from claudebench.work.worktrees.checkout import Checkout

LOCK_CHECK_S = 0.1
ERASER_CHECK_S = 0.5
LISTING_BYTES_MAX = 500_000
# These two messages are markers in stored commits, by which a takeover recognises them. Do not reword them.
SAVE_MESSAGE = "Save the work"
UPDATE_MESSAGE = f"Put the work on top of {LANDED}"
SANDBOX_SWITCHED_OFF = b"[ClaudeBench: this task began in the sandbox. Its files now run with all your rights]\n"
WAITS_FOR_ERASER = b"[ClaudeBench: waiting until earlier worktrees are deleted, so that the disk does not fill up]\n"
EDIT_DISCARDED = "[ClaudeBench: the edits of {} are discarded, because it is a copy of your untracked file]"
STARTED_FROM = ("rebase-merge/orig-head", "rebase-apply/orig-head", "BISECT_START")
"""During a rebase or a bisection, one of these files names the commit at which it started."""


class StoredWorktree(NamedTuple):
    """A task's worktree on disk. `task_id` is '' if the task belongs to another workspace."""

    name: str
    task_id: str
    created_at: str
    idle_s: float


class Worktree:
    """The worktree of a task, in which its agent runs.

    `state` records the task's rounds; call `save_state` after changing it.
    `lock` is a file descriptor. While it is open, no other program of the task starts.
    """

    def __init__(self, files: WorktreeDirectory, change_id: str, on_output: Callable[[bytes], None]) -> None:
        self.files = files
        self._git = files.git
        self._project = files.project
        self._change_id = change_id
        self._on_output = on_output
        self.path = files.path
        self.branch = files.branch
        self.lock = files.lock
        self.is_new = not files.record.base
        self.head_when_opened = files.record.head  # later commits were made without a worker
        self.state = files.record.state
        self.is_base_unchecked = False  # the base has the task's unchecked work, which may break the setup
        self.series_refs: Sequence[str] = ()  # the branch on which the work lands, and its target
        self.left_out: set[str] = set()  # new files that the last snapshot omitted as the check's output
        self.backups: list[str] = []  # the backup branches created since the worktree was opened
        self._changed_submodules: list[str] = []  # updated by each `_save_work`

    @property
    def location(self) -> WorktreeLocation:
        """The value of the key `worktree` in the task's metadata."""
        return WorktreeLocation(str(self.path), self.branch, socket.gethostname())

    def describe_for_guard(self, epoch: int) -> WorktreeLocation:
        """Return `location`, with what the guard needs to keep the agent of one attempt in this worktree."""
        checkout = self.files.checkout
        return msgspec.structs.replace(
            self.location,
            checkout=str(checkout.top),
            git_dir=str(checkout.common_dir),
            home=str(Path.home()),
            epoch=str(epoch),
            lasting=list_lasting_paths(self._project) if self.files.sandbox else (),
            temporary="" if self.files.sandbox else self.temporary_folder,
        )

    @property
    def base(self) -> str:
        """The commit that the work is on top of."""
        return self.files.record.base

    @property
    def head(self) -> str:
        """The commit at which the worker last left the branch."""
        return self.files.record.head or self.base

    @property
    def directory(self) -> Path:
        """Where the program runs: the project's folder, or the folder below it in which the worker was started."""
        files = self.files
        started_in = files.checkout.subdirectory
        if Path(started_in).is_relative_to(self._project.directory) and files.has_folder(started_in):
            return self.path / started_in
        if files.has_folder(self._project.directory):
            return self.path / self._project.directory
        return self.path

    @property
    def temporary_folder(self) -> str:
        """Where the agent can keep scratch files."""
        return "/tmp" if self.files.sandbox else self.files.record.temporary_folder  # noqa: S108 - private

    @property
    def environment(self) -> dict[str, str]:
        """The complete environment of the program. `PORT` is a free port."""
        # Bun hard-links to its cache. `BUN_OPTIONS` could prevent that, but also reaches agents built with Bun.
        bun_cache = self.path / "node_modules/.cache/bun"
        own = {"PWD": str(self.directory), "TMPDIR": self.temporary_folder, "BUN_INSTALL_CACHE_DIR": str(bun_cache)}
        return self.files.environment | own

    @property
    def stale_manifests(self) -> list[str]:
        """The manifests whose dependencies the agent must install, because there is no setup or it has failed."""
        return self.files.record.stale_manifests

    def clear_stale_manifests(self) -> None:
        """Record that an agent has finished a run in which it was asked to install the dependencies."""
        if self.stale_manifests:
            self.files.save(stale_manifests=[])

    def has_restored(self, commits: Sequence[str]) -> bool:
        """Return whether `update` has applied all these commits to the work."""
        return set(commits) <= set(self.files.record.restored)

    def save_state(self) -> None:
        """Write `state` to disk, where it stays until `remove`."""
        self.files.save(state=self.state)

    async def open(self, start: str, *, is_for_user: bool = False) -> None:
        """Create the worktree at `start`, or repair what the last attempt left. Then set it up."""
        if self.is_new:
            await self._wait_for_disk_space()
            self.state.is_open_to_user = is_for_user
            await self.files.move_to(start, base=start, head=start, is_sandboxed=bool(self.files.sandbox))
            self._create_temporary_folder()
            await self._set_up(start, start, is_untouched=True)
            return
        if self.state.is_open_to_user:  # after an interrupted setup, any new file can be the user's
            self.files.save(task_files=None)
        snapshot = await self._save_work()
        if self.files.record.task_files is not None:  # the next setup would take half a package for a whole one
            await undo_interrupted_setup(self.files)
        self.state.is_open_to_user |= is_for_user
        if self.files.has_switched_sandbox:  # what a sandbox has installed must not run outside it
            if not self.files.sandbox:
                self._on_output(SANDBOX_SWITCHED_OFF)
            await trim(self.files)
            self.files.save(is_sandboxed=bool(self.files.sandbox))
        self._create_temporary_folder()
        await self._set_up(snapshot.base, snapshot.commit)

    def _create_temporary_folder(self) -> None:
        if not self.files.sandbox:
            self.files.save(temporary_folder=create_temporary_folder(self.files.record.temporary_folder))

    async def snapshot(self) -> Snapshot:
        """Commit all that the agent left, except caches, nested repositories and the output of setup and check.

        Raises:
            FailTask: the agent added or moved a submodule, whose commit may exist only in this worktree.
        """
        snapshot = await self._save_work()
        if self._changed_submodules:
            name = self._changed_submodules[0]
            raise FailTask(f"a change of the submodule {name} cannot land; commit it by hand from {self.path}")
        return snapshot

    async def update(self, tip: str, restore: Sequence[str] = ()) -> list[str]:
        """Put the work on top of `tip`, and return the files with new conflicts or with markers of earlier ones.

        `restore` are the commits of the task's evicted change. They are applied before the work, and only once.
        The conflicts are left as markers in the files. The setup runs again if its inputs have changed.
        """
        snapshot = await self._save_work()
        missing = [commit for commit in restore if not self.has_restored([commit])]
        conflicts = self.unresolved()
        commit = snapshot.commit
        if snapshot.base != tip or missing:
            commit, new_conflicts = await self._replay(snapshot, tip, missing)
            conflicts = sorted({*conflicts, *new_conflicts})
            await self._move_work(Snapshot(tip, commit), conflicts, missing)
            # Markers show both sides. In a conflict without them, as in a binary file, the task's side is gone.
            may_lose_work = snapshot.commit != snapshot.base and conflicts != self.unresolved()
            if may_lose_work and await self._git.is_ahead(snapshot.commit, commit):
                await self._back_up(snapshot.commit)
        await self._set_up(tip, commit)
        return conflicts

    def adopt_conflicts(self, paths: Sequence[str]) -> list[str]:
        """Make the task resolve the conflicts in its base. Return those that are new, or still have markers."""
        new = set(paths).difference(self.state.shown_conflicts)
        if paths or self.state.shown_conflicts:
            self.state.shown_conflicts = list(paths)
            self.files.save(conflicts=sorted({*paths, *self.files.record.conflicts}), state=self.state)
        return [path for path in paths if path in new or self.files.has_markers(path)]

    async def repeat_setup(self, snapshot: Snapshot) -> None:
        """Run the setup again on the latest snapshot, although its inputs are the same."""
        self.files.save(setup="")
        await self._set_up(snapshot.base, snapshot.commit)

    def exclude(self, commit: str) -> None:
        """Stop counting a snapshot's content as work. The next `update` takes along only what was changed since."""
        self.files.save(base=commit, conflicts=[])

    async def discard(self) -> None:
        """Save the work on a backup branch, and `exclude` it."""
        snapshot = await self._save_work()
        if snapshot.commit != snapshot.base:
            await self._back_up(snapshot.commit)
            self.exclude(snapshot.commit)

    async def list_changed(self) -> list[str]:
        """Return the paths that the work has changed so far. It writes nothing, so the agent can be running git."""
        # Unlike `--name-only`, `--numstat` leaves out a file that was only touched.
        options = ("--numstat", "-z", "--ignore-submodules=all")
        # A running program can swap a path for a link while git reads it. What git finds there must not reach the
        # sandbox, neither as an LFS object nor as a name.
        sandbox = self.files.sandbox
        storage = ("-c", f"lfs.storage={sandbox.folder / 'lfs'}") if sandbox else ()
        counted = await self._git.run(*storage, "diff-index", *options, self.base, "--", bytes_max=LISTING_BYTES_MAX)
        untracked = await self._git.run("ls-files", "-z", "--others", "--exclude-standard", bytes_max=LISTING_BYTES_MAX)
        new_files = untracked.split("\0")[:-1]
        if sandbox:
            top = self.path.resolve()
            new_files = [name for name in new_files if exists_inside(top, name)]
        paths = [line.split("\t", 2)[2] for line in counted.split("\0")[:-1]] + new_files
        return sorted(set(paths) - self._foreign_files(paths) - self._check_output_among(new_files))

    async def list_late_edits(self) -> list[str]:
        """Return the paths that the user has changed since they submitted the work, whether committed or not."""
        if not self.state.is_open_to_user or not self.state.submitted:
            return []
        await self._save_work()
        return await self._git.changed_paths(self.state.submitted, self.head)

    def unresolved(self) -> list[str]:
        """Return the files of the last conflict that still have markers."""
        return [path for path in self.files.record.conflicts if self.files.has_markers(path)]

    async def remove(self) -> list[str]:
        """Delete the worktree and its branch.

        If that would lose uncommitted work, delete only what can be created again, and return the work's paths.
        """
        files = self.files
        files.attach()
        if leftovers := await find_leftovers(files):
            await trim(files)
            return leftovers
        await self.delete()
        return []

    async def delete(self) -> None:
        """Delete the worktree and its branch, whatever they contain."""
        files = self.files
        await files.delete()
        await asyncio.to_thread(delete_temporary_folder, files.record.temporary_folder)
        await files.delete_refs()
        files.save(base="", head="", restored=[], stale_manifests=[], conflicts=[], state=RoundState())

    async def close(self) -> None:
        """Commit the work at the end of an attempt. If there is none, remove the worktree."""
        if not self.base:  # already removed
            return
        with suppress(OSError):  # it stays only if it has files
            os.rmdir(self.files.record.temporary_folder)  # noqa: PTH106 - it can be ''
        await self._save_work()
        if self.files.record.head == self.base:
            leftovers = await self.remove()
            if not leftovers:
                self.save_state()  # an agent that has asked a question resumes its conversation later

    async def _wait_for_disk_space(self) -> None:
        """Hold a new worktree back while the disk deletes old ones much more slowly than tasks finish."""
        if is_eraser_behind(self.path.parent):
            self._on_output(WAITS_FOR_ERASER)
            while is_eraser_behind(self.path.parent):  # noqa: ASYNC110 - the eraser is another process
                await asyncio.sleep(ERASER_CHECK_S)

    async def _replay(self, snapshot: Snapshot, tip: str, restore: list[str]) -> tuple[str, list[str]]:
        """Apply the commits of `restore` and then the snapshot to `tip`. Return a commit, and its conflicts."""
        git = self.files.checkout.git  # in the worktree, the agent's attributes would select the merge drivers
        base, work = snapshot
        if work == base and not restore:
            return tip, []
        tree = tip
        conflicts = []
        parents = [tip]
        for commit in restore:
            merged = await cherry_pick(git, commit, f"{commit}^", tree)
            tree = merged.tree
            conflicts += merged.conflicts
        if work != base and not await self._is_part_of(snapshot, restore):
            merged = await merge(git, base, tree, work)
            tree = merged.tree
            conflicts += merged.conflicts
            # The agent's commits stay in the history, unless they build on commits that have left the landing branch.
            if not await git.is_ahead(base, tip):
                parents = [work, tip]
        return await git.commit(tree, UPDATE_MESSAGE, *parents), conflicts

    async def _is_part_of(self, snapshot: Snapshot, commits: list[str]) -> bool:
        """Return whether the commits already have the snapshot's work, as after a crash before the clean-up."""
        if not commits:
            return False
        git = self.files.checkout.git
        other_paths = set(await git.changed_paths(snapshot.base, snapshot.commit))
        for commit in commits:
            other_paths.difference_update(await git.changed_paths(f"{commit}^", commit))
        if other_paths:
            return False
        merged = await merge(git, snapshot.base, commits[-1], snapshot.commit)
        return not merged.conflicts and not await git.changed_paths(commits[-1], merged.tree)

    async def _move_work(self, new: Snapshot, conflicts: list[str], restored: list[str]) -> None:
        """Check out replayed work. All that follows from the move is recorded in one write, before it begins."""
        files = self.files
        manifests = select_manifests(await self._git.changed_paths("HEAD", new.commit), self._project)
        needs_setup = bool(manifests and self._project.setup)
        if files.record.setup_files and not needs_setup:
            # The move resets tracked files. If the setup has modified one, it must run again.
            modified = await self._git.run("ls-files", "-z", "--modified")
            needs_setup = any(files.is_from_setup(path) for path in modified.split("\0"))
        await files.move_to(
            new.commit,
            base=new.base,
            head=new.commit,
            conflicts=conflicts,
            restored=[*files.record.restored, *restored],
            setup="" if needs_setup else files.record.setup,
            stale_manifests=sorted({*self.stale_manifests, *manifests}),
        )

    async def _set_up(self, base: str, work: str, *, is_untouched: bool = False) -> None:
        """Run the setup if its inputs have changed. `work` is the commit with the task's change on top of `base`."""
        files = self.files
        included = await files.list_included()
        digest = await files.setup_digest(base, included)
        if digest == files.record.setup:
            return
        # List the task's files first, so that they are not mistaken for the setup's output.
        task_files = files.record.task_files  # already set if the last setup was interrupted
        if task_files is None and not is_untouched:
            task_files = await self._git.changed_paths(base, work)
            for name in await files.list_uncommitted():
                task_files += files.task_files_in(name)
        try:
            set_up = files.set_up if is_untouched else partial(set_up_again, files)
            await set_up(digest, included, task_files or [], self._on_output)
        except SetupFailed:
            if work == base and not self.is_base_unchecked:  # otherwise the agent may have to fix its own change
                raise
            if not self.stale_manifests:  # no manifest is the known cause, so any dependency can be missing
                files.save(stale_manifests=await files.list_manifests())

    async def _save_work(self) -> Snapshot:
        """Commit the agent's work to the task's branch, whatever state the agent or a crash has left git in.

        Return that commit and its base. The two are equal if the task has changed nothing.
        """
        files = self.files
        await self._repair_directory()
        lent = files.record.lent_files
        if edited := remove_instructions(files):
            self.state.add_note(EDIT_DISCARDED.format(list_names(edited)))
            self.save_state()
        names = ("HEAD", "HEAD^{tree}", f"refs/heads/{self.branch}", "MERGE_HEAD")
        head, head_tree, branch_tip, merge_head = await self._git.resolve_all(*names)
        head = head or branch_tip or self.base
        head_tree = head_tree or await self._git.resolve(f"{head}^{{tree}}")
        if files.record.task_files is not None:  # the setup was interrupted, and no agent has run since
            return Snapshot(self.base, head)
        if not (files.git_dir / "index").exists():
            await self._git.run("read-tree", head)

        parents = [head, merge_head] if merge_head else [head]
        await self._stage_files()
        base = self.base
        upstreams = await self._find_upstreams(parents)
        if upstreams != [base]:  # the agent has merged, rebased or reset
            staged = await self._git.run("write-tree")
            base = await choose_base(files.checkout.git, base, upstreams, staged, self._change_id)
            if base not in upstreams:
                parents.append(base)  # so that the next search finds it
        has_change = await self._unstage_foreign_files(base, lent)
        tree = await self._git.run("write-tree")
        commit = head
        if tree != head_tree or len(parents) > 1:
            commit = await self._git.commit(tree, SAVE_MESSAGE, *parents)

        # In the middle of a rebase or bisection, the files have only a part of the work. Abort it and start again.
        if original_head := await self._find_original_head():
            if commit != head:
                await self._back_up(commit)
            await files.move_to(original_head)
            return await self._save_work()

        has_left_branch = branch_tip and branch_tip != head
        if has_left_branch and await self._git.is_ahead(branch_tip, commit, self.base):
            await self._back_up(branch_tip)  # moving the branch would lose its commits
        files.save(base=base, head=commit)
        await files.set_head(commit)
        return Snapshot(base, commit if has_change else base)

    async def _repair_directory(self) -> None:
        """Recreate a worktree that was deleted or replaced, finish an interrupted move, and reconnect it to git."""
        files = self.files
        if not self.path.is_dir() or self.path.is_symlink():
            commit = files.record.moving_to
            if not commit:
                commit = await files.checkout.git.resolve(f"refs/heads/{self.branch}") or self.base
            await files.delete()
            await files.move_to(commit)
        elif files.record.moving_to:
            await files.move_to(files.record.moving_to)
        await restore_checkpoint(files, is_after_kill=True)  # only a killed worker leaves a checkpoint
        files.attach()

    async def _find_original_head(self) -> str:
        """Return the commit at which an unfinished rebase or bisection started, or ''."""
        for name in STARTED_FROM:
            if revision := read_small(self.files.git_dir / name):
                commit = await self._git.resolve(os.fsdecode(revision).strip())
                if commit:
                    return commit
        return ""

    async def _find_upstreams(self, parents: list[str]) -> list[str]:
        """Return the newest ancestors of `parents` that are not the agent's own commits."""
        if parents == [self.files.record.head]:
            return [self.base]
        work = parents[0]
        if len(parents) > 1:  # an unfinished merge: a temporary commit joins both histories
            work = await self._git.commit(f"{work}^{{tree}}", "Merge", *parents)
        return await find_upstreams(self.files.checkout.git, self._project, self.base, work, self.series_refs)

    async def _stage_files(self) -> None:
        """Stage the agent's files. `git add --all` is not safe, because it would run git in nested repositories."""
        listed = await self.files.list_files("--modified", "--exclude-standard")
        if conflicts := {file.path for file in listed if file.is_unmerged}:
            self.files.save(conflicts=sorted({*conflicts, *self.files.record.conflicts}))

        candidates = []
        # Tracked files come first: a file that has become a directory must leave the index before its content enters.
        for file in sorted(listed, key=lambda file: file.is_untracked):
            is_nested_repository = file.path.endswith("/")
            is_outside_sparse_checkout = file.is_skipped and not (self.path / file.path).exists()
            if not is_nested_repository and not is_outside_sparse_checkout:
                candidates.append(file)
        untracked = [file.path for file in candidates if file.is_untracked]
        self.left_out = self._check_output_among(untracked)
        foreign = self._foreign_files(untracked) | self.left_out
        behind_links = {file.path for file in candidates if self.files.is_behind_link(file.path)}

        # Writing an entry again clears its flags. An entry with mode 0 removes the path.
        null_object = "0" * len(self.base)
        entries = [f"{file.entry}\t{file.path}" for file in candidates if file.hides_changes]
        entries += [f"0 {null_object}\t{path}" for path in behind_links]
        await self._update_index("--index-info", entries)
        paths = [file.path for file in candidates if file.path not in foreign and file.path not in behind_links]
        await self._update_index("--stdin", list(dict.fromkeys(paths)))

    async def _unstage_foreign_files(self, base: str, lent: Mapping[str, str]) -> bool:
        """Reset the index entries that must not land to `base`, even if the agent has committed them.

        `lent` has the digests of the user's instructions. Also record which submodules the agent has changed. Return
        whether the index still differs from `base`.
        """
        changes = await self._staged_changes(base)
        repositories = [path for path, change in changes.items() if change.mode == SUBMODULE]
        self._changed_submodules = [
            path for path in repositories if changes[path].old_mode == SUBMODULE or ".gitmodules" in changes
        ]
        foreign = self._foreign_files([path for path, change in changes.items() if change.status != "D"])
        foreign.update(repositories)
        new_files = [path for path, change in changes.items() if change.status == "A"]
        foreign |= remove_moved_copies(self.files, new_files, lent)
        output = self._check_output_among(new_files)
        self.left_out |= output
        foreign |= output
        old_entries = [f"{changes[path].old_mode} {changes[path].old_object}\t{path}" for path in foreign]
        await self._update_index("--index-info", old_entries)
        return len(changes) > len(foreign)

    async def _staged_changes(self, base: str) -> dict[str, ChangedEntry]:
        """Return the differences between `base` and the index, by path."""
        output = await self._git.run("diff-index", "--cached", "--ignore-submodules=none", "-z", base)
        return {entry.path: entry for entry in parse_raw_diff(output)}

    def _foreign_files(self, paths: list[str]) -> set[str]:
        """Return the paths that are not the agent's work: included files (possibly secrets), caches, setup output."""
        files = self.files
        included = {*files.record.included, *files.record.lent_files}
        markers = [path for path in paths if path.endswith(CACHE_MARKERS)]
        cache_folders = tuple(f"{os.path.dirname(marker)}/" for marker in markers)  # noqa: PTH120
        foreign = set()
        for path in paths:
            is_cache = path.startswith(cache_folders) or files.checkout.is_cache(path)
            if path in included or is_cache or files.is_from_setup(path):
                foreign.add(path)
        return foreign

    def _check_output_among(self, new_files: list[str]) -> set[str]:
        """Return the build output and reports that the agent's own run of the check has left."""
        if not new_files or not self._project.check:
            return set()
        output = read_check_output(self.files)
        return {path for path in new_files if output.is_left_out(path)}

    async def _update_index(self, option: str, lines: list[str]) -> None:
        """Pass paths (`--stdin`) or index entries (`--index-info`) to `git update-index`."""
        if lines:
            stdin = os.fsencode("\0".join(lines) + "\0")
            await self._git.run("update-index", "--add", "--remove", "--replace", "-z", option, stdin=stdin)

    async def _back_up(self, commit: str) -> None:
        """Create a branch for a commit that would otherwise become unreachable."""
        branch = f"{self.branch}-kept-{commit[:8]}"
        await self._git.set_ref(f"refs/heads/{branch}", commit)
        self.backups.append(branch)


class Worktrees:
    """The worktrees of a repository. Their names start with `prefix` if the tasks belong to another workspace."""

    def __init__(self, checkout: Checkout, project: Project, prefix: str = "") -> None:
        self.checkout = checkout
        self.project = project
        self._prefix = prefix
        self._worktrees_dir = checkout.main.with_name(f"{checkout.main.name}.worktrees")
        self.sandbox_caches = SandboxCaches(self._worktrees_dir)
        self.network = NetworkLog()
        self.check_path = self._worktrees_dir / "check"
        self._records_dir = checkout.common_dir / RECORDS  # each worktree's lock file and `WorktreeRecord`
        self.check_progress = CheckProgress()  # of the first check worktree

    def with_project(self, project: Project) -> Worktrees:
        """Return the same worktrees with other settings."""
        return Worktrees(self.checkout, project, self._prefix)

    @asynccontextmanager
    async def check_out(
        self,
        task: Task,
        start: str,
        on_output: Callable[[bytes], None] = lambda _: None,
        *,
        is_for_user: bool = False,
        is_base_unchecked: bool = False,
        series_refs: Sequence[str] = (),
    ) -> AsyncIterator[Worktree]:
        """Yield a task's worktree. A new one begins at `start`. Afterwards it is removed if it has no work.

        This waits while another program of the task runs on this machine. `on_output` receives the setup's output.
        With `is_for_user`, the worktree stays as the block leaves it, because the user may still be editing it.

        Raises:
            GitError: the worktree cannot be created.
            SetupFailed: the setup failed, and the worktree has no change that could be the cause.
        """
        for number in count(1):
            name = self._prefix + task.id + (f"-{number}" if number > 1 else "")
            async with self.lock(name, f"claudebench/{name}", task.created_at) as files:
                if not files:  # the name is taken, so try `t-17-2`, `t-17-3` and so on
                    continue
                worktree = Worktree(files, change_id_of(task.id, task.created_at), on_output)
                worktree.is_base_unchecked = is_base_unchecked
                worktree.series_refs = series_refs
                try:
                    await worktree.open(start, is_for_user=is_for_user)
                    yield worktree
                finally:
                    with suppress(GitError, OSError):  # the worktree stays, and the task's outcome is unchanged
                        if not is_for_user:
                            await worktree.close()
                return

    async def run_check(
        self,
        commit: str,
        *,
        abort_on: Collection[asyncio.Future[Any]] = (),
        slot: int = 1,
        start_line: asyncio.Barrier | None = None,
        is_target: bool = False,
    ) -> CheckResult:
        """Run the check on a commit, as `check_commit` does, once the check worktree with the number `slot` is free.

        Raises:
            CheckAborted: a future of `abort_on` was done before the check had ended.
        """
        if not self.project.check:
            return CheckResult("unchecked")
        progress = self.check_progress if slot == 1 else CheckProgress()
        async with self.lock_check_worktree(slot) as files:
            return await check_commit(
                files, commit, lambda _: None, progress, abort_on, start_line=start_line, is_target=is_target
            )

    async def run_trial(
        self, commit: str, on_output: Callable[[bytes], None] = lambda _: None, *, from_scratch: bool = False
    ) -> CheckResult:
        """Do the same as `run_check` on the target's commit, but also run a setup that comes without a check.

        With `from_scratch`, a sandbox begins with an empty home and an empty cache, so it downloads everything.
        """
        if not self.project.check and not self.project.setup:
            return CheckResult("unchecked")
        async with self.scratch(commit) if from_scratch else self.lock_check_worktree() as files:
            if self.project.check:
                return await check_commit(files, commit, on_output, self.check_progress, is_target=True)
            return await try_setup(files, commit, self.check_progress.begin("setup", on_output))

    @asynccontextmanager
    async def lock_check_worktree(self, slot: int = 1) -> AsyncIterator[WorktreeDirectory]:
        """Yield a check worktree as its last check has left it."""
        name = "check" if slot == 1 else f"check-{slot}"
        async with self.lock(name, branch="", created_at="") as files:
            if not files:
                raise GitError(f"{self._worktrees_dir / name} is needed for the check; move it away")
            yield files

    def list_untrimmed(self) -> list[StoredWorktree]:
        """Return the task worktrees that may still have their dependencies."""
        worktrees = []
        for file in self._records_dir.glob("*.json"):
            with suppress(OSError, ValueError, GitError):  # another worker has just removed it, or it is unreadable
                record = read_record(file)
                if record.created_at and record.base and not record.is_trimmed:
                    idle_s = time.time() - file.stat().st_mtime
                    worktrees.append(StoredWorktree(file.stem, self.find_task_id(file.stem), record.created_at, idle_s))
        return worktrees

    def find_task_id(self, name: str) -> str:
        """Return the task of this workspace that has a worktree with this name, or ''."""
        match = re.fullmatch(rf"{re.escape(self._prefix)}(t-\d+)(-\d+)?", name)
        return match[1] if match else ""

    async def trim(self, stored: StoredWorktree) -> None:
        """Delete a worktree's dependencies, caches and build output, unless it is in use."""
        async with self.lock(stored.name, f"claudebench/{stored.name}", stored.created_at, wait=False) as files:
            if files and files.is_intact:
                await trim(files)

    @asynccontextmanager
    async def scratch(self, commit: str) -> AsyncIterator[WorktreeDirectory]:
        """Yield a worktree at a commit, without running the setup. It is deleted afterwards, whatever it contains."""
        async with self.lock(SCRATCH, branch="", created_at="") as files:
            if not files:
                raise GitError(f"{self._worktrees_dir / SCRATCH} is needed for a trial; move it away")
            try:
                await files.delete()  # a killed worker may have left it
                await files.move_to(commit, base=commit)
                await asyncio.to_thread(files.copy_from_checkout, await files.list_included())
                yield files
            finally:
                await files.delete()
                files.save(base="")

    async def try_creating(self, commit: str) -> None:
        """Raise `GitError` or `OSError` unless worktrees can be created at a commit, whatever their task."""
        async with self.scratch(commit):
            pass
        if self.project.check:
            async with self.lock_check_worktree() as files:
                await files.delete()  # the next check creates it again

    async def follow_move(self, server: AsyncCommands) -> None:
        """Move the worktrees next to the repository, if its folder was renamed or moved."""
        for file in sorted(self._records_dir.glob("*.json")):
            path = self._worktrees_dir / file.stem
            if former := find_former_path(git_dir_of(self.checkout, path), path):
                with suppress(GitError, OSError):  # its next use tries again, and reports the error
                    created_at = read_record(file).created_at
                    branch = f"claudebench/{file.stem}" if created_at else ""
                    async with self.lock(file.stem, branch, created_at, wait=False) as files:
                        if files:  # taking the lock has moved it
                            await report_new_path(server, former, path)

    def resume_deletions(self) -> None:
        """Have the folders deleted that an interrupted eraser has left."""
        start_eraser(self._worktrees_dir)

    async def delete_abandoned_scratch(self) -> None:
        """Delete the scratch worktree of a killed worker, with its copies of the included files."""
        if not (self._records_dir / f"{SCRATCH}.json").exists():
            return
        async with self.lock(SCRATCH, branch="", created_at="", wait=False) as files:
            if files:
                await files.delete()
                files.save(base="")

    @asynccontextmanager
    async def lock(
        self, name: str, branch: str, created_at: str, *, wait: bool = True
    ) -> AsyncIterator[WorktreeDirectory | None]:
        """Wait for the lock of a worktree. Yield None if its name belongs to another task or to the user.

        `created_at` is the task's creation time, which separates tasks with the same id. During the block, a port is
        reserved for the worktree. Afterwards its record and lock file are deleted, unless a later attempt needs them.
        Without `wait`, a worktree that is in use also yields None.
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
                    record = read_record(record_file)
                if record.created_at != created_at or not (is_locked or wait):
                    yield None
                    return
                if is_locked:
                    if not branch and not record.base and is_orphan(path, git_dir_of(self.checkout, path)):
                        await asyncio.to_thread(erase, path)  # without a branch, it has nobody's work
                    belongs_to_user = not record.base and await self._is_name_in_use(path, branch)
                    caches = self.sandbox_caches.in_use() if self.project.sandbox else nullcontext()
                    with reserve_port(record.port) as reservation, caches:
                        record.port = reservation.getsockname()[1]
                        files = WorktreeDirectory(
                            self.checkout,
                            path,
                            branch,
                            lock.fileno(),
                            record,
                            project=self.project,
                            network=self.network,
                        )
                        try:
                            if record.base:
                                await follow_repository(files)
                            await files.finish_sanitising()
                            yield None if belongs_to_user else files
                        finally:
                            if files.record.is_empty:
                                erase(record_file)
                                erase(lock_file)
                            unlock(lock)  # git can leave a daemon that has inherited the file
                    return
            await asyncio.sleep(LOCK_CHECK_S)

    async def _is_name_in_use(self, path: Path, branch: str) -> bool:
        return path.exists() or bool(await self.checkout.git.resolve(f"refs/heads/{branch}"))  # noqa: ASYNC240
