"""Writes the feedback about a failed CI job, a conflict, and a check that fails on top of the target.

A feedback's reason is an instruction, so it contains only our own words. Logs and job names go into its output.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.client.records.pull_request import PullRequestFeedback, PullRequestRecord
from claudebench.work.commit_message import CONTROL_CHARACTER
from claudebench.work.model import fit

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.client.generated.types import Task
    from claudebench.work.forge.api.model import CiJob, Forge
    from claudebench.work.forge.pulls.branches import BranchVerdict

JOBS_SHOWN = 10
LOGS_SHOWN = 3  # the jobs of a matrix mostly fail in the same way
LOGS_BYTES_MAX = 8_000  # together
HEADING_BYTES_MAX = 300
TRIGGER = re.compile(r" \((push|pull_request)\)$")  # Gitea appends it to a job's name
CI_KEY_PREFIX = "ci/"
FEEDBACK_AUTHOR = "claudebench"  # as in work/domains/changes/scripts/deliver_feedback.lua
CI_FAILED = "CI has failed on your pull request"
REPAIR_CI = """\
Find the cause in the quoted output, and repair it. Do not weaken tests or CI settings for that. If your change is not \
the cause, change no file, and explain that in your summary."""


def ci_key(head: str) -> str:
    """Return the feedback key of a commit's CI. A rerun that fails again costs no further round."""
    return CI_KEY_PREFIX + head


def is_same_job(job: CiJob, other: CiJob) -> bool:
    """Return whether two runs on different commits belong to the same job."""
    return TRIGGER.sub("", job.name) == TRIGGER.sub("", other.name)


def asks_only_about_ci(task: Task, record: PullRequestRecord) -> bool:
    """Return whether a task waits because its agent has changed nothing for a failed CI job."""
    if not task.question or task.question.kind != "no change":
        return False
    authors = [comment.by for comment in task.comments or () if comment.is_instruction]
    is_last_instruction_feedback = bool(authors) and authors[-1] == FEEDBACK_AUTHOR
    return is_last_instruction_feedback and bool(record.delivered) and record.delivered[-1].startswith(CI_KEY_PREFIX)


async def describe_failed_jobs(
    forge: Forge, head: str, jobs: Sequence[CiJob], mask: Callable[[str], str]
) -> PullRequestFeedback:
    """Return the feedback about a commit's failed jobs, with the ends of their logs."""
    sections = []
    log_bytes_max = LOGS_BYTES_MAX // min(len(jobs), LOGS_SHOWN)
    for index, job in enumerate(jobs[:JOBS_SHOWN]):
        # Masking comes first, because a secret that is cut in two is not recognised.
        sections.append(fit(mask(f"Failed job: {job.name}"), HEADING_BYTES_MAX))
        if index < LOGS_SHOWN:
            log = await forge.read_log_tail(job) or f"{job.summary}\nIts log is not available.".strip()
            sections.append(fit(mask(CONTROL_CHARACTER.sub("", log)), log_bytes_max, keep_end=True))
    return PullRequestFeedback(
        kind="ci",
        keys=[ci_key(head)],
        head=head,
        cause=CI_FAILED,
        reason=f"{CI_FAILED}. {REPAIR_CI}",
        output="\n".join(sections),
    )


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
        output=verdict.check.output,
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
        output="\n\n".join(part.output for part in parts if part.output),
        comments=[comment for part in parts for comment in part.comments],
        has_remarks=any(part.has_remarks for part in parts),
    )
