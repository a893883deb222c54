"""The git side of a repository's pull requests: their merge queues, and the checks after the target has moved."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Literal, NamedTuple

from claudebench.client.records.change import CheckResult
from claudebench.client.records.pull_request import PULL_BRANCH_PREFIX, PULL_SERIES_PREFIX, PullRequestState
from claudebench.errors import Stale
from claudebench.work.forge.api.model import ForgeError
from claudebench.work.merge_queue.history import read_merged_revisions
from claudebench.work.merge_queue.plan import CheckedSeries, TargetFails
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.merge_queue.pull_branch.refs import TURNS_FOLDER
from claudebench.work.merge_queue.pull_branch.series import PullRequestQueue
from claudebench.work.merge_queue.queue import MergeQueue
from claudebench.work.merge_queue.refs import SeriesEnded

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.machine.project import Project
    from claudebench.client.async_client import AsyncClient
    from claudebench.client.records.pull_request import PullRequestRecord
    from claudebench.work.forge.api.model import Forge
    from claudebench.work.git.command import Git
    from claudebench.work.merge_queue.checks import CheckedCommit
    from claudebench.work.merge_queue.pull_branch.history import TrialMerge
    from claudebench.work.merge_queue.queue import QueueReporter
    from claudebench.work.merge_queue.records import ServerCall
    from claudebench.work.worktrees.worktrees import Worktrees

SERIES_NAME = re.compile(r"t-[-0-9a-f]{1,40}")  # anybody with write access can push other names


class BranchState(NamedTuple):
    """The tips of a pull request's branch and of its target. `head` is '' if the branch does not exist."""

    head: str
    target: str


class BranchVerdict(NamedTuple):
    """The result of checking the commit `head` on top of the commit `target`.

    It is `skipped` if the pull request has ended or moved meanwhile, or if the target fails the check by itself.
    """

    kind: Literal["passed", "pushed", "conflict", "check failed", "skipped"]
    head: str = ""
    target: str = ""
    conflicts: Sequence[str] = ()
    check: CheckResult = CheckResult("unchecked")


async def find_remote(git: Git, project: Project) -> str:
    """Return the remote that has the pull requests: the project's, or the target's upstream, or `origin`."""
    if project.remote:
        return project.remote
    upstream = await git.run("config", "--get", f"branch.{project.target}.remote", codes=(0, 1))
    return "origin" if upstream in {"", "."} else upstream


class PullRequestBranches:
    """The branches of one clone's pull requests. Methods can raise `MergeQueuePaused` and `GitError`.

    While `forge` is set, it confirms that a pull request is still open before an agent runs, and before a push.
    """

    def __init__(
        self, worktrees: Worktrees, client: AsyncClient, reporter: QueueReporter, call: ServerCall | None = None
    ) -> None:
        self.forge: Forge | None = None
        self._worktrees = worktrees
        self._client = client
        self._reporter = reporter
        self._call = call or client.call
        self._remote = ""
        self._verdicts: dict[str, BranchVerdict] = {}  # the latest of each series

    async def open_queue(self, record: PullRequestRecord) -> PullRequestQueue:
        """Return a new merge queue for a pull request."""
        worktrees = await self._worktrees_for(record.target)
        return PullRequestQueue(
            worktrees, self._client, self._reporter, self._call, series=record.series, is_open=self._is_open
        )

    async def _worktrees_for(self, target: str) -> Worktrees:
        self._remote = self._remote or await find_remote(self._worktrees.checkout.git, self._worktrees.project)
        return self._worktrees.with_target(self._remote, target)

    async def _is_open(self, record: PullRequestRecord) -> bool | None:
        if not self.forge:
            return None
        try:
            return (await self.forge.get_pull_request(record.number)).state == "open"
        except ForgeError:  # the poller reports it
            return None

    async def verify(self, trial: CheckedCommit | None = None) -> CheckResult:
        """Make sure that commits can be signed and pushed, and that the target passes the check. Nothing is pushed.

        `trial` is a check that has just run. It counts as the first try on its commit.
        """
        worktrees = await self._worktrees_for(self._worktrees.project.target)
        queue = MergeQueue(worktrees, self._client, self._reporter, self._call)
        target = await queue.refs.fetch_target()
        await self._forget_ended(queue)
        await queue.screener.load_values()
        await queue.refs.require_push_access(await queue.replayer.write_empty(target))
        if trial:
            await queue.checks.record(trial.commit, trial.result)
        is_tried = trial is not None and trial.commit == target
        is_trusted = is_tried or await queue.checks.has_recent_pass(target)
        return await queue.planner.require_passing_target(target, trusts_earlier_pass=is_trusted)

    async def _forget_ended(self, queue: MergeQueue) -> None:
        """Remove this clone's refs and locks of the pull requests whose end another machine has handled."""
        refs = await queue.git.run("for-each-ref", f"refs/remotes/{self._remote}/{PULL_BRANCH_PREFIX}")
        names = {ref.rpartition("/")[2] for ref in refs.splitlines()}
        names.update(folder.name for folder in (queue.refs.state_dir / TURNS_FOLDER).glob("*"))
        series = [PULL_SERIES_PREFIX + name for name in names if SERIES_NAME.fullmatch(name)]
        for record in await PullRequestRecords(self._call).find_many(series):
            if not record.is_active:
                ended = await self.open_queue(record)
                await ended.refs.delete(merged_head="")

    async def recheck(self, record: PullRequestRecord, *, forge_sees_conflict: bool = False) -> BranchVerdict:
        """Check a branch on top of its target, once for each pair of tips. No task is reopened.

        The branch is pushed only if the forge sees a conflict that our merge resolves, or the target was rewritten.
        """
        queue = await self.open_queue(record)
        try:
            view = await queue.read()
            trial = view.trial
            verdict = self._verdicts.get(record.series)
            if not verdict or verdict.kind == "skipped" or (verdict.head, verdict.target) != (trial.head, trial.target):
                await queue.require_open(view)
                verdict = await _judge(queue, trial)
                self._verdicts[record.series] = verdict
            if verdict.kind != "passed":
                return verdict
            # Gitea also reports a conflict while it is still testing, and a push would dismiss the approvals.
            has_conflict = forge_sees_conflict and await queue.history.may_conflict_on_forge(trial)
            if has_conflict or await queue.history.would_undo_rewrite(trial):
                return await _push_merged(queue, trial, verdict)
        except (SeriesEnded, Stale):
            return BranchVerdict("skipped")
        return verdict

    async def read_merged_revisions(self, record: PullRequestRecord, head: str) -> dict[str, int]:
        """Return the latest revision of each change that a pull request had when it was merged at `head`."""
        queue = await self.open_queue(record)
        _, changes = await queue.records.list_open(record.series)
        await queue.refs.read()
        if not await queue.history.has_commits(head):
            await queue.refs.fetch_head(record.number)
        named = await read_merged_revisions(queue.git, head) if await queue.history.has_commits(head) else {}
        was_final = record.head == head  # a landing clears the recorded head
        revisions = {}
        for change in changes.values():
            revision = min(named.get(change.id, 0), change.revision)
            is_late = not was_final and change.commits and await queue.history.came_too_late(change.commits[-1], head)
            # A reviewer who rewrites the branch can remove our trailers.
            revisions[change.id] = revision if is_late else max(revision, change.landed_revision)
        return revisions

    async def clean_up(self, record: PullRequestRecord) -> None:
        """Forget a pull request that has ended, and delete its merged branch. A closed one keeps its branch."""
        queue = await self.open_queue(record)
        self._verdicts.pop(record.series, None)
        await queue.refs.delete(record.head if record.state is PullRequestState.MERGED else "")


async def _judge(queue: PullRequestQueue, trial: TrialMerge) -> BranchVerdict:
    verdict = BranchVerdict("skipped", trial.head, trial.target)
    if not trial.commits:
        return verdict
    if trial.merged.conflicts:
        return verdict._replace(kind="conflict", conflicts=trial.merged.conflicts)
    check = await queue.checks.decide(trial.commit, f"{queue.refs.branch} on {queue.refs.target_name}")
    if not check.has_failed:
        return verdict._replace(kind="passed", check=check)
    try:
        await queue.planner.require_passing_target(trial.target)
    except TargetFails:
        return verdict
    return verdict._replace(kind="check failed", check=queue.screener.mask(check))


async def _push_merged(queue: PullRequestQueue, trial: TrialMerge, verdict: BranchVerdict) -> BranchVerdict:
    async with queue.take_turn() as view:
        if view.tips.target != trial.commit:
            raise Stale("a branch has moved since the check")
        await queue.publish(view, CheckedSeries([], verdict.check, []))
    return verdict._replace(kind="pushed", head=(await queue.refs.read()).published)
