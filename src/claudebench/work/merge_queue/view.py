"""Compares the landing branch with the target and with the server's records. Nothing here writes.

Git is the authority on what the series contains, and the server on what the user has decided. They differ after a
kill, and after the user has merged or moved a branch by hand.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from datetime import datetime
from itertools import islice, takewhile
from typing import TYPE_CHECKING, NamedTuple

from claudebench.client.records.change import ChangeOutcome, ChangeRecord, ChangeState, CodeChange, saved_branch_name
from claudebench.work.git.commit_log import read_log, read_paths
from claudebench.work.merge_queue.history import (
    as_duplicate,
    identify_commit,
    read_commits,
    read_merged_revisions,
    read_series,
)
from claudebench.work.merge_queue.merged import TARGET_COMMITS_MAX, find_merged
from claudebench.work.merge_queue.recorded_merges import MergeLoss, RecordedMerge, find_losses
from claudebench.work.model import LANDED, REASON_BYTES_MAX, fit

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from claudebench.client.records.change import SeriesRecord
    from claudebench.work.git.command import Git
    from claudebench.work.merge_queue.history import SeriesCommit
    from claudebench.work.merge_queue.merged import MergedCommits
    from claudebench.work.merge_queue.records import ChangeRecords
    from claudebench.work.merge_queue.refs import LandingRefs, Tips

RECENT_MERGES = 100  # the target's latest changes, which are compared with the user's decisions
TITLE_BYTES_MAX = 200


class SeriesChange(NamedTuple):
    """A change with its commits, oldest first. If the server does not know it, `record` has only the id."""

    record: ChangeRecord
    commits: list[SeriesCommit]

    @property
    def id(self) -> str:
        """The change's id."""
        return self.record.id

    @property
    def revision(self) -> int:
        """The latest revision among the commits."""
        return max(commit.revision for commit in self.commits)

    @property
    def name(self) -> str:
        """What the user calls the change: its task's id, or its own id if it has no task on this server."""
        return self.record.name

    @property
    def saved_branch(self) -> str:
        """The branch that keeps these commits when they leave the series."""
        return saved_branch_name(self.record.task_id, self.id, self.revision)

    def outcome(self, state: ChangeState, reason: str = "") -> ChangeOutcome:
        """Return the report for the server that these commits have reached a state."""
        return ChangeOutcome(
            id=self.id,
            task_id=self.commits[0].task_id,
            title=fit(self.commits[0].subject, TITLE_BYTES_MAX),
            state=state,
            revision=self.revision,
            commits=[commit.id for commit in self.commits],
            reason=fit(reason, REASON_BYTES_MAX),
        )


class ChangeRemoval(NamedTuple):
    """A change that leaves the series. `reason` continues a sentence that starts with the change's name.

    With `needs_answer`, it depends on a dropped change, so the user decides whether its task continues.
    """

    change: SeriesChange
    state: ChangeState
    reason: str
    conflicts: Sequence[str] = ()
    needs_answer: bool = False

    @property
    def is_recorded(self) -> bool:
        """Whether the server already knows of the removal."""
        return self.change.record.removed_revision >= self.change.revision


class WorkBase(NamedTuple):
    """A commit from which new work starts.

    Args:
        conflicts: its files with conflicts. The landing branch has none, because it evicts such changes.
        is_checked: False if it has work that may fail the setup or the check, and that its task must repair.
    """

    commit: str
    conflicts: Sequence[str] = ()
    is_checked: bool = True


@dataclass(slots=True, kw_only=True)
class SeriesView:
    """The series at one moment.

    Args:
        commits: the unmerged commits that stay in the series, in order.
        changes: the same commits, by change id.
        removals: the changes that must leave it, whether or not they would apply.
        findings: landings and merges that git shows, and the server has not recorded.
        elsewhere: changes that should be in the series, but whose commits this clone has never had.
        merged_commits: the commits of the merges among `findings`, unless this clone keeps them already.
        missing: the tasks that a change builds on, and whose own changes the series lacks. Each has a reason, which
            continues a sentence that starts with the task's id.
        is_linear: False if the branch has merge commits, which a rebuild omits.
    """

    tips: Tips
    series: SeriesRecord
    records: dict[str, ChangeRecord]
    commits: list[SeriesCommit] = field(default_factory=list)
    changes: dict[str, SeriesChange] = field(default_factory=dict)
    removals: list[ChangeRemoval] = field(default_factory=list)
    findings: list[ChangeOutcome] = field(default_factory=list)
    elsewhere: list[ChangeRecord] = field(default_factory=list)
    merged_commits: list[SeriesCommit] = field(default_factory=list)
    missing: dict[str, str] = field(default_factory=dict)
    is_linear: bool = True

    @property
    def needs_rebuild(self) -> bool:
        """Whether the landing branch is anything other than the target followed by `commits`."""
        parents = [*(commit.parent for commit in self.commits), self.tips.published]
        expected = [self.tips.target, *(commit.id for commit in self.commits)]
        return parents != expected or bool(self.removals)

    @property
    def is_branch_intact(self) -> bool:
        """Whether the published branch ends with exactly `commits`. The target may have moved since."""
        children_parents = [*(commit.parent for commit in self.commits[1:]), self.tips.published]
        return children_parents == [commit.id for commit in self.commits]

    @property
    def target_tip(self) -> str:
        """The target branch's own commit."""
        return self.tips.target

    @property
    def base(self) -> WorkBase:
        """The series' tip as it is, even if it needs a rebuild."""
        return WorkBase(self.tips.landed or self.tips.target)

    def find_merged_revision(self, record: ChangeRecord) -> int:
        """Return the latest revision of a change that is recorded or has been found as merged, or 0."""
        merges = [finding for finding in self.findings if finding.state is ChangeState.MERGED]
        return max([record.merged_revision, *(merge.revision for merge in merges if merge.id == record.id)])

    def find_rewritable(self, change_id: str) -> SeriesCommit | None:
        """Return a change's first commit in the series, if a revision may replace it."""
        change = self.changes.get(change_id)
        return change.commits[0] if change else None

    def group(self, commits: Iterable[SeriesCommit]) -> dict[str, SeriesChange]:
        """Return the changes to which commits belong, by id."""
        changes: dict[str, SeriesChange] = {}
        for commit in commits:
            record = self.records.get(commit.change_id) or ChangeRecord(id=commit.change_id)
            changes.setdefault(record.id, SeriesChange(record, [])).commits.append(commit)
        return changes


class BranchFacts(NamedTuple):
    """What git alone shows at two tips.

    Args:
        target_revisions: the revisions in the target's trailers, by change id.
        kept: the merged commits that this clone keeps under refs, by change id and revision.
    """

    tips: Tips
    commits: list[SeriesCommit]
    is_linear: bool
    merged: MergedCommits
    target_revisions: dict[str, int]
    kept: dict[str, dict[int, str]]


class SeriesReader:
    """Builds a `SeriesView`. Git's history is read again only after a branch has moved."""

    def __init__(self, git: Git, refs: LandingRefs, records: ChangeRecords) -> None:
        self._git = git
        self._refs = refs
        self._records = records
        self._facts: BranchFacts | None = None

    async def read(self, *, strict: bool = True, target: str = "", needed: Collection[str] = ()) -> SeriesView:
        """Return the view.

        Args:
            strict: False if the remote may be unreachable.
            target: the local target's tip, which then replaces the remote's.
            needed: further tasks whose changes are reported in `missing`.
        """
        # A landing is recorded after the branch has moved, so in this order git has every recorded landing.
        series, records = await self._records.list_open(self._records.series)
        if series.name != self._refs.local_series:  # work may have landed here before the remote was chosen
            _, local_records = await self._records.list_open(self._refs.local_series)
            records |= local_records
        expected = [record for record in records.values() if record.is_in_series]
        task_ids = {*needed, *(task_id for record in expected for task_id in record.required_ids)}
        tips = await self._refs.read(strict=strict)
        facts = await self._read_facts(tips._replace(target=target or tips.target), series.bases)
        mentioned = {commit.change_id for commit in facts.commits} | task_ids
        mentioned.update(islice(facts.target_revisions, RECENT_MERGES))
        known = {*records, *(record.task_id for record in records.values())}
        records |= await self._records.find(sorted(mentioned - known))
        facts = facts._replace(
            target_revisions=_without_forged(facts.target_revisions, records), kept=await self._refs.read_merged()
        )

        view = SeriesView(tips=facts.tips, series=series, records=records, is_linear=facts.is_linear)
        on_branch = view.group(facts.commits)
        is_outdated = any(change.revision < change.record.landed_revision for change in on_branch.values())
        if is_outdated and not tips.published:
            # This copy of the deleted branch is not what was merged. Recorded changes are judged by their own commits.
            on_branch = {change.id: change for change in on_branch.values() if not change.record.landed_revision}
        _report_trailers(view, facts.target_revisions)
        await self._report_own_merges(view, facts)
        for change in on_branch.values():
            remaining = await self._find_remaining(view, change, facts)
            if remaining and await self._seems_amended(remaining, view.tips.target):
                reason = f"was merged into a local branch, and {self._refs.target_name} seems to have an amended copy"
                view.removals.append(ChangeRemoval(remaining, ChangeState.PROBABLY_MERGED, reason))
            elif remaining:
                view.changes[change.id] = remaining
        staying = {commit.id for change in view.changes.values() for commit in change.commits}
        view.commits = [commit for commit in facts.commits if commit.id in staying]
        for change in view.changes.values():
            if change.revision > change.record.landed_revision:
                view.findings.append(change.outcome(ChangeState.LANDED))

        branch_revisions = {change.id: change.revision for change in on_branch.values()}
        if absent := [record for record in expected if record.landed_revision > branch_revisions.get(record.id, 0)]:
            await self._explain_absent(view, absent, facts)
        await self._find_missing(view, [record for record in records.values() if record.task_id in task_ids], facts)
        return view

    async def _read_facts(self, tips: Tips, bases: list[str]) -> BranchFacts:
        earlier = self._facts
        if earlier and earlier.tips == tips:
            return earlier
        reading = read_series(self._git, tips.landed or tips.target, tips.target, self._refs.target_ref, bases)
        if earlier and earlier.tips.target == tips.target:
            content = await reading
            revisions = earlier.target_revisions
        else:
            content, revisions = await asyncio.gather(reading, read_merged_revisions(self._git, tips.target))
        commits = content.commits
        if any(commit.revision <= revisions.get(commit.change_id, 0) for commit in commits):
            # A commit on top of the merged original, as after `git commit -C`, is not that original.
            below = await read_merged_revisions(self._git, commits[0].parent)
            commits = [
                as_duplicate(commit) if commit.revision == below.get(commit.change_id) else commit for commit in commits
            ]
        merged = await find_merged(self._git, commits, tips.target)
        self._facts = BranchFacts(tips, commits, content.is_linear, merged, revisions, kept={})
        return self._facts

    async def _report_own_merges(self, view: SeriesView, facts: BranchFacts) -> None:
        """Add a finding for each merge of this clone that the server lacks, even if its commit was rewritten since."""
        findings = []
        for record in view.records.values():
            for revision, commit in facts.kept.get(record.id, {}).items():
                if view.find_merged_revision(record) < revision <= record.revision:
                    state = ChangeState.MERGED
                    findings.append(ChangeOutcome(id=record.id, state=state, revision=revision, merged_into=commit))
        if not findings:
            return
        local_target = await self._refs.read_local_target()
        if not local_target or not await self._git.is_ahead(local_target, view.tips.target):  # nothing is left to push
            view.findings += findings

    async def _seems_amended(self, change: SeriesChange, target: str) -> bool:
        """Return whether a local merge may have been pushed without its trailer. An amend keeps author and date."""
        if not change.record.is_unpushed:
            return False
        revisions = [target, f"^{change.commits[0].parent}"]
        pushed = await read_log(self._git, revisions, f"--max-count={TARGET_COMMITS_MAX}")
        authors = [commit.author for commit in pushed if not identify_commit(commit).task_id]
        return change.commits[-1].author in authors

    async def _find_remaining(self, view: SeriesView, change: SeriesChange, facts: BranchFacts) -> SeriesChange | None:
        """Return the part of a change that stays in the series. Add the rest to the view's findings and removals."""
        record = change.record
        target_name = self._refs.target_name
        if await self._has_merged_replaced_revision(change, facts):
            reason = f"was corrected, but {target_name} has received it without the correction"
            view.removals.append(ChangeRemoval(change, ChangeState.SET_ASIDE, reason))
            return None
        known_revision = max(view.find_merged_revision(record), facts.target_revisions.get(change.id, 0))
        is_corrected = not known_revision and 0 < record.rejected_revision < change.revision
        if is_corrected and change.commits[-1].id in facts.merged.mixed:
            # The other edits may be the very lines that the correction deletes. A folded commit has no trace of them.
            reason = f"is probably merged, but {target_name} may lack its correction"
            view.removals.append(ChangeRemoval(change, ChangeState.PROBABLY_MERGED, reason))
            return None

        def is_merged(commit: SeriesCommit) -> bool:
            return commit.revision <= known_revision or commit.id in facts.merged.certain

        merged = list(takewhile(is_merged, change.commits))
        unmerged = change.commits[len(merged) :]
        if merged and merged[-1].revision > record.merged_revision:
            kept = facts.kept.get(record.id, {})
            view.merged_commits += [commit for commit in merged if commit.revision not in kept]
            finding = SeriesChange(record, merged).outcome(ChangeState.MERGED)
            finding.merged_into = view.tips.target
            view.findings.append(finding)
        if not unmerged:
            return None

        # A small difference may be a correction, which must not be lost. A rejected change has its agent already.
        may_ask = not known_revision and not merged and not record.awaits_revision
        if may_ask and facts.merged.has_copies(unmerged):
            reason = f"is probably merged: {target_name} has nearly all its words"
            if is_corrected:
                reason = f"is probably merged, but {target_name} may lack its correction"
            view.removals.append(ChangeRemoval(change, ChangeState.PROBABLY_MERGED, reason))
            return None
        removed = [commit for commit in unmerged if commit.revision <= record.removed_revision]
        if removed:
            state = ChangeState.DROPPED if removed[-1].revision <= record.dropped_revision else ChangeState.EVICTED
            view.removals.append(ChangeRemoval(SeriesChange(record, removed), state, f"was {state}"))
        remaining = [commit for commit in unmerged if commit.revision > record.removed_revision]
        return SeriesChange(record, remaining) if remaining else None

    async def _has_merged_replaced_revision(self, change: SeriesChange, facts: BranchFacts) -> bool:
        """Return whether the target has gained a revision after a correction was folded into it.

        A replay would then keep whatever the correction has deleted, because the folded commit has no trace of that.
        """
        first = change.commits[0]
        target_revision = facts.target_revisions.get(change.id, 0)
        if not change.record.restored_revision < target_revision < change.revision:  # a restoration corrects nothing
            return False
        if target_revision >= first.revision:
            return await self._has_merged_withdrawn_file(change, facts)
        base_revisions = await read_merged_revisions(self._git, first.parent)
        return base_revisions.get(change.id, 0) < target_revision

    async def _has_merged_withdrawn_file(self, change: SeriesChange, facts: BranchFacts) -> bool:
        """Return whether the target's copy of a change adds a file that the series does not know.

        A correction that stays a separate commit still takes the files that it deletes out of the earlier commits.
        """
        base = change.commits[0].parent
        copies = await read_log(self._git, [facts.tips.target, f"^{base}"], f"--grep={change.id}")
        if not copies:
            return False
        unknown_paths = await read_paths(self._git, copies) - await read_paths(self._git, facts.commits)
        added = await self._git.changed_paths(base, facts.tips.target, status="A")
        return not unknown_paths.isdisjoint(added)

    async def _explain_absent(self, view: SeriesView, absent: list[ChangeRecord], facts: BranchFacts) -> None:
        """Add the changes that the branch has lost to the view. They are merged, or else they are set aside."""
        ids = [commit for record in absent for commit in record.commits]
        commits = await read_commits(self._git, ids, in_order=True)
        by_id = {commit.id: commit for commit in commits}
        facts = facts._replace(merged=await find_merged(self._git, commits, view.tips.target))
        for record in absent:
            if not record.commits or not by_id.keys() >= set(record.commits):
                if view.find_merged_revision(record) < record.landed_revision:
                    view.elsewhere.append(record)
                continue
            change = SeriesChange(record, [by_id[commit_id] for commit_id in record.commits])
            if remaining := await self._find_remaining(view, change, facts):
                state = ChangeState.EVICTED if record.awaits_revision else ChangeState.SET_ASIDE
                view.removals.append(ChangeRemoval(remaining, state, f"was removed from {LANDED} by hand"))

    async def _find_missing(self, view: SeriesView, needed: list[ChangeRecord], facts: BranchFacts) -> None:
        """Fill `view.missing` with the needed changes that have landed before, and are not in the series now."""
        on_branch = {*view.changes, *(removal.change.id for removal in view.removals)}
        merges = []
        for record in needed:
            has_no_work = record.landed_revision <= record.dropped_revision
            if record.id in on_branch or has_no_work or record.state is ChangeState.PROBABLY_MERGED:
                continue
            merged_revision = view.find_merged_revision(record)
            if record.is_in_series and merged_revision < record.landed_revision:
                view.missing[record.name] = "has landed in another clone"
            elif not merged_revision:
                view.missing[record.name] = f"has left {LANDED}"
            elif facts.target_revisions.get(record.id, 0) < merged_revision:
                found = [finding.merged_into for finding in view.findings if finding.id == record.id]
                commits = list(facts.kept.get(record.id, {}).values()) or record.commits
                merges.append(RecordedMerge(record.id, found[0] if found else record.merged_into, commits))
        for change_id, loss in (await find_losses(self._git, merges, view.tips.target)).items():
            record = view.records[change_id]
            if loss is MergeLoss.UNDONE:
                view.missing[record.name] = f"was merged, but is not on {self._refs.target_name}"
            elif loss is MergeLoss.UNSEEN and not await self._may_be_rewritten(view, record):
                view.missing[record.name] = f"was merged in another clone, but is not found on {self._refs.target_name}"

    async def _may_be_rewritten(self, view: SeriesView, record: ChangeRecord) -> bool:
        """Return whether the target may have an amended copy of a merge whose commits this clone has never had."""
        if record.series == view.series.name:  # the merge has reached this very target
            return True
        details = await self._records.read_details(record.id) or CodeChange()
        merged_at_s = int(datetime.fromisoformat(record.updated_at).timestamp())
        options = (f"--max-age={merged_at_s}", f"--max-count={TARGET_COMMITS_MAX}")
        newer = await read_log(self._git, [view.tips.target], *options)
        changed_paths = await read_paths(self._git, [commit for commit in newer if commit.parent])
        return any(file.path in changed_paths for file in details.files)


def _without_forged(target_revisions: dict[str, int], records: dict[str, ChangeRecord]) -> dict[str, int]:
    """Leave out the revisions that a task has never submitted. They would make all its real ones count as merged."""
    revisions = dict(target_revisions)
    for record in records.values():
        if record.task_id and revisions.get(record.id, 0) > record.revision:
            del revisions[record.id]
    return revisions


def _report_trailers(view: SeriesView, target_revisions: dict[str, int]) -> None:
    """Add a finding for each revision that the target names, but that is not recorded as merged."""
    for record in view.records.values():
        revision = target_revisions.get(record.id, 0)
        if record.merged_revision < revision <= record.revision:
            finding = ChangeOutcome(
                id=record.id, state=ChangeState.MERGED, revision=revision, merged_into=view.tips.target
            )
            view.findings.append(finding)
