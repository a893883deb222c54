"""Reads and moves the landing branch and the target, in this repository or on its remote."""

from __future__ import annotations

import asyncio
import hashlib
import os
import re
import shlex
import time
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.machine.clone_id import STATE_FOLDER, assign_clone_id
from claudebench.base.machine.file_locks import try_to_lock, unlock
from claudebench.base.machine.project import describe_missing_target
from claudebench.client.worker.job import to_utf8
from claudebench.errors import Conflict, Stale
from claudebench.work.git import lfs
from claudebench.work.git.command import Git, GitError
from claudebench.work.git.failures import explain_failure
from claudebench.work.merge_queue.fast_forward import FastForward
from claudebench.work.model import LANDED
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Sequence

    from claudebench.base.machine.project import Project
    from claudebench.client.records.change import CheckResult

POLL_S = 0.02
STALE_LOCK_S = 10  # the age at which a ref's lock file counts as left by a killed git
NETWORK_S = 300  # the timeout of a fetch or push
LOCAL_LANDED_REF = f"refs/heads/{LANDED}"
SEEN_REF = "refs/claudebench/seen"  # the remote's landing branch, as this clone last saw it
FORMER_TARGETS_REF = "refs/claudebench/former-targets"  # its ancestors have come from targets before `--target`
MEANT_FOR = "-for/"  # after `--target main`, the remote has the branch `claudebench/landed-for/main`
MERGED_REFS = "refs/claudebench/merged/"  # followed by a change's id and a revision, such as `9f2c41d07be3.2`
MERGED_REFS_MAX = 1000
MERGED_REF = re.compile(rf"^{MERGED_REFS}([0-9a-f]{{12}})\.(\d{{1,10}}) (\w+)$", re.MULTILINE)
PROBE = "claudebench/probe"  # a temporary branch
PUSH = ("push", "--quiet", "--no-follow-tags", "--recurse-submodules=no")
BRANCH_RULE = re.compile(
    r"protected branch|non-fast-forward|force.push|cannot lock|failed to update"
    r"|creations being restricted|through a pull request|verified signatures|private email",  # GitHub
    re.IGNORECASE,
)
"""Matches a remote's reasons for declining a push that concern the branch or the user, and not the commits."""
REJECTED = "[remote rejected]"
MISSING_SCOPE = "refusing to allow"  # GitHub, if a commit edits a workflow and the token lacks that scope
FETCH = ("fetch", "--quiet", "--no-tags", "--no-write-fetch-head", "--no-auto-gc", "--no-recurse-submodules")
LFS_PATHS_MAX = 200  # of one download
LFS_REFUSAL = re.compile(r"\((missing|corrupt)\)|missing object|unable to find source|\[(413|422)\]", re.IGNORECASE)
"""Matches the reasons for a failed LFS upload that concern an object, and not the connection."""
OUTAGE = re.compile(
    r"Failed to connect|Could not resolve host|Connection (refused|reset|timed out)|Network is unreachable"
    r"|Empty reply from server|returned error: 50[234]"
)
NO_PROMPTS = {
    "GIT_TERMINAL_PROMPT": "0", "GCM_INTERACTIVE": "never", "SSH_ASKPASS_REQUIRE": "never", "SSH_ASKPASS": "",
    "LC_ALL": "C",
}  # fmt: skip


class MergeQueuePaused(Exception):
    """Raised when nothing can land, and no task is the cause. `reason` includes the next step for the user."""

    def __init__(self, reason: str, check: CheckResult | None = None) -> None:
        super().__init__(reason)
        self.reason = reason
        self.check = check


class TargetMissing(MergeQueuePaused):
    """Raised when the project's target does not exist, here or on the remote."""


class RemoteUnreachable(MergeQueuePaused):
    """Raised when the remote does not answer."""


class PushRefused(MergeQueuePaused):
    """Raised when the remote declines commits, for example because of a large file. `output` is its explanation."""

    def __init__(self, reason: str, output: str) -> None:
        super().__init__(reason)
        self.output = output


class BranchRuleRefused(MergeQueuePaused):
    """Raised when the remote declines a push because of a rule about the branch or the user."""


class PushNeedsScope(MergeQueuePaused):
    """Raised when the user's credentials may not push a commit's files. No agent can change that."""


class SeriesBlocked(MergeQueuePaused):
    """Raised when one pull request's branch, or one change, needs the user. The other tasks continue."""


class SeriesEnded(MergeQueuePaused):
    """Raised when a pull request is merged or closed. Its task waits until the server knows what follows."""


class Tips(NamedTuple):
    """The latest commits of the landing branch and of the target.

    `published` is '' if the landing branch does not exist. If a host has deleted it with its pull request, `landed` is
    still the commit that this clone last saw there.
    """

    landed: str
    target: str
    published: str


class MergedRevision(NamedTuple):
    """The commit of a change's revision that the target has received."""

    change_id: str
    revision: int
    commit: str


class LandingRefs:
    """The refs of the landing branch and the target. With a remote, the local landing branch is only a copy."""

    def __init__(self, git: Git, common_dir: Path, project: Project, emit: Emit, branch: str = LANDED) -> None:
        """Derive the ref names. `common_dir` is the `.git` directory that all worktrees of the repository share."""
        self.branch = branch
        self._git = git
        self._emit = emit
        self._common_dir = common_dir
        self._remote = project.remote  # such as `origin`; '' if work lands in this repository only
        self._target_branch = project.target  # the user's branch for which the work is meant, such as `main`
        self._landed_ref = name_ref(project, branch)
        # The `*` makes it a pattern, so a fetch succeeds if the landing branch does not exist yet.
        self._landed_refspec = f"+refs/heads/{branch}*:{self._landed_ref}*"
        self.target_ref = name_ref(project, project.target)
        self.target_name = name_target(project)
        self._state_dir = name_state_dir(common_dir)
        self._checkout_lock = self._state_dir / "checkout.lock"
        self._merge_lock = self._state_dir / "merge.lock"
        # The locks of the series' turn, on this machine and on the server.
        self.turn_folder = self._state_dir / "queue"
        self.turn_lock = "landing"
        # The names of the series on the server. Without a remote, each clone has a series of its own.
        self.local_series = f"clone/{assign_clone_id(common_dir)}"
        target_digest = hashlib.sha256(os.fsencode(project.target)).hexdigest()[:12]
        self.series = f"shared/{target_digest}" if project.remote else self.local_series

    @property
    def branch_refs(self) -> tuple[str, str]:
        """The refs from which the series' branch and the target are read."""
        return self._landed_ref, self.target_ref

    async def read(self, *, strict: bool = True) -> Tips:
        """Fetch both branches and return their tips. Without `strict`, a failed fetch is ignored.

        With a remote, this also updates the local copy of the landing branch.
        """
        commits = await self._fetch_tips(strict=strict)
        published = commits.get(self._landed_ref, "")
        landed = published
        if self._remote and not published:
            landed = commits.get(SEEN_REF) or commits.get(LOCAL_LANDED_REF, "")
        elif self._remote and {commits.get(SEEN_REF), commits.get(LOCAL_LANDED_REF)} != {published}:
            if commits.get(SEEN_REF) != published:
                await self._download_lfs_objects(published)
            await self._update_copy(published)
        return Tips(landed, commits[self.target_ref], published)

    async def _fetch_tips(self, *, strict: bool) -> dict[str, str]:
        """Fetch both branches, and return the commits of their refs and copies, by ref."""
        if self._remote:
            try:
                await self._fetch_with_target(self._landed_refspec)
            except MergeQueuePaused as error:
                if strict or isinstance(error, TargetMissing):
                    raise
        names = (self._landed_ref, self.target_ref, LOCAL_LANDED_REF, SEEN_REF, self._landed_ref + MEANT_FOR)
        commits = await self._read_refs("objectname", *names)
        if self.target_ref not in commits:
            raise self._report_missing_target()
        announced = self._list_announced_targets(commits)
        if self._remote and announced and self._target_branch not in announced:
            raise MergeQueuePaused(
                f"Another clone has changed the target of {self.branch} on {self._remote}. "
                f"To follow it, add `--target {shlex.quote(announced[0])}` to `claudebench work`"
            )
        return commits

    def _list_announced_targets(self, refs: Iterable[str]) -> list[str]:
        prefix = self._landed_ref + MEANT_FOR
        return [ref.removeprefix(prefix) for ref in refs if ref.startswith(prefix)]

    async def announce_target(self) -> None:
        """Stop the clones that still have another target. They would replay this one's commits on theirs."""
        await self._fetch_with_target(self._landed_refspec)
        refs = await self._read_refs("objectname", self._landed_ref + MEANT_FOR)
        for earlier in self._list_announced_targets(refs):
            await self._push(self.branch + MEANT_FOR + earlier, "", "--force")
        tip = await self._git.resolve(self.target_ref)
        await self._push(self.branch + MEANT_FOR + self._target_branch, tip, "--force")

    async def fetch_target(self) -> str:
        """Fetch only the remote's target, and return its tip."""
        await self._fetch_with_target()
        return await self._git.resolve(self.target_ref)

    async def _fetch_with_target(self, *specs: str) -> None:
        """Fetch the target and other refspecs. Raise `TargetMissing` if the remote answers, and lacks the target."""
        ref = f"refs/heads/{self._target_branch}"
        try:
            await self._run_on_remote(*FETCH, "--prune", "--", self._remote, *specs, f"+{ref}:{self.target_ref}")
        except RemoteUnreachable:
            raise
        except MergeQueuePaused:
            if not await self._run_on_remote("ls-remote", "--", self._remote, ref):
                raise self._report_missing_target() from None
            raise

    def _report_missing_target(self) -> MergeQueuePaused:
        return TargetMissing(describe_missing_target(self.target_name))

    async def require_push_access(self, commit: str) -> None:
        """Raise `MergeQueuePaused` unless the remote accepts the user's credentials for a push. Nothing is sent."""
        await self._run_on_remote(*PUSH, "--dry-run", "--", self._remote, f"+{commit}:refs/heads/{PROBE}")

    async def read_local_target(self) -> str:
        """Return the tip of this clone's own target branch, or '' if it has none."""
        return await self._git.resolve(f"refs/heads/{self._target_branch}")

    def read_target_times(self) -> list[int]:
        """Return when the files of the target's refs were written. This shows a move without starting git."""
        times = []
        for name in (f"refs/heads/{self._target_branch}", self.target_ref):
            with suppress(OSError):  # the ref is packed
                times.append((self._common_dir / name).stat().st_mtime_ns)
        return times

    async def swap(self, old: str, new: str) -> None:
        """Move the landing branch from `old`, which is '' to create it.

        Raises:
            Stale: it was no longer at `old`.
            PushRefused: the remote has declined the commits.
        """
        if old == new:
            return
        try:
            if self._remote:
                await self._push(self.branch, new, f"--force-with-lease=refs/heads/{self.branch}:{old}")
            else:
                await self.require_not_checked_out()
                async with self._writing():
                    await self._git.set_ref(LOCAL_LANDED_REF, new, "-m", "claudebench: rebuild", old=old)
        except (GitError, MergeQueuePaused):
            tip = (await self.read()).published
            if tip == old:  # nobody else moved the branch, so the error has another cause
                raise
            if tip != new:  # otherwise the push has succeeded, and only its reply was lost
                raise Stale(f"someone else has moved {self.branch}") from None
        if self._remote:
            await self._update_copy(new)

    async def save(self, branch: str, commit: str, *, push: bool) -> None:
        """Put a change that leaves the series on a branch, here and, with `push`, on the remote."""
        async with self._writing(f"refs/heads/{branch}"):
            await self._git.set_ref(f"refs/heads/{branch}", commit)
        if push:
            await self._push(branch, commit, "--force")

    async def keep_locally(self, branch: str, commit: str) -> bool:
        """Create a branch in this clone only. Return False if it exists."""
        async with self._writing(f"refs/heads/{branch}"):
            if await self._git.resolve(f"refs/heads/{branch}"):
                return False
            await self._git.set_ref(f"refs/heads/{branch}", commit)
        return True

    async def keep_merged(self, merged: Iterable[MergedRevision]) -> None:
        """Put merged commits under refs, so that a reset of the target loses nothing. The oldest refs are deleted."""
        new_refs = {f"{MERGED_REFS}{change_id}.{revision}": commit for change_id, revision, commit in merged}
        if not new_refs:
            return
        listing = await self._git.run("for-each-ref", "--sort=-committerdate", "--format=%(refname)", MERGED_REFS)
        old_refs = [ref for ref in listing.split() if ref not in new_refs]
        expired_refs = old_refs[max(MERGED_REFS_MAX - len(new_refs), 0) :]
        requests = [f"update {ref} {commit}\n" for ref, commit in new_refs.items()]
        requests += [f"delete {ref}\n" for ref in expired_refs]
        async with self._writing(*new_refs, *expired_refs):
            await self._git.run("update-ref", "--stdin", stdin=os.fsencode("".join(requests)))

    async def read_merged(self) -> dict[str, dict[int, str]]:
        """Return the commits of `keep_merged` by change id, and by revision in ascending order."""
        listing = await self._git.run("for-each-ref", "--format=%(refname) %(objectname)", MERGED_REFS)
        merged: dict[str, dict[int, str]] = {}
        for change_id, revision, commit in sorted(MERGED_REF.findall(listing), key=lambda found: int(found[1])):
            merged.setdefault(change_id, {})[int(revision)] = commit
        return merged

    async def forget_merged(self, change_id: str) -> None:
        """Delete the refs of a merged change that has been restored."""
        for revision in (await self.read_merged()).get(change_id, {}):
            await self._git.delete_ref(f"{MERGED_REFS}{change_id}.{revision}")

    async def back_up(self, commit: str, cause: str) -> None:
        """Save a tip of the landing branch whose commits would otherwise be lost, and report that to the user."""
        branch = f"claudebench/kept-{commit[:8]}"
        if await self.keep_locally(branch, commit):
            self._emit(ProgressEvent(ProgressKind.KEPT, f"{cause}. Its former state is saved on {branch}."))

    async def fetch_saved(self, branch: str) -> None:
        """Fetch a branch that another machine has saved, if the remote has it."""
        if self._remote:
            spec = f"+refs/heads/{branch}*:refs/remotes/{self._remote}/{branch}*"
            await self._run_on_remote(*FETCH, "--", self._remote, spec)
            await self._download_lfs_objects(f"refs/remotes/{self._remote}/{branch}")

    async def delete_saved(self, branch: str, commit: str) -> None:
        """Delete the branch of a change that has landed again, unless someone has used it since."""
        ref = f"refs/heads/{branch}"
        if not await self._find_checkout(ref):
            with suppress(GitError):
                await self._git.delete_ref(ref, old=commit)
        if self._remote:
            with suppress(MergeQueuePaused):
                await self._push(branch, "", f"--force-with-lease={ref}:{commit}")

    async def try_push(self, commit: str) -> None:
        """Push a commit to a temporary branch, and rewind it. Raise `MergeQueuePaused` if the remote declines."""
        await self._push(PROBE, commit, "--force")
        # A hook that forbids force pushes can give any reason, so only a trial shows it.
        parent = await self._git.resolve(f"{commit}^")
        await self._push(PROBE, parent, "--force")
        await self.delete_saved(PROBE, parent)

    async def _push(self, branch: str, commit: str, force_option: str) -> None:
        """Set one of our branches on the remote to a commit, or delete it if the commit is ''."""
        if commit:
            await self._upload_lfs_objects(commit)
        await self._run_on_remote(*PUSH, force_option, "--", self._remote, f"{commit}:refs/heads/{branch}")

    async def _upload_lfs_objects(self, commit: str) -> None:
        """Do the work of git-lfs's pre-push hook, which does not run in the worker's git calls."""
        paths = await lfs.list_new_pointers(self._git, commit, f"--remotes={self._remote}")
        if not paths:
            return
        if await lfs.is_installed(self._git):
            await self._run_on_remote("lfs", "push", "--", self._remote, commit)
        elif await lfs.is_used(self._git, commit):  # otherwise the file only quotes a pointer
            raise MergeQueuePaused(
                f"{to_utf8(paths[0])} is stored with Git LFS, and cannot be pushed. Install git-lfs."
            )

    async def _download_lfs_objects(self, commit: str) -> None:
        """Fetch the LFS objects of other machines' changes. A checkout would look only on the default remote."""
        paths = await lfs.list_new_pointers(self._git, commit, self.target_ref)
        if paths:
            include = f"--include={','.join(paths[:LFS_PATHS_MAX])}"
            with suppress(MergeQueuePaused):  # a checkout that needs an object tries again, and reports the error
                await self._run_on_remote("lfs", "fetch", include, "--", self._remote, commit)

    async def require_not_checked_out(self) -> None:
        """Raise `MergeQueuePaused` if a move of the landing branch would change a checkout."""
        if self._remote:
            return
        if path := await self._find_checkout(LOCAL_LANDED_REF):
            raise MergeQueuePaused(f"{LANDED} is checked out in {path}. Switch to another branch there.")

    async def move_local_target(self, old: str, new: str) -> None:
        """Fast-forward the local target and its checkout, or raise `Conflict` and change nothing."""
        ref = f"refs/heads/{self._target_branch}"
        if old != await self.read_local_target() or (old and await self._git.is_ahead(old, new)):
            raise Conflict(f"Nothing was merged, because {self._target_branch} moved during the check. Merge again.")
        try:
            if path := await self._find_checkout(ref):
                async with self._using_checkout() as fast_forward:
                    await fast_forward.run(Path(path), old, new)
            else:
                await self._git.run(*FETCH, ".", f"{new}:{ref}")  # unlike update-ref, it refuses during a rebase
        except (GitError, OSError) as error:
            raise Conflict(f"Nothing was merged. {explain_failure(error)} Then merge again.") from None

    @asynccontextmanager
    async def lock_merges(self) -> AsyncIterator[None]:
        """Order this clone's merges and decisions. A merge holds this from its confirmation until the target moves."""
        async with _locked(self._merge_lock):
            await self.require_idle_checkout(wait=True)
            yield

    async def require_idle_checkout(self, *, wait: bool) -> None:
        """Wait until a killed process's merge is finished or undone. Without `wait`, raise `Conflict`."""
        async with self._using_checkout(wait=wait) as fast_forward:
            with suppress(GitError, OSError):  # work can still land; the next merge tries again, and reports it
                await fast_forward.recover()

    @asynccontextmanager
    async def _using_checkout(self, *, wait: bool = True) -> AsyncIterator[FastForward]:
        async with _locked(self._checkout_lock, wait=wait) as lock:
            try:
                yield FastForward(self._state_dir, lock)
            finally:
                unlock(lock)  # a daemon that a filter has started may have inherited it

    async def keep_former_target(self, bases: Sequence[str]) -> None:
        """Record commits of a target that is being replaced. Neither they nor their ancestors are part of a series."""
        names = [FORMER_TARGETS_REF, *filter(str.isalnum, bases)]
        found = await self._git.resolve_all(*(f"{name}^{{commit}}" for name in names))
        if commits := list(dict.fromkeys(filter(None, found))):
            joined = await self._git.commit(f"{commits[0]}^{{tree}}", "Former targets", *commits)
            await self._git.set_ref(FORMER_TARGETS_REF, joined)

    async def _update_copy(self, tip: str) -> None:
        """Move the local landing branch to the remote's tip, unless the user has checked it out."""
        # The reflog has every tip that the remote had. Any other commit of the local branch was never pushed.
        async with self._writing():
            await self._git.set_ref(SEEN_REF, tip, "--create-reflog")
        copy = await self._git.resolve(LOCAL_LANDED_REF)
        if copy == tip or await self._find_checkout(LOCAL_LANDED_REF):
            return
        seen = await self._git.run("rev-list", "--walk-reflogs", "-100", SEEN_REF, "--")
        if copy and copy not in seen.split() and await self._git.is_ahead(copy, tip, self.target_ref):
            await self.back_up(copy, f"Your {LANDED} had commits that {self._remote} lacks")
        async with self._writing():
            with suppress(GitError):  # another reader was faster
                await self._git.set_ref(LOCAL_LANDED_REF, tip, old=copy)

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

    async def _run_on_remote(self, *arguments: str) -> str:
        """Run a command that uses the remote, and return its output. Any failure pauses the merge queue."""
        try:
            async with self._writing(), asyncio.timeout(NETWORK_S):
                return await self._git.run(*arguments, env=NO_PROMPTS)
        except TimeoutError:
            raise RemoteUnreachable(f"The remote {self._remote} cannot be reached (no reply).") from None
        except GitError as error:
            output = str(error)
            if outage := OUTAGE.search(output):
                raise RemoteUnreachable(f"The remote {self._remote} cannot be reached ({outage[0].lower()}).") from None
            if MISSING_SCOPE in error.output:
                raise PushNeedsScope(
                    f"The remote {self._remote} refuses a change to a workflow ({output}). "
                    "Give git's credentials the `workflow` scope."
                ) from None
            reason = (
                f"The remote {self._remote} is not usable ({output}). Make sure that git can fetch "
                f"{self._target_branch} and force-push the branches below claudebench/ there without a prompt."
            )
            if _refuses_commits(error.output):
                raise PushRefused(reason, error.output) from None
            if REJECTED in output:
                raise BranchRuleRefused(reason) from None
            raise MergeQueuePaused(reason) from None

    @asynccontextmanager
    async def _writing(self, *other_refs: str) -> AsyncIterator[None]:
        """Keep other workers from writing refs, and remove the lock files that a killed git has left."""
        async with _locked(self._state_dir / "refs.lock"):
            written_refs = (
                (LOCAL_LANDED_REF, SEEN_REF, self._landed_ref, self.target_ref) if self._remote else (LOCAL_LANDED_REF,)
            )
            for ref in (*written_refs, *other_refs):
                file = self._common_dir / f"{ref}.lock"
                with suppress(FileNotFoundError):
                    while abs(time.time() - file.stat().st_mtime) < STALE_LOCK_S:  # noqa: ASYNC110 - git may run still
                        await asyncio.sleep(POLL_S)
                    file.unlink()
            yield


def name_ref(project: Project, branch: str) -> str:
    """Return the ref from which a branch is read. With a remote, that is its remote-tracking ref."""
    return f"refs/remotes/{project.remote}/{branch}" if project.remote else f"refs/heads/{branch}"


def name_target(project: Project) -> str:
    """Return the target's name for messages: `main` or `origin/main`."""
    return f"{project.remote}/{project.target}".removeprefix("/")


def name_state_dir(common_dir: Path) -> Path:
    """Return the folder for the merge queue's lock files and notes."""
    return common_dir / STATE_FOLDER


def _refuses_commits(output: str) -> bool:
    """Return whether a push has failed because of its content, which an agent can change."""
    if REJECTED in output:
        return not BRANCH_RULE.search(output)
    return bool(LFS_REFUSAL.search(output))


@asynccontextmanager
async def _locked(path: Path, *, wait: bool = True) -> AsyncIterator[int]:
    """Hold an exclusive lock on a file during the block, and yield its descriptor. The file is created if necessary."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        while not try_to_lock(file):  # a blocking flock cannot be cancelled
            if not wait:
                raise Conflict("another process is using the merge queue")
            await asyncio.sleep(POLL_S)
        yield file.fileno()


@asynccontextmanager
async def queue_up(folder: Path, *, wait: bool = True) -> AsyncIterator[None]:
    """Hold a lock that this machine's processes get in order of arrival. It is released if its holder is killed.

    Each caller locks a ticket file named after the current time, then waits for the locks of all earlier tickets.
    Without `wait`, this raises `Conflict` instead of waiting.
    """
    ticket = folder / f"{time.time_ns()}-{os.urandom(4).hex()}"
    async with _locked(ticket):
        try:
            for earlier in sorted(other for other in folder.iterdir() if other < ticket):  # noqa: ASYNC240
                async with _locked(earlier, wait=wait):
                    earlier.unlink(missing_ok=True)
            # Two callers that arrive together can miss each other's ticket.
            async with _locked(folder.with_suffix(".lock"), wait=wait):
                yield
        finally:
            ticket.unlink(missing_ok=True)
