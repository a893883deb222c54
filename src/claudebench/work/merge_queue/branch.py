"""The merge queue and its landing branch, which moves only forwards, and only to a commit that has passed the check.

One change lands at a time: build the commit, check it, and move the branch with a compare-and-swap. The commit trailers
are the only record of what has landed. The target is the user's branch, such as `main`; its new commits are merged into
the landing branch first. With a remote, both branches are the remote's.
"""

from __future__ import annotations

import asyncio
import os
import re
import shlex
import textwrap
from contextlib import asynccontextmanager, nullcontext
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import msgspec

from claudebench.errors import NotFound
from claudebench.work.git import OWN_IDENTITY, Git, GitError
from claudebench.work.merge_queue.changes import describe_change
from claudebench.work.merge_queue.history import MARK_LENGTH, Comparison, LoggedCommit, compare, log, unreverted
from claudebench.work.merge_queue.refs import NO_PROMPTS, LandingRefs, MergeQueuePaused, Tips, queue_up
from claudebench.work.model import LANDED, SUMMARY_BYTES_MAX, CheckResult, CodeChange, fit

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
    from contextlib import AbstractAsyncContextManager

    from claudebench.work.git import MergedTree
    from claudebench.work.model import Snapshot
    from claudebench.work.worktrees.worktrees import Worktrees

SUBJECT_MAX = 72
SIGNING_S = 60  # signing that takes longer is probably waiting for a passphrase
OPTIONS = ("-c", "i18n.commitEncoding=UTF-8", "-c", "user.useConfigOnly=true", "-c", "core.quotePath=false")


class Landing(NamedTuple):
    """The outcome of an attempt to land a change on `tip`. `conflicts` are paths."""

    state: Literal["landed", "conflict", "check failed", "unchanged"]
    tip: str
    change: CodeChange
    conflicts: list[str]


class LandedTask(NamedTuple):
    """A task with its commit on the landing branch."""

    id: str
    created_at: str
    commit: str
    subject: str


async def _nothing() -> None:
    pass


class MergeQueue:
    """The merge queue of a repository: lands and reverts changes, and merges them into the target.

    A task is a mapping with `id` and `createdAt`; `land` also needs its `text`.
    `shared_lock` returns a lock that other machines share. It avoids wasted checks; no guarantee depends on it.
    The methods that move a branch or need the remote can raise `MergeQueuePaused`.
    """

    def __init__(
        self, worktrees: Worktrees, shared_lock: Callable[[], AbstractAsyncContextManager[Any]] | None = None
    ) -> None:
        checkout = worktrees.checkout
        self._project = worktrees.project
        self._worktrees = worktrees
        self._shared_lock = shared_lock or nullcontext
        self._git = Git(checkout.top, OPTIONS)
        self._refs = LandingRefs(self._git, checkout.common_dir, self._project)
        self._setup_and_check = self._project.setup, self._project.check
        self._synced_tips: Tips | None = None  # the last tips at which the landing branch contained the target
        # The last result of `_read_history`, and the tip up to which it was read.
        self._cached_tip = ""
        self._cached_history: list[LoggedCommit] = []

    async def tip(self) -> str:
        """Return the commit from which new work starts. If the target has moved, it is merged and checked first."""
        tips = await self._refs.read()
        if await self._contains_target(tips):
            self._synced_tips = tips
            return tips.landed
        async with self._exclusive_turn():
            tips, _ = await self._merge_target()
            return tips.landed

    async def verify(self) -> CheckResult:
        """Run the check on the tip, and make sure that a commit can be signed and the branch is free to move."""
        async with self._exclusive_turn():
            tips, check = await self._merge_target()
            await self._refs.require_not_checked_out()
            await self._refs.require_pushed(tips)
            await self._commit(
                f"{tips.landed}^{{tree}}", parents=[], message="test"
            )  # only to find out whether signing works
            if check is None:
                check = await self._require_pass(tips.landed, LANDED)
            return check

    async def find(self, task: Mapping[str, Any]) -> str:
        """Return the commit with which a task has landed, or '' if it has not or was reverted."""
        tips = await self._refs.read()
        commit = await self._find(task, tips.landed)
        return commit.id if commit else ""

    async def was_rejected(self, task: Mapping[str, Any], base: str, tip: str) -> bool:
        """Return whether a change of the task was reverted between two commits."""
        reverts = await log(self._git, "--grep=^Task-Rejected: ", tip, f"^{base}")
        return any(_belongs_to(revert, task) for revert in reverts)

    async def land(
        self,
        task: Mapping[str, Any],
        snapshot: Snapshot,
        summary: str,
        *,
        confirm: Callable[[], Awaitable[None]] = _nothing,
        on_step: Callable[[str], None] = lambda _: None,
    ) -> Landing:
        """Land a change as one commit, unless the task has landed. `confirm` is awaited before the branch moves.

        `on_step` receives a few words for the user about each step, such as `checking`.
        """
        message = f"{_subject(task['text']) or task['id']}\n\n{_sanitize(summary)}".strip()
        message += f"\n\nTask: {task['id']}\nTask-Created: {task['createdAt']}"
        on_step("waits for its turn to land")
        async with self._exclusive_turn():
            while True:  # repeats if someone else moves the branch during the check
                tips, _ = await self._merge_target()
                if existing := await self._find(task, tips.landed):
                    return Landing("landed", tips.landed, await self.describe(existing.id), conflicts=[])
                landing = await self._try_to_land(
                    tips, snapshot.base, snapshot.commit, message, confirm=confirm, on_step=on_step
                )
                if landing:
                    landing.change.summary = fit(summary, SUMMARY_BYTES_MAX)
                    return landing

    async def revert(self, task: Mapping[str, Any], reason: str) -> Landing:
        """Land the revert of a task. The state is `unchanged` if it was reverted before.

        The target is not merged first, so that a revert can resolve a conflict with it.

        Raises:
            NotFound: the task has never landed here.
        """
        async with self._exclusive_turn():
            while True:
                tips = await self._refs.read()
                commit = await self._find(task, tips.landed)
                if not commit:
                    # `_find` has just filled the cache. If the task appears there, it has already been reverted.
                    if any(_belongs_to(earlier, task) for earlier in self._cached_history):
                        return Landing("unchanged", tips.landed, CodeChange(), conflicts=[])
                    raise NotFound(f"{task['id']} has no commit on {LANDED} in this repository.")
                message = (
                    f'Revert "{_subject(commit.message)}"\n\n{_sanitize(reason)}\n\n'
                    f"This reverts commit {commit.id}.\n\n"
                    f"Task-Rejected: {task['id']}\nTask-Created: {task['createdAt']}\nTask-Reverts: {commit.marks[0]}"
                )
                # The difference from the commit to its parent undoes the change.
                if landing := await self._try_to_land(tips, commit.id, commit.parents[0], message, may_be_empty=True):
                    return landing

    async def describe(self, commit: str, base: str = "") -> CodeChange:
        """Return the change from `base` to a commit.

        Without `base`, describe a landed commit: the difference from its parent, and the check and summary that its
        message records.
        """
        change = await describe_change(self._git, base or f"{commit}^", commit)
        if base:
            return change
        (landed,) = await log(self._git, "-1", commit)
        if landed.trailers:  # only the merge queue's commits, and copies of them, have these
            state, _, command = landed.trailers.get("Task-Check", "").partition(" ")
            change.commit = landed.id
            change.check = CheckResult("passed" if state == "passed" else "unchecked", fit(command, SUMMARY_BYTES_MAX))
            body = landed.message.split("\n\n")[1:-1]  # the paragraphs between the subject and the trailers
            change.summary = fit("\n\n".join(body), SUMMARY_BYTES_MAX)
        return change

    async def pending(self) -> list[LandedTask]:
        """Return the tasks that have landed and are not in the target, oldest first. This runs no check."""
        tips = await self._refs.read(strict=False)
        if not tips.both_exist:
            return []
        comparison = await self._compare(tips)
        return [
            LandedTask(commit.trailers["Task"], commit.trailers["Task-Created"], commit.id, commit.subject)
            for commit in unreverted(comparison.pending)
        ]

    async def pending_reverts(self) -> list[str]:
        """Return the ids of the rejected tasks whose work the target still has."""
        tips = await self._refs.read(strict=False)
        if not tips.both_exist or await self._tree(tips.landed) == await self._tree(tips.target):
            return []
        comparison = await self._compare(tips)
        # A mark identifies a commit. If the reverted commit is itself unmerged, the target never had its work.
        unmerged_marks = {mark for commit in comparison.pending for mark in commit.marks}
        return [
            commit.trailers["Task-Rejected"]
            for commit in comparison.pending
            if commit.reverts_task and commit.trailers["Task-Reverts"] not in unmerged_marks
        ]

    async def list_landed(self) -> set[tuple[str, str]]:
        """Return the id and `createdAt` of each task that has landed and was not reverted, including merged tasks."""
        tips = await self._refs.read(strict=False)
        if not tips.both_exist:  # without a target nothing is pending, so every listed task would count as merged
            return set()
        commits = await log(self._git, "--grep=^Task-Created: ", tips.landed)
        return {(commit.trailers["Task"], commit.trailers["Task-Created"]) for commit in unreverted(commits)}

    async def is_checked(self) -> bool:
        """Return whether the check is known to pass on the tip of the landing branch."""
        tips = await self._refs.read(strict=False)
        if not tips.landed:
            return False
        (commit,) = await log(self._git, "-1", tips.landed)
        if self._has_passed(commit.tree):
            return True
        # With a remote, another machine may have run the check. The trailer is the only evidence of that.
        has_trailer = commit.is_original and commit.trailers.get("Task-Check", "").startswith("passed")
        return has_trailer and bool(self._project.remote)

    async def merge(self) -> int:
        """Merge the checked landing branch into the local target, and return the number of tasks that this adds.

        This is a fast-forward, unless that would bring back commits that were squashed, rebased or dropped.
        Then the target gets copies of the pending commits.

        Raises:
            Conflict: uncommitted work is in the way, or the local target has commits that the remote lacks.
        """
        async with self._exclusive_turn():
            tips, _ = await self._merge_target()
            local_target = await self._git.resolve(f"refs/heads/{self._project.target}")
            landed_tree = await self._tree(tips.landed)
            comparison = await self._compare(tips)
            if local_target and landed_tree == await self._tree(local_target):
                return 0
            if not self._has_passed(landed_tree):
                await self._require_pass(tips.landed, LANDED)
            if landed_tree == await self._tree(tips.target):  # the local target only lags behind the remote one
                new_target = tips.target
            elif comparison.can_fast_forward:
                new_target = tips.landed
            else:
                new_target = await self._cherry_pick(comparison.pending, tips.target, landed_tree)
            await self._refs.move_local_target(local_target, new_target)
            return len(unreverted(comparison.pending))

    @asynccontextmanager
    async def _exclusive_turn(self) -> AsyncIterator[None]:
        """Wait for exclusive use of the merge queue: first among this machine's processes, then among machines."""
        async with queue_up(self._refs.state_dir / "queue"), self._shared_lock():
            yield

    async def _compare(self, tips: Tips) -> Comparison:
        return await compare(self._git, tips.landed, tips.target, self._refs.target_ref)

    async def _contains_target(self, tips: Tips) -> bool:
        """Return whether the landing branch exists and is up to date with the target."""
        if tips == self._synced_tips:
            return True
        if not tips.landed:
            return False
        comparison = await self._compare(tips)
        return comparison.merged is None

    async def _find(self, task: Mapping[str, Any], tip: str) -> LoggedCommit | None:
        """Return the task's unreverted commit in the history of `tip`. The original is preferred to a copy."""
        history = await self._read_history(tip)
        candidates = unreverted([commit for commit in history if _belongs_to(commit, task)])
        return max(candidates, key=lambda commit: commit.is_original, default=None)

    async def _read_history(self, tip: str) -> list[LoggedCommit]:
        """Return the commits up to `tip` that land or revert a task, oldest first. Only new ones are read from git."""
        # Read both before the first await, because a concurrent call can replace them.
        cached_tip = self._cached_tip
        cached_history = self._cached_history
        if tip == cached_tip:
            return cached_history
        options = ("--reverse", "--grep=^Task-Created: ")
        if not tip:
            history = []
        elif not cached_tip or await self._git.is_ahead(cached_tip, tip):  # the first call, or the branch was reset
            history = await log(self._git, *options, tip)
        else:
            history = cached_history + await log(self._git, *options, tip, f"^{cached_tip}")
        self._cached_tip = tip
        self._cached_history = history
        return history

    async def _try_to_land(
        self,
        tips: Tips,
        old: str,
        new: str,
        message: str,
        *,
        confirm: Callable[[], Awaitable[None]] = _nothing,
        on_step: Callable[[str], None] = lambda _: None,
        may_be_empty: bool = False,
    ) -> Landing | None:
        """Apply the difference from `old` to `new` to the landing branch, check the result, and move the branch.

        Return None if someone else has moved the branch in the meantime.
        """
        tip = tips.landed
        if old == tip:
            tree = await self._tree(new)
        else:
            tree, conflicts = await self._git.merge(old, tip, new)
            if conflicts:
                return Landing("conflict", tip, await describe_change(self._git, old, new), conflicts)
        change = await describe_change(self._git, tip, tree)
        if not change.file_count and not may_be_empty:
            return Landing("unchanged", tip, change, conflicts=[])
        commit = await self._commit(tree, [tip], f"{message}\n{self._trailers(tip)}")

        on_step("checking")
        change.check = await self._check(commit, tree)
        if change.check.state == "failed":
            # Blame the change only if the check passes without it. Otherwise the merge queue pauses.
            on_step("checking without the change")
            await self._require_pass(tip, LANDED)
            return Landing("check failed", tip, change, conflicts=[])

        await confirm()
        if not await self._refs.swap(tip, commit):
            return None
        if self._synced_tips == tips:  # the new commit contains the target too, so skip the next comparison
            self._synced_tips = Tips(commit, tips.target)
        change.commit = commit
        return Landing("landed", tip, change, conflicts=[])

    async def _merge_target(self) -> tuple[Tips, CheckResult | None]:
        """Create the landing branch, or bring it up to date with the target.

        Return the new tips, and the check result if a check was needed.
        """
        while True:  # repeats if someone else moves the branch during the check
            tips = await self._refs.read()
            if tips == self._synced_tips:
                return tips, None
            # A new branch, or one without commits of its own, moves straight to the target.
            new_tip = tips.target
            description = self._refs.target_name
            if tips.landed:
                comparison = await self._compare(tips)
                if comparison.merged is None:
                    self._synced_tips = tips
                    return tips, None
                if await self._git.is_ahead(tips.landed, tips.target):
                    new_tip = await self._commit_merge(tips, comparison.merged, comparison.settled)
                    description += f" with {LANDED}"
            check = None
            has_passed = self._has_passed(await self._tree(new_tip))
            if not has_passed or not tips.landed:
                check = await self._require_pass(new_tip, description)
            if await self._refs.swap(tips.landed, new_tip):
                self._synced_tips = Tips(new_tip, tips.target)
                return self._synced_tips, check

    async def _commit_merge(self, tips: Tips, merged: MergedTree, settled: list[str]) -> str:
        """Return a merge commit of the target and the landing branch, or pause the merge queue if they conflict.

        `settled` has the landed commits that the target has copied or dropped. The message lists them, so that later
        comparisons skip them. No branch moves.
        """
        message = f"Merge branch '{LANDED}'\n\n"
        message += "".join(f"Task-Settled: {commit_id}\n" for commit_id in settled)
        message += self._trailers(tips.target, is_checked=not merged.conflicts)
        # With the target as the first parent, its history reads as if the user had merged the branch.
        commit = await self._commit(merged.tree, [tips.target, tips.landed], message)
        if merged.conflicts:
            raise MergeQueuePaused(self._describe_conflict(commit, merged.conflicts))
        return commit

    def _describe_conflict(self, commit: str, files: list[str]) -> str:
        """Return instructions for resolving the conflicts in a merge commit by hand."""
        main = self._worktrees.checkout.main
        remote = shlex.quote(self._project.remote or ".")
        folder = shlex.quote(str(main.with_name(f"{main.name}.conflict")))
        return (
            f"{self._refs.target_name} conflicts with {LANDED} in {fit(', '.join(files), 1000)}. To resolve it:\n"
            f"  git worktree add --detach {folder} {commit[:MARK_LENGTH]}\n"
            "  # edit these files there, then:\n"
            f"  git -C {folder} commit --all --amend --no-edit\n"
            f"  git -C {folder} push {remote} HEAD:refs/heads/{LANDED}\n"
            f"  git worktree remove {folder}"
        )

    async def _cherry_pick(self, commits: list[LoggedCommit], tip: str, final_tree: str) -> str:
        """Copy commits onto `tip`, and return the last copy, whose content is `final_tree`.

        If a commit conflicts, it and all later ones are squashed into the last copy.
        """
        messages = [commit.message for commit in commits]
        for commit in commits[:-1]:
            merged = await self._git.merge(commit.parents[0], tip, commit.id)
            if merged.conflicts:
                break
            tip = await self._commit(merged.tree, [tip], messages.pop(0))
        return await self._commit(final_tree, [tip], "\n\n".join(messages) or f"Add the changes of {LANDED}")

    async def _commit(self, tree: str, parents: list[str], message: str) -> str:
        """Create a commit with the user's identity and signature, if these are configured. No branch moves."""
        sign_setting, identity = await asyncio.gather(
            self._git.run("config", "--type=bool", "commit.gpgSign", codes=(0, 1)),
            self._git.run("var", "GIT_AUTHOR_IDENT", codes=(0, 128)),
        )
        must_sign = sign_setting == "true"
        options = [f"-p{parent}" for parent in parents]
        options.append("-S" if must_sign else "--no-gpg-sign")
        env = NO_PROMPTS if identity else NO_PROMPTS | OWN_IDENTITY
        try:
            async with asyncio.timeout(SIGNING_S if must_sign else None):
                return await self._git.run("commit-tree", *options, tree, stdin=os.fsencode(f"{message}\n"), env=env)
        except (GitError, TimeoutError) as error:
            if not must_sign:
                raise
            raise MergeQueuePaused(
                f"A commit cannot be signed without a prompt ({str(error) or 'no reply'}). "
                "Unlock your key, or run `git config commit.gpgSign false` in this repository."
            ) from None

    def _trailers(self, parent: str, *, is_checked: bool = True) -> str:
        """Return the trailers that end each of our commits: its check, and a unique mark (see `history.py`)."""
        command = _sanitize(" ".join(self._project.check.split())) if is_checked else ""
        mark = parent[:MARK_LENGTH] + os.urandom(4).hex()  # a colleague's landing branch can have the same parent
        check = f"passed {command}" if command else "unchecked"
        return f"Task-Check: {check}\nTask-Mark: {mark}"

    async def _tree(self, commit: str) -> str:
        return await self._git.run("rev-parse", f"{commit}^{{tree}}")

    async def _check(self, commit: str, tree: str) -> CheckResult:
        """Run the check on a commit. If it passes, record the commit's tree for `_has_passed`."""
        result = await self._worktrees.run_check(commit)
        if result.state == "passed":
            (self._refs.state_dir / "passed").write_bytes(msgspec.json.encode((tree, self._setup_and_check)))
        return result

    def _has_passed(self, tree: str) -> bool:
        """Return whether the last successful check on this machine had this tree, and the current commands."""
        file = self._refs.state_dir / "passed"
        return file.exists() and file.read_bytes() == msgspec.json.encode((tree, self._setup_and_check))

    async def _require_pass(self, commit: str, name: str) -> CheckResult:
        """Run the check on a commit that has no new change, and pause the merge queue if it fails.

        The record of the last successful check is deleted first, so that it cannot outlive a failure. `name` describes
        the commit in the error message.
        """
        (self._refs.state_dir / "passed").unlink(missing_ok=True)
        result = await self._check(commit, await self._tree(commit))
        if result.state == "failed":
            raise MergeQueuePaused(
                f"The check `{result.command}` fails on {name} ({commit[:MARK_LENGTH]}), without any new change. "
                f"Repair what it needs, or commit a fix to {self._refs.target_name}.",
                result,
            )
        return result


def _belongs_to(commit: LoggedCommit, task: Mapping[str, Any]) -> bool:
    """Return whether a commit lands or reverts a task. The creation time separates tasks with the same id."""
    trailers = commit.trailers
    is_same_time = trailers.get("Task-Created") == task["createdAt"]
    return is_same_time and task["id"] in {trailers.get("Task"), trailers.get("Task-Rejected")}


def _sanitize(text: str) -> str:
    """Return a bounded text without control characters, and without anything that looks like one of our trailers."""
    text = re.sub(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]", "", fit(text, SUMMARY_BYTES_MAX))
    return re.sub(r"\b(Task(?:-\w+)?):", r"\1 -", text).strip()


def _subject(text: str) -> str:
    """Return the first line of a text, shortened to a commit subject."""
    line = " ".join(_sanitize(text).partition("\n")[0].split())
    return line if len(line) <= SUBJECT_MAX else f"{textwrap.wrap(line, SUBJECT_MAX - 3)[0]}..."
