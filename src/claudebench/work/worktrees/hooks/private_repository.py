"""A throwaway repository in a task's worktree, in which hooks see a commit that is about to be made.

Its git directory takes the place of the worktree's `.git` file, so tools find it without any variable. It reads the
user's objects and settings, and has copies of the refs and hooks. `git stash` or `git config` change only the copies.
"""

from __future__ import annotations

import os
import shlex
import shutil
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.base.machine.files import erase, read_small
from claudebench.work.git.command import format_setting
from claudebench.work.programs.sandbox.git_view import COPIED_FILES, STORAGE
from claudebench.work.programs.sandbox.policy import Mount
from claudebench.work.worktrees.hooks.checkpoint import find_hook_git_dir
from claudebench.work.worktrees.hooks.discovery import COMMIT_MSG, MANAGER_FILES, path_in_checkout

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from claudebench.client.records.change import CheckResult
    from claudebench.work.worktrees.directory import WorktreeDirectory
    from claudebench.work.worktrees.hooks.discovery import CommitHook

MESSAGE_FILE = "COMMIT_EDITMSG"
EXIT_CODE_FILE = "hook-exit-code"
SIGNAL_EXIT_CODES = range(129, 160)
SHA256_LENGTH = 64
SCRATCH_BRANCH = "claudebench/scratch"  # what hooks see in a worktree without a branch


class CommitHookRun(NamedTuple):
    """One run of a hook. `message` is the commit message afterwards. A killed hook can leave half-written files."""

    result: CheckResult
    message: str
    was_killed: bool


@dataclass(frozen=True, kw_only=True)
class PrivateRepository:
    """Runs hooks in a worktree that has a checkpoint.

    Args:
        base: the commit that hooks see as HEAD.
        refs: the user's refs, in the format of `packed-refs`.
        user_settings: git's `user.*` and `core.hookspath` in the user's checkout.
        search_path: the hooks' `PATH`.
    """

    files: WorktreeDirectory
    base: str
    refs: str
    user_settings: Mapping[str, str]
    search_path: str
    timeout_s: float
    on_output: Callable[[bytes], None]

    async def check_out(self, tree: str) -> None:
        """Write a tree to the files and the index. Hooks see its difference from `base` as staged.

        Files that the user can edit are not written. They have the tree's content already, or later edits.
        """
        options = () if self.files.record.state.is_open_to_user else ("-u",)
        await self.files.git.run("read-tree", "--reset", *options, tree)

    async def run(self, hook: CommitHook, message: str = "", branch: str = "") -> CommitHookRun:
        """Run a hook with a new git directory, because the previous hook may have committed or stashed.

        HEAD has the name of the task's branch, unless `branch` is given.
        """
        files = self.files
        self._create_git_directory(branch or files.branch or SCRATCH_BRANCH)
        self._copy_missing_scripts(hook)
        command = ["/bin/sh", "-c", hook.command, hook.name]
        if hook.name == COMMIT_MSG:
            (self._git_dir / MESSAGE_FILE).write_bytes(f"{message}\n".encode())
            command.append(f".git/{MESSAGE_FILE}")
        script = f"{shlex.join(command)}; code=$?; echo $code > .git/{EXIT_CODE_FILE}; exit $code"
        environment = {**files.environment, "PWD": str(files.path), "PATH": self.search_path, "GIT_EDITOR": ":"}
        result = await files.run_shell(script, environment, self.timeout_s, self.on_output, self._list_mounts(hook))
        exit_code = self._read(EXIT_CODE_FILE)
        was_killed = result.timed_out or not exit_code.isdecimal() or int(exit_code) in SIGNAL_EXIT_CODES
        return CommitHookRun(
            msgspec.structs.replace(result, command=hook.title, is_hook=True), self._read(MESSAGE_FILE), was_killed
        )

    @property
    def _git_dir(self) -> Path:
        return find_hook_git_dir(self.files)

    def _list_mounts(self, hook: CommitHook) -> list[Mount]:
        """Return what a hook needs in a sandbox: its git directory, and the user's hooks outside the checkout."""
        files = self.files
        if not files.sandbox:
            return []
        folder = files.checkout.common_dir / "hooks"
        links = [path for path in (folder, *folder.glob("*")) if path.is_symlink()]
        scripts = [link for link in links if not path_in_checkout(files.checkout, link)]
        # The copy of such a link names its real target.
        mounts = [Mount(script, Path(os.path.realpath(script))) for script in scripts]
        folder = Path(hook.source)  # of `core.hooksPath`
        if folder.is_absolute() and not path_in_checkout(files.checkout, folder):
            mounts.append(Mount(folder, folder))
        return [*mounts, Mount(self._git_dir, files.path / ".git", is_writable=True)]

    def _read(self, name: str) -> str:
        return (read_small(self._git_dir / name) or b"").decode(errors="replace").strip()

    def _create_git_directory(self, branch: str) -> None:
        files = self.files
        git_dir = self._git_dir
        common_dir = files.checkout.common_dir
        erase(git_dir)
        (git_dir / "info").mkdir(parents=True)
        contents = {
            "HEAD": f"ref: refs/heads/{branch}",
            f"refs/heads/{branch}": self.base,
            "packed-refs": self.refs,
            "objects/info/alternates": str((STORAGE if files.sandbox else common_dir) / "objects"),
            "config": self._format_config(),
        }
        for name, text in contents.items():
            (git_dir / name).parent.mkdir(parents=True, exist_ok=True)
            (git_dir / name).write_bytes(os.fsencode(f"{text}\n"))
        for name in COPIED_FILES:
            if (common_dir / name).is_file():
                (git_dir / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(common_dir / name, git_dir / name)
        for index in (files.git_dir / "index", *files.git_dir.glob("sharedindex.*")):
            shutil.copy2(index, git_dir)  # with its time, from which git knows which entries it can trust
        self._copy_hooks(common_dir / "hooks", git_dir / "hooks")

    def _format_config(self) -> str:
        """Return the text of `.git/config`. Later settings win, and git takes no format from an included file."""
        checkout = self.files.checkout
        settings = {
            "lfs.storage": str(checkout.common_dir / "lfs"),
            "include.path": str(checkout.common_dir / "config"),
            **self.user_settings,  # they can come from an `includeIf` that matches only the user's directory
            "core.repositoryformatversion": "1",
            "core.bare": "false",
            "core.sparseCheckout": "false",
            "core.fsmonitor": "false",
            "gc.auto": "0",
        }
        if len(self.base) == SHA256_LENGTH:
            settings["extensions.objectformat"] = "sha256"
        if "core.hookspath" in settings:  # lefthook reinstalls its hooks when it runs
            settings["core.hookspath"] = ".git/hooks"
        filters = () if self.files.sandbox else checkout.filters  # they run in the checkout, which a sandbox lacks
        for option in filters[1::2]:  # each follows a `-c`
            key, _, command = option.partition("=")
            settings[key] = command
        return "\n".join(format_setting(key, value) for key, value in settings.items())

    def _copy_hooks(self, source: Path, copy: Path) -> None:
        """Copy a file or directory of `.git/hooks`. A link into the checkout becomes a link into the worktree."""
        if source.is_symlink():
            name = path_in_checkout(self.files.checkout, source)
            copy.symlink_to(self.files.path / name if name else os.path.realpath(source))
        elif source.is_dir():
            copy.mkdir()
            for child in source.iterdir():
                self._copy_hooks(child, copy / child.name)
        elif source.is_file() and source.suffix != ".sample":
            shutil.copy(source, copy)

    def _copy_missing_scripts(self, hook: CommitHook) -> None:
        """Copy the hook's files that only the user's checkout has, such as `.husky/_` or `lefthook-local.yml`."""
        admission = self.files.admission
        top = self.files.checkout.top
        sources = [file for file in top.iterdir() if MANAGER_FILES.search(file.name)]
        if not hook.file or admission.admit(hook.file):  # through a committed link, `scripts` can be any files
            for script in hook.scripts:
                sources += [top / script, *(top / script).rglob("*")]
        for source in filter(Path.is_file, sources):
            name = str(source.relative_to(top))
            copy = self.files.path / name
            is_missing = not os.path.lexists(copy) and not self.files.is_behind_link(name)
            admitted = admission.admit(source) if is_missing else None
            if admitted:
                with suppress(FileExistsError, NotADirectoryError):  # the commit has a file in place of the directory
                    copy.parent.mkdir(parents=True, exist_ok=True)
                    shutil.copy(admitted.real, copy)
