"""The lines that review prints before and after a decision."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.cli.output import with_workspace
from claudebench.cli.review.display import shorten
from claudebench.client.records.change import ChangeState, LineComment
from claudebench.errors import count_noun
from claudebench.work.background_runs import recall_work_command
from claudebench.work.forge.links import PULL_REQUESTS_COMMAND
from claudebench.work.model import LANDED, WORK_COMMAND, describe_new_files, list_names
from claudebench.work.review.decisions import list_affected

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.review.decisions import (
        AffectedChange,
        AffectedWork,
        DropForecast,
        MergeForecast,
        ReviewAllowance,
        ReviewDrop,
        ReviewMerge,
        ReviewRejection,
        ReviewRewording,
    )


def describe_allowance(allowance: ReviewAllowance) -> Iterator[str]:
    """Yield what was allowed, and what happens next."""
    for finding in allowance.findings:
        yield f"allowed: {finding}"
    if allowance.is_taken_over:
        yield with_workspace(f"To land it, type: claudebench task takeover {allowance.id} --submit")
    else:
        command = PULL_REQUESTS_COMMAND if allowance.is_for_pull_request else WORK_COMMAND
        command = recall_work_command(command)
        yield with_workspace(f"{allowance.id} is back in the queue. If no worker is running, type: {command}")


def describe_rewording(rewording: ReviewRewording) -> Iterator[str]:
    """Yield a change's new subject."""
    yield f"{rewording.id} is reworded: {shorten(rewording.subject)}"
    if rewording.was_approved:
        yield "your approval was for the earlier message, so approve it again"


def describe_draft(reason: str, comments: list[LineComment]) -> Iterator[str]:
    """Yield what a rejection would send."""
    if reason:
        yield f"  {shorten(reason)}"
    for comment in comments:
        place = f"{comment.path}:{comment.line}" if comment.line else comment.path
        yield f"  {place}: {shorten(comment.text)}"


def warn_of_rejection(affected: AffectedWork) -> Iterator[str]:
    """Yield what a rejection would do to other work."""
    for name in affected.changes:
        yield f"{name} builds on it, and could not be merged before the revision"
    for task in affected.tasks:
        yield f"{task.id} depends on it, and would wait for the revision: {shorten(task.text)}"


def describe_rejection(rejection: ReviewRejection) -> Iterator[str]:
    """Yield who gets the rejected change, and which tasks wait for it."""
    if not rejection.agent:
        yield f"{rejection.id} is sent back, with your reason"
    elif rejection.obstacle:
        yield f"{rejection.id} will go back to {rejection.agent}, in the same conversation"
    else:
        yield f"{rejection.id} is back with {rejection.agent}, in the same conversation"
    if rejection.was_merged:
        yield "it is already merged, so the correction will be a commit of its own"
    for name in rejection.held_back:
        yield f"{name} builds on it, and cannot be merged before the revision"
    for task in rejection.dependents:
        yield f"{task.id} depends on it, and waits for the revision: {shorten(task.text)}"
    if rejection.obstacle:
        yield with_workspace(f"{rejection.obstacle} To continue, type: {recall_work_command(rejection.next_step)}")


def warn_of_drop(forecast: DropForecast) -> Iterator[str]:
    """Yield what a drop would do to other work."""
    pull_request = forecast.pull_request
    if pull_request and pull_request.number and pull_request.task_id == forecast.change.name:
        yield f"its pull request #{pull_request.number} would be closed"
    yield from _describe_evictions(forecast.evictions, is_forecast=True, is_drop=True)
    for task in forecast.dependents:
        yield f"{task.id} depends on it, and would wait for your decision: {shorten(task.text)}"


def describe_drop(drop: ReviewDrop) -> Iterator[str]:
    """Yield where the dropped work is, and what has happened to other work."""
    outcome = "is closed, and your branch stays as it is" if drop.only_closed else "is dropped"
    saved = f" · its work is saved on {drop.branch}" if drop.branch else ""
    yield f"{drop.id} {outcome}{saved}"
    if drop.pull_request and drop.pull_request.number:
        yield f"The forge can still merge it until `{PULL_REQUESTS_COMMAND}` closes #{drop.pull_request.number}."
    yield from _describe_evictions(drop.evictions, is_drop=True)
    for task in drop.dependents:
        yield f"{task.id} depends on it, and waits for your decision: {shorten(task.text)}"
    if drop.needs_rebuild:
        yield f"{LANDED} may keep its commit until a worker rebuilds that branch"


def describe_content(forecast: MergeForecast) -> Iterator[str]:
    """Yield the new files and the agent's note of each change that a merge would take."""
    for name, details in forecast.details.items():
        if new_files := describe_new_files(details):
            yield f"{name} {new_files}"
        if details.note:
            yield f"{name} note: {' '.join(details.note.split())}"


def warn_of_content(forecast: MergeForecast) -> Iterator[str]:
    """Yield the warnings of each change that a merge would take."""
    for name, details in forecast.details.items():
        refusals = [f"refused call: {call}" for call in details.refused_calls]
        for warning in [*details.warnings, *details.check.hook_caveats, *refusals]:
            yield f"{name} ! {warning}"


def warn_of_merge(forecast: MergeForecast) -> Iterator[str]:
    """Yield the changes' warnings, the revisions that review has not shown, and the effects on other changes."""
    yield from warn_of_content(forecast)
    for change in forecast.unshown:
        revision = f"revision {change.revision} of " if change.revision > 1 else ""
        origin = "" if change.record.task_id else ", which belongs to no task"
        yield f"review has not shown {revision}{change.name}{origin}: {shorten(change.commits[0].subject)}"
    if forecast.unshown:
        yield "to read the changes, type: claudebench review --diff"
    for change in forecast.proposal.changes:
        if change.record.waiting_message:
            yield f"{change.name} would be merged without your new message, which `claudebench review --web` writes"
    for omitted in list_affected(forecast.proposal.left_out):
        yield f"{omitted.id} would be left out: it {omitted.reason}"
    yield from _describe_evictions(list_affected(forecast.proposal.evictions), is_forecast=True)


def describe_merge(merge: ReviewMerge) -> Iterator[str]:
    """Yield what the target has gained, and what has happened to other changes."""
    names = list_names(merge.merged) if merge.merged else ""
    merged = f"merged {names} into {merge.target} as {count_noun(merge.commits, 'commit')}"
    if not merge.merged:
        yield f"there is nothing to merge into {merge.target}"
    elif merge.check.state == "passed":
        second_try = " at the second try" if merge.check.flaky_output else ""
        duration = f" ({merge.check.seconds:.0f} s)" if merge.check.seconds >= 1 else ""
        yield f"{merged} · the check passes{second_try}{duration}"
    else:
        yield f"{merged}, without a check"
    for change in merge.left_out:
        yield f"{change.id} is left out: it {change.reason}"
    yield from _describe_evictions(merge.evictions)
    if merge.setup_advice:
        yield merge.setup_advice
    if merge.merged and merge.remote:
        yield f"{merge.target} is not pushed to {merge.remote} yet"
    if merge.problem:
        yield f"The merge is done, but {LANDED} is not rebuilt yet."
        yield merge.problem


def _describe_evictions(
    evictions: list[AffectedChange], *, is_forecast: bool = False, is_drop: bool = False
) -> Iterator[str]:
    for change in evictions:
        reason = change.reason
        if is_drop and change.conflicts:  # after a merge, the conflict can also be with the user's own commits
            reason = f"changes the same lines in {list_names(change.conflicts)}"
        if change.state is not ChangeState.EVICTED:
            outcome = "be set aside"
        elif change.needs_answer:
            outcome = "wait for your decision"
        elif change.conflicts:
            outcome = "go back to its agent"
        else:
            outcome = "go back to the queue"
        yield f"{change.id} {reason}, and {'would' if is_forecast else 'will'} {outcome}"
