"""The branch on which changes land. It moves only forwards, and only to a commit that has passed the check.

One change lands at a time: build the commit, check it, and move the branch if it has not moved. Git alone records
what has landed. With a remote, the landing branch and the target are those of the remote.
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
from claudebench.work.merge_queue.history import MARK_LENGTH, LoggedCommit, compare, log, unreverted
from claudebench.work.merge_queue.refs import NO_PROMPTS, LandingPaused, LandingRefs, Tips, queue_up
from claudebench.work.model import LANDED, SUMMARY_BYTES_MAX, CheckResult, CodeChange, fit

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
    from contextlib import AbstractAsyncContextManager

    from claudebench.work.model import Snapshot
    from claudebench.work.worktrees.worktrees import Worktrees

SUBJECT_MAX = 72
SIGNING_S = 60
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


class LandingBranch:
    """The landing branch of a repository. A task is a mapping with `id` and `createdAt`, and for `land` with `text`.

    `turn` returns a lock that other machines share. It saves checks; no guarantee depends on it.
    All methods but `describe` and `pending` can raise `LandingPaused`.
    """

    def __init__(
        self, worktrees: Worktrees, turn: Callable[[], AbstractAsyncContextManager[Any]] | None = None
    ) -> None:
        checkout = worktrees.checkout
        self._project = worktrees.project
        self._worktrees = worktrees
        self._shared_turn = turn or nullcontext
        self._git = Git(checkout.top, OPTIONS)
        self._refs = LandingRefs(self._git, checkout.common_dir, self._project)
        self._commands = self._project.setup, self._project.check
        self._current: Tips | None = None  # known to contain its target
        self._index: tuple[str, list[LoggedCommit]] = ("", [])

    async def tip(self) -> str:
        """Return the commit from which new work starts. A target that has moved is taken in and checked first."""
        tips = await self._refs.read()
        if tips == self._current or (tips.landed and not (await compare(self._git, *tips, self._refs.target)).merged):
            self._current = tips
            return tips.landed
        async with self._turn():
            return (await self._merge_target())[0].landed

    async def verify(self) -> CheckResult:
        """Run the check on the tip, and make sure that a commit can be signed and the branch is free to move."""
        async with self._turn():
            tips, check = await self._merge_target()
            await self._refs.require_free()
            await self._refs.require_shared(tips)
            await self._commit(f"{tips.landed}^{{tree}}", [], "test")
            return check or await self._require_pass(tips.landed, LANDED)

    async def find(self, task: Mapping[str, Any]) -> str:
        """Return the commit with which a task has landed, or '' if it has not or was reverted."""
        commit = await self._find(task, (await self._refs.read()).landed)
        return commit.id if commit else ""

    async def was_rejected(self, task: Mapping[str, Any], base: str, tip: str) -> bool:
        """Return whether a change of the task was reverted between two commits."""
        return any(_belongs_to(each, task) for each in await log(self._git, "--grep=^Task-Rejected: ", tip, f"^{base}"))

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

        `on_step` receives a few words for the person about each step, such as `checking`.
        """
        message = f"{_subject(task['text']) or task['id']}\n\n{_sanitize(summary)}".strip()
        message += f"\n\nTask: {task['id']}\nTask-Created: {task['createdAt']}"
        on_step("waits for its turn to land")
        async with self._turn():
            while True:
                tips, _ = await self._merge_target()
                if found := await self._find(task, tips.landed):
                    return Landing("landed", tips.landed, await self.describe(found.id), [])
                if landing := await self._try_to_land(tips, *snapshot, message, confirm=confirm, on_step=on_step):
                    landing.change.summary = fit(summary, SUMMARY_BYTES_MAX)
                    return landing

    async def revert(self, task: Mapping[str, Any], reason: str) -> Landing:
        """Land the revert of a task. The state is `unchanged` if it was reverted before.

        The target is not taken in first, so a revert can end a conflict with it.

        Raises:
            NotFound: the task has never landed here.
        """
        async with self._turn():
            while True:
                tips = await self._refs.read()
                if not (found := await self._find(task, tips.landed)):
                    if any(_belongs_to(each, task) for each in self._index[1]):
                        return Landing("unchanged", tips.landed, CodeChange(), [])
                    raise NotFound(f"{task['id']} has no commit on {LANDED} in this repository.")
                message = (
                    f'Revert "{_subject(found.message)}"\n\n{_sanitize(reason)}\n\nThis reverts commit {found.id}.\n\n'
                    f"Task-Rejected: {task['id']}\nTask-Created: {task['createdAt']}\nTask-Reverts: {found.marks[0]}"
                )
                if landing := await self._try_to_land(tips, found.id, found.parents[0], message, may_be_empty=True):
                    return landing

    async def describe(self, commit: str, base: str = "") -> CodeChange:
        """Return the change from `base` to a commit. Without `base`, the commit is taken to be a landed one."""
        change = await describe_change(self._git, base or f"{commit}^", commit)
        if base:
            return change
        (found,) = await log(self._git, "-1", commit)
        if found.trailers:
            state, _, command = found.trailers.get("Task-Check", "").partition(" ")
            change.commit = found.id
            change.check = CheckResult("passed" if state == "passed" else "unchecked", fit(command, SUMMARY_BYTES_MAX))
            change.summary = fit("\n\n".join(found.message.split("\n\n")[1:-1]), SUMMARY_BYTES_MAX)
        return change

    async def pending(self) -> list[LandedTask]:
        """Return the tasks that have landed and are not in the target, oldest first. This runs no check."""
        tips = await self._refs.read(strict=False)
        commits = (await compare(self._git, *tips, self._refs.target)).pending if all(tips) else []
        return [
            LandedTask(each.trailers["Task"], each.trailers["Task-Created"], each.id, each.message.partition("\n")[0])
            for each in unreverted(commits)
        ]

    async def pending_reverts(self) -> list[str]:
        """Return the ids of the rejected tasks whose work the target still has."""
        tips = await self._refs.read(strict=False)
        if not all(tips) or await self._tree(tips.landed) == await self._tree(tips.target):
            return []
        commits = (await compare(self._git, *tips, self._refs.target)).pending
        unmerged = {mark for each in commits for mark in each.marks}
        reverts = [each.trailers for each in commits if {"Task-Rejected", "Task-Reverts"} <= set(each.trailers)]
        return [each["Task-Rejected"] for each in reverts if each["Task-Reverts"] not in unmerged]

    async def list_landed(self) -> set[tuple[str, str]]:
        """Return id and `createdAt` of each task that has landed and was not reverted, also of merged ones."""
        tips = await self._refs.read(strict=False)  # without a target nothing is pending, but nothing is merged either
        commits = await log(self._git, "--grep=^Task-Created: ", tips.landed) if all(tips) else []
        return {(each.trailers["Task"], each.trailers["Task-Created"]) for each in unreverted(commits)}

    async def is_checked(self) -> bool:
        """Return whether the check is known to pass on the tip. Of another machine, only the trailer is known."""
        if not (tip := (await self._refs.read(strict=False)).landed):
            return False
        (commit,) = await log(self._git, "-1", tip)
        has_trailer = commit.is_original and commit.trailers.get("Task-Check", "").startswith("passed")
        return self._has_passed(commit.tree) or (has_trailer and bool(self._project.remote))

    async def merge(self) -> int:
        """Give the local target the files of the checked tip, and return the number of tasks that this adds.

        This is a fast-forward, unless that would bring back commits that were squashed, rebased or dropped.
        Then the target gets copies of the pending commits.

        Raises:
            Conflict: uncommitted work is in the way, or the local target has commits that the remote lacks.
        """
        async with self._turn():
            (tip, target), _ = await self._merge_target()
            local = await self._git.resolve(f"refs/heads/{self._project.target}")
            tree = await self._tree(tip)
            comparison = await compare(self._git, tip, target, self._refs.target)
            if local and tree == await self._tree(local):
                return 0
            if not self._has_passed(tree):
                await self._require_pass(tip, LANDED)
            if tree == await self._tree(target):  # the local target only lags behind that of the remote
                tip = target
            elif not comparison.is_plain:
                tip = await self._copy(comparison.pending, target, tree)
            await self._refs.move_local_target(local, tip)
            return len(unreverted(comparison.pending))

    @asynccontextmanager
    async def _turn(self) -> AsyncIterator[None]:
        async with queue_up(self._refs.folder / "queue"), self._shared_turn():
            yield

    async def _find(self, task: Mapping[str, Any], tip: str) -> LoggedCommit | None:
        indexed, commits = self._index  # the whole history is read once
        if tip != indexed:
            if not tip or not indexed or await self._git.is_ahead(indexed, tip):
                indexed, commits = "", []  # the person has deleted or reset the branch
            revisions = (tip, f"^{indexed}") if indexed else (tip,)
            commits = commits + await log(self._git, "--reverse", "--grep=^Task-Created: ", *revisions) if tip else []
            self._index = tip, commits
        found = unreverted([each for each in commits if _belongs_to(each, task)])
        return max(found, key=lambda each: each.is_original, default=None)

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
        """Land the difference between two commits. Return None if the branch has moved meanwhile."""
        tip = tips.landed
        tree, conflicts = (await self._tree(new), []) if old == tip else await self._git.merge(old, tip, new)
        if conflicts:
            return Landing("conflict", tip, await describe_change(self._git, old, new), conflicts)
        change = await describe_change(self._git, tip, tree)
        if not change.file_count and not may_be_empty:
            return Landing("unchanged", tip, change, [])
        commit = await self._commit(tree, [tip], f"{message}\n{self._trailers(tip)}")
        on_step("checking")
        change.check = await self._check(commit, tree)
        if change.check.state == "failed":
            on_step("checking without the change")
            await self._require_pass(tip, LANDED)
            return Landing("check failed", tip, change, [])
        await confirm()
        if not await self._refs.swap(tip, commit):
            return None
        if self._current == tips:
            self._current = Tips(commit, tips.target)
        change.commit = commit
        return Landing("landed", tip, change, [])

    async def _merge_target(self) -> tuple[Tips, CheckResult | None]:
        """Create the branch or bring it up to date with the target. Return the result of the check, if it has run."""
        while (tips := await self._refs.read()) != self._current:
            tip, target = tips
            commit = target
            name = self._refs.target_name
            check = None
            if tip:
                merged, _, settled, _ = await compare(self._git, tip, target, self._refs.target)
                if not merged:
                    break
                if await self._git.is_ahead(tip, target):
                    # With the target as the first parent, its history reads as if the person had merged the branch.
                    message = f"Merge branch '{LANDED}'\n\n" + "".join(f"Task-Settled: {each}\n" for each in settled)
                    message += self._trailers(target, is_checked=not merged.conflicts)
                    commit = await self._commit(merged.tree, [target, tip], message)
                    name = f"{name} with {LANDED}"
                    if merged.conflicts:
                        raise LandingPaused(self._describe_conflict(commit, merged.conflicts))
            if not self._has_passed(await self._tree(commit)) or not tip:
                check = await self._require_pass(commit, name)
            if await self._refs.swap(tip, commit):
                self._current = Tips(commit, target)
                return self._current, check
        self._current = tips
        return tips, None

    def _describe_conflict(self, commit: str, files: list[str]) -> str:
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

    async def _copy(self, commits: list[LoggedCommit], tip: str, tree: str) -> str:
        """Return `tip` plus copies of commits, which end with `tree`. From the first conflict on, they are squashed."""
        messages = [each.message for each in commits]
        for commit in commits[:-1]:
            if (merged := await self._git.merge(commit.parents[0], tip, commit.id)).conflicts:
                break
            tip = await self._commit(merged.tree, [tip], messages.pop(0))
        return await self._commit(tree, [tip], "\n\n".join(messages) or f"Add the changes of {LANDED}")

    async def _commit(self, tree: str, parents: list[str], message: str) -> str:
        signs, identity = await asyncio.gather(
            self._git.run("config", "--type=bool", "commit.gpgSign", codes=(0, 1)),
            self._git.run("var", "GIT_AUTHOR_IDENT", codes=(0, 128)),
        )
        options = [*(f"-p{each}" for each in parents), "-S" if signs == "true" else "--no-gpg-sign"]
        env = NO_PROMPTS if identity else NO_PROMPTS | OWN_IDENTITY
        try:
            async with asyncio.timeout(SIGNING_S if signs == "true" else None):
                return await self._git.run("commit-tree", *options, tree, stdin=os.fsencode(f"{message}\n"), env=env)
        except (GitError, TimeoutError) as error:
            if signs != "true":
                raise
            raise LandingPaused(
                f"A commit cannot be signed without a prompt ({str(error) or 'no reply'}). "
                "Unlock your key, or run `git config commit.gpgSign false` in this repository."
            ) from None

    def _trailers(self, parent: str, *, is_checked: bool = True) -> str:
        command = _sanitize(" ".join(self._project.check.split())) if is_checked else ""
        mark = parent[:MARK_LENGTH] + os.urandom(4).hex()  # a colleague's landing branch can have the same parent
        return f"Task-Check: {f'passed {command}' if command else 'unchecked'}\nTask-Mark: {mark}"

    async def _tree(self, commit: str) -> str:
        return await self._git.run("rev-parse", f"{commit}^{{tree}}")

    async def _check(self, commit: str, tree: str) -> CheckResult:
        result = await self._worktrees.run_check(commit)
        if result.state == "passed":
            (self._refs.folder / "passed").write_bytes(msgspec.json.encode((tree, self._commands)))
        return result

    def _has_passed(self, tree: str) -> bool:
        file = self._refs.folder / "passed"
        return file.exists() and file.read_bytes() == msgspec.json.encode((tree, self._commands))

    async def _require_pass(self, commit: str, name: str) -> CheckResult:
        (self._refs.folder / "passed").unlink(missing_ok=True)
        result = await self._check(commit, await self._tree(commit))
        if result.state == "failed":
            raise LandingPaused(
                f"The check `{result.command}` fails on {name} ({commit[:MARK_LENGTH]}), without any new change. "
                f"Repair what it needs, or commit a fix to {self._refs.target_name}.",
                result,
            )
        return result


def _belongs_to(commit: LoggedCommit, task: Mapping[str, Any]) -> bool:
    trailers = commit.trailers
    is_same_time = trailers.get("Task-Created") == task["createdAt"]
    return is_same_time and task["id"] in {trailers.get("Task"), trailers.get("Task-Rejected")}


def _sanitize(text: str) -> str:
    """Return a bounded text without control characters, and without anything that looks like one of our trailers."""
    text = re.sub(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]", "", fit(text, SUMMARY_BYTES_MAX))
    return re.sub(r"\b(Task(?:-\w+)?):", r"\1 -", text).strip()


def _subject(text: str) -> str:
    line = " ".join(_sanitize(text).partition("\n")[0].split())
    return line if len(line) <= SUBJECT_MAX else f"{textwrap.wrap(line, SUBJECT_MAX - 3)[0]}..."
