"""Records that a pull request was merged or closed, and closes one whose work the user no longer wants.

The server's record changes last, because no pass looks at the pull request after that.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.client.records.pull_request import PullRequestState
from claudebench.work.forge.api.comments import find_own, write_comment
from claudebench.work.forge.api.model import ForgeError, ForgeListTooLong
from claudebench.work.forge.issues.records import find_issue
from claudebench.work.forge.pulls.status import STATUS_KEY
from claudebench.work.progress import ProgressKind

if TYPE_CHECKING:
    from claudebench.client.records.pull_request import PullRequestRecord
    from claudebench.work.forge.api.model import ForgePullRequest
    from claudebench.work.forge.pulls.tracked import TrackedPull

ISSUE_ENDINGS = {"closed": "was closed", "unlabelled": "has lost its label", "deleted": "was deleted or moved"}


def is_cancelled(record: PullRequestRecord) -> bool:
    """Return whether a pull request's task was cancelled or deleted."""
    return record.task_status in {"cancelled", ""}


async def close_unwanted(tracked: TrackedPull) -> None:
    """Close a pull request whose task is cancelled, or whose work is dropped. It need not have been opened."""
    reason = "its work was dropped or cancelled in ClaudeBench"
    issue = await find_issue(tracked.server, tracked.record.task_id)
    if issue and issue.state != "open":
        reason = f"{issue.reference} {ISSUE_ENDINGS[issue.state]}"
    if number := tracked.record.number:
        await _write_last_status(tracked, f"Closed, because {reason}.")
        await tracked.forge.close_pull_request(number)
        pull = await tracked.forge.get_pull_request(number)
        if pull.state == "merged":  # a reviewer was faster
            await record_end(tracked, pull)
            return
    await _record_closed(tracked, reason)


async def disown(tracked: TrackedPull) -> None:
    """Leave a pull request alone that is not from the recorded branch. The record ends when its task is dropped."""
    record = tracked.record
    problem = f"{tracked.name} is not from {record.branch}"
    if is_cancelled(record):
        await tracked.store(replace(record, state=PullRequestState.CLOSED), problem)
    else:
        await tracked.report_problem(f"{problem}; to end its task: claudebench review drop {record.task_id}")


async def record_end(tracked: TrackedPull, pull: ForgePullRequest) -> None:
    """Record that a pull request was merged or closed on the forge."""
    record = tracked.record
    retry = f"claudebench task retry {record.task_id}"
    if pull.state == "merged":
        await _record_merged(tracked, pull.head, pull.merge_commit, is_retargeted=pull.target != record.target)
    elif squash := await tracked.branches.find_squash(record, pull.head):
        # A merge bot or a maintainer has pushed a commit of their own. A forge cannot mark that as merged.
        await _record_merged(tracked, pull.head, squash)
    elif is_cancelled(record):
        await _record_closed(tracked, "its task was cancelled")
    else:
        status = f"Closed, so its task is dropped. Reopening does not resume it; `{retry}` starts a new pull request."
        await _write_last_status(tracked, status)
        await _record_closed(tracked, f"its work is dropped; to start again: {retry}")


async def _record_merged(tracked: TrackedPull, head: str, merge_commit: str, *, is_retargeted: bool = False) -> None:
    await tracked.recheck.stop()
    with suppress(ForgeListTooLong):
        if find_own(await tracked.forge.list_comments(tracked.record.number), STATUS_KEY):
            await _write_last_status(tracked, "Merged. Further comments do not reach the agent.")
    revisions = await tracked.branches.read_merged_revisions(tracked.record, head)
    seen = replace(tracked.record, state=PullRequestState.MERGED, head=head, reason="")
    tracked.record = await tracked.records.record(
        seen, merged_into=merge_commit, merged_revisions=revisions, is_retargeted=is_retargeted
    )
    tracked.report(ProgressKind.MERGED)
    await tracked.branches.clean_up(tracked.record)


async def _record_closed(tracked: TrackedPull, reason: str) -> None:
    await tracked.recheck.stop()
    await tracked.store(replace(tracked.record, state=PullRequestState.CLOSED), reason)
    if tracked.record.number:
        tracked.report(ProgressKind.CLOSED, f"{tracked.name}  {reason}")
    await tracked.branches.clean_up(tracked.record)


async def _write_last_status(tracked: TrackedPull, text: str) -> None:
    try:
        await write_comment(tracked.forge, tracked.record.number, STATUS_KEY, f"**ClaudeBench:** {text}")
    except ForgeError as error:
        if error.is_temporary:  # any other refusal, as in a locked conversation, must not keep the record open
            raise
