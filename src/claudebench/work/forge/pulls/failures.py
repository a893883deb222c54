"""Writes the feedback about a failed CI job, a conflict, and a check that fails on top of the target.

A feedback's reason is an instruction, so it contains only our own words. Logs and job names go into its failures.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from claudebench.client.records.change import FailedRun
from claudebench.client.records.pull_request import PullRequestFeedback, PullRequestRecord
from claudebench.work.commit_message import CONTROL_CHARACTER
from claudebench.work.model import CHECK_BYTES_MAX
from claudebench.work.worktrees.failure_lines import excerpt_log

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.client.generated.types import Task
    from claudebench.work.forge.api.model import CiJob, Forge
    from claudebench.work.forge.pulls.branches import BranchVerdict
    from claudebench.work.worktrees.failure_logs import FailureLogs

JOBS_MAX = 20
EXCERPTS_BYTES_MAX = 3 * CHECK_BYTES_MAX  # together; each job gets an equal share
ERROR_MARK = "##[error]"
CI_KEY_PREFIX = "ci/"
FEEDBACK_AUTHOR = "claudebench"  # as in work/domains/changes/scripts/deliver_feedback.lua
CI_FAILED = "CI has failed on your pull request"
QUEUE_FAILED = "CI has failed in the merge queue, where your pull request was combined with newer work"
REPAIR_CI = """\
Find the cause in the quoted output, and repair it. Do not weaken tests or CI settings for that. If your change is not \
the cause, change no file, and explain that in your summary."""


def ci_key(head: str) -> str:
    """Return the feedback key of a commit's CI. A rerun that fails again costs no further round."""
    return CI_KEY_PREFIX + head


def asks_only_about_ci(task: Task, record: PullRequestRecord) -> bool:
    """Return whether a task waits because its agent has changed nothing for a failed CI job."""
    if not task.question or task.question.kind != "no change":
        return False
    authors = [comment.by for comment in task.comments or () if comment.is_instruction]
    is_last_instruction_feedback = bool(authors) and authors[-1] == FEEDBACK_AUTHOR
    return is_last_instruction_feedback and bool(record.delivered) and record.delivered[-1].startswith(CI_KEY_PREFIX)


async def describe_failed_jobs(
    forge: Forge, head: str, jobs: Sequence[CiJob], logs: FailureLogs, mask: Callable[[str], str]
) -> PullRequestFeedback:
    """Return the feedback about failed jobs, with an excerpt of each log. `logs` gets the whole logs."""
    shown = jobs[:JOBS_MAX]
    share = min(EXCERPTS_BYTES_MAX // len(shown), CHECK_BYTES_MAX)
    failures = []
    for job in shown:
        # Masking comes first, because a secret that is cut in two is not recognised.
        log = await asyncio.to_thread(mask, await forge.read_log(job))
        summary = mask(CONTROL_CHARACTER.sub("", job.summary))
        output = _without_clean_up(log) or f"{summary}\nIts log is not available."
        excerpt = await asyncio.to_thread(excerpt_log, output, share)
        log_id = logs.save(log.encode())
        failures.append(FailedRun(workflow=job.workflow, job=job.name, url=job.url, output=excerpt, log_id=log_id))
    cause = QUEUE_FAILED if all(job.is_in_merge_queue for job in jobs) else CI_FAILED
    reason = f"{cause}. {REPAIR_CI}"
    if len(jobs) > len(shown):
        reason += f" Only {len(shown)} of the {len(jobs)} failed jobs are quoted."
    return PullRequestFeedback(kind="ci", keys=[ci_key(head)], head=head, cause=cause, reason=reason, failures=failures)


def _without_clean_up(log: str) -> str:
    """Return a log up to the last failure that GitHub Actions has marked. Only clean-up steps follow that."""
    before, mark, after = log.rpartition(ERROR_MARK)
    return before + mark + after.partition("\n")[0] if mark else log


def describe_verdict(verdict: BranchVerdict, target: str) -> PullRequestFeedback:
    """Return the feedback about a branch that conflicts with the branch `target`, or fails the check on top of it."""
    problem = "conflicts with it" if verdict.kind == "conflict" else f"fails `{verdict.check.command}` on top of it"
    cause = f"The branch {target} has moved, and your change now {problem}"
    return PullRequestFeedback(
        kind="conflict",
        keys=[f"target/{verdict.head[:12]}/{verdict.target[:12]}"],
        head=verdict.head,
        cause=cause,
        reason=f"{cause}. Make both work together.",
        failures=[verdict.check.failed_run] if verdict.check.has_failed else [],
    )


def combine_feedback(parts: Sequence[PullRequestFeedback]) -> PullRequestFeedback:
    """Return several kinds of feedback as one round. A failure decides its kind, because a reply cannot settle that."""
    leading = next((part for part in parts if part.kind != "review"), parts[0])
    return PullRequestFeedback(
        kind=leading.kind,
        head=leading.head,
        keys=[key for part in parts for key in part.keys],
        cause=parts[0].cause,
        reason="\n\n".join(part.reason for part in parts),
        failures=[failure for part in parts for failure in part.failures],
        comments=[comment for part in parts for comment in part.comments],
        has_remarks=any(part.has_remarks for part in parts),
    )
