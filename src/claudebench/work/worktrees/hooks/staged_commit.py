"""Passes a staged change and its message through hooks, and decides whether the change has caused a failure."""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING, NoReturn

import msgspec

from claudebench.base.machine.files import SMALL_FILE_BYTES_MAX
from claudebench.client.records.change import CheckResult
from claudebench.work.commit_message import keep_task_trailer
from claudebench.work.model import CHECK_BYTES_MAX, DIFF_BYTES_MAX, fit, list_names
from claudebench.work.worktrees.hooks.discovery import MANAGER_FILES, read_package_hooks
from claudebench.work.worktrees.hooks.file_versions import replace_files

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.work.model import Snapshot
    from claudebench.work.worktrees.hooks.discovery import CommitHook
    from claudebench.work.worktrees.hooks.private_repository import PrivateRepository

MISSING_TOOL = re.compile(
    r"(?m): ([\w./-]+): (?:command )?not found\s*$"  # sh and bash
    r"|`([\w./-]+)` not found"  # pre-commit
    r"|`([\w./-]+)`\s+caused by: No such file"  # prek
    r"|(?:spawn |Task failed to spawn: )([\w.-]+)\b.{0,200}\s*ENOENT|([\w.-]{1,99}+) .{0,200}\(ENOENT\)"  # lint-staged
    r"|env: \W?([\w.-]+)\W?: No such file"
    r"|missing packages.{0,30}\[\"(@?[\w./-]+)"  # npx
)
OFFLINE = re.compile(r"Could not resolve host|failure in name resolution|Network is unreachable|ENOTFOUND|EAI_AGAIN")
SAMPLE_MESSAGE = "fix: correct a typo"


class CommitRefused(Exception):
    """A hook has refused the change, or else its commit `message`. The agent can repair that."""

    def __init__(self, result: CheckResult, message: str = "") -> None:
        super().__init__(f"the {result.command} fails")
        self.result = result
        self.message = message


class CommitHookBroken(Exception):
    """A hook fails for a reason that no agent can repair. The text includes the user's next step."""

    def __init__(self, hook: CommitHook, result: CheckResult, problem: str) -> None:
        super().__init__(
            f"The {hook.title} {problem}. Repair the hook or the --setup; finished work then continues without "
            f"another agent run. To work without this hook: SKIP={hook.name} claudebench work"
        )
        self.result = result


class StagedCommit:
    """A task's change in a private repository. Call `stage`, then the hooks, then `commit_fixes`."""

    def __init__(self, repository: PrivateRepository, snapshot: Snapshot, target: str) -> None:
        self._target = target
        self._repository = repository
        self._files = repository.files
        self._git = repository.files.git
        self._snapshot = snapshot
        self._tree = snapshot.commit  # what the hooks see as staged
        self._paths: set[str] = set()  # the staged files
        self.fixed_paths: set[str] = set()

    async def stage(self, hooks: Sequence[CommitHook]) -> None:
        """Stage the change without its edits to the hooks' own files, so that it cannot switch a hook off.

        The user's work is staged whole, as by `git commit`, because its files must not be replaced.
        """
        base, commit = self._snapshot
        changed = await self._git.changed_paths(base, commit)
        if self._files.record.state.is_open_to_user:
            self._paths = set(changed)
            return
        hook_files = {path for path in changed if await self._changes_hooks(path, hooks)}
        self._paths = set(changed) - hook_files
        if hook_files:
            self._tree = await replace_files(self._files, commit, hook_files, source=base)

    async def run_pre_commit(self, hook: CommitHook, *, is_retry: bool) -> None:
        """Run a `pre-commit` hook, and stage what it fixes in the change's files.

        `is_retry` means that the agent has already had a chance to repair a failure.

        Raises:
            CommitRefused: it fails because of the change.
            CommitHookBroken: it fails for another reason.
        """
        if not self._paths:
            return
        await self._repository.check_out(self._tree)
        first = await self._repository.run(hook)
        edited = set() if first.was_killed else await self._take_fixes()
        if not first.result.has_failed:
            return
        # Formatters fail when they have edited a file, and pass the next time.
        last = await self._repository.run(hook) if edited else first
        if last.result.has_failed:
            await self._refuse_change(hook, last.result, is_retry=is_retry)
        # Edits to other files never land. If the change has made them necessary, as in a lock file, it is incomplete.
        others = sorted(edited - self._paths)
        if others and not (await self._run_without_change(hook)).has_failed:
            output = f"{first.result.output}\n[ClaudeBench: the hook also requires changes to {list_names(others)}]"
            output = fit(output, CHECK_BYTES_MAX, keep_end=True)
            raise CommitRefused(msgspec.structs.replace(first.result, output=output))

    async def run_commit_msg(self, hook: CommitHook, message: str, *, is_retry: bool = False) -> str:
        """Run a `commit-msg` hook, and return the message with its edits. `is_retry` is as for `run_pre_commit`.

        Raises:
            CommitRefused: it refuses this message.
            CommitHookBroken: it fails for another reason.
        """
        await self._repository.check_out(self._tree)
        run = await self._repository.run(hook, message)
        if not run.result.has_failed:
            message = keep_task_trailer(run.message, original=message)
            await self._check_on_target(hook, message)
            return message
        await self._require_tools(hook, run.result, message)
        # A rule can be newer than the project's history, so the agent gets one chance before this test.
        if is_retry and await self._refuses_other_messages(hook, message):
            raise CommitHookBroken(hook, run.result, "also refuses the project's last commit message")
        raise CommitRefused(run.result, message)

    async def commit_fixes(self) -> str:
        """Return a commit with the whole change and the hooks' fixes."""
        commit = self._snapshot.commit
        if not self.fixed_paths:
            return commit
        tree = await replace_files(self._files, commit, self.fixed_paths, source=self._tree)
        return await self._git.commit(tree, "Apply the fixes of the pre-commit hook", commit)

    async def _changes_hooks(self, path: str, hooks: Sequence[CommitHook]) -> bool:
        """Return whether the change to a file affects what the hooks run."""
        if path == "package.json":
            base, commit = self._snapshot
            old = await self._git.read_blob(f"{base}:{path}", SMALL_FILE_BYTES_MAX)
            new = await self._git.read_blob(f"{commit}:{path}", SMALL_FILE_BYTES_MAX)
            return read_package_hooks(old) != read_package_hooks(new)
        scripts = tuple(f"{script}/" for hook in hooks for script in hook.scripts)
        return f"{path}/".startswith(scripts) or bool(MANAGER_FILES.search(path))

    async def _take_fixes(self) -> set[str]:
        """Stage a hook's edits to the change's files. Return all tracked files that it has edited."""
        files = self._files
        base = self._snapshot.base
        listed = await self._git.run("diff-files", "-z", "--name-only", "--diff-filter=M", "--ignore-submodules")
        if not listed:
            return set()
        await self._git.run("update-index", "-z", "--stdin", stdin=os.fsencode(listed))
        edited_tree = await self._git.run("write-tree")
        edited = set(await self._git.changed_paths(self._tree, edited_tree))
        # After `git stash` or `git reset --hard`, no file has the change any more. That is not a fix.
        written = await self._git.run("diff-index", "--cached", "-z", "--name-only", "--diff-filter=d", base, "--")
        remaining = self._paths.intersection(written.split("\0"))
        if not any((files.path / path).exists() for path in remaining):
            return set()
        fixed = edited & self._paths
        self.fixed_paths |= fixed
        if fixed != edited:
            edited_tree = await replace_files(self._files, self._tree, fixed, source=edited_tree)
        self._tree = edited_tree
        return edited

    async def _refuse_change(self, hook: CommitHook, result: CheckResult, *, is_retry: bool) -> NoReturn:
        await self._require_tools(hook, result)
        baseline = await self._run_without_change(hook)
        # Some scripts fail only because nothing is staged. They then print something else, but possibly below the
        # same heading. So if the change has caused further lines, the agent gets one chance.
        lines = _output_lines(result)
        shared = lines & _output_lines(baseline)
        if baseline.has_failed and shared and (shared == lines or is_retry):
            branch = self._files.branch
            raise CommitHookBroken(hook, baseline, f"fails on the branch {branch} even without a change")
        raise CommitRefused(result)

    async def _run_without_change(self, hook: CommitHook) -> CheckResult:
        if self._files.record.state.is_open_to_user:  # the base would replace their files, and no agent run is at stake
            return CheckResult("unchecked")
        await self._repository.check_out(self._snapshot.base)
        return (await self._repository.run(hook)).result

    async def _require_tools(self, hook: CommitHook, result: CheckResult, message: str = "") -> None:
        """Raise if a hook lacks a program or the network. Without staged files, most hooks would need neither."""
        missing = MISSING_TOOL.search(result.output)
        offline = OFFLINE.search(result.output)
        if missing:
            cause = "".join(missing.groups(""))
            problem = f"needs `{cause}`, which is missing in the task's worktree"
        elif offline:
            cause = offline[0]
            problem = "cannot reach the network"
        else:
            return
        # The change may have removed that program, or the hook may only quote the agent's text.
        diff = await self._git.run("diff-tree", "-p", "-U0", *self._snapshot, "--", bytes_max=DIFF_BYTES_MAX)
        if cause.removeprefix("./") not in diff + message:
            raise CommitHookBroken(hook, result, problem)

    async def _check_on_target(self, hook: CommitHook, message: str) -> None:
        """Run a `commit-msg` hook that names the target on that branch too. Some check messages only there."""
        if not re.search(rf"\b{re.escape(self._target)}\b", hook.definition):
            return
        run = await self._repository.run(hook, message, self._target)
        # A hook that forbids all direct commits to the target has no objection to this message.
        if run.result.has_failed and not await self._refuses_other_messages(hook, message, self._target):
            raise CommitRefused(run.result, message)

    async def _refuses_other_messages(self, hook: CommitHook, message: str, branch: str = "") -> bool:
        options = ("-1", "--no-merges", "--no-commit-header", "--format=%B")
        last_message = await self._git.run("rev-list", *options, self._snapshot.base, "--")
        for other in (last_message, SAMPLE_MESSAGE):
            run = await self._repository.run(hook, keep_task_trailer(other, original=message), branch)
            if not run.result.has_failed:
                return False
        return True


def _output_lines(result: CheckResult) -> set[str]:
    """Return a hook's lines without passed steps, and without numbers, which vary. No output is one empty line."""
    lines = re.split(r"\n\s*", re.sub(r"\d+", "", result.output))
    return {line for line in lines if not line.endswith((".Passed", "Skipped"))}
