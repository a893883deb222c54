"""Opens a finished task's pull request exactly once, after its branch has passed the check on top of the target."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.client.records.pull_request import PULL_BRANCH_PREFIX, OpeningStep, PullRequestState
from claudebench.work.forge.api.comments import write_comment
from claudebench.work.forge.pulls.branches import BranchState
from claudebench.work.forge.pulls.ending import close_unwanted, is_cancelled
from claudebench.work.forge.pulls.following import follow_pull_request
from claudebench.work.forge.pulls.template import read_template
from claudebench.work.progress import ProgressKind

if TYPE_CHECKING:
    from collections.abc import Collection

    from claudebench.client.records.pull_request import PullRequestRecord
    from claudebench.work.forge.api.model import Forge, ForgePullRequest
    from claudebench.work.forge.pulls.tracked import TrackedPull
    from claudebench.work.merge_queue.pull_branch.series import PullBranchView

AT_LIMIT = "too many pull requests are open; merge or close one, or raise --max-pull-requests"
REASONS = {
    OpeningStep.NONE: "",
    OpeningStep.CHECKING: "its branch is being checked on top of the target",
    OpeningStep.REPAIRING: "its branch is being repaired, because the target has moved",
    OpeningStep.TARGET_FAILS: "the target branch fails the check by itself",
    OpeningStep.CREATING: "it is being opened",
}


def may_exist(record: PullRequestRecord) -> bool:
    """Return whether the forge has the pull request, or a killed worker may have created it."""
    return bool(record.number) or record.step is OpeningStep.CREATING


def takes_slot(record: PullRequestRecord) -> bool:
    """Return whether a pull request counts towards the limit: it is open, or about to be opened.

    Otherwise, one free slot would have every waiting branch checked and repaired, and again after each merge.
    """
    return record.is_active and (may_exist(record) or record.step is not OpeningStep.NONE)


async def open_when_ready(tracked: TrackedPull, *, has_slot: bool) -> None:
    """Take the next step towards a pull request. A branch that only waits costs no request."""
    record = tracked.record
    existing = None
    if may_exist(record) or is_cancelled(record) or (record.is_ready and has_slot):
        existing = await tracked.forge.find_pull_request(record.branch, record.target)

    if existing:
        await _record_opened(tracked, existing)
        await follow_pull_request(tracked)
    elif is_cancelled(record):
        await close_unwanted(tracked)
    elif not record.is_ready:
        await _enter(tracked, OpeningStep.REPAIRING if await _is_being_repaired(tracked) else OpeningStep.NONE)
    elif not has_slot:
        await tracked.recheck.stop()
        await tracked.report_problem(AT_LIMIT)
    else:
        await _check_and_open(tracked)


async def close_duplicates(forge: Forge, recorded: Collection[int]) -> None:
    """Close the copies of the open pull requests whose numbers are `recorded`.

    Gitea accepts two creations at once. That happens if a killed worker's request is slow.
    """
    pulls = await forge.list_open_pull_requests(PULL_BRANCH_PREFIX)
    originals = {(pull.branch, pull.target): pull.number for pull in pulls if pull.number in recorded}
    for pull in pulls:
        original = originals.get((pull.branch, pull.target))
        if original and original != pull.number:
            await write_comment(forge, pull.number, "duplicate", f"Closed as a duplicate of #{original}.")
            await forge.close_pull_request(pull.number)


async def _enter(tracked: TrackedPull, step: OpeningStep) -> None:
    await tracked.store(tracked.record, REASONS[step], step)


async def _is_being_repaired(tracked: TrackedPull) -> bool:
    """Return whether a repair has begun, and can continue without the user."""
    record = tracked.record
    if record.step is not OpeningStep.REPAIRING or record.task_status == "failed":
        return False
    task = await tracked.server.task.get(record.task_id)
    return not task.question and not task.blocked


async def _check_and_open(tracked: TrackedPull) -> None:
    view = await tracked.series.read()
    await tracked.series.require_open(view)
    trial = view.trial
    target = tracked.record.target
    if trial.merged.tree == await tracked.repository.replayer.tree_of(trial.target) and not trial.merged.conflicts:
        drop = f"claudebench review drop {tracked.record.task_id}"
        await tracked.report_problem(f"{target} already has this change; to end its task: {drop}")
        return
    if trial.commit == trial.head and view.has_only_own_commits:  # exactly this has passed at its landing
        await _create(tracked, view)
        return

    verdict = tracked.recheck.poll(tracked.record, BranchState(trial.head, trial.target))
    if not verdict:
        await _enter(tracked, OpeningStep.CHECKING)
    elif verdict.kind in {"passed", "pushed"}:
        await _create(tracked, view)
    elif cause := tracked.read_verdict(verdict):
        step = OpeningStep.REPAIRING
        await tracked.store(replace(tracked.record, head=verdict.head), REASONS[step], step)
        await tracked.send_back([cause])
    elif verdict.kind == "skipped":
        await tracked.report_problem(REASONS[OpeningStep.TARGET_FAILS], OpeningStep.TARGET_FAILS)
    else:
        await tracked.report_problem(f"its branch still does not pass on top of {target}")


async def _create(tracked: TrackedPull, view: PullBranchView) -> None:
    forge = tracked.forge
    record = tracked.record
    description = await tracked.describe(view)
    if not description:
        await tracked.report_problem(f"somebody has replaced the commits of {record.branch}; open it on the forge")
        return
    # The agent can change the branch's template, but not the target's.
    body = description.write_body(await read_template(tracked.repository.git, view.trial.target))
    await _enter(tracked, OpeningStep.CREATING)
    pull = await forge.open_pull_request(branch=record.branch, target=record.target, title=description.title, body=body)
    await _record_opened(tracked, pull)


async def _record_opened(tracked: TrackedPull, pull: ForgePullRequest) -> None:
    opened = replace(tracked.record, state=PullRequestState.OPEN, number=pull.number, url=pull.url, head=pull.head)
    await tracked.store(opened, reason="")
    tracked.report(ProgressKind.OPENED, f"{tracked.name}  {pull.title}")
