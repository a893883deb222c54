"""The series of one pull request, a sibling of the landing branch.

For `BatchLander`, the series is always empty, and its target is the trial merge of `history.py`. So nothing is
evicted or found to be merged: the forge decides what is merged, and the branch moves only for a new revision.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

import msgspec

from claudebench.client.records.change import ChangeState, CheckResult
from claudebench.client.records.pull_request import PullRequestRecord, branch_of
from claudebench.errors import Stale
from claudebench.work.merge_queue.history import read_commits
from claudebench.work.merge_queue.merged import find_merged
from claudebench.work.merge_queue.plan import request_target_check, require_passing_target
from claudebench.work.merge_queue.pull_branch.history import BranchHistory, TrialMerge
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.merge_queue.pull_branch.refs import PullBranchRefs
from claudebench.work.merge_queue.refs import SeriesBlocked, SeriesEnded
from claudebench.work.merge_queue.series import RevisionsRefused, RevisionSubmission, Series
from claudebench.work.merge_queue.view import SeriesChange, SeriesView, WorkBase

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.records.change import ChangeOutcome, ChangeRecord
    from claudebench.work.merge_queue.checking.checker import CheckRequest
    from claudebench.work.merge_queue.history import SeriesCommit
    from claudebench.work.merge_queue.plan import CheckedSeries
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.progress import Emit
    from claudebench.work.worktrees.worktrees import Worktree


@dataclass(slots=True, kw_only=True)
class PullBranchView(SeriesView):
    """A pull request's series. `tips.target` and `tips.landed` are both the commit of `trial`."""

    pull_request: PullRequestRecord
    trial: TrialMerge

    @property
    def has_only_own_commits(self) -> bool:
        """Whether workers have written every commit. Only the ids prove that, because an amend keeps the trailer."""
        recorded = {commit for record in self.records.values() for commit in record.commits}
        return all(commit.id in recorded and not commit.is_merge for commit in self.trial.commits)

    @property
    def target_tip(self) -> str:
        """The target branch's own commit, without the pull request."""
        return self.trial.target

    @property
    def base(self) -> WorkBase:
        """The trial merge. Reviewers and the target can have broken the branch's commits."""
        return WorkBase(self.trial.commit, self.trial.merged.conflicts, is_checked=not self.trial.commits)

    def find_rewritable(self, change_id: str) -> SeriesCommit | None:
        """Return a change's first commit on the branch, unless somebody else has pushed to it."""
        commits = [commit for commit in self.trial.commits if commit.change_id == change_id]
        return commits[0] if commits and self.has_only_own_commits else None

    def group_submitted(self, commits: Sequence[SeriesCommit]) -> list[SeriesChange]:
        """Return the changes of this series' tasks among some commits. Anybody can write another trailer."""
        submitted = [
            commit
            for commit in commits
            if commit.change_id in self.records and commit.revision <= self.records[commit.change_id].revision
        ]
        return list(self.group(submitted).values())


class PullSeries(Series):
    """The series of one pull request. `is_open` queries the forge, and returns None if that is not possible."""

    refs: PullBranchRefs

    def __init__(
        self,
        repository: Repository,
        client: AsyncClient,
        emit: Emit,
        server: AsyncCommands,
        *,
        name: str,
        is_open: Callable[[PullRequestRecord], Awaitable[bool | None]],
    ) -> None:
        refs = PullBranchRefs(repository.git, repository.checkout.common_dir, repository.project, emit, name)
        super().__init__(repository, refs, client, server, holds_ci_files=True)
        self.history = BranchHistory(repository.git, repository.replayer, refs.branch, repository.project.target)
        self._pull_requests = PullRequestRecords(server)
        self._is_open = is_open
        self._trial: TrialMerge | None = None  # the latest one; merging again would give its commit another id

    async def read(self, *, strict: bool = True) -> PullBranchView:
        """Return the series without waiting for the turn."""
        async with self._publishing:
            # A landing is recorded after its push. So in this order, a missing branch has been deleted.
            pull_request = await self._read_pull_request()
            series, records = await self.records.list_open(self.name)
            tips = await self.refs.read(strict=strict)
            trial = self._trial
            if not trial or (trial.head, trial.target) != (tips.published, tips.target):
                trial = await self.history.try_merge(tips.published, tips.target, series.bases)
                self._trial = trial
        if not self._repository.screener.is_loaded:
            await self._repository.screener.load_values()
        self.checks.trust(series.passed)
        tips = tips._replace(landed=trial.commit, target=trial.commit)
        return PullBranchView(tips=tips, series=series, records=records, pull_request=pull_request, trial=trial)

    async def _read_pull_request(self) -> PullRequestRecord:
        pull_request = await self._pull_requests.find(self.name)
        if not pull_request or not pull_request.is_active:
            raise SeriesEnded("its pull request is merged or closed")
        return pull_request

    async def require_open(self, view: PullBranchView) -> None:
        """Raise `SeriesEnded` or `SeriesBlocked` unless the branch can take more work. The server may not know yet."""
        pull_request = view.pull_request
        trial = view.trial
        if not pull_request.number:
            if not trial.head and any(record.is_in_series for record in view.records.values()):
                remote = self._repository.project.remote
                raise SeriesBlocked(
                    f"{self.refs.branch} was deleted on {remote}. Restore it there and answer, "
                    f"or give up its work: claudebench review drop {pull_request.task_id}"
                )
            return
        if not trial.head:
            raise SeriesEnded("its pull request's branch is deleted")
        is_open = await self._is_open(pull_request)
        if is_open is None:
            is_open = not await self._looks_merged(trial)
        if not is_open:
            raise SeriesEnded("its pull request seems to be merged or closed")

    async def _looks_merged(self, trial: TrialMerge) -> bool:
        if not trial.merged.conflicts:
            return trial.merged.tree == await self._repository.replayer.tree_of(trial.target)
        commits = [commit for commit in trial.commits if commit.has_one_parent]
        return (await find_merged(self._repository.git, commits, trial.target)).has_copies(commits)

    async def read_base(self) -> WorkBase:
        """Return the trial merge. It can have conflicts and fail the check, which the next revision must repair."""
        view = await self.read()
        if _list_unrecorded(view):
            await self._record_missed_landings()
        await self.require_open(view)
        if not view.trial.head and not self._repository.checker.is_repairing_target:
            await require_passing_target(self._repository, self.checks, view.trial.target, trusts_earlier_pass=True)
        return view.base

    async def _record_missed_landings(self) -> None:
        """Wait for the turn, and record the landings that the server has missed."""
        while True:
            with suppress(Stale):  # another worker has taken the turn
                async with self.take_turn():
                    return

    async def find_hook_base(self, base: str) -> str:
        """Return the target instead of a trial merge, which can have markers in the hooks' own configuration."""
        return await self.history.find_target_in(base) or base

    async def is_up_to_date(self, view: SeriesView) -> bool:  # noqa: ARG002
        """Return True, because a moved target is no reason to push."""
        return True

    def choose_base(self, view: SeriesView, task_id: str) -> CheckRequest:  # noqa: ARG002
        """Return the target alone. A revision must also repair the rest of its branch."""
        assert isinstance(view, PullBranchView)
        return request_target_check(self._repository, view.trial.target)

    async def handle_failed_base(self, view: SeriesView) -> None:
        """Raise `TargetFails`, unless the target has been repaired since."""
        assert isinstance(view, PullBranchView)
        await require_passing_target(self._repository, self.checks, view.trial.target, trusts_earlier_pass=True)

    async def read_removed(self, change: ChangeRecord) -> list[SeriesCommit]:
        """Return a change's work that came too late for its task's previous pull request."""
        previous_series = (await self._read_pull_request()).previous
        if not previous_series:  # it was evicted from the landing branch
            return await super().read_removed(change)
        await self.refs.fetch_saved(branch_of(previous_series))
        previous = await self._pull_requests.find(previous_series)
        if previous and change.merged_revision and change.commits:
            ids = (change.commits[-1], previous.head)
            await self.refs.fetch_head(previous.number)
            if await self.history.has_commits(*ids):
                # A folded commit would keep whatever its correction has deleted.
                return [await self.history.extract_correction(*ids, self.refs.target_ref)]
        commits = await read_commits(self._repository.git, change.commits)
        return [commit for commit in commits if commit.revision > change.merged_revision]

    async def delete_restored(self, change: ChangeRecord, worktree: Worktree) -> None:
        """Delete the previous pull request's branch, once its late work has landed here."""
        pull_request = await self._pull_requests.find(self.name)
        if not pull_request or not pull_request.previous:
            await super().delete_restored(change, worktree)
        elif change.saved_branch and change.commits and worktree.files.record.restored:
            await self.refs.delete_saved(branch_of(pull_request.previous), change.commits[-1])

    async def record_findings(self) -> PullBranchView:
        """Record the landings of a worker that was killed after its push, and return the view. This needs the turn."""
        view = await self.read()
        if not _list_unrecorded(view):
            return view
        is_as_pushed = await self._repository.checker.digest(view.trial.head) == view.series.passed
        check = await self.checks.find_pass(view.trial.head) or CheckResult("unchecked")
        for change in _list_unrecorded(view):
            outcome = await self._repository.describe_missed_landing(_for_review(change, view.trial.fork), check)
            own_ids = {commit.id for commit in change.commits if commit.revision == change.revision and is_as_pushed}
            await self.records.record([_with_own_commits(outcome, change, own_ids)])
        return await self.read()

    async def publish(self, view: SeriesView, checked: CheckedSeries, new: Sequence[RevisionSubmission] = ()) -> None:
        """Push the tree that has passed, as `Series.publish` describes. `checked` has only the new revisions."""
        assert isinstance(view, PullBranchView)
        self._repository.checker.on_pass(checked.check)
        trial = view.trial
        new_by_id = {revision.change_id: revision for revision in new}
        follow_ups = {change_id: revision.follow_up_message for change_id, revision in new_by_id.items()}
        if view.has_only_own_commits:
            written = await self.history.rebase(trial, checked.commits, follow_ups)
            commits = written
        else:
            written = await self.history.append(trial, checked.commits, follow_ups)
            commits = [*trial.commits, *written]

        latest = await self.read()  # the check took time, and more revisions may have been queued during the turn
        landings = []
        for change in latest.group_submitted(commits):
            outcome = change.outcome(ChangeState.LANDED)
            if revision := new_by_id.get(change.id):
                outcome = await self._describe_new(_for_review(change, trial.target), checked.check, revision)
            landings.append(_with_own_commits(outcome, change, {commit.id for commit in written}))
        await self.require_open(latest)

        top = commits[-1].id
        async with self._publishing:
            # This comes before the push, so that the next worker recognises the commits as ours after a kill.
            await self.records.record([], passed=await self._repository.checker.digest(top))
            if refused := await self.records.confirm([revision.claim for revision in new], base=trial.target):
                raise RevisionsRefused(refused)
            await self.refs.swap(trial.head, top)
            await self.records.record(landings)


def _list_unrecorded(view: PullBranchView) -> list[SeriesChange]:
    changes = view.group_submitted(view.trial.commits)
    return [change for change in changes if change.revision > change.record.landed_revision]


def _for_review(change: SeriesChange, target: str) -> SeriesChange:
    """Return a change without its merges, whose diffs would show the target's work."""
    commits = [commit for commit in change.commits if not commit.is_merge]
    return change._replace(commits=commits or [replace(change.commits[-1], parent=target)])


def _with_own_commits(outcome: ChangeOutcome, change: SeriesChange, new_ids: set[str]) -> ChangeOutcome:
    """Return an outcome that names only commits which workers have written, because those may be rewritten."""
    own_ids = new_ids.union(change.record.commits)
    commits = [commit.id for commit in change.commits if commit.id in own_ids]
    return msgspec.structs.replace(outcome, revision=change.revision, commits=commits)
