"""The commit hooks of a repository, as a worker uses them: it names them at its start, and runs them on revisions."""

from __future__ import annotations

import os
import shutil
from itertools import filterfalse
from typing import TYPE_CHECKING, NamedTuple

from claudebench.errors import join_names
from claudebench.work.model import Revision, Snapshot
from claudebench.work.programs.sandbox.git_view import VISIBLE_REFS
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind
from claudebench.work.worktrees.directory import plan_tools
from claudebench.work.worktrees.hooks.checkpoint import restore_checkpoint, save_checkpoint
from claudebench.work.worktrees.hooks.discovery import COMMIT_MSG, PRE_COMMIT, find_hooks, is_switched_off
from claudebench.work.worktrees.hooks.file_versions import update_unedited
from claudebench.work.worktrees.hooks.private_repository import PrivateRepository
from claudebench.work.worktrees.hooks.staged_commit import CommitHookBroken, CommitRefused, StagedCommit
from claudebench.work.worktrees.sandbox_advice import LAST_RESORT, find_withheld

if TYPE_CHECKING:
    from collections.abc import Callable, Collection
    from pathlib import Path

    from claudebench.base.machine.project import Project
    from claudebench.work.worktrees.checkout import Checkout
    from claudebench.work.worktrees.directory import WorktreeDirectory
    from claudebench.work.worktrees.hooks.discovery import CommitHook

TOOL_FOLDERS = (".venv/bin", "node_modules/.bin")
USER_SETTINGS = r"^(core\.hookspath|user\.(name|email))$"


class AcceptedRevision(NamedTuple):
    """A revision as the hooks have left it, and the files that they have fixed."""

    revision: Revision
    fixed_paths: list[str]


class CommitHooks:
    """The hooks of the user's checkout."""

    def __init__(self, checkout: Checkout, project: Project, emit: Emit) -> None:
        self._checkout = checkout
        self._project = project
        self._emit = emit
        self._user_settings: dict[str, str] | None = None
        self._announced: set[str] = set()
        self._found: set[str] = set()  # the titles of the hooks that could run in any worktree

    async def announce_start(self, check_worktree: Path) -> None:
        """List the hooks when a worker starts. If no setup has installed their tools yet, the first task lists them."""
        if not self._project.setup or check_worktree.is_dir():  # noqa: ASYNC240
            await self.find(check_worktree)

    async def find(self, worktree: Path) -> list[CommitHook]:
        """Return the hooks that can run with a worktree's tools. Announce them, and the others, once."""
        hooks = []
        for hook in filterfalse(is_switched_off, await self._list_configured()):
            found = [shutil.which(program, path=self._search_path(worktree)) for program in hook.programs]
            if not hook.programs or any(found):
                hooks.append(hook)
                self._found.add(hook.title)
            elif hook.title not in self._found:
                self._announce_once(
                    f"the project's hooks do not run, because {hook.source} is missing · "
                    f"install {hook.source}, or let the --setup install it"
                )
        if hooks:
            self._announce_once(f"each change must pass {join_names([f'the {hook.title}' for hook in hooks])}")
        return hooks

    async def list_lost(self, hooks: list[CommitHook]) -> list[str]:
        """Return the titles of the hooks that are not among a worktree's `hooks`, but could run in another one."""
        if self._found <= {hook.title for hook in hooks}:
            return []
        return [hook.title for hook in await self._list_configured() if hook.title in self._found and hook not in hooks]

    async def list_skipped(self, titles_run: Collection[str]) -> tuple[str, ...]:
        """Return the titles of the project's hooks that have not run."""
        return tuple(hook.title for hook in await self._list_configured() if hook.title not in titles_run)

    async def run(
        self, hooks: list[CommitHook], files: WorktreeDirectory, revision: Revision, on_output: Callable[[bytes], None]
    ) -> AcceptedRevision:
        """Run hooks on a worktree's latest snapshot. The worktree gets their fixes only if all of them pass.

        Raises:
            CommitRefused: a hook refuses the change or its message.
            CommitHookBroken: a hook fails for a reason that no agent can repair.
        """
        snapshot = revision.snapshot
        repository = PrivateRepository(
            files=files,
            base=snapshot.base,
            refs=await files.git.run("for-each-ref", "--format=%(objectname) %(refname)", *VISIBLE_REFS),
            user_settings=await self._read_user_settings(),
            search_path=self._search_path(files.path),
            timeout_s=self._project.timeout_s,
            on_output=on_output,
        )
        staged = StagedCommit(repository, snapshot, self._project.target)
        is_retry = files.record.state.failures > 0
        await save_checkpoint(files, snapshot)
        try:
            await staged.stage(hooks)
            for hook in hooks:
                if hook.name == PRE_COMMIT:
                    await staged.run_pre_commit(hook, is_retry=is_retry)
                else:
                    revision = await _check_messages(staged, hook, revision, is_retry=is_retry)
            commit = await staged.commit_fixes()
        except CommitHookBroken:
            self._user_settings = None  # the user may change them to repair the hook
            files.save(setup="")  # the agent may have deleted its tools, so the retry installs them again
            raise
        finally:
            await restore_checkpoint(files)
        if commit != snapshot.commit:
            await _apply_fixes(files, snapshot.commit, commit)
        return AcceptedRevision(revision._replace(snapshot=Snapshot(snapshot.base, commit)), sorted(staged.fixed_paths))

    async def has_message_hook(self) -> bool:
        """Return whether the checkout has a `commit-msg` hook. Its tools may be missing."""
        return any(hook.name == COMMIT_MSG and not is_switched_off(hook) for hook in await self._list_configured())

    async def explain(self, error: CommitHookBroken, files: WorktreeDirectory) -> str:
        """Return the message about a broken hook. If it ran in a sandbox, add what the sandbox withholds."""
        if not files.sandbox:
            return str(error)
        withheld = await find_withheld(files, error.result)
        if not withheld:
            return f"{error}\nIt ran in the sandbox, but its output names nothing that the sandbox withholds."
        advice = "\n".join(difference.describe(self._checkout.main) for difference in withheld)
        return f"{error}\nThe sandbox may be the cause.\n{advice}\nThen start again. {LAST_RESORT}"

    def _announce_once(self, text: str) -> None:
        if text not in self._announced:
            self._announced.add(text)
            self._emit(ProgressEvent(ProgressKind.HOOKS, text))

    def _search_path(self, worktree: Path) -> str:
        """Return a `PATH` that begins with the tools that the setup has installed in a worktree."""
        roots = dict.fromkeys([worktree, worktree / self._project.directory])
        folders = [str(root / folder) for root in roots for folder in TOOL_FOLDERS]
        return os.pathsep.join([*folders, *os.get_exec_path(plan_tools(self._checkout, worktree).environment)])

    async def _list_configured(self) -> list[CommitHook]:
        settings = await self._read_user_settings()
        return find_hooks(self._checkout, settings.get("core.hookspath", ""))

    async def _read_user_settings(self) -> dict[str, str]:
        """Return the user's identity and `core.hookspath`. They are cached, so that a task costs no process."""
        if self._user_settings is None:
            options = ("-z", "--show-scope", "--get-regexp", USER_SETTINGS)
            fields = (await self._checkout.git.run("config", *options)).split("\0")
            self._user_settings = {}
            for scope, setting in zip(fields[::2], fields[1::2], strict=False):
                key, _, value = setting.partition("\n")
                if scope != "command":  # the worker's own option, which switches hooks off
                    self._user_settings[key] = value
        return self._user_settings


async def _apply_fixes(files: WorktreeDirectory, old: str, fixed: str) -> None:
    """Move a worktree to the commit with the hooks' fixes. The user's later edits stay."""
    if files.record.state.is_open_to_user:
        await update_unedited(files, old, fixed)
        files.save(head=fixed)
        await files.set_head(fixed)
    else:
        await files.move_to(fixed, head=fixed)


async def _check_messages(staged: StagedCommit, hook: CommitHook, revision: Revision, *, is_retry: bool) -> Revision:
    """Return a revision whose messages have passed a `commit-msg` hook."""
    message = await staged.run_commit_msg(hook, revision.message, is_retry=is_retry)
    follow_up_message = revision.follow_up_message
    if follow_up_message:
        try:
            follow_up_message = await staged.run_commit_msg(hook, follow_up_message)
        except CommitRefused:  # our suffix can make the subject too long
            follow_up_message = message
    return revision._replace(message=message, follow_up_message=follow_up_message)
