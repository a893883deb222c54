"""Reads and moves the landing branch and the target, in this repository or on its remote."""

from __future__ import annotations

import asyncio
import os
import re
import time
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from claudebench.errors import Conflict
from claudebench.work.file_locks import try_to_lock
from claudebench.work.git import Git, GitError
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.machine.project import Project
    from claudebench.work.model import CheckResult

POLL_S = 0.02
STALE_LOCK_S = 10  # the age at which a ref's lock file counts as left by a killed git
NETWORK_S = 300  # the timeout of a fetch or push
LOCAL_LANDED_REF = f"refs/heads/{LANDED}"
FETCH = ("fetch", "--quiet", "--no-tags", "--no-write-fetch-head", "--no-auto-gc", "--no-recurse-submodules")
NO_PROMPTS = {
    "GIT_TERMINAL_PROMPT": "0", "GCM_INTERACTIVE": "never", "SSH_ASKPASS_REQUIRE": "never", "SSH_ASKPASS": "",
}  # fmt: skip


class MergeQueuePaused(Exception):
    """Raised when nothing can land, and no task is the cause. `reason` includes the next step for the user."""

    def __init__(self, reason: str, check: CheckResult | None = None) -> None:
        super().__init__(reason)
        self.reason = reason
        self.check = check


class Tips(NamedTuple):
    """The latest commits of the landing branch and of the target; '' for a branch that does not exist."""

    landed: str
    target: str

    @property
    def both_exist(self) -> bool:
        """Whether both branches exist."""
        return bool(self.landed and self.target)


class LandingRefs:
    """The refs of the landing branch and the target. With a remote, the local landing branch is only a copy."""

    def __init__(self, git: Git, common_dir: Path, project: Project) -> None:
        """Work out the ref names. `common_dir` is the `.git` directory that all worktrees of the repository share."""
        self._git = git
        self._common_dir = common_dir
        self._remote = project.remote  # such as `origin`; '' if work lands in this repository only
        self._target_branch = project.target  # the user's branch for which the work is meant, such as `main`
        # With a remote, both branches are read from their remote-tracking refs.
        prefix = f"refs/remotes/{project.remote}" if project.remote else "refs/heads"
        self._landed_ref = f"{prefix}/{LANDED}"
        self.target_ref = f"{prefix}/{project.target}"
        # For messages: `main` or `origin/main`.
        self.target_name = f"{project.remote}/{project.target}".removeprefix("/")
        # Holds the merge queue's lock files, and the file `passed`, which records the last successful check.
        self.state_dir = common_dir / "claudebench-landing"

    async def read(self, *, strict: bool = True) -> Tips:
        """Fetch both branches and return their tips. With `strict`, a failed fetch or a missing target raises.

        With a remote, this also fast-forwards the local copy of the landing branch.
        """
        if self._remote:
            # The `*` makes it a pattern, so the fetch succeeds if the landing branch does not exist yet.
            specs = (
                f"+{LOCAL_LANDED_REF}*:{self._landed_ref}*",
                f"+refs/heads/{self._target_branch}:{self.target_ref}",
            )
            try:
                await self._run_on_remote(*FETCH, "--prune", "--", self._remote, *specs)
            except MergeQueuePaused:
                if strict:
                    raise
        commits = await self._read_refs("objectname", self._landed_ref, self.target_ref, LOCAL_LANDED_REF)
        landed = commits.get(self._landed_ref, "")
        local_copy = commits.get(LOCAL_LANDED_REF, "")
        if landed and landed != local_copy:
            await self._update_copy(landed)
        if strict and self.target_ref not in commits:
            raise MergeQueuePaused(f"The target branch {self.target_name} does not exist. Create it again.")
        # A host can delete the branch with its pull request. The next push restores it from the copy.
        return Tips(landed or local_copy, commits.get(self.target_ref, ""))

    async def swap(self, old: str, new: str) -> bool:
        """Move the landing branch from `old` to a descendant. Return False if it was no longer at `old`."""
        try:
            if self._remote:
                options = ("--quiet", "--no-follow-tags", "--recurse-submodules=no")
                await self._run_on_remote("push", *options, "--", self._remote, f"{new}:{LOCAL_LANDED_REF}")
            else:
                await self.require_not_checked_out()
                async with self._writing():
                    await self._git.run("update-ref", "-m", "claudebench: land", LOCAL_LANDED_REF, new, old)
        except (GitError, MergeQueuePaused):
            tip = (await self.read()).landed
            if tip == old:  # nobody else moved the branch, so the error has another cause
                raise
            # If the branch contains `new`, the push has succeeded and only its reply was lost.
            if not tip or await self._git.is_ahead(new, tip):
                return False
        if self._remote:
            await self._update_copy(new)
        return True

    async def require_not_checked_out(self) -> None:
        """Raise `MergeQueuePaused` if a move of the landing branch would change a checkout."""
        if self._remote:
            return
        if path := await self._find_checkout(LOCAL_LANDED_REF):
            raise MergeQueuePaused(f"{LANDED} is checked out in {path}. Run `git switch --detach` there.")

    async def require_pushed(self, tips: Tips) -> None:
        """Raise `MergeQueuePaused` if work has landed in this repository only, such as before it had a remote."""
        if await self._git.run("rev-list", "-1", "--ignore-missing", LOCAL_LANDED_REF, "--not", *tips, "--"):
            raise MergeQueuePaused(
                f"Your {LANDED} has commits that {self._remote} lacks. "
                f"Merge it into {self._target_branch} and push, then run `git branch -D {LANDED}`."
            )

    async def move_local_target(self, old: str, new: str) -> None:
        """Fast-forward the local target and its checkout, or raise `Conflict` and change nothing."""
        ref = f"refs/heads/{self._target_branch}"
        if old and await self._git.is_ahead(old, new):
            step = f"Push them to {self._remote}, then merge again." if self._remote else "Merge again."
            raise Conflict(f"{self._target_branch} has commits that {LANDED} lacks. {step}")
        path = await self._find_checkout(ref)
        try:
            if path:
                options = ("--quiet", "--ff-only", "--no-autostash", "--no-overwrite-ignore")
                await Git(Path(path)).run("merge", *options, new, env={"LC_ALL": "C"})
            else:
                await self._git.run(*FETCH, ".", f"{new}:{ref}")  # unlike update-ref, it refuses during a rebase
        except GitError as error:
            if files := ", ".join(re.findall(r"(?:by merge|in them): (.*?) (?:Please |Aborting)", str(error))):
                raise Conflict(f"Uncommitted work in {path} is in the way: {files}. Commit or move it.") from None
            raise Conflict(
                f"{self._target_branch} cannot be moved ({error}). Run `git status`, then merge again."
            ) from None

    async def _update_copy(self, tip: str) -> None:
        """Fast-forward the local landing branch, unless the user has checked it out or has committed to it."""
        async with self._writing():
            await self._git.run(*FETCH, ".", f"{tip}:{LOCAL_LANDED_REF}", codes=(0, 1, 128))

    async def _find_checkout(self, ref: str) -> str:
        """Return the path of the worktree in which a branch is checked out, or ''."""
        paths = await self._read_refs("worktreepath", ref)
        return paths.get(ref, "")

    async def _read_refs(self, field: str, *refs: str) -> dict[str, str]:
        """Return one field of `git for-each-ref` for each of the refs that exists."""
        output = await self._git.run("for-each-ref", f"--format=%(refname) %({field})", *refs)
        values = {}
        for line in output.split("\n"):
            ref, _, value = line.partition(" ")
            values[ref] = value
        return values

    async def _run_on_remote(self, *arguments: str) -> None:
        """Run a fetch or a push. Any failure pauses the merge queue."""
        try:
            async with self._writing(), asyncio.timeout(NETWORK_S):
                await self._git.run(*arguments, env=NO_PROMPTS)
        except (GitError, TimeoutError) as error:
            raise MergeQueuePaused(
                f"The remote {self._remote} is not usable ({str(error) or 'no reply'}). "
                f"Make sure that git can fetch {self._target_branch} and push {LANDED} there without a prompt."
            ) from None

    @asynccontextmanager
    async def _writing(self) -> AsyncIterator[None]:
        """Keep other workers from writing refs, and remove the lock files that a killed git has left."""
        async with _locked(self.state_dir / "refs.lock"):
            written_refs = (
                (LOCAL_LANDED_REF, self._landed_ref, self.target_ref) if self._remote else (LOCAL_LANDED_REF,)
            )
            for ref in written_refs:
                file = self._common_dir / f"{ref}.lock"
                with suppress(FileNotFoundError):
                    while abs(time.time() - file.stat().st_mtime) < STALE_LOCK_S:  # noqa: ASYNC110 - git may run still
                        await asyncio.sleep(POLL_S)
                    file.unlink()
            yield


@asynccontextmanager
async def _locked(path: Path) -> AsyncIterator[None]:
    """Hold an exclusive lock on a file during the block. The file is created if necessary."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        while not try_to_lock(file):  # noqa: ASYNC110 - a blocking flock cannot be cancelled
            await asyncio.sleep(POLL_S)
        yield


@asynccontextmanager
async def queue_up(folder: Path) -> AsyncIterator[None]:
    """Hold a lock that this machine's processes get in order of arrival. It is released if its holder is killed.

    Each caller locks a ticket file named after the current time, then waits for the locks of all earlier tickets.
    """
    ticket = folder / f"{time.time_ns()}-{os.urandom(4).hex()}"
    async with _locked(ticket):
        try:
            for earlier in sorted(other for other in folder.iterdir() if other < ticket):  # noqa: ASYNC240
                async with _locked(earlier):
                    earlier.unlink(missing_ok=True)
            async with _locked(folder.with_suffix(".lock")):  # two that arrive together can miss each other's ticket
                yield
        finally:
            ticket.unlink(missing_ok=True)
