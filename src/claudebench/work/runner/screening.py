"""Screens a task's revision, and describes its findings for the agent and for the user."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.client.records.change import ChangeState, FailedRun
from claudebench.client.worker.job import AskUser
from claudebench.work.merge_queue.risks.rules import is_ci_file
from claudebench.work.model import Feedback, FeedbackKind, list_names

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.client.records.change import ChangeRecord, CodeChange, ScreeningFinding
    from claudebench.work.model import Revision, RoundState, Snapshot
    from claudebench.work.runner.attempt import CodingAttempt

INSTRUCTIONS = """\
Your change has not landed yet, because it seems to have a secret or a huge file. Remove each one. Read a secret from \
the environment or from an ignored file, and use a placeholder in examples. Never quote it in your report. \
If the commit message has it, report a new one. Earlier commits in this directory are not pushed. If a finding is a \
false alarm, do not disguise it: leave it, and the user will decide."""
CI_INSTRUCTIONS = """\
Your change has not landed yet, because it changes CI files, which only the user can allow. Follow the latest answer \
in the comments. If the task still needs these edits, leave them, and the user will be asked again."""


class ChangeStopped(AskUser):
    """The question about findings that only the user can allow. It names their places, so it is private."""

    def __init__(self, question: str) -> None:
        super().__init__(question, is_private=True)


async def screen_revision(attempt: CodingAttempt, state: RoundState, revision: Revision) -> list[ScreeningFinding]:
    """Return a revision's findings that the user has not allowed, and record them on its change."""
    base, commit = revision.snapshot
    messages = f"{revision.message}\n\n{revision.follow_up_message}"
    findings = []
    if commit != base or state.is_reworded or state.shown_conflicts:  # otherwise nothing is submitted
        findings = await attempt.repository.screener.screen(base, commit, messages, attempt.change.allowed)
    if findings:
        details = await attempt.describe_work(revision.snapshot, state)
        _withhold_diff(details)
        await attempt.update_change(ChangeState.WORKING, findings=findings, details=details)
    elif attempt.change.findings:
        await attempt.update_change(ChangeState.WORKING, findings=[])
    return findings


async def describe_unfinished(attempt: CodingAttempt, state: RoundState, snapshot: Snapshot) -> CodeChange:
    """Return the details of work that was not submitted, without the diff if it has findings or has had them."""
    change = attempt.change
    details = await attempt.describe_work(snapshot, state)
    if change.details and change.details.check.has_failed:  # the agent's report need not mention that
        details.check = change.details.check
    if change.findings or await attempt.repository.screener.screen(*snapshot, state.message, change.allowed):
        _withhold_diff(details)
    return details


def _withhold_diff(details: CodeChange) -> None:
    # Next to a secret that can be masked, there is often one that nothing recognises.
    details.diff = ""
    details.is_diff_cut = True


async def screen_ci_files(attempt: CodingAttempt, state: RoundState, revision: Revision) -> list[ScreeningFinding]:
    """Return the changes to CI files that need the user before a push, and record them with the diff."""
    if not attempt.series.holds_ci_files:
        return []
    screener = attempt.repository.screener
    findings = await screener.find_ci_changes(*revision.snapshot, is_ci_file, attempt.change.allowed)
    if findings:
        details = await attempt.describe_work(revision.snapshot, state)
        await attempt.update_change(ChangeState.WORKING, findings=findings, details=details)
    return findings


def is_allowed(state: RoundState, change: ChangeRecord) -> bool:
    """Return whether finished work came back only for findings that the user has allowed since."""
    allowed = {finding.fingerprint for finding in change.allowed}
    is_stopped = state.feedback.kind is FeedbackKind.STOPPED and not state.is_unfinished
    return is_stopped and allowed.issuperset(state.findings)


def describe_findings(findings: Sequence[ScreeningFinding], instructions: str = INSTRUCTIONS) -> Feedback:
    """Return the feedback for the agent."""
    output = "\n".join(f"- {finding}" for finding in findings)
    return Feedback(kind=FeedbackKind.STOPPED, text=instructions, failures=[FailedRun(output=output)])


def write_ci_question(task_id: str, findings: Sequence[ScreeningFinding]) -> str:
    """Return the question about CI files for the user."""
    files = list_names([finding.place for finding in findings])
    return (
        f"The change is not pushed, because it edits {files}, and your CI would run that with its secrets.\n"
        f"Read it with `claudebench review {task_id}`. To push it, type `claudebench review allow {task_id}`. "
        "Otherwise answer with what the agent should do, or cancel the task."
    )


def write_question(task_id: str, findings: Sequence[ScreeningFinding]) -> str:
    """Return the question for the user, with the findings and the choices."""
    return (
        f"The change is stopped: {list_names([str(finding) for finding in findings])}.\n"
        f"If that is a false alarm, type `claudebench review allow {task_id}`. "
        "Otherwise answer with what the agent should do, or cancel the task."
    )
