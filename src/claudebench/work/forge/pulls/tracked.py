"""One pull request as the poller sees it, with the steps that opening, following and ending it share."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from claudebench.client.records.change import CodeChange
from claudebench.client.records.pull_request import AUTOMATIC_ROUNDS_MAX, OpeningStep
from claudebench.errors import NotFound, Stale
from claudebench.work.forge.pulls.description import DescribedChange, describe_changes
from claudebench.work.forge.pulls.failures import combine_feedback, describe_verdict
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.model import list_names
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.records.issue import IssueRecord
    from claudebench.client.records.pull_request import PullRequestFeedback, PullRequestRecord
    from claudebench.work.forge.api.model import Forge
    from claudebench.work.forge.pulls.branches import BranchVerdict, PullRequestBranches
    from claudebench.work.forge.pulls.description import PullRequestDescription
    from claudebench.work.forge.pulls.rechecks import BranchRecheck
    from claudebench.work.merge_queue.pull_branch.series import PullBranchView, PullSeries
    from claudebench.work.merge_queue.repository import Repository


class RoundCause(NamedTuple):
    """Feedback for the agent, and how the user's screen names it, such as `CI failed` and `test (3.12)`."""

    feedback: PullRequestFeedback
    kind: ProgressKind
    detail: str = ""
    comments: int = 0


@dataclass(slots=True, kw_only=True)
class TrackedPull:
    """A pull request that is open, or not opened yet.

    Args:
        repository: the clone, with this pull request's target.
        last_problem: what was last reported, so that each pass does not repeat it.
    """

    record: PullRequestRecord
    issue: IssueRecord | None
    server: AsyncCommands
    forge: Forge
    branches: PullRequestBranches
    repository: Repository
    series: PullSeries
    recheck: BranchRecheck
    emit: Emit
    last_problem: str = ""

    @property
    def records(self) -> PullRequestRecords:
        """The client of the server's records."""
        return PullRequestRecords(self.server)

    @property
    def name(self) -> str:
        """The name for people, such as `acme/shop#40`."""
        return f"{self.forge.repository.full_name}#{self.record.number}"

    def mask(self, text: str) -> str:
        """Return a text with `***` in place of each secret."""
        return self.repository.screener.mask(text)

    def report(self, kind: ProgressKind, text: str = "", count: int = 0) -> None:
        """Show a line on the user's screen."""
        subject = self.issue.reference if self.issue else self.record.task_id
        self.emit(ProgressEvent(kind, self.mask(text), subject=subject, count=count))

    def show_problem(self, problem: str) -> None:
        """Show a problem once."""
        if problem != self.last_problem:
            self.last_problem = problem
            self.report(ProgressKind.WAITS, problem)

    async def report_problem(self, problem: str, step: OpeningStep = OpeningStep.NONE) -> None:
        """Show a problem once, and store it for `task why`."""
        self.show_problem(problem)
        with suppress(Stale, NotFound):
            await self.store(self.record, self.mask(problem), step)

    async def store(self, seen: PullRequestRecord, reason: str, step: OpeningStep = OpeningStep.NONE) -> None:
        """Store a changed copy of `record`, and what it waits for. Raise `Stale` if the server's has changed."""
        seen = replace(seen, reason=reason, step=step)
        if seen != self.record:
            self.record = await self.records.record(seen)

    async def describe(self, view: PullBranchView) -> PullRequestDescription | None:
        """Return the branch's description, or None if a reviewer has replaced all our commits."""
        changes = {}
        for change in view.group_submitted([commit for commit in view.trial.commits if not commit.is_merge]):
            details = await self.series.records.read_details(change.id) or CodeChange()
            # A follow-up's message also describes the whole change.
            changes[change.record.task_id] = DescribedChange(self.mask(change.commits[-1].message), details)
        if not changes:
            return None
        first_task, first_change = next(iter(changes.items()))
        title = first_change.subject
        if len(changes) > 1 and first_task != self.record.task_id:  # no part's subject describes the whole task
            task = await self.server.task.get(self.record.task_id)
            title = self.mask(task.text).partition("\n")[0]
        return describe_changes(title, list(changes.values()), self.issue.reference if self.issue else "")

    def read_verdict(self, verdict: BranchVerdict | None) -> RoundCause | None:
        """Return what the agent has to learn from a check on top of the target, if anything."""
        if not verdict or verdict.kind not in {"conflict", "check failed"}:
            return None
        feedback = describe_verdict(verdict, self.record.target)
        if feedback.keys[0] in self.record.delivered:
            return None
        detail = list_names(verdict.conflicts) if verdict.conflicts else f"on top of {self.record.target}"
        kind = ProgressKind.CONFLICT if verdict.kind == "conflict" else ProgressKind.CHECK_FAILED
        return RoundCause(feedback, kind, detail)

    async def send_back(self, causes: Sequence[RoundCause]) -> None:
        """Deliver feedback to the task as one round, and report it."""
        feedback = self.repository.screener.mask(combine_feedback([cause.feedback for cause in causes]))
        agent = await self._read_agent()
        result = await self.records.deliver(self.record.series, feedback)
        if result in {"delivered", "asked"}:
            action = f"back with {agent}"
            if result == "asked":
                action = f"needs you after {AUTOMATIC_ROUNDS_MAX} rounds"
            elif (await self.server.task.get(self.record.task_id)).question:
                action = f"added to {self.record.task_id}, which still needs you"
            for cause in causes:
                self.report(cause.kind, f"{action}: {cause.detail}" if cause.detail else action, cause.comments)
        await self.reload()

    async def reload(self) -> None:
        """Read the server's record again."""
        self.record = await self.records.find(self.record.series) or self.record

    async def _read_agent(self) -> str:
        details = await self.series.records.read_details(self.record.task_id)
        if details and details.agent and not details.is_from_user:
            return details.agent
        return "an agent"
