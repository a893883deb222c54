"""The user's decisions about changes: allow, approve, reword, reject, drop and merge.

A drop and a merge each have a forecast, which takes no lock. The queue thus keeps running while the user reads it.
"""

from __future__ import annotations

from contextlib import nullcontext, suppress
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.client.records.change import (
    ChangeOutcome,
    ChangeState,
    CheckResult,
    CodeChange,
    LineComment,
    ScreeningFinding,
)
from claudebench.client.records.pull_request import PullRequestRecord, is_pull_series
from claudebench.client.typed_calls import as_async
from claudebench.client.worker.job import to_utf8
from claudebench.errors import ClaudeBenchError, Conflict, InvalidParams, Stale
from claudebench.work.forge.issues.records import find_issue
from claudebench.work.forge.links import PULL_REQUESTS_COMMAND
from claudebench.work.git.command import GitError
from claudebench.work.merge_queue import target
from claudebench.work.merge_queue.builds_on import BuildGraph
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.model import WORK_COMMAND, ReviewRemarks, is_taken_over
from claudebench.work.review.executor import reword_or_explain
from claudebench.work.review.items import read_item
from claudebench.work.review.preview.source import PreviewSource, build_merge, find_pull_request
from claudebench.work.review.repository import (
    digest_from_git,
    find_change,
    list_open_records,
    list_tasks,
    read_reviewed_series,
)
from claudebench.work.review.status import UNFINISHED

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.client.client import Client
    from claudebench.work.merge_queue.view import ChangeRemoval, SeriesChange
    from claudebench.work.review.repository import NamedChange, ReviewedSeries


class DependentTask(msgspec.Struct):
    """An unfinished task that builds on a rejected or dropped one."""

    id: str
    text: str


class AffectedWork(NamedTuple):
    """The names of the landed changes that build on a change, and the unfinished tasks that do."""

    changes: list[str]
    tasks: list[DependentTask]


class AffectedChange(msgspec.Struct, rename="camel"):
    """A change that is left out of a merge, or leaves the series. `ChangeRemoval` describes the fields."""

    id: str
    reason: str
    state: ChangeState
    conflicts: list[str]
    needs_answer: bool


class ReviewRejection(msgspec.Struct, rename="camel", kw_only=True):
    """The result of a rejection.

    Args:
        agent: the program whose conversation this clone can resume; '' if a new conversation starts.
        obstacle: why no worker takes the task now, or ''. `next_step` is a command that helps.
        was_merged: whether the target already has the rejected revision.
        held_back: the landed changes that build on it. They cannot be merged before its next revision.
    """

    id: str
    agent: str = ""
    obstacle: str = ""
    next_step: str = ""
    was_merged: bool
    dependents: list[DependentTask]
    held_back: list[str]


class DropForecast(NamedTuple):
    """What a drop would do to other work. With `only_closes`, the target has the change, and keeps it."""

    change: NamedChange
    evictions: list[AffectedChange]
    dependents: list[DependentTask]
    only_closes: bool
    pull_request: PullRequestRecord | None = None


class ReviewDrop(msgspec.Struct, rename="camel", kw_only=True):
    """The result of a drop. `branch` keeps the work. With `needs_rebuild`, the landing branch still has it."""

    id: str
    branch: str
    only_closed: bool
    dependents: list[DependentTask]
    evictions: list[AffectedChange] = []
    pull_request: PullRequestRecord | msgspec.UnsetType = msgspec.UNSET
    needs_rebuild: bool = False


class MergeForecast(NamedTuple):
    """What a merge would do.

    Args:
        unshown: its changes that the user has neither approved, nor been shown in the terminal.
        details: the content of each of its changes, by name.
        unapproved: the names of the changes that stay in the series, because only the approved ones are merged.
    """

    proposal: target.MergeProposal
    unshown: list[SeriesChange]
    details: dict[str, CodeChange]
    unapproved: list[str]


class ReviewMerge(msgspec.Struct, rename="camel", kw_only=True):
    """The result of a merge. `problem` is why the rest of the series is not rebuilt yet, or ''."""

    target: str
    remote: str
    merged: list[str]
    commits: int
    check: CheckResult
    left_out: list[AffectedChange]
    evictions: list[AffectedChange]
    problem: str
    setup_advice: str


class ReviewRewording(msgspec.Struct, rename="camel"):
    """The result of a new commit message. With `was_approved`, an approval has ended."""

    id: str
    subject: str
    was_approved: bool


class ReviewAllowance(msgspec.Struct, rename="camel", omit_defaults=True):
    """The findings that the user allows for a task's change."""

    id: str
    findings: list[ScreeningFinding]
    is_taken_over: bool = False
    is_for_pull_request: bool = False


async def has_unapproved_issue(client: Client, name: str) -> bool:
    """Return whether the next thing to allow for a task is an outsider's text."""
    change = find_change(client, None, name)
    if not change.task or (change.record and change.record.findings):
        return False
    issue = await find_issue(as_async(client), change.name)
    return issue is not None and issue.has_unapproved_text


def read_allowance(client: Client, name: str) -> ReviewAllowance:
    """Return the findings that have stopped a change."""
    change = find_change(client, None, name)
    if not change.record or not change.record.findings:
        raise Conflict(f"{change.name} has nothing to allow; to see its state, type: claudebench review {change.name}")
    return ReviewAllowance(
        change.name,
        change.record.findings,
        bool(change.task and is_taken_over(change.task)),
        is_pull_series(change.record.series),
    )


def allow(client: Client, allowance: ReviewAllowance) -> None:
    """Allow the findings that the user has read. The server refuses if the change has others by now."""
    client.change.allow(allowance.id, fingerprints=[finding.fingerprint for finding in allowance.findings])


async def approve(client: Client, series: ReviewedSeries, name: str) -> None:
    """Approve a change as `series` has it. Raise `Conflict` if it has another revision or patch by now."""
    change = find_change(client, series, name)
    in_git = series.unmerged.get(change.id)
    if not in_git:
        raise Conflict(f"Nothing was approved, because {change.name} {_explain_absence(series, change)}.")
    client.change.approve(change.id, digest=await _agree_on_digest(series, change, in_git))


async def _agree_on_digest(series: ReviewedSeries, change: NamedChange, in_git: SeriesChange) -> str:
    """Return the digest of a change as `series` has it. If the server has another one, refresh the stored details."""
    digest = await digest_from_git(series.repository, in_git)
    if not change.record or change.record.digest != digest:
        async with series.landing.take_turn() as view:
            await series.landing.refresh_details(view, [change.id])
    return digest


def find_rewordable(client: Client, series: ReviewedSeries, name: str) -> SeriesChange:
    """Return a change whose message the user can replace, or raise `Conflict` before they have written one."""
    change = find_change(client, series, name)
    record = change.record
    if record and record.is_in_series and is_pull_series(record.series):
        raise Conflict(
            f"{change.name} is in a pull request. Edit its title and description on the forge. "
            f"To replace the commit message too, type: claudebench task takeover {change.name} --submit -m MESSAGE"
        )
    if change.task and read_item(change.task).has_unfinished_work:
        raise Conflict(
            f"{change.name} is unfinished. To submit it with your message, type: "
            f"claudebench task takeover {change.name} --submit -m MESSAGE"
        )
    in_git = series.unmerged.get(change.id)
    if not in_git:
        raise Conflict(f"{change.name} cannot be reworded, because it {_explain_absence(series, change)}.")
    if not change.task:
        raise Conflict(f"{change.name} belongs to no task; merge it, and then change its message with git")
    if not in_git.record.accepts(in_git.revision):
        raise Conflict(f"{change.name} is sent back; reword it when its revision has landed")
    return in_git


async def reword(client: Client, series: ReviewedSeries, in_git: SeriesChange, message: str) -> ReviewRewording:
    """Replace a change's commit message. A running executor may be the one that does it."""
    digest = await _agree_on_digest(series, find_change(client, series, in_git.name), in_git)
    wanted = client.change.reword(in_git.id, digest=digest, message=message).new_message
    assert wanted
    while True:
        with suppress(Stale):  # someone else has moved the branch, so start again from there
            await reword_or_explain(series.repository, series.landing, in_git.id, wanted)
            break
    record = client.change.get(in_git.id)
    if record.merged_revision >= in_git.revision:
        raise Conflict(f"{in_git.name} was merged meanwhile, as `{record.subject}`. To change that message, use git.")
    if record.new_message or not record.is_accepted:
        problem = record.new_message.problem if record.new_message else ""
        reason = problem or f"It has changed meanwhile; to see how, type: claudebench review {in_git.name}"
        raise Conflict(f"{in_git.name} is not reworded. {reason}")
    return ReviewRewording(in_git.name, record.subject, was_approved=bool(in_git.record.approved_by))


async def reject(
    client: Client,
    series: ReviewedSeries | None,
    name: str,
    reason: str,
    author: str,
    *,
    comments: Sequence[LineComment] = (),
    digest: str | None = None,
) -> ReviewRejection:
    """Return a change to its agent. It stays in the series meanwhile, so no branch moves and no check runs.

    Raises:
        Conflict: `digest` is given, and the server has another one by now.
    """
    async with series.landing.refs.lock_merges() if series else nullcontext():
        change = find_change(client, series, name)
        if series and change.id in series.changes:  # a merge may have taken it since the series was read
            series = await read_reviewed_series(series.repository, series.landing)
            change = find_change(client, series, change.id)
        landed = _report_unrecorded(series, change)
        if series:  # their code comes from git, and only this clone knows the values of its ignored files
            comments = series.repository.screener.mask(list(comments))
            landed = await _correct_stored_diff(series, change) or landed
        record = client.change.reject(
            change.id,
            reason=reason,
            comments=list(comments),
            instance_id=author,
            digest=digest,
            series=series.landing.name if series and landed else None,
            landed=landed,
        )
    affected = find_dependants(client, record.name)
    rejection = ReviewRejection(
        id=record.task_id,
        was_merged=record.merged_revision >= record.landed_revision > 0,
        dependents=affected.tasks,
        held_back=affected.changes,
    )
    if series:
        rejection.was_merged |= series.is_unpushed(record.id)
        state = series.repository.conversations.get(record.id)
        rejection.agent = state.agent if state and state.conversation else ""
    why = client.task.why(record.task_id)
    # A busy worker takes the task by itself.
    if why.status == "pending" and why.next_step and why.reason != "capacity":
        rejection.obstacle = why.explanation
        rejection.next_step = why.next_step
        if is_pull_series(record.series) and why.next_step == WORK_COMMAND:
            rejection.next_step = PULL_REQUESTS_COMMAND
    return rejection


async def foresee_drop(client: Client, series: ReviewedSeries, name: str) -> DropForecast:
    """Return what a drop would do, as far as that is known without a check."""
    change = find_change(client, series, name)
    record = change.record
    _require_unmerged(series, change)
    if not record:
        raise Conflict(f"{change.name} has no change; to cancel it, type: claudebench task cancel {change.name}")
    is_dropped = record.state is ChangeState.DROPPED
    only_closes = record.state is ChangeState.PROBABLY_MERGED or (is_dropped and record.merged_revision > 0)
    if only_closes or is_dropped:
        return DropForecast(change, evictions=[], dependents=[], only_closes=only_closes)
    if is_pull_series(record.series):
        return await _foresee_pull_request_drop(client, change, record.series)
    evictions = await series.landing.foresee_drop(series.view, [change.id])
    return DropForecast(change, list_affected(evictions), find_dependants(client, change.name).tasks, only_closes=False)


def _require_unmerged(series: ReviewedSeries, change: NamedChange) -> None:
    if _is_merged(series, change):
        advice = f'; to have it corrected, type: claudebench review reject {change.name} "REASON"'
        raise Conflict(f"{change.name} is already merged{advice if change.task else ''}")


async def _foresee_pull_request_drop(client: Client, change: NamedChange, series_name: str) -> DropForecast:
    pull_request = await PullRequestRecords(as_async(client)).find(series_name)
    dependents = find_dependants(client, change.name).tasks
    return DropForecast(change, evictions=[], dependents=dependents, only_closes=False, pull_request=pull_request)


async def drop(
    client: Client, series: ReviewedSeries, forecast: DropForecast, author: str, digest: str | None = None
) -> ReviewDrop:
    """Save a change on its branch, and record the drop. The next rebuild omits the change, so no check runs here."""
    change = forecast.change
    in_git = series.changes.get(change.id)
    if in_git:
        await series.landing.refs.keep_locally(in_git.saved_branch, in_git.commits[-1].id)
        if forecast.only_closes and in_git.record.is_in_series:
            # The server must first record that it is probably merged, or the drop would cancel its task.
            await series.landing.rebuild()
    landed = _report_unrecorded(series, change)
    async with series.landing.refs.lock_merges():
        if in_git:  # a merge may have taken it since the forecast
            latest = await read_reviewed_series(series.repository, series.landing)
            _require_unmerged(latest, find_change(client, latest, change.id))
        record = client.change.drop(
            change.id, instance_id=author, digest=digest, series=series.landing.name if landed else None, landed=landed
        )
    result = ReviewDrop(
        id=change.name,
        branch=record.saved_branch or (change.record.saved_branch if change.record else ""),
        only_closed=forecast.only_closes,
        dependents=forecast.dependents,
        evictions=forecast.evictions,
        needs_rebuild=bool(in_git) and not forecast.only_closes,
        pull_request=forecast.pull_request or msgspec.UNSET,
    )
    if not result.branch and change.task:  # work that has not landed stays on its worktree's branch
        result.branch = read_item(change.task).branch
    if in_git:
        with suppress(MergeQueuePaused, GitError, ClaudeBenchError):  # the next rebuild does it too, or reports why not
            await series.landing.evict_without_check()
    if result.branch and not await series.repository.git.resolve(f"refs/heads/{result.branch}"):
        result.branch = ""  # only another clone has the commits
    return result


async def foresee_merge(client: Client, series: ReviewedSeries, names: Sequence[str]) -> MergeForecast:
    """Return what a merge of the named changes would do.

    Without names, it takes the changes that the user has approved, or all if there is no approval.

    Raises:
        Unauthorized: the client has only an agent's credentials.
    """
    user = client.change.request_merge(changes=[]).user
    change_ids = _select_changes(client, series, names, user, refusal="Nothing was merged")
    unapproved = []
    if change_ids and not names:
        unapproved = [change.name for change in _list_mergeable(series) if change.id not in change_ids]
    view = await series.merger.view_from_local_target(series.view)
    proposal = await series.merger.propose(view, change_ids)
    unprinted = [change for change in proposal.changes if series.shown.get(change.id) != proposal.digests[change.id]]
    unshown = [change for change in unprinted if not await _is_approved(series, change, user)]
    details = {change.name: await _read_details(series, change) for change in proposal.changes}
    return MergeForecast(proposal, unshown, details, unapproved)


async def choose_for_preview(client: Client, series: ReviewedSeries, names: Sequence[str]) -> PreviewSource:
    """Return what a merge with the same names would give, or the pull request of the only named change."""
    user = client.change.request_merge(changes=[]).user
    record = find_change(client, series, names[0]).record if len(names) == 1 else None
    if record and record.is_in_series and is_pull_series(record.series):
        return await find_pull_request(series.repository, record)
    return await build_merge(series, _select_changes(client, series, names, user, refusal="Nothing was started"))


def _select_changes(client: Client, series: ReviewedSeries, names: Sequence[str], user: str, refusal: str) -> list[str]:
    """Return the ids of the named changes, or without names of the ones that the user has approved."""
    if not names:
        return [change.id for change in _list_mergeable(series) if change.record.approved_by == user]
    change_ids = []
    for name in names:
        change = find_change(client, series, name)
        if change.id in change_ids:
            raise InvalidParams(f"{change.name} is named twice; name each change once")
        if change.id not in series.unmerged:
            raise Conflict(f"{refusal}, because {change.name} {_explain_absence(series, change)}.")
        change_ids.append(change.id)
    return change_ids


def _list_mergeable(series: ReviewedSeries) -> list[SeriesChange]:
    return [change for change in series.unmerged.values() if not series.merger.is_merged_elsewhere(change)]


async def _read_details(series: ReviewedSeries, change: SeriesChange) -> CodeChange:
    """Return a change's files and warnings from git, with its check and its agent's remarks from the server."""
    details = await series.repository.describe(change)
    stored = await series.landing.records.read_details(change.id) or CodeChange()
    details.check = stored.check
    ReviewRemarks.of(stored).add_to(details)
    return details


async def merge(series: ReviewedSeries, proposal: target.MergeProposal) -> ReviewMerge:
    """Merge the proposed revisions, and no others, into the local target."""
    if proposal.changes:
        result = await series.merger.merge(proposal)
    else:
        result = target.MergeResult([], CheckResult("unchecked"), proposal.left_out, evictions=[])
    return ReviewMerge(
        target=series.repository.project.target,
        remote=series.repository.project.remote,
        merged=[change.name for change in result.changes],
        commits=sum(len(change.commits) for change in result.changes),
        check=result.check,
        left_out=list_affected(result.left_out),
        evictions=list_affected(result.evictions),
        problem=result.problem,
        setup_advice=result.setup_advice,
    )


def list_affected(removals: Iterable[ChangeRemoval]) -> list[AffectedChange]:
    """Return the removals as review prints them."""
    return [
        AffectedChange(
            id=removal.change.name,
            reason=to_utf8(removal.reason),
            state=removal.state,
            conflicts=[to_utf8(path) for path in removal.conflicts],
            needs_answer=removal.needs_answer,
        )
        for removal in removals
    ]


def _report_unrecorded(series: ReviewedSeries | None, change: NamedChange) -> ChangeOutcome | None:
    """Return what git shows and the server has not recorded. Raise `Conflict` if neither has the change."""
    outcome = _find_unrecorded(series, change) if series else None
    if series and outcome:
        return series.repository.screener.mask(outcome)
    if not change.record:
        raise Conflict(f"{change.name} has no change; to see why, type: claudebench task why {change.name}")
    return None


async def _correct_stored_diff(series: ReviewedSeries, change: NamedChange) -> ChangeOutcome | None:
    """Return the outcome that replaces a false stored diff, because the next revision is compared with it."""
    in_git = series.unmerged.get(change.id)
    record = change.record
    if not in_git or not record or not record.details or record.state is not ChangeState.LANDED:
        return None
    if record.digest == await digest_from_git(series.repository, in_git):
        return None
    outcome = await series.repository.describe_landing(
        in_git, record.details.check, record.details.author, ReviewRemarks.of(record.details)
    )
    return series.repository.screener.mask(outcome)


def _find_unrecorded(series: ReviewedSeries, change: NamedChange) -> ChangeOutcome | None:
    for finding in reversed(series.view.findings):
        if finding.id == change.id:
            return finding
    if change.id in series.changes and change.id not in series.view.records:
        return series.changes[change.id].outcome(ChangeState.LANDED)
    return None


async def _is_approved(series: ReviewedSeries, change: SeriesChange, user: str) -> bool:
    """Return whether a user has approved a change as git has it."""
    record = change.record
    return record.approved_by == user and record.digest == await digest_from_git(series.repository, change)


def _is_merged(series: ReviewedSeries, change: NamedChange) -> bool:
    record = change.record
    return record is not None and (record.state is ChangeState.MERGED or series.is_unpushed(change.id))


def _explain_absence(series: ReviewedSeries, change: NamedChange) -> str:
    """Return why a change is not in the series, as the end of a sentence that starts with its name."""
    record = change.record
    if _is_merged(series, change):
        return "is already merged"
    if record and record.state is ChangeState.DROPPED:
        return "was dropped"
    if record and is_pull_series(record.series):
        return f"can only be merged through its pull request. `claudebench review {change.name}` has the link"
    if record and record.saved_branch:
        return f"has left the landing branch. `claudebench review {change.name}` shows why"
    if record and record.is_in_series:
        return "has landed in another clone"
    return "has not landed yet"


def find_dependants(client: Client, name: str) -> AffectedWork:
    """Return the landed changes and the unfinished tasks that build on a change."""
    tasks = {task.id: task for status in UNFINISHED for task in list_tasks(client, status)}
    dependants = BuildGraph(list_open_records(client).values(), tasks.values()).list_dependants(name)
    return AffectedWork(
        dependants.changes, [DependentTask(task_id, tasks[task_id].text) for task_id in dependants.tasks]
    )
