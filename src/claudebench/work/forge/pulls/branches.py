"""The git side of a repository's pull requests: their series, and the checks after the target has moved."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import TYPE_CHECKING, Literal, NamedTuple

from claudebench.client.records.change import CheckResult
from claudebench.client.records.pull_request import PULL_BRANCH_PREFIX, PULL_SERIES_PREFIX, PullRequestState
from claudebench.errors import Stale
from claudebench.work.forge.api.model import ForgeError
from claudebench.work.merge_queue.checking.checker import CheckRequest, CheckRun
from claudebench.work.merge_queue.checking.checks import SeriesChecks
from claudebench.work.merge_queue.history import read_merged_revisions
from claudebench.work.merge_queue.plan import CheckedSeries, TargetFails, decide_with_target, require_passing_target
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.merge_queue.pull_branch.refs import TURNS_FOLDER
from claudebench.work.merge_queue.pull_branch.series import PullSeries
from claudebench.work.merge_queue.refs import LandingRefs, SeriesBlocked, SeriesEnded

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.machine.project import Project
    from claudebench.client.async_client import AsyncClient
    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.records.pull_request import PullRequestRecord
    from claudebench.work.forge.api.model import Forge
    from claudebench.work.git.command import Git
    from claudebench.work.merge_queue.checking.checks import CheckedCommit
    from claudebench.work.merge_queue.pull_branch.history import TrialMerge
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.progress import Emit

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
    upstream = await git.read_setting(f"branch.{project.target}.remote")
    return "origin" if upstream in {"", "."} else upstream


class PullRequestBranches:
    """The branches of one clone's pull requests. Methods can raise `MergeQueuePaused` and `GitError`.

    A `forge` confirms that a pull request is still open before an agent runs, and before a push.
    """

    def __init__(
        self, repository: Repository, client: AsyncClient, emit: Emit, server: AsyncCommands, forge: Forge | None = None
    ) -> None:
        self._forge = forge
        self._repository = repository
        self._client = client
        self._emit = emit
        self._server = server
        self._remote = ""
        self._verdicts: dict[str, BranchVerdict] = {}  # the latest of each series

    async def open_series(self, record: PullRequestRecord) -> tuple[Repository, PullSeries]:
        """Return the repository with a pull request's target, and the pull request's series."""
        repository = await self._with_target(record.target)
        series = PullSeries(
            repository, self._client, self._emit, self._server, name=record.series, is_open=self._is_open
        )
        return repository, series

    async def _with_target(self, target: str) -> Repository:
        self._remote = self._remote or await find_remote(self._repository.git, self._repository.project)
        return self._repository.with_target(self._remote, target)

    async def _is_open(self, record: PullRequestRecord) -> bool | None:
        if not self._forge:
            return None
        try:
            return (await self._forge.get_pull_request(record.number)).state == "open"
        except ForgeError:  # the poller reports it
            return None

    async def verify(self, trial: CheckedCommit | None = None) -> CheckResult:
        """Make sure that commits can be signed and pushed, and that the target passes the check. Nothing is pushed.

        `trial` is a check that has just run. It counts as the first try on its commit.
        """
        repository = await self._with_target(self._repository.project.target)
        refs = LandingRefs(repository.git, repository.checkout.common_dir, repository.project, self._emit)
        target = await refs.fetch_target()
        await self._forget_ended()
        await repository.screener.load_values()
        await refs.require_push_access(await repository.replayer.write_empty(target))
        checks = SeriesChecks(repository.checker)
        if trial:
            await checks.record(trial.commit, CheckRun(trial.result))
        is_trusted = not await checks.needs_first_check(target, trial)
        return await require_passing_target(repository, checks, target, trusts_earlier_pass=is_trusted)

    async def _forget_ended(self) -> None:
        """Remove this clone's refs and locks of the pull requests whose end another machine has handled."""
        refs = await self._repository.git.run("for-each-ref", f"refs/remotes/{self._remote}/{PULL_BRANCH_PREFIX}")
        names = {ref.rpartition("/")[2] for ref in refs.splitlines()}
        names.update(folder.name for folder in (self._repository.state_dir / TURNS_FOLDER).glob("*"))
        series = [PULL_SERIES_PREFIX + name for name in names if SERIES_NAME.fullmatch(name)]
        for record in await PullRequestRecords(self._server).find_many(series):
            if not record.is_active:
                _, ended = await self.open_series(record)
                await ended.refs.delete(merged_head="")

    async def recheck(self, record: PullRequestRecord, *, forge_sees_conflict: bool = False) -> BranchVerdict:
        """Check a branch on top of its target, once for each pair of tips. No task is reopened.

        The branch is pushed only if the forge sees a conflict that our merge resolves, or the target was rewritten.
        """
        repository, series = await self.open_series(record)
        try:
            view = await series.read()
            trial = view.trial
            verdict = self._verdicts.get(record.series)
            if not verdict or verdict.kind == "skipped" or (verdict.head, verdict.target) != (trial.head, trial.target):
                await series.require_open(view)
                verdict = await _judge(repository, series, trial)
                self._verdicts[record.series] = verdict
            if verdict.kind != "passed":
                return verdict
            # Gitea also reports a conflict while it is still testing, and a push would dismiss the approvals.
            has_conflict = forge_sees_conflict and await series.history.may_conflict_on_forge(trial)
            if has_conflict or await series.history.would_undo_rewrite(trial):
                return await _push_merged(series, trial, verdict)
        except (SeriesEnded, Stale):
            return BranchVerdict("skipped")
        return verdict

    async def find_squash(self, record: PullRequestRecord, head: str) -> str:
        """Return the target's commit that has all the work of a pull request that was closed at `head`, or ''."""
        _, series = await self.open_series(record)
        with suppress(SeriesBlocked):  # the target is gone, or has another history
            tips = await series.refs.read()
            if not await series.history.has_commits(head):
                await series.refs.fetch_head(record.number)
            if await series.history.has_commits(head):
                return await series.history.find_squash(head, tips.target)
        return ""

    async def read_merged_revisions(self, record: PullRequestRecord, head: str) -> dict[str, int]:
        """Return the latest revision of each change that a pull request had when it was merged at `head`."""
        repository, series = await self.open_series(record)
        _, changes = await series.records.list_open(record.series)
        with suppress(SeriesBlocked):  # the forge retargets a pull request when its target is deleted
            await series.refs.read()
        if not await series.history.has_commits(head):
            await series.refs.fetch_head(record.number)
        named = await read_merged_revisions(repository.git, head) if await series.history.has_commits(head) else {}
        was_final = record.head == head  # a landing clears the recorded head
        revisions = {}
        for change in changes.values():
            revision = min(named.get(change.id, 0), change.revision)
            is_late = not was_final and change.commits and await series.history.came_too_late(change.commits[-1], head)
            # A reviewer who rewrites the branch can remove our trailers.
            revisions[change.id] = revision if is_late else max(revision, change.landed_revision)
        return revisions

    async def clean_up(self, record: PullRequestRecord) -> None:
        """Forget a pull request that has ended, and delete its merged branch. A closed one keeps its branch."""
        _, series = await self.open_series(record)
        self._verdicts.pop(record.series, None)
        await series.refs.delete(record.head if record.state is PullRequestState.MERGED else "")


async def _judge(repository: Repository, series: PullSeries, trial: TrialMerge) -> BranchVerdict:
    verdict = BranchVerdict("skipped", trial.head, trial.target)
    if not trial.commits:
        return verdict
    if trial.merged.conflicts:
        return verdict._replace(kind="conflict", conflicts=trial.merged.conflicts)
    request = CheckRequest(trial.commit, f"{series.refs.branch} on {repository.target_name}", trial.target)
    check = await decide_with_target(repository, series.checks, request, trial.target)
    if not check.has_failed:
        return verdict._replace(kind="passed", check=check)
    try:
        await require_passing_target(repository, series.checks, trial.target, trusts_earlier_pass=True)
    except TargetFails:
        return verdict
    return verdict._replace(kind="check failed", check=repository.screener.mask(check))


async def _push_merged(series: PullSeries, trial: TrialMerge, verdict: BranchVerdict) -> BranchVerdict:
    async with series.take_turn() as view:
        if view.tips.target != trial.commit:
            raise Stale("a branch has moved since the check")
        await series.publish(view, CheckedSeries([], verdict.check, []))
    return verdict._replace(kind="pushed", head=(await series.refs.read()).published)
