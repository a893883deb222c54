"""Merges changes of the series into the user's local target branch. Nothing is pushed to the target.

A merge has two steps, so that the queue keeps running while the user reads a question. `propose` takes no lock.
`merge` then takes no patch other than the proposed ones.
"""

from __future__ import annotations

import hashlib
import os
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from msgspec import structs

from claudebench.client.generated.types import ChangeRevision
from claudebench.client.records.change import ChangeState
from claudebench.errors import ClaudeBenchError, Conflict, join_names
from claudebench.work.git.command import Git, GitError
from claudebench.work.merge_queue.builds_on import BuildGraph
from claudebench.work.merge_queue.history import patch_digests
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.merge_queue.replay import top_of
from claudebench.work.merge_queue.view import ChangeRemoval
from claudebench.work.model import list_names

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from claudebench.client.records.change import CheckResult
    from claudebench.work.merge_queue.history import SeriesCommit
    from claudebench.work.merge_queue.landing import LandingSeries
    from claudebench.work.merge_queue.plan import CheckedSeries, RebuildPlan
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.merge_queue.view import SeriesChange, SeriesView

APPROVAL_ENDED = "the approval of {} has ended"
DECIDED_MEANWHILE = "someone has rejected or dropped {}"


class MergeProposal(NamedTuple):
    """What a merge would do, as far as that is known without a check.

    Args:
        digests: the `digest_changes` of the changes to merge.
        is_exact: whether the user has named the changes. Then all of them are merged, or none.
        left_out: rejected changes and those that need them, unless `is_exact`.
        evictions: other changes that would no longer apply afterwards.
    """

    changes: list[SeriesChange]
    digests: dict[str, str]
    is_exact: bool
    left_out: list[ChangeRemoval]
    evictions: list[ChangeRemoval]


class MergeStart(NamedTuple):
    """Where a merge starts: a `view_from_local_target`, the local target's tip, and the base of the series."""

    view: SeriesView
    old_target: str
    base: str


class MergeResult(NamedTuple):
    """What a merge has done.

    Args:
        problem: why the rest of the series could not be rebuilt afterwards, or ''.
        setup_advice: what the user should run in their checkout now, or ''.
    """

    changes: list[SeriesChange]
    check: CheckResult
    left_out: list[ChangeRemoval]
    evictions: list[ChangeRemoval]
    problem: str = ""
    setup_advice: str = ""


async def digest_changes(git: Git, changes: Collection[SeriesChange]) -> dict[str, str]:
    """Return a text for each change id that identifies its revision, patch and message. It survives a rebuild."""
    patches = await patch_digests(git, [commit for change in changes for commit in change.commits])

    def digest(commit: SeriesCommit) -> str:
        return f"{commit.revision}:{patches[commit.id]}:{hashlib.sha256(os.fsencode(commit.message)).hexdigest()}"

    return {change.id: " ".join(map(digest, change.commits)) for change in changes}


class TargetMerger:
    """Merges changes of the landing branch into the local target."""

    def __init__(self, repository: Repository, series: LandingSeries) -> None:
        self._repository = repository
        self._series = series

    async def view_from_local_target(self, view: SeriesView) -> SeriesView:
        """Return the view without the changes that the user has merged, but not yet pushed to the remote.

        Raises:
            Conflict: the local target and the remote's have diverged.
        """
        local = await self._series.refs.read_local_target()
        git = self._repository.git
        project = self._repository.project
        if not project.remote or not local or not await git.is_ahead(local, view.tips.target):
            return view
        if await git.is_ahead(view.tips.target, local):
            remote_target = self._repository.target_name
            raise Conflict(f"{project.target} and {remote_target} have diverged. Pull, then merge again.")
        return await self._series.read(strict=False, target=local)

    def is_merged_elsewhere(self, change: SeriesChange) -> bool:
        """Return whether another clone has merged a change, and has not pushed it. Only naming it merges it again."""
        return change.record.is_unpushed and change.record.merge_clone != self._series.refs.local_series

    async def plan(self, view: SeriesView, change_ids: Collection[str] = ()) -> RebuildPlan:
        """Replay only some changes on the target, as `propose` selects them."""
        return await self._series.planner.plan(view, _exclude_others(view, change_ids or self._list_mergeable(view)))

    def _list_mergeable(self, view: SeriesView) -> list[str]:
        return [change.id for change in view.changes.values() if not self.is_merged_elsewhere(change)]

    async def list_bases(self, view: SeriesView, change_ids: Collection[str]) -> list[str]:
        """Return the ids of the other changes on which some changes build."""
        overlaps = await self._series.read_overlaps(view, view.commits)
        records = [structs.replace(other.record, overlaps=overlaps[other.id]) for other in view.changes.values()]
        ids = {record.name: record.id for record in records}
        return [ids[name] for name in BuildGraph(records).list_bases(view.changes[key].name for key in change_ids)]

    async def propose(self, view: SeriesView, change_ids: Collection[str] = ()) -> MergeProposal:
        """Plan a merge of some changes of a `view_from_local_target`, or without ids of all that are not rejected.

        Raises:
            Conflict: a named change is rejected, or cannot do without another change.
        """
        wanted = change_ids or self._list_mergeable(view)
        plan = await self.plan(view, wanted)
        left_out = [removal for removal in plan.removals if removal.change.id in wanted]
        if change_ids and left_out:
            raise Conflict(await self._explain_refusal(view, left_out[0], wanted))
        chosen = [step.source for step in plan.steps]
        changes = view.group(chosen)
        rest = [commit for commit in view.commits if commit.change_id not in changes]
        afterwards = await self._series.planner.plan(replace(view, commits=chosen + rest))
        return MergeProposal(
            changes=list(changes.values()),
            digests=await digest_changes(self._repository.git, changes.values()),
            is_exact=bool(change_ids),
            left_out=left_out,
            evictions=[removal for removal in afterwards.removals if removal not in view.removals],
        )

    async def merge(self, proposal: MergeProposal) -> MergeResult:
        """Check the proposed changes on the local target, move it there, and replay the rest of the series on it.

        Raises:
            Conflict: a change is no longer as proposed, or uncommitted work is in the way. Nothing is merged.
            MergeQueuePaused: the check fails, or the remote is unusable. Nothing is merged.
        """
        async with self._series.take_turn() as view:
            return await self.merge_in_turn(await self.read_start(view), proposal, approvals={})

    async def read_start(self, view: SeriesView) -> MergeStart:
        """Return where a merge starts, given the view of the caller's turn."""
        old_target = await self._series.refs.read_local_target()
        return MergeStart(await self.view_from_local_target(view), old_target, base=view.tips.target)

    async def merge_in_turn(
        self, start: MergeStart, proposal: MergeProposal, approvals: Mapping[str, str]
    ) -> MergeResult:
        """Merge for a caller that has the turn. `approvals` has the digests whose requests must stand, by change id."""
        view = start.view
        checked = await self._build_proposal(view, proposal)
        changes = view.group(checked.commits)
        claims = [
            ChangeRevision(id=change.id, revision=change.revision, digest=approvals[change.id] if approvals else None)
            for change in changes.values()
        ]
        new_target = top_of(view.tips.target, checked.commits)
        changed_paths = await self._repository.git.changed_paths(start.old_target or view.tips.target, new_target)
        async with self._series.refs.lock_merges():
            if refused := await self._series.records.confirm(claims, base=start.base):
                names = list_names([changes[change_id].name for change_id in refused])
                cause = APPROVAL_ENDED if approvals else DECIDED_MEANWHILE
                raise Conflict(f"Nothing was merged, because {cause.format(names)} during the check.")
            await self._series.refs.move_local_target(start.old_target, new_target)

        failing = [removal for removal in checked.removals if removal.change.id in proposal.digests]
        result = MergeResult(
            list(changes.values()),
            checked.check,
            left_out=[*proposal.left_out, *failing],
            evictions=[],
            setup_advice=self._repository.advise_setup(changed_paths),
        )
        try:
            await self._series.keep_merged(checked.commits)
            if self._repository.project.remote:
                await self._series.records.finish_merge(claims)
            rest = await self._series.rebuild_in_turn(await self._series.record_findings())
        except (ClaudeBenchError, GitError, MergeQueuePaused) as error:
            return result._replace(problem=str(error))  # the merge is done, and the next rebuild continues here
        return result._replace(evictions=[removal for removal in rest.removals if not removal.is_recorded])

    async def _build_proposal(self, view: SeriesView, proposal: MergeProposal) -> CheckedSeries:
        """Return the proposed changes as commits on the target that have passed the check."""
        digests = await digest_changes(
            self._repository.git, [change for change in view.changes.values() if change.id in proposal.digests]
        )
        if altered := [
            change.name for change in proposal.changes if digests.get(change.id) != proposal.digests[change.id]
        ]:
            raise Conflict(f"Nothing was merged, because {list_names(altered)} changed meanwhile. Review again.")
        others = _exclude_others(view, proposal.digests)
        if not proposal.is_exact:
            return await self._series.planner.build_passing(view, others)

        checked = await self._series.planner.build(view, others)
        self._series.checks.forget_failures()
        for removal in checked.removals:
            if removal.change.id in proposal.digests:
                raise Conflict(await self._explain_refusal(view, removal, proposal.digests))
        if checked.check.has_failed:
            description = self._series.planner.describe(view, checked.commits)
            raise MergeQueuePaused(
                f"Nothing was merged, because the check fails on {description}. "
                "If another change is needed, merge them together.",
                checked.check,
            )
        return checked

    async def _explain_refusal(self, view: SeriesView, removal: ChangeRemoval, wanted: Collection[str]) -> str:
        """Return why a chosen change cannot be merged, with the other changes that the merge needs."""
        change = removal.change
        message = f"Nothing was merged, because {change.name} {removal.reason}."
        if not change.record.accepts(change.revision):
            return message
        needed = [view.changes[change_id] for change_id in await self.list_bases(view, wanted)]
        if not needed:
            return message
        advice = f"Merge it together with {join_names([base.name for base in needed])}"
        if rejected := [base.name for base in needed if base.record.awaits_revision]:
            advice += f", but first wait for the revision of {list_names(rejected)}, which you rejected"
        return f"{message} {advice}."


def _exclude_others(view: SeriesView, wanted: Collection[str]) -> list[ChangeRemoval]:
    """Return the changes that are not wanted or are rejected, so that a plan omits them and their dependants."""
    excluded = []
    for change in view.changes.values():
        if change.id not in wanted:
            excluded.append(ChangeRemoval(change, ChangeState.EVICTED, "was not chosen"))
        elif not change.record.accepts(change.revision):
            excluded.append(ChangeRemoval(change, ChangeState.EVICTED, "was rejected, and is not revised yet"))
    return excluded
