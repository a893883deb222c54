"""Looks after an open pull request: its CI, its reviews, its moving target and its description."""

from __future__ import annotations

from time import time
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.work.forge.api.model import CiResult
from claudebench.work.forge.issues.questions import QuestionMirror
from claudebench.work.forge.markdown import to_markdown
from claudebench.work.forge.pulls.branches import BranchState
from claudebench.work.forge.pulls.ending import close_unwanted, disown, is_cancelled, record_end
from claudebench.work.forge.pulls.failures import asks_only_about_ci, ci_key, describe_failed_jobs
from claudebench.work.forge.pulls.reviews import describe_remarks, find_new_remarks, is_approved, is_for_colleague
from claudebench.work.forge.pulls.status import post_reply, post_revision_reply, update_status
from claudebench.work.forge.pulls.tracked import RoundCause
from claudebench.work.model import fit, list_names
from claudebench.work.progress import ProgressKind
from claudebench.work.worktrees.failure_logs import FailureLogs

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.client.generated.types import Task
    from claudebench.client.records.change import LineComment
    from claudebench.client.records.pull_request import PullRequestFeedback
    from claudebench.work.forge.api.model import CiJob, ForgeComment, ForgePullRequest
    from claudebench.work.forge.pulls.reviews import ReviewRemark
    from claudebench.work.forge.pulls.tracked import TrackedPull
    from claudebench.work.merge_queue.pull_branch.series import PullBranchView

OTHER_JOBS_WAIT_S = 900  # after a job has failed; some jobs stay pending until a person acts
JOB_NAME_BYTES_MAX = 100
UNKNOWN_PATH = "(a file that the branch does not have)"
OPTIONAL_REMARKS = (
    "Remarks in an approval do not start the agent, because a push can dismiss the approval. "
    "To have them addressed, ask for that in a comment."
)
EMPTIED = "the pull request no longer changes anything; close it, or ask for other work in a comment"
FOR_COLLEAGUE = "A comment that begins with a colleague's `@name` does not reach the agent."


async def follow_pull_request(tracked: TrackedPull) -> None:
    """Act on whatever has happened to a pull request that is recorded as open."""
    pull = await tracked.forge.get_pull_request(tracked.record.number)
    if pull.branch != tracked.record.branch:  # a colleague can write any number into a record
        await disown(tracked)
        return
    if pull.state != "open":
        await record_end(tracked, pull)
        return
    if is_cancelled(tracked.record):
        await close_unwanted(tracked)
        return
    view = await tracked.series.read()
    await OpenPullPass(tracked, pull, view).run()


class OpenPullPass:
    """One pass over an open pull request. All the feedback that it finds becomes one round."""

    def __init__(self, tracked: TrackedPull, pull: ForgePullRequest, view: PullBranchView) -> None:
        self._tracked = tracked
        self._forge = tracked.forge
        self._pull = pull
        self._view = view
        self._causes: list[RoundCause] = []
        self._inherited_failures: Sequence[CiJob] = ()  # they start no round, because the target has them too
        self._obstacle = ""  # what only a person can remove
        self._notes: list[str] = []  # for the status comment

    async def run(self) -> None:
        """Read the forge, deliver the new feedback, and update our comments."""
        tracked = self._tracked
        pull = self._pull
        ci = await self._read_ci()
        if ci.state == "passed" and not tracked.record.is_ready:
            await self._withdraw_ci_question()
        record = tracked.record
        reviews = await self._forge.list_reviews(pull.number)
        comments = await self._read_conversation()
        has_approval = is_approved(reviews)

        if pull.target != record.target:
            self._obstacle = f"its base branch is now {pull.target}; change that back to {record.target} to continue"
        else:
            # A failure is outdated while a revision is on its way, or the forge has not noticed its push yet.
            if record.is_ready and pull.head == self._view.trial.head:
                await self._collect_ci(ci)
                self._collect_verdict()
            remarks = find_new_remarks(reviews, comments, record.delivered, pull.opened_by)
            await self._collect_remarks(remarks, has_approval=has_approval)
            if any(is_for_colleague(comment, pull.opened_by) for comment in comments):
                self._notes.append(FOR_COLLEAGUE)
            if record.is_ready and not self._causes and await self._is_emptied():
                self._obstacle = EMPTIED

        # The forge's head can lag behind a push. Recording it would hide a revision that then misses the merge.
        seen = replace(tracked.record, head=self._view.trial.head, ci=ci.state, is_approved=has_approval)
        await tracked.store(seen, self._obstacle)
        await post_reply(tracked, comments)
        await post_revision_reply(tracked, await self._read_task(record.task_id), comments)
        if self._causes and await self._is_unchanged():
            await tracked.send_back(self._causes)
        if record.is_ready:
            await self._update_description()
        if self._obstacle:
            await tracked.report_problem(self._obstacle)
            self._notes.append(f"This needs a person: {to_markdown(self._obstacle)}.")
        await update_status(tracked, await self._read_task(record.task_id), comments, self._notes)
        if not tracked.recheck.is_busy:  # it may fail as it did before
            tracked.last_problem = self._obstacle

    async def _read_ci(self) -> CiResult:
        """Return the head's jobs, and those that have failed with it in the forge's merge queue."""
        ci = await self._forge.get_ci(self._pull.head)
        return CiResult((*ci.jobs, *await self._forge.list_merge_queue_failures(self._pull)))

    async def _withdraw_ci_question(self) -> None:
        """Accept the unchanged work if the agent has blamed a flaky job, and a rerun has proved it right."""
        tracked = self._tracked
        task = await self._read_task(tracked.record.task_id)
        if asks_only_about_ci(task, tracked.record):
            await tracked.server.task.answer(task.id, epoch=task.epoch, accept=True)
            await tracked.reload()
            tracked.report(ProgressKind.CI_PASSED, "the agent's question needs no answer any more")

    async def _read_conversation(self) -> list[ForgeComment]:
        """Return the comments that answer no question. Questions appear here as well as on the issue."""
        tracked = self._tracked
        comments = await self._forge.list_comments(tracked.record.number)
        unfinished = [change.task_id for change in self._view.records.values() if change.task_id and not change.is_done]
        tasks = [await self._read_task(task_id) for task_id in unfinished]
        return await QuestionMirror(self._forge, tracked.server, tracked.mask).sync(
            tracked.record.number, tasks, comments
        )

    async def _collect_ci(self, ci: CiResult) -> None:
        tracked = self._tracked
        trial = self._view.trial
        if ci.state == "needs_person":
            waiting = [job for job in ci.jobs if job.state == "needs_person"]
            self._obstacle = f"CI was cancelled or awaits approval: {self._name_jobs(waiting)}"
        if not ci.failed_jobs or ci_key(trial.head) in tracked.record.delivered:
            return
        failed_at = min(job.ended_at for job in ci.failed_jobs)
        if ci.state == "pending" and time() - failed_at < OTHER_JOBS_WAIT_S:
            return

        failed_on_target: set[str] = set()
        for commit in {trial.fork, trial.target}:  # CI tests either the branch, or its merge with the target
            failed_on_target.update(job.key for job in (await self._forge.get_ci(commit)).failed_jobs)
        jobs = [job for job in ci.failed_jobs if job.key not in failed_on_target]
        if not jobs:
            self._inherited_failures = ci.failed_jobs
            self._obstacle = (
                f"{self._name_jobs(ci.failed_jobs)} failed on {tracked.record.target} too; "
                "update the branch once that is fixed, or ask for a repair in a comment"
            )
            return
        feedback = await self._describe_jobs(jobs)
        self._causes.append(RoundCause(feedback, ProgressKind.CI_FAILED, self._name_jobs(jobs)))

    async def _describe_jobs(self, jobs: Sequence[CiJob]) -> PullRequestFeedback:
        logs = FailureLogs(self._tracked.repository.worktrees.checkout.common_dir)
        return await describe_failed_jobs(self._forge, self._pull.head, jobs, logs, self._tracked.mask)

    def _collect_verdict(self) -> None:
        tracked = self._tracked
        trial = self._view.trial
        if trial.commit == trial.head:  # the target has not moved
            return
        tips = BranchState(trial.head, trial.target)
        verdict = tracked.recheck.poll(tracked.record, tips, forge_sees_conflict=self._pull.has_conflict)
        if cause := tracked.read_verdict(verdict):
            self._causes.append(cause)

    async def _collect_remarks(self, remarks: Sequence[ReviewRemark], *, has_approval: bool) -> None:
        if not remarks:
            return
        if not self._causes and all(remark.is_optional for remark in remarks):
            self._notes.append(OPTIONAL_REMARKS)
            return
        feedback = describe_remarks(remarks, has_approval=has_approval)
        feedback.comments = await self._without_unknown_paths(feedback.comments)
        if jobs := self._inherited_failures:  # the remarks may ask for their repair
            feedback.failures = (await self._describe_jobs(jobs)).failures
        self._causes.append(RoundCause(feedback, ProgressKind.COMMENTS, comments=len(remarks)))

    async def _without_unknown_paths(self, comments: list[LineComment]) -> list[LineComment]:
        """Replace each path that names no file. On Gitea, a stranger who begins a thread can put any text there."""
        trial = self._view.trial
        files = set()
        for commit in (trial.fork, trial.head or trial.target):
            listing = await self._tracked.repository.git.run(
                "ls-tree", "-r", "-z", "--name-only", "--full-tree", commit
            )
            files.update(listing.split("\0"))
        return [comment if comment.path in files else replace(comment, path=UNKNOWN_PATH) for comment in comments]

    async def _is_emptied(self) -> bool:
        trial = self._view.trial
        tree_of = self._tracked.repository.replayer.tree_of
        return bool(trial.commits) and await tree_of(trial.head) == await tree_of(trial.fork)

    async def _is_unchanged(self) -> bool:
        # The pull request's own squash moves the target too, and can look like a conflict.
        latest = await self._forge.get_pull_request(self._pull.number)
        return latest.state == "open" and latest.head == self._pull.head

    async def _update_description(self) -> None:
        description = await self._tracked.describe(self._view)
        if not description:
            return
        pull = self._pull
        title, body = description.update(pull.title, pull.body)
        if (title, body) != (pull.title, pull.body):
            # A forge has no conditional edit, so the time between reading and writing must be short.
            pull = await self._forge.get_pull_request(pull.number)
            title, body = description.update(pull.title, pull.body)
            await self._forge.edit_pull_request(pull.number, title=title, body=body)
        if description.warnings not in body.replace("\r\n", "\n"):  # a person has edited that part
            self._notes.append(description.warnings)

    async def _read_task(self, task_id: str) -> Task:
        return await self._tracked.server.task.get(task_id)

    def _name_jobs(self, jobs: Sequence[CiJob]) -> str:
        names = [" ".join(self._tracked.mask(job.title).split()) for job in jobs]
        return list_names([fit(name, JOB_NAME_BYTES_MAX) for name in names])
