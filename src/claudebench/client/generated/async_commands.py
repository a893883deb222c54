"""The typed methods of `AsyncClient`.

Generated from the commands by `python scripts/reference.py`. Do not edit.
"""

# fmt: off
from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal, Unpack

from claudebench.client.command_group import AsyncCaller, AsyncCommandGroup, given
from claudebench.client.generated.types import (
    AddedTasks, Answer, AnswerList, AnsweredCallList, AnsweredQuestion, AuditAcceptResult, AuditPage,
    AuditVerifyResult, Batch, BatchList, BegunRun, BudgetCheck, BudgetLimit, BudgetList, ChangeConfirmResult,
    ChangeEndRunResult, ChangeFinishResult, ChangeMergeResult, ChangePage, ChangeRecordResult,
    ChangeReportPreviewsResult, ChangeRequestPreviewResult, ChangeRevision, ChangedMember, CircuitInfo, CircuitPage,
    CommandLimits, Commands, CommentedTask, ComponentStatuses, ConfigDecision, ConsumerGroupDropResult,
    ConsumerGroupLags, DeadLetterListResult, DeadLetterResult, DeliveredMessage, DeniedCalls, DescribedTask, Document,
    EmitResult, EndedSession, EventListResult, EventSearchResult, EventWaitResult, FinishedTask, ForgottenFiles,
    FoundWorkspace, GossipAccepted, GossipView, HaltList, HaltResult, Health, HeartbeatResult, HookDecision,
    HookProcessed, ImportedList, InstanceHealth, Instances, InstructionProgress, IssuePage, LeaderResult, LeaseAnswer,
    LeaseList, LimitPage, LockList, LockState, LossReview, MemberList, Metrics, NewTask, OwnIdentity, PatternShares,
    PauseResult, PermissionAnswer, Problems, PullRequestAssignment, PullRequestDelivery, PullRequestPage, QuestionList,
    RecentActivity, RecordStatus, RecordStep, RecordedToolUse, RegisterResult, RelayedAnswer, ReleasedLeases,
    ReportedLimit, ReportedRequest, ReportedView, ResolveGapsResult, ResumeResult, ReviewedChange, RevokedAnswer,
    RunReport, SavedCalls, Schedule, ScheduleDeleteResult, ScheduleDetails, SchedulePage, ScheduleTriggerResult,
    SessionContext, SessionDetails, SessionList, SessionTimeline, SetPauseResult, StateDeletion, StateEntry, StateKeys,
    StateWritten, SwitchSteps, SwitchoverResult, TakenInstructions, TakenTask, Task, TaskAssignResult, TaskBacklog,
    TaskClaimResult, TaskComment, TaskCounts, TaskDeleteResult, TaskExplanation, TaskFinishResult, TaskHistory,
    TaskOffer, TaskOutput, TaskOverview, TaskPage, TaskReportResult, TaskRetryPolicy, TaskToken, Todo, TodoChange,
    TodoLists, TraceList, TraceTree, TurnAdvice, UndoDiff, UndoPlan, UndoStatus, UnregisterResult, UsageCounted,
    UsageList, UserPromptResult, Vote, VoteList, VoteResult, WakeState, WebhookAddResult, WebhookDetails, WebhookPage,
    WebhookRemoveResult, WebhookRotateResult, WebhookTestResult, WorkspaceNames, WorkspaceState,
)
from claudebench.client.records.change import (
    ChangeOutcome, ChangeRecord, CodeChange, ExecutorLease, LineComment, ScreeningFinding, SeriesRecord,
)
from claudebench.client.records.issue import IssueUpdate, UnapprovedText, WriterComment
from claudebench.client.records.preview import PreviewReport, PreviewStatus
from claudebench.client.records.pull_request import (
    OpeningStep, PullRequestFeedback, PullRequestRecord, PullRequestState,
)

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from claudebench.client.command_group import CallOptions


class AsyncAgentCommands(AsyncCommandGroup):
    """The commands `agent.*`. Right `answer`: halt. Right `person`: resume."""

    async def begin_run(
        self, task_id: str, epoch: int, *, needs_report: bool | None = None, ends_at_report: bool | None = None,
        **options: Unpack[CallOptions],
    ) -> BegunRun:
        """Begin a run of a program for a task, and forget what the last one has reported. The worker calls this first.
        """
        return await self._run(
            "agent.begin_run", BegunRun, options, taskId=task_id, epoch=epoch, needsReport=needs_report,
            endsAtReport=ends_at_report,
        )

    async def get_report(self, task_id: str, within_ms: int, **options: Unpack[CallOptions]) -> RunReport:
        """Return what happened while a worker ran a program for a task. The worker calls this after each run."""
        return await self._run("agent.get_report", RunReport, options, taskId=task_id, withinMs=within_ms)

    async def halt(
        self, *, reason: str | None = None, workspace: str | None = None, **options: Unpack[CallOptions],
    ) -> HaltResult:
        """Deny every tool call of every agent, and start no tasks, until `agent.resume`. Tasks keep their owners."""
        return await self._run("agent.halt", HaltResult, options, reason=reason, workspace=workspace)

    async def list_halts(self, **options: Unpack[CallOptions]) -> HaltList:
        """List the halts in force. A halt of all workspaces comes first."""
        return await self._run("agent.list_halts", HaltList, options)

    async def resume(
        self, *, workspace: str | None = None, member: str | None = None, **options: Unpack[CallOptions],
    ) -> HaltResult:
        """End the halt of a workspace, or every halt. The agents continue when their users ask them to."""
        return await self._run("agent.resume", HaltResult, options, workspace=workspace, member=member)

    async def set_report(
        self, outcome: Literal["completed", "failed", "given_back", "no_change", "partial", "question", "split"],
        id: str, *, summary: str | None = None, commit_message: str | None = None, note: str | None = None,
        reply: str | None = None, parts: Sequence[NewTask] | None = None, epoch: int | None = None,
        **options: Unpack[CallOptions],
    ) -> FinishedTask:
        """Report to a worker how the task of its program ends. For its agents, `session.finish_task` does this."""
        return await self._run(
            "agent.set_report", FinishedTask, options, outcome=outcome, id=id, summary=summary,
            commitMessage=commit_message, note=note, reply=reply, parts=parts, epoch=epoch,
        )

    async def track_instructions(
        self, task_id: str, epoch: int, step: Literal["check", "close", "end", "start"], *, number: int | None = None,
        code: str | None = None, **options: Unpack[CallOptions],
    ) -> InstructionProgress:
        """Record which instructions a worker's agent has. `change.confirm` then refuses work that lacks one."""
        return await self._run(
            "agent.track_instructions", InstructionProgress, options, taskId=task_id, epoch=epoch, step=step,
            number=number, code=code,
        )


class AsyncApprovalCommands(AsyncCommandGroup):
    """The commands `approval.*`. Right `answer`: answer. Right `person`: revoke."""

    async def answer(
        self, id: str, decision: Literal["allow", "deny"], *,
        scope: Literal["always", "once", "session"] | None = None, reason: str | None = None,
        **options: Unpack[CallOptions],
    ) -> AnsweredQuestion:
        """Allow or deny a tool call that waits for an approval. Only an operator answers for another user."""
        return await self._run(
            "approval.answer", AnsweredQuestion, options, id=id, decision=decision, scope=scope, reason=reason,
        )

    async def close(
        self, id: str, reason: str, *, in_dialog: bool | None = None, **options: Unpack[CallOptions],
    ) -> Answer:
        """Remove this session's approval request, because the call has ended or was answered elsewhere."""
        return await self._run("approval.close", Answer, options, id=id, reason=reason, inDialog=in_dialog)

    async def list(self, *, all_workspaces: bool | None = None, **options: Unpack[CallOptions]) -> QuestionList:
        """List the tool calls that wait for a user's approval, oldest first."""
        return await self._run("approval.list", QuestionList, options, allWorkspaces=all_workspaces)

    async def list_answered(
        self, *, all_workspaces: bool | None = None, **options: Unpack[CallOptions],
    ) -> AnsweredCallList:
        """List the calls that a user allowed or denied in the last hour, at most 20 of a workspace, newest first."""
        return await self._run("approval.list_answered", AnsweredCallList, options, allWorkspaces=all_workspaces)

    async def list_remembered(
        self, *, all_workspaces: bool | None = None, **options: Unpack[CallOptions],
    ) -> AnswerList:
        """List the answers that cover later calls, newest first."""
        return await self._run("approval.list_remembered", AnswerList, options, allWorkspaces=all_workspaces)

    async def request(
        self, tool: str, params: Any, reason: str, *, cwd: str | None = None, agent: str | None = None,
        rule_id: str | None = None, because: str | None = None, allow_also: str | None = None,
        **options: Unpack[CallOptions],
    ) -> Answer:
        """Ask a user whether a tool call may run. The hooks of agents do this, and then call `approval.wait`."""
        return await self._run(
            "approval.request", Answer, options, tool=tool, params=params, reason=reason, cwd=cwd, agent=agent,
            ruleId=rule_id, because=because, allowAlso=allow_also,
        )

    async def revoke(self, id: str, **options: Unpack[CallOptions]) -> RevokedAnswer:
        """Delete a remembered answer, so that the calls it covers need an approval again."""
        return await self._run("approval.revoke", RevokedAnswer, options, id=id)

    async def wait(self, id: str, *, timeout_ms: int | None = None, **options: Unpack[CallOptions]) -> Answer:
        """Wait for the answer to this session's approval request. The state is still `open` if there is none in time.
        """
        return await self._run("approval.wait", Answer, options, id=id, timeoutMs=timeout_ms)


class AsyncAuditCommands(AsyncCommandGroup):
    """The commands `audit.*`. Right `operator`: accept, tail, verify."""

    async def accept(self, reason: str, **options: Unpack[CallOptions]) -> AuditAcceptResult:
        """Accept the audit as it is, despite any findings, and clear the alarm. Its newest row becomes the head."""
        return await self._run("audit.accept", AuditAcceptResult, options, reason=reason)

    async def tail(
        self, *, after_seq: int | None = None, limit: int | None = None, after: str | None = None,
        timeout_ms: int | None = None, **options: Unpack[CallOptions],
    ) -> AuditPage:
        """Return the newest rows of the audit, or those after a given row."""
        return await self._run(
            "audit.tail", AuditPage, options, afterSeq=after_seq, limit=limit, after=after, timeoutMs=timeout_ms,
        )

    async def verify(
        self, *, after_seq: int | None = None, mac: str | None = None, limit: int | None = None,
        after: str | None = None, timeout_ms: int | None = None, **options: Unpack[CallOptions],
    ) -> AuditVerifyResult:
        """Check the audit for altered, deleted, inserted and moved rows, and return the findings."""
        return await self._run(
            "audit.verify", AuditVerifyResult, options, afterSeq=after_seq, mac=mac, limit=limit, after=after,
            timeoutMs=timeout_ms,
        )


class AsyncBatchCommands(AsyncCommandGroup):
    """The commands `batch.*`."""

    async def cancel(self, batch_id: str, **options: Unpack[CallOptions]) -> Batch:
        """Cancel a batch. Up to 20 items for each processor may still run."""
        return await self._run("batch.cancel", Batch, options, batchId=batch_id)

    async def get(self, batch_id: str, *, failed_after: int | None = None, **options: Unpack[CallOptions]) -> Batch:
        """Return the progress of a batch and the errors of its items. A batch is deleted a day after its end."""
        return await self._run("batch.get", Batch, options, batchId=batch_id, failedAfter=failed_after)

    async def list(self, **options: Unpack[CallOptions]) -> BatchList:
        """Return the 50 newest batches of the workspace without their failures, running ones first."""
        return await self._run("batch.list", BatchList, options)


class AsyncBudgetCommands(AsyncCommandGroup):
    """The commands `budget.*`. Right `person`: raise, set."""

    async def check(
        self, *, task_id: str | None = None, tool: str | None = None, run_budget: str | None = None,
        has_exited: bool | None = None, **options: Unpack[CallOptions],
    ) -> BudgetCheck:
        """Return the used-up budget that stops the caller's agents, or any new warnings. Unknown usage is not counted.
        """
        return await self._run(
            "budget.check", BudgetCheck, options, taskId=task_id, tool=tool, runBudget=run_budget,
            hasExited=has_exited,
        )

    async def get(self, **options: Unpack[CallOptions]) -> BudgetList:
        """Return the budgets for the caller's agents, how much of each is used, and the agents that they cannot stop.
        """
        return await self._run("budget.get", BudgetList, options)

    async def raise_(self, id: str, **options: Unpack[CallOptions]) -> BudgetLimit:
        """Give a task, or today, its full budget again, counted from now. A task that was waiting for this resumes."""
        return await self._run("budget.raise", BudgetLimit, options, id=id)

    async def set(
        self, *, task: str | None = None, day: str | None = None, **options: Unpack[CallOptions],
    ) -> BudgetList:
        """Limit the tokens or dollars of each task and of each day. A member limits only their own agents."""
        return await self._run("budget.set", BudgetList, options, task=task, day=day)


class AsyncChangeCommands(AsyncCommandGroup):
    """The commands `change.*`.

    Right `person`: allow, approve, drop, reject, request_merge, request_preview, reword, submit, take_over.
    """

    async def allow(self, id: str, fingerprints: Sequence[str], **options: Unpack[CallOptions]) -> ChangeRecord:
        """Let a change land despite its findings, such as a test key. This ends its task's question."""
        return await self._run("change.allow", ChangeRecord, options, id=id, fingerprints=fingerprints)

    async def approve(
        self, id: str, digest: str, *, approved: bool | None = None, **options: Unpack[CallOptions],
    ) -> ChangeRecord:
        """Approve a landed revision as the user has read it, or withdraw the approval."""
        return await self._run("change.approve", ChangeRecord, options, id=id, digest=digest, approved=approved)

    async def begin_rebuild(self, series: str, **options: Unpack[CallOptions]) -> SeriesRecord:
        """Give a series a new term. Calls with an earlier term are refused from then on."""
        return await self._run("change.begin_rebuild", SeriesRecord, options, series=series)

    async def confirm(
        self, series: str, term: int, revisions: Sequence[ChangeRevision], *, base: str | None = None,
        clone: str | None = None, **options: Unpack[CallOptions],
    ) -> ChangeConfirmResult:
        """Check that revisions are still accepted, just before a rebuild moves a branch."""
        return await self._run(
            "change.confirm", ChangeConfirmResult, options, series=series, term=term, revisions=revisions, base=base,
            clone=clone,
        )

    async def drop(
        self, id: str, *, landed: ChangeOutcome | None = None, series: str | None = None,
        instance_id: str | None = None, digest: str | None = None, reason: str | None = None,
        **options: Unpack[CallOptions],
    ) -> ChangeRecord:
        """Keep a change from being merged, and cancel its task."""
        return await self._run(
            "change.drop", ChangeRecord, options, id=id, landed=landed, series=series, instanceId=instance_id,
            digest=digest, reason=reason,
        )

    async def end_run(
        self, *, waiting: int | None = None, asking: int | None = None, unfinished: int | None = None,
        failed: int | None = None, pull_requests: int | None = None, unopened: int | None = None,
        idle_ms: int | None = None, stays: bool | None = None, **options: Unpack[CallOptions],
    ) -> ChangeEndRunResult:
        """Notify the caller's user that a worker has run out of tasks. Workers that end together notify only once."""
        summary = given(
            waiting=waiting, asking=asking, unfinished=unfinished, failed=failed, pullRequests=pull_requests,
            unopened=unopened,
        )
        return await self._run(
            "change.end_run", ChangeEndRunResult, options, summary=summary, idleMs=idle_ms, stays=stays,
        )

    async def finish_drop(
        self, series: str, term: int, id: str, *, is_merged: bool | None = None, **options: Unpack[CallOptions],
    ) -> ChangeFinishResult:
        """Finish a pending drop. Its task is cancelled, unless the target has the change."""
        return await self._run(
            "change.finish_drop", ChangeFinishResult, options, series=series, term=term, id=id, isMerged=is_merged,
        )

    async def finish_merge(
        self, series: str, clone: str, revisions: Sequence[ChangeRevision], *, problem: str | None = None,
        **options: Unpack[CallOptions],
    ) -> ChangeFinishResult:
        """Record that a merge has failed, or is not pushed yet. This ends its requests, and keeps the approvals."""
        return await self._run(
            "change.finish_merge", ChangeFinishResult, options, series=series, clone=clone, revisions=revisions,
            problem=problem,
        )

    async def finish_reword(
        self, id: str, message: str, *, problem: str | None = None, **options: Unpack[CallOptions],
    ) -> ChangeFinishResult:
        """Record that a change has the commit message that the caller's user has requested, or why it does not."""
        return await self._run(
            "change.finish_reword", ChangeFinishResult, options, id=id, message=message, problem=problem,
        )

    async def get(
        self, id: str, *, diff: bool | None = None, revision: int | None = None, **options: Unpack[CallOptions],
    ) -> ChangeRecord:
        """Return a change with its details."""
        return await self._run("change.get", ChangeRecord, options, id=id, diff=diff, revision=revision)

    async def get_preview(self, id: str, **options: Unpack[CallOptions]) -> PreviewStatus:
        """Return the caller's latest preview of a change."""
        return await self._run("change.get_preview", PreviewStatus, options, id=id)

    async def heartbeat(
        self, series: str, executor: str, clone: str, target: str, lease_ms: int, **options: Unpack[CallOptions],
    ) -> ExecutorLease:
        """Report that an executor is alive: a process that carries out its user's drops, new messages and merges."""
        return await self._run(
            "change.heartbeat", ExecutorLease, options, series=series, executor=executor, clone=clone, target=target,
            leaseMs=lease_ms,
        )

    async def list(
        self, *, series: str | None = None, ids: Sequence[str] | None = None, details: bool | None = None,
        cursor: str | None = None, **options: Unpack[CallOptions],
    ) -> ChangePage:
        """Return a page of the changes that are neither merged nor dropped, oldest first and without diffs."""
        return await self._run(
            "change.list", ChangePage, options, series=series, ids=ids, details=details, cursor=cursor,
        )

    async def record(
        self, series: str, term: int, outcomes: Sequence[ChangeOutcome], *, passed: str | None = None,
        **options: Unpack[CallOptions],
    ) -> ChangeRecordResult:
        """Record the outcomes of a rebuild. An eviction reopens the task, and its unfinished dependents wait again."""
        return await self._run(
            "change.record", ChangeRecordResult, options, series=series, term=term, outcomes=outcomes, passed=passed,
        )

    async def reject(
        self, id: str, *, landed: ChangeOutcome | None = None, series: str | None = None,
        instance_id: str | None = None, digest: str | None = None, reason: str | None = None,
        comments: Sequence[LineComment] | None = None, **options: Unpack[CallOptions],
    ) -> ChangeRecord:
        """Request another revision of a change. Its task is reopened, and its unfinished dependents wait again."""
        return await self._run(
            "change.reject", ChangeRecord, options, id=id, landed=landed, series=series, instanceId=instance_id,
            digest=digest, reason=reason, comments=comments,
        )

    async def report_previews(
        self, series: str, executor: str, reports: Sequence[PreviewReport], *, takes_more: bool | None = None,
        **options: Unpack[CallOptions],
    ) -> ChangeReportPreviewsResult:
        """Report an executor's previews, and take its user's requests. A preview needs a report every 8 seconds."""
        return await self._run(
            "change.report_previews", ChangeReportPreviewsResult, options, series=series, executor=executor,
            reports=reports, takesMore=takes_more,
        )

    async def request_merge(
        self, changes: Sequence[ReviewedChange], **options: Unpack[CallOptions],
    ) -> ChangeMergeResult:
        """Request the merge of approved changes. The user's executor carries it out, now or when it starts."""
        return await self._run("change.request_merge", ChangeMergeResult, options, changes=changes)

    async def request_preview(
        self, id: str, digest: str, *, wanted: bool | None = None, **options: Unpack[CallOptions],
    ) -> ChangeRequestPreviewResult:
        """Request a preview of a landed change, or its end.

        The user's executor runs it, if one starts within 10 minutes.
        """
        return await self._run(
            "change.request_preview", ChangeRequestPreviewResult, options, id=id, digest=digest, wanted=wanted,
        )

    async def reword(self, id: str, digest: str, message: str, **options: Unpack[CallOptions]) -> ChangeRecord:
        """Request another commit message for a landed change. The user's executor writes it, now or when it starts."""
        return await self._run("change.reword", ChangeRecord, options, id=id, digest=digest, message=message)

    async def submit(self, id: str, epoch: int, instance_id: str, **options: Unpack[CallOptions]) -> Task:
        """End a takeover, and start the task for the instance that lands the user's work, whatever its roles."""
        return await self._run("change.submit", Task, options, id=id, epoch=epoch, instanceId=instance_id)

    async def take_over(self, id: str, *, epoch: int | None = None, **options: Unpack[CallOptions]) -> Task:
        """Take a task from its worker, and hold it until `change.submit` or `task.answer`. This uses no attempt."""
        return await self._run("change.take_over", Task, options, id=id, epoch=epoch)

    async def update(
        self, task_id: str, epoch: int, series: str,
        state: Literal["check_failed", "checking", "conflict", "queued", "working"], *, revision: int | None = None,
        repairs: int | None = None, depends_on: Sequence[str] | None = None, missing: Sequence[str] | None = None,
        reason: str | None = None, is_repair: bool | None = None, details: CodeChange | None = None,
        findings: Sequence[ScreeningFinding] | None = None, **options: Unpack[CallOptions],
    ) -> ChangeRecord:
        """Record the progress of a task's change. Only the task's holder can."""
        return await self._run(
            "change.update", ChangeRecord, options, taskId=task_id, epoch=epoch, series=series, state=state,
            revision=revision, repairs=repairs, dependsOn=depends_on, missing=missing, reason=reason,
            isRepair=is_repair, details=details, findings=findings,
        )


class AsyncCircuitCommands(AsyncCommandGroup):
    """The commands `circuit.*`. Right `operator`: reset, trip."""

    async def list(self, **options: Unpack[CallOptions]) -> CircuitPage:
        """Return the circuits that are not closed or have failures, and the state of the connection to the store."""
        return await self._run("circuit.list", CircuitPage, options)

    async def reset(self, circuit: str, **options: Unpack[CallOptions]) -> CircuitInfo:
        """Close a circuit, so that all servers admit its calls at once."""
        return await self._run("circuit.reset", CircuitInfo, options, circuit=circuit)

    async def trip(self, circuit: str, *, for_ms: int | None = None, **options: Unpack[CallOptions]) -> CircuitInfo:
        """Open a circuit, so that all servers refuse its calls for a time."""
        return await self._run("circuit.trip", CircuitInfo, options, circuit=circuit, forMs=for_ms)


class AsyncCommandCommands(AsyncCommandGroup):
    """The commands `command.*`."""

    async def list(self, **options: Unpack[CallOptions]) -> Commands:
        """List the commands of the server with their JSON Schemas, labels and transports."""
        return await self._run("command.list", Commands, options)


class AsyncDeliveryCommands(AsyncCommandGroup):
    """The commands `delivery.*`. Right `operator`: pause, resume."""

    async def pause(self, **options: Unpack[CallOptions]) -> PauseResult:
        """Pause webhooks, subscribers and schedules of all servers of the store. Events wait in the log."""
        return await self._run("delivery.pause", PauseResult, options)

    async def resume(
        self, *, skip_backlog: bool | None = None, dry_run: bool | None = None, **options: Unpack[CallOptions],
    ) -> ResumeResult:
        """Start webhooks, subscribers and schedules again, and return what they send."""
        return await self._run("delivery.resume", ResumeResult, options, skipBacklog=skip_backlog, dryRun=dry_run)


class AsyncEventCommands(AsyncCommandGroup):
    """The commands `event.*`. Right `operator`: dead_drop, dead_retry, group_drop, group_resolve_gaps."""

    async def activity(self, *, all_workspaces: bool | None = None, **options: Unpack[CallOptions]) -> RecentActivity:
        """Count the events, tasks and tool calls of the last hour in intervals of two minutes."""
        return await self._run("event.activity", RecentActivity, options, allWorkspaces=all_workspaces)

    async def dead_drop(
        self, group: str, *, id: str | None = None, all: bool | None = None, **options: Unpack[CallOptions],
    ) -> DeadLetterResult:
        """Delete dead letters. The events themselves stay in the log."""
        return await self._run("event.dead.drop", DeadLetterResult, options, group=group, id=id, all=all)

    async def dead_list(
        self, *, group: str | None = None, after: str | None = None, limit: int | None = None,
        **options: Unpack[CallOptions],
    ) -> DeadLetterListResult:
        """List dead letters, the events that a subscriber failed to handle, by consumer group and then by age."""
        return await self._run("event.dead.list", DeadLetterListResult, options, group=group, after=after, limit=limit)

    async def dead_retry(
        self, group: str, *, id: str | None = None, all: bool | None = None, **options: Unpack[CallOptions],
    ) -> DeadLetterResult:
        """Deliver dead letters to their consumer group again. An event that fails again becomes a dead letter again."""
        return await self._run("event.dead.retry", DeadLetterResult, options, group=group, id=id, all=all)

    async def emit(
        self, type: str, *, instance_id: str | None = None, subject: str | None = None,
        payload: Mapping[str, Any] | None = None, partition_key: str | None = None, **options: Unpack[CallOptions],
    ) -> EmitResult:
        """Append a custom event to the log. Its type must begin with `x.`."""
        return await self._run(
            "event.emit", EmitResult, options, type=type, instanceId=instance_id, subject=subject, payload=payload,
            partitionKey=partition_key,
        )

    async def group_drop(self, group: str, **options: Unpack[CallOptions]) -> ConsumerGroupDropResult:
        """Delete a consumer group that no server uses, with its cursors, dead letters and retries."""
        return await self._run("event.group.drop", ConsumerGroupDropResult, options, group=group)

    async def group_resolve_gaps(self, group: str, **options: Unpack[CallOptions]) -> ResolveGapsResult:
        """Mark the gaps of a consumer group as resolved, after the lost events were replaced or are not needed."""
        return await self._run("event.group.resolve_gaps", ResolveGapsResult, options, group=group)

    async def lag(self, *, group: str | None = None, **options: Unpack[CallOptions]) -> ConsumerGroupLags:
        """Return how far each consumer group is behind the end of the log, in events and in milliseconds."""
        return await self._run("event.lag", ConsumerGroupLags, options, group=group)

    async def list(
        self, *, after: str | None = None, types: Sequence[str] | None = None, subject: str | None = None,
        limit: int | None = None, **options: Unpack[CallOptions],
    ) -> EventListResult:
        """List events, oldest first, from the beginning of the log or after a position."""
        return await self._run(
            "event.list", EventListResult, options, after=after, types=types, subject=subject, limit=limit,
        )

    async def search(
        self, *, before: str | None = None, after: str | None = None, types: Sequence[str] | None = None,
        subject: str | None = None, actor: str | None = None, text: Sequence[str] | None = None,
        limit: int | None = None, archived: bool | None = None, **options: Unpack[CallOptions],
    ) -> EventSearchResult:
        """Search the log from its newest event back, by type, subject, actor and text."""
        return await self._run(
            "event.search", EventSearchResult, options, before=before, after=after, types=types, subject=subject,
            actor=actor, text=text, limit=limit, archived=archived,
        )

    async def wait(
        self, *, position: str | None = None, timeout_ms: int | None = None, **options: Unpack[CallOptions],
    ) -> EventWaitResult:
        """Wait until the SQL record, the audit, all consumers and all servers have passed a position in the event log.
        """
        return await self._run("event.wait", EventWaitResult, options, position=position, timeoutMs=timeout_ms)


class AsyncFleetCommands(AsyncCommandGroup):
    """The commands `fleet.*`."""

    async def get(self, **options: Unpack[CallOptions]) -> GossipView:
        """Return which servers and instances are reached by others, and the partitions between them."""
        return await self._run("fleet.get", GossipView, options)

    async def get_leader(self, **options: Unpack[CallOptions]) -> LeaderResult:
        """Return the server that leads the workspace. A workspace has a leader while it has work for one."""
        return await self._run("fleet.get_leader", LeaderResult, options)

    async def report(
        self, observer: str, views: Sequence[ReportedView], **options: Unpack[CallOptions],
    ) -> GossipAccepted:
        """Report which servers and instances you reach. A report is valid for 2 seconds, so send one per second."""
        return await self._run("fleet.report", GossipAccepted, options, observer=observer, views=views)


class AsyncHookCommands(AsyncCommandGroup):
    """The commands `hook.*`."""

    async def config_change(
        self, files: Sequence[str], server: str, *, session_id: str | None = None, instance_id: str | None = None,
        cwd: str | None = None, agent: str | None = None, tool_use_id: str | None = None,
        **options: Unpack[CallOptions],
    ) -> ConfigDecision:
        """Block changed settings that would remove the hooks of a running session."""
        return await self._run(
            "hook.config_change", ConfigDecision, options, files=files, server=server, sessionId=session_id,
            instanceId=instance_id, cwd=cwd, agent=agent, toolUseId=tool_use_id,
        )

    async def event(
        self, event: str, *, bytes: int | None = None, turn_id: str | None = None, session_id: str | None = None,
        instance_id: str | None = None, cwd: str | None = None, agent: str | None = None,
        tool_use_id: str | None = None, **options: Unpack[CallOptions],
    ) -> HookProcessed:
        """Record the name and the size of an event that has no command of its own."""
        return await self._run(
            "hook.event", HookProcessed, options, event=event, bytes=bytes, turnId=turn_id, sessionId=session_id,
            instanceId=instance_id, cwd=cwd, agent=agent, toolUseId=tool_use_id,
        )

    async def file_changed(
        self, path: str, *, session_id: str | None = None, instance_id: str | None = None, cwd: str | None = None,
        agent: str | None = None, tool_use_id: str | None = None, **options: Unpack[CallOptions],
    ) -> HookProcessed:
        """Report to a session that a file on which it works was changed, but not by its tool calls."""
        return await self._run(
            "hook.file_changed", HookProcessed, options, path=path, sessionId=session_id, instanceId=instance_id,
            cwd=cwd, agent=agent, toolUseId=tool_use_id,
        )

    async def idle(
        self, prompt_id: str, *, wait_ms: int | None = None, is_waiting: bool | None = None,
        session_id: str | None = None, instance_id: str | None = None, cwd: str | None = None,
        agent: str | None = None, tool_use_id: str | None = None, **options: Unpack[CallOptions],
    ) -> WakeState:
        """Wait for a reason to wake a session. The first call after a turn returns as soon as `hook.stop` has arrived.
        """
        return await self._run(
            "hook.idle", WakeState, options, promptId=prompt_id, waitMs=wait_ms, isWaiting=is_waiting,
            sessionId=session_id, instanceId=instance_id, cwd=cwd, agent=agent, toolUseId=tool_use_id,
        )

    async def permission_request(
        self, tool: str, params: Any, *, wait_ms: int | None = None, worker_task: str | None = None,
        dialog: Literal["after", "none", "open"] | None = None, is_headless: bool | None = None,
        session_id: str | None = None, instance_id: str | None = None, cwd: str | None = None,
        agent: str | None = None, tool_use_id: str | None = None, **options: Unpack[CallOptions],
    ) -> PermissionAnswer:
        """Request the user's approval in the approval queue, while or before the agent shows its own dialog."""
        return await self._run(
            "hook.permission_request", PermissionAnswer, options, tool=tool, params=params, waitMs=wait_ms,
            workerTask=worker_task, dialog=dialog, isHeadless=is_headless, sessionId=session_id,
            instanceId=instance_id, cwd=cwd, agent=agent, toolUseId=tool_use_id,
        )

    async def post_tool(
        self, tool: str, result: Any, *, may_be_subagent: bool | None = None, goes_on: bool | None = None,
        params: Any = None, ran_ms: float | None = None, session_id: str | None = None, instance_id: str | None = None,
        cwd: str | None = None, agent: str | None = None, tool_use_id: str | None = None,
        **options: Unpack[CallOptions],
    ) -> RecordedToolUse:
        """Record that a tool call has ended, and return messages that others sent to the session."""
        return await self._run(
            "hook.post_tool", RecordedToolUse, options, tool=tool, result=result, mayBeSubagent=may_be_subagent,
            goesOn=goes_on, params=params, ranMs=ran_ms, sessionId=session_id, instanceId=instance_id, cwd=cwd,
            agent=agent, toolUseId=tool_use_id,
        )

    async def pre_tool(
        self, tool: str, params: Any, *, wait_ms: int | None = None, worker_task: str | None = None,
        can_ask: bool | None = None, can_rewrite: bool | None = None, dialog: Literal["after", "open"] | None = None,
        session_id: str | None = None, instance_id: str | None = None, cwd: str | None = None,
        agent: str | None = None, tool_use_id: str | None = None, **options: Unpack[CallOptions],
    ) -> HookDecision:
        """Decide whether an agent may run a tool call: allow, deny, ask or rewrite."""
        return await self._run(
            "hook.pre_tool", HookDecision, options, tool=tool, params=params, waitMs=wait_ms, workerTask=worker_task,
            canAsk=can_ask, canRewrite=can_rewrite, dialog=dialog, sessionId=session_id, instanceId=instance_id,
            cwd=cwd, agent=agent, toolUseId=tool_use_id,
        )

    async def session_end(
        self, *, reason: str | None = None, session_id: str | None = None, instance_id: str | None = None,
        cwd: str | None = None, agent: str | None = None, tool_use_id: str | None = None,
        **options: Unpack[CallOptions],
    ) -> EndedSession:
        """End an agent session with its subagents, and release their tasks. A session that has ended is ignored."""
        return await self._run(
            "hook.session_end", EndedSession, options, reason=reason, sessionId=session_id, instanceId=instance_id,
            cwd=cwd, agent=agent, toolUseId=tool_use_id,
        )

    async def session_start(
        self, *, source: Literal["clear", "compact", "fork", "resume", "startup"] | None = None,
        worker_task: str | None = None, session_id: str | None = None, instance_id: str | None = None,
        cwd: str | None = None, agent: str | None = None, tool_use_id: str | None = None,
        **options: Unpack[CallOptions],
    ) -> SessionContext:
        """Return what a session did before its context was compacted, or before it was resumed."""
        return await self._run(
            "hook.session_start", SessionContext, options, source=source, workerTask=worker_task, sessionId=session_id,
            instanceId=instance_id, cwd=cwd, agent=agent, toolUseId=tool_use_id,
        )

    async def stop(
        self, *, continued: bool | None = None, turn_id: str | None = None, background_tasks: int | None = None,
        session_id: str | None = None, instance_id: str | None = None, cwd: str | None = None,
        agent: str | None = None, tool_use_id: str | None = None, **options: Unpack[CallOptions],
    ) -> TaskOffer:
        """Offer the next free task to a session that works through the list. An offer that it ignores is the last one.
        """
        return await self._run(
            "hook.stop", TaskOffer, options, continued=continued, turnId=turn_id, backgroundTasks=background_tasks,
            sessionId=session_id, instanceId=instance_id, cwd=cwd, agent=agent, toolUseId=tool_use_id,
        )

    async def subagent_end(
        self, *, session_id: str | None = None, instance_id: str | None = None, cwd: str | None = None,
        agent: str | None = None, tool_use_id: str | None = None, **options: Unpack[CallOptions],
    ) -> EndedSession:
        """End a subagent and release its tasks. Its session continues."""
        return await self._run(
            "hook.subagent_end", EndedSession, options, sessionId=session_id, instanceId=instance_id, cwd=cwd,
            agent=agent, toolUseId=tool_use_id,
        )

    async def take_instructions(
        self, *, session_id: str | None = None, instance_id: str | None = None, cwd: str | None = None,
        agent: str | None = None, tool_use_id: str | None = None, **options: Unpack[CallOptions],
    ) -> TakenInstructions:
        """Return the user's instructions that a session has not received. The other hooks call this when one waits."""
        return await self._run(
            "hook.take_instructions", TakenInstructions, options, sessionId=session_id, instanceId=instance_id,
            cwd=cwd, agent=agent, toolUseId=tool_use_id,
        )

    async def todo_change(
        self, todos: Sequence[TodoChange], *, session_id: str | None = None, instance_id: str | None = None,
        cwd: str | None = None, agent: str | None = None, tool_use_id: str | None = None,
        worker_task: str | None = None, **options: Unpack[CallOptions],
    ) -> HookProcessed:
        """Copy the changes that an agent made to single todos of its list."""
        return await self._run(
            "hook.todo_change", HookProcessed, options, todos=todos, sessionId=session_id, instanceId=instance_id,
            cwd=cwd, agent=agent, toolUseId=tool_use_id, workerTask=worker_task,
        )

    async def todo_write(
        self, todos: Sequence[Todo], *, session_id: str | None = None, instance_id: str | None = None,
        cwd: str | None = None, agent: str | None = None, tool_use_id: str | None = None,
        worker_task: str | None = None, **options: Unpack[CallOptions],
    ) -> HookProcessed:
        """Copy the todo list of an agent. With the setting `todo_tasks`, each todo also becomes a task of that agent.
        """
        return await self._run(
            "hook.todo_write", HookProcessed, options, todos=todos, sessionId=session_id, instanceId=instance_id,
            cwd=cwd, agent=agent, toolUseId=tool_use_id, workerTask=worker_task,
        )

    async def user_prompt(
        self, prompt: str, context: Mapping[str, Any], *, turn_id: str | None = None, session_id: str | None = None,
        instance_id: str | None = None, cwd: str | None = None, agent: str | None = None,
        tool_use_id: str | None = None, **options: Unpack[CallOptions],
    ) -> UserPromptResult:
        """Record that an agent received a prompt, and return messages that others sent to the session."""
        return await self._run(
            "hook.user_prompt", UserPromptResult, options, prompt=prompt, context=context, turnId=turn_id,
            sessionId=session_id, instanceId=instance_id, cwd=cwd, agent=agent, toolUseId=tool_use_id,
        )


class AsyncInstanceCommands(AsyncCommandGroup):
    """The commands `instance.*`."""

    async def check_health(self, *, timeout_ms: int | None = None, **options: Unpack[CallOptions]) -> InstanceHealth:
        """Return which instances are healthy, suspect or failed, and release the tasks of the failed ones now."""
        return await self._run("instance.check_health", InstanceHealth, options, timeoutMs=timeout_ms)

    async def list(
        self, *, limit: int | None = None, metadata: Mapping[str, Any] | None = None, **options: Unpack[CallOptions],
    ) -> Instances:
        """Return the registered instances, including those that went offline in the last 24 hours."""
        return await self._run("instance.list", Instances, options, limit=limit, metadata=metadata)

    async def set_pause(
        self, instance_id: str, *, reason: str | None = None, claims: bool | None = None,
        agents: Sequence[str] | None = None, metadata: Mapping[str, Any] | None = None, **options: Unpack[CallOptions],
    ) -> SetPauseResult:
        """Show that a worker is paused, for as long as it is alive. Without a reason, end its pause."""
        return await self._run(
            "instance.set_pause", SetPauseResult, options, instanceId=instance_id, reason=reason, claims=claims,
            agents=agents, metadata=metadata,
        )

    async def unregister(
        self, instance_id: str, *, died: bool | None = None, metadata: Mapping[str, Any] | None = None,
        **options: Unpack[CallOptions],
    ) -> UnregisterResult:
        """Unregister an instance and release its tasks."""
        return await self._run(
            "instance.unregister", UnregisterResult, options, instanceId=instance_id, died=died, metadata=metadata,
        )


class AsyncIssueCommands(AsyncCommandGroup):
    """The commands `issue.*`. Right `person`: approve, get_text, import, withdraw."""

    async def approve(self, id: str, digest: str, **options: Unpack[CallOptions]) -> IssueUpdate:
        """Give a task exactly the text that `issue.get_text` has returned. A later edit needs its own approval."""
        return await self._run("issue.approve", IssueUpdate, options, id=id, digest=digest)

    async def get_text(self, id: str, **options: Unpack[CallOptions]) -> UnapprovedText:
        """Return the outsider's text that waits for approval. Agents cannot read it."""
        return await self._run("issue.get_text", UnapprovedText, options, id=id)

    async def import_(
        self, repository: str, number: int, url: str, title: str, author: str, *, body: str | None = None,
        is_from_writer: bool | None = None, is_foreign: bool | None = None, label: str | None = None,
        is_pinned: bool | None = None, updated_at: int | None = None, comments: Sequence[WriterComment] | None = None,
        **options: Unpack[CallOptions],
    ) -> IssueUpdate:
        """Create an open issue's task, or bring it up to date. An issue gets only one task."""
        return await self._run(
            "issue.import", IssueUpdate, options, repository=repository, number=number, url=url, title=title,
            author=author, body=body, isFromWriter=is_from_writer, isForeign=is_foreign, label=label,
            isPinned=is_pinned, updatedAt=updated_at, comments=comments,
        )

    async def list(
        self, *, task_ids: Sequence[str] | None = None, repository: str | None = None, number: int | None = None,
        cursor: int | None = None, **options: Unpack[CallOptions],
    ) -> IssuePage:
        """Return the issues of some tasks, or a page of a repository's open issues, without their text."""
        return await self._run(
            "issue.list", IssuePage, options, taskIds=task_ids, repository=repository, number=number, cursor=cursor,
        )

    async def withdraw(
        self, repository: str, number: int, state: Literal["closed", "deleted", "unlabelled"], *,
        updated_at: int | None = None, cancels: Literal["all", "nothing", "uncompleted"] | None = None,
        **options: Unpack[CallOptions],
    ) -> IssueUpdate:
        """Record that an issue is no longer wanted, and cancel its task and the task's subtasks."""
        return await self._run(
            "issue.withdraw", IssueUpdate, options, repository=repository, number=number, state=state,
            updatedAt=updated_at, cancels=cancels,
        )


class AsyncLeaseCommands(AsyncCommandGroup):
    """The commands `lease.*`. Right `person`: release."""

    async def hand_over(self, path: str, **options: Unpack[CallOptions]) -> ReleasedLeases:
        """Let other sessions change one file of the calling session. Agents use `hand_over` of `session.comment_task`.
        """
        return await self._run("lease.hand_over", ReleasedLeases, options, path=path)

    async def list(
        self, *, path: str | None = None, limit: int | None = None, all_workspaces: bool | None = None,
        **options: Unpack[CallOptions],
    ) -> LeaseList:
        """List the files that agent sessions are changing, by repository and path."""
        return await self._run("lease.list", LeaseList, options, path=path, limit=limit, allWorkspaces=all_workspaces)

    async def release(self, path: str, **options: Unpack[CallOptions]) -> ReleasedLeases:
        """Let other sessions change a file, although its holder has not finished. A member releases only their own."""
        return await self._run("lease.release", ReleasedLeases, options, path=path)

    async def report_turn(
        self, step: Literal["abort", "background", "begin", "stop", "subagent_end"], *, turn_id: str | None = None,
        background_tasks: int | None = None, **options: Unpack[CallOptions],
    ) -> TurnAdvice:
        """Report the start or the end of a turn of the calling session. The hooks do this for agents."""
        return await self._run(
            "lease.report_turn", TurnAdvice, options, step=step, turnId=turn_id, backgroundTasks=background_tasks,
        )

    async def take(
        self, *, files: Sequence[str] | None = None, globs: Sequence[str] | None = None, cwd: str | None = None,
        directories: Sequence[str] | None = None, repository_wide: bool | None = None, is_watching: bool | None = None,
        is_unattended: bool | None = None,
        discarded: Mapping[str, Literal["all", "tracked", "untracked"]] | None = None, **options: Unpack[CallOptions],
    ) -> LeaseAnswer:
        """Lease files to the calling session before it changes them. `hook.pre_tool` does this for agents."""
        return await self._run(
            "lease.take", LeaseAnswer, options, files=files, globs=globs, cwd=cwd, directories=directories,
            repositoryWide=repository_wide, isWatching=is_watching, isUnattended=is_unattended, discarded=discarded,
        )


class AsyncLimitCommands(AsyncCommandGroup):
    """The commands `limit.*`. Right `operator`: set."""

    async def list(self, *, command: str | None = None, **options: Unpack[CallOptions]) -> LimitPage:
        """Return the rate limits of the commands in the workspace, and the callers that this server refused most."""
        return await self._run("limit.list", LimitPage, options, command=command)

    async def set(
        self, command: str, rate: str, *, burst: int | None = None, shared: bool | None = None,
        **options: Unpack[CallOptions],
    ) -> CommandLimits:
        """Set the rate limit of a command in the workspace. All servers apply it within a second."""
        return await self._run(
            "limit.set", CommandLimits, options, command=command, rate=rate, burst=burst, shared=shared,
        )


class AsyncLockCommands(AsyncCommandGroup):
    """The commands `lock.*`."""

    async def acquire(
        self, name: str, instance_id: str, *, lease_ms: int | None = None, timeout_ms: int | None = None,
        term: int | None = None, **options: Unpack[CallOptions],
    ) -> LockState:
        """Take a lock, or renew its lease. With `timeout_ms`, wait until it is free. The first call in line gets it."""
        return await self._run(
            "lock.acquire", LockState, options, name=name, instanceId=instance_id, leaseMs=lease_ms,
            timeoutMs=timeout_ms, term=term,
        )

    async def list(self, **options: Unpack[CallOptions]) -> LockList:
        """List the locks that are held now."""
        return await self._run("lock.list", LockList, options)

    async def release(
        self, name: str, instance_id: str, *, term: int | None = None, **options: Unpack[CallOptions],
    ) -> LockState:
        """Release a lock, so that another instance can take it."""
        return await self._run("lock.release", LockState, options, name=name, instanceId=instance_id, term=term)


class AsyncLossCommands(AsyncCommandGroup):
    """The commands `loss.*`. Right `operator`: review."""

    async def review(
        self, *, recreate: bool | None = None, accept: str | None = None, **options: Unpack[CallOptions],
    ) -> LossReview:
        """List the losses of all workspaces with the tasks that the SQL record has, create these again, or accept."""
        return await self._run("loss.review", LossReview, options, recreate=recreate, accept=accept)


class AsyncMemberCommands(AsyncCommandGroup):
    """The commands `member.*`. Right `operator`: add, remove, rotate."""

    async def add(
        self, name: str, *, role: Literal["member", "operator", "viewer"] | None = None,
        workspaces: Sequence[str] | None = None, url: str | None = None, **options: Unpack[CallOptions],
    ) -> ChangedMember:
        """Add a member, and return their token. The store keeps only its hash."""
        return await self._run(
            "member.add", ChangedMember, options, name=name, role=role, workspaces=workspaces, url=url,
        )

    async def get_own(self, **options: Unpack[CallOptions]) -> OwnIdentity:
        """Return who the caller is for this server."""
        return await self._run("member.get_own", OwnIdentity, options)

    async def list(self, **options: Unpack[CallOptions]) -> MemberList:
        """List the members by name. A caller that is limited to workspaces gets those who share one of them."""
        return await self._run("member.list", MemberList, options)

    async def remove(self, name: str, **options: Unpack[CallOptions]) -> ChangedMember:
        """Remove a member. Their tokens and browser sessions stop working, and their tasks stay."""
        return await self._run("member.remove", ChangedMember, options, name=name)

    async def rotate(self, name: str, **options: Unpack[CallOptions]) -> ChangedMember:
        """Replace a member's token. Their old token, their agents' token and their browser sessions stop working."""
        return await self._run("member.rotate", ChangedMember, options, name=name)


class AsyncPatternCommands(AsyncCommandGroup):
    """The commands `pattern.*`. Right `operator`: switch."""

    async def get(self, *, component: str | None = None, **options: Unpack[CallOptions]) -> ComponentStatuses:
        """Return the strategy of each component, the progress of its switchover, and the state of each server process.
        """
        return await self._run("pattern.get", ComponentStatuses, options, component=component)

    async def history(
        self, *, component: str | None = None, after: str | None = None, limit: int | None = None,
        **options: Unpack[CallOptions],
    ) -> SwitchSteps:
        """List the steps of all switchovers in the event log, oldest first."""
        return await self._run("pattern.history", SwitchSteps, options, component=component, after=after, limit=limit)

    async def shares(self, **options: Unpack[CallOptions]) -> PatternShares:
        """Count the commands by pattern and by consistency, and compare the shares with the 2025 assessment."""
        return await self._run("pattern.shares", PatternShares, options)

    async def switch(
        self, component: str, to: Literal["centralized", "distributed", "hybrid"], *, timeout_ms: int | None = None,
        **options: Unpack[CallOptions],
    ) -> SwitchoverResult:
        """Switch a component to another strategy while the server runs, and roll back if the new strategy fails."""
        return await self._run(
            "pattern.switch", SwitchoverResult, options, component=component, to=to, timeoutMs=timeout_ms,
        )


class AsyncProblemCommands(AsyncCommandGroup):
    """The commands `problem.*`."""

    async def list(
        self, *, all_workspaces: bool | None = None, limit: int | None = None, **options: Unpack[CallOptions],
    ) -> Problems:
        """List what a user decides about: lost work, failed tasks, open circuits, dead letters, pauses, questions."""
        return await self._run("problem.list", Problems, options, allWorkspaces=all_workspaces, limit=limit)


class AsyncPullRequestCommands(AsyncCommandGroup):
    """The commands `pull_request.*`. Right `person`: assign, deliver, record."""

    async def assign(
        self, task_id: str, epoch: int, repository: str, target: str, **options: Unpack[CallOptions],
    ) -> PullRequestAssignment:
        """Give a held task its top-level task's series, or a new one after a merge or a close."""
        return await self._run(
            "pull_request.assign", PullRequestAssignment, options, taskId=task_id, epoch=epoch, repository=repository,
            target=target,
        )

    async def deliver(
        self, series: str, feedback: PullRequestFeedback, **options: Unpack[CallOptions],
    ) -> PullRequestDelivery:
        """Send failed CI, a review or a conflict to a pull request's top-level task, once for each key."""
        return await self._run("pull_request.deliver", PullRequestDelivery, options, series=series, feedback=feedback)

    async def list(
        self, *, ids: Sequence[str] | None = None, repository: str | None = None, writable: bool | None = None,
        cursor: str | None = None, **options: Unpack[CallOptions],
    ) -> PullRequestPage:
        """Return a page of the pull requests that are neither merged nor closed, oldest first."""
        return await self._run(
            "pull_request.list", PullRequestPage, options, ids=ids, repository=repository, writable=writable,
            cursor=cursor,
        )

    async def record(
        self, series: str, version: int, state: PullRequestState, *, reason: str | None = None,
        step: OpeningStep | None = None, number: int | None = None, url: str | None = None, head: str | None = None,
        ci: Literal["failed", "needs_person", "none", "passed", "pending"] | None = None,
        is_approved: bool | None = None, merged_into: str | None = None,
        merged_revisions: Mapping[str, int] | None = None, is_retargeted: bool | None = None,
        **options: Unpack[CallOptions],
    ) -> PullRequestRecord:
        """Record what the forge shows of a pull request. A merge frees its dependents, and a close drops its changes.
        """
        return await self._run(
            "pull_request.record", PullRequestRecord, options, series=series, version=version, state=state,
            reason=reason, step=step, number=number, url=url, head=head, ci=ci, isApproved=is_approved,
            mergedInto=merged_into, mergedRevisions=merged_revisions, isRetargeted=is_retargeted,
        )


class AsyncRecordCommands(AsyncCommandGroup):
    """The commands `record.*`. Right `operator`: list_workspaces, rebuild, verify."""

    async def list_workspaces(self, **options: Unpack[CallOptions]) -> WorkspaceNames:
        """Return every workspace that the store or the SQL record has, those that changed last at the end."""
        return await self._run("record.list_workspaces", WorkspaceNames, options)

    async def rebuild(self, *, cursor: str | None = None, **options: Unpack[CallOptions]) -> RecordStep:
        """Rebuild one part of the SQL record from the store. Repeat with `next_cursor` until the reply has none."""
        return await self._run("record.rebuild", RecordStep, options, cursor=cursor)

    async def status(self, **options: Unpack[CallOptions]) -> RecordStatus:
        """Return how far the SQL record is behind the event log, which server writes it, and its last error."""
        return await self._run("record.status", RecordStatus, options)

    async def verify(self, *, cursor: str | None = None, **options: Unpack[CallOptions]) -> RecordStep:
        """Compare one part of the store with the SQL record. Repeat with `next_cursor` until the reply has none."""
        return await self._run("record.verify", RecordStep, options, cursor=cursor)


class AsyncRpcCommands(AsyncCommandGroup):
    """The commands `rpc.*`."""

    async def discover(self, **options: Unpack[CallOptions]) -> Document:
        """Return the OpenRPC document of the API, the same as `GET /openrpc.json`."""
        return await self._run("rpc.discover", Document, options)


class AsyncScheduleCommands(AsyncCommandGroup):
    """The commands `schedule.*`."""

    async def create(
        self, name: str, *, text: str | None = None, priority: int | None = None,
        requires: Sequence[str] | None = None, metadata: Mapping[str, Any] | None = None,
        max_attempts: int | None = None, depends_on: Sequence[str] | None = None, type: str | None = None,
        delay_ms: int | None = None, run_at: str | None = None, arguments: Mapping[str, Any] | None = None,
        description: str | None = None, labels: Sequence[str] | None = None, agent: str | None = None,
        parent_id: str | None = None, retry_delay_ms: int | None = None, retry_delay_max_ms: int | None = None,
        timeout_ms: int | None = None, cron: str | None = None, every: str | None = None, tz: str | None = None,
        missed: Literal["all", "latest", "skip"] | None = None, overlap: Literal["allow", "skip"] | None = None,
        replace: bool | None = None, **options: Unpack[CallOptions],
    ) -> Schedule:
        """Create tasks at the times of a cron expression, or at an interval."""
        task = given(
            text=text, priority=priority, requires=requires, metadata=metadata, maxAttempts=max_attempts,
            dependsOn=depends_on, type=type, delayMs=delay_ms, runAt=run_at, arguments=arguments,
            description=description, labels=labels, agent=agent, parentId=parent_id, retryDelayMs=retry_delay_ms,
            retryDelayMaxMs=retry_delay_max_ms, timeoutMs=timeout_ms,
        )
        return await self._run(
            "schedule.create", Schedule, options, name=name, task=task, cron=cron, every=every, tz=tz, missed=missed,
            overlap=overlap, replace=replace,
        )

    async def delete(self, name: str, **options: Unpack[CallOptions]) -> ScheduleDeleteResult:
        """Delete a schedule with its history. The tasks that it created remain."""
        return await self._run("schedule.delete", ScheduleDeleteResult, options, name=name)

    async def get(self, name: str, **options: Unpack[CallOptions]) -> ScheduleDetails:
        """Return a schedule with its next five runs and its history."""
        return await self._run("schedule.get", ScheduleDetails, options, name=name)

    async def list(self, **options: Unpack[CallOptions]) -> SchedulePage:
        """Return the schedules of the workspace, the next one to run first."""
        return await self._run("schedule.list", SchedulePage, options)

    async def pause(self, name: str, **options: Unpack[CallOptions]) -> Schedule:
        """Pause a schedule. Its runs until `schedule.resume` do not count as missed."""
        return await self._run("schedule.pause", Schedule, options, name=name)

    async def resume(self, name: str, **options: Unpack[CallOptions]) -> Schedule:
        """Resume a paused schedule with its next run."""
        return await self._run("schedule.resume", Schedule, options, name=name)

    async def trigger(self, name: str, **options: Unpack[CallOptions]) -> ScheduleTriggerResult:
        """Create a task of a schedule now, also while it is paused. Its next run stays the same."""
        return await self._run("schedule.trigger", ScheduleTriggerResult, options, name=name)


class AsyncSessionCommands(AsyncCommandGroup):
    """The commands `session.*`."""

    async def add_tasks(self, tasks: Sequence[DescribedTask], **options: Unpack[CallOptions]) -> AddedTasks:
        """Add tasks to the shared todo list, for yourself or other agents."""
        return await self._run("session.add_tasks", AddedTasks, options, tasks=tasks)

    async def answer_task(self, id: str, text: str, **options: Unpack[CallOptions]) -> RelayedAnswer:
        """Pass on the user's answer to a question that list_tasks shows. The user is asked to approve the text."""
        return await self._run("session.answer_task", RelayedAnswer, options, id=id, text=text)

    async def comment_task(
        self, text: str, *, id: str | None = None, to: str | None = None, hand_over: str | None = None,
        **options: Unpack[CallOptions],
    ) -> CommentedTask:
        """Write down a decision, a finding or your progress on a task, or send a message to another agent."""
        return await self._run(
            "session.comment_task", CommentedTask, options, text=text, id=id, to=to, handOver=hand_over,
        )

    async def finish_task(
        self, outcome: Literal["completed", "failed", "given_back", "no_change", "partial", "question", "split"], *,
        summary: str | None = None, id: str | None = None, commit_message: str | None = None, note: str | None = None,
        reply: str | None = None, parts: Sequence[NewTask] | None = None, **options: Unpack[CallOptions],
    ) -> FinishedTask:
        """Mark your task completed, report that it failed, or give it back to the other agents."""
        return await self._run(
            "session.finish_task", FinishedTask, options, outcome=outcome, summary=summary, id=id,
            commitMessage=commit_message, note=note, reply=reply, parts=parts,
        )

    async def get(self, id: str, **options: Unpack[CallOptions]) -> SessionDetails:
        """Return one agent session with its subagents, and the files, denied calls and texts that it remembers."""
        return await self._run("session.get", SessionDetails, options, id=id)

    async def list(
        self, *, limit: int | None = None, all_workspaces: bool | None = None, **options: Unpack[CallOptions],
    ) -> SessionList:
        """List agent sessions with their activity and task, including those that ended in the last ten minutes."""
        return await self._run("session.list", SessionList, options, limit=limit, allWorkspaces=all_workspaces)

    async def list_denied(self, *, limit: int | None = None, **options: Unpack[CallOptions]) -> DeniedCalls:
        """List denied calls of the last seven days, newest first, from the ten workspaces that changed last."""
        return await self._run("session.list_denied", DeniedCalls, options, limit=limit)

    async def list_tasks(
        self, *, status: Literal["cancelled", "completed", "failed", "in_progress", "pending"] | None = None,
        **options: Unpack[CallOptions],
    ) -> TaskOverview:
        """Show the shared todo list: what agents do and ask, which changes wait for review, and free tasks."""
        return await self._run("session.list_tasks", TaskOverview, options, status=status)

    async def next_task(
        self, *, id: str | None = None, keep_going: bool | None = None, **options: Unpack[CallOptions],
    ) -> TakenTask:
        """Claim the next task from the todo list that all agents on this repository share."""
        return await self._run("session.next_task", TakenTask, options, id=id, keepGoing=keep_going)

    async def send_message(
        self, to: str, text: str, *, instance_id: str | None = None, by: str | None = None,
        relayed: bool | None = None, **options: Unpack[CallOptions],
    ) -> DeliveredMessage:
        """Send a message to an agent session. It is also a comment on the task of the session."""
        return await self._run(
            "session.send_message", DeliveredMessage, options, to=to, text=text, instanceId=instance_id, by=by,
            relayed=relayed,
        )

    async def timeline(
        self, *, instance_id: str | None = None, all_workspaces: bool | None = None, **options: Unpack[CallOptions],
    ) -> SessionTimeline:
        """Return what agent sessions did in the last 30 minutes, as spans of time."""
        return await self._run(
            "session.timeline", SessionTimeline, options, instanceId=instance_id, allWorkspaces=all_workspaces,
        )


class AsyncStateCommands(AsyncCommandGroup):
    """The commands `state.*`."""

    async def delete(self, key: str, expected_version: int, **options: Unpack[CallOptions]) -> StateDeletion:
        """Delete a shared value, if its version is still the expected one."""
        return await self._run("state.delete", StateDeletion, options, key=key, expectedVersion=expected_version)

    async def get(
        self, key: str, *, after_version: int | None = None, timeout_ms: int | None = None,
        **options: Unpack[CallOptions],
    ) -> StateEntry:
        """Return a shared value with its version. With `timeout_ms`, wait for a version other than `after_version`."""
        return await self._run(
            "state.get", StateEntry, options, key=key, afterVersion=after_version, timeoutMs=timeout_ms,
        )

    async def list(
        self, *, after: str | None = None, limit: int | None = None, **options: Unpack[CallOptions],
    ) -> StateKeys:
        """List the keys of the shared values."""
        return await self._run("state.list", StateKeys, options, after=after, limit=limit)

    async def sync(
        self, key: str, *, data: Any = None, expected_version: int | None = None, site: str | None = None,
        clock: Mapping[str, int] | None = None, written_ms: int | None = None,
        merge: Literal["largest", "newest", "union"] | None = None, **options: Unpack[CallOptions],
    ) -> StateWritten:
        """Write a value that all instances share, if its version is still the expected one."""
        return await self._run(
            "state.sync", StateWritten, options, key=key, data=data, expectedVersion=expected_version, site=site,
            clock=clock, writtenMs=written_ms, merge=merge,
        )


class AsyncSystemCommands(AsyncCommandGroup):
    """The commands `system.*`."""

    async def batch_process(
        self, batch_id: str, *, instance_id: str | None = None, items: Sequence[Any] | None = None,
        method: str | None = None, first: int | None = None, total: int | None = None, timeout_ms: int | None = None,
        **options: Unpack[CallOptions],
    ) -> Batch:
        """Run a command once for each item of a batch, together with other processors of the same batch."""
        return await self._run(
            "system.batch.process", Batch, options, batchId=batch_id, instanceId=instance_id, items=items,
            method=method, first=first, total=total, timeoutMs=timeout_ms,
        )

    async def get_state(self, **options: Unpack[CallOptions]) -> WorkspaceState:
        """Return the newest tasks and events of the workspace and its instances, at most ten of each."""
        return await self._run("system.get_state", WorkspaceState, options)

    async def health(self, **options: Unpack[CallOptions]) -> Health:
        """Return the health of the server and of each service that it uses."""
        return await self._run("system.health", Health, options)

    async def heartbeat(
        self, instance_id: str, *, metadata: Mapping[str, Any] | None = None, **options: Unpack[CallOptions],
    ) -> HeartbeatResult:
        """Report that an instance is alive, and return the tasks that it holds."""
        return await self._run("system.heartbeat", HeartbeatResult, options, instanceId=instance_id, metadata=metadata)

    async def metrics(
        self, *, scope: Literal["fleet", "server"] | None = None, timeout_ms: int | None = None,
        **options: Unpack[CallOptions],
    ) -> Metrics:
        """Return task counts, and what one or all servers measured since their start, such as latencies and errors."""
        return await self._run("system.metrics", Metrics, options, scope=scope, timeoutMs=timeout_ms)

    async def quorum_vote(
        self, instance_id: str, decision: str, value: str, *, timeout_ms: int | None = None,
        electorate: Sequence[str] | None = None, deadline_ms: int | None = None, **options: Unpack[CallOptions],
    ) -> VoteResult:
        """Vote for a value. The value that more than half of all voters have voted for becomes the decision."""
        return await self._run(
            "system.quorum.vote", VoteResult, options, instanceId=instance_id, decision=decision, value=value,
            timeoutMs=timeout_ms, electorate=electorate, deadlineMs=deadline_ms,
        )

    async def register(
        self, instance_id: str, roles: Sequence[str], *, types: Sequence[str] | None = None,
        retry_policies: Mapping[str, TaskRetryPolicy] | None = None, from_members: Sequence[str] | None = None,
        agents: Sequence[str] | None = None, capacity: int | None = None, dead_after_ms: int | None = None,
        boot_id: str | None = None, capabilities: Any = None, metadata: Mapping[str, Any] | None = None,
        **options: Unpack[CallOptions],
    ) -> RegisterResult:
        """Register an instance and return the tasks that it holds. A new `boot_id` releases its last process's tasks.
        """
        return await self._run(
            "system.register", RegisterResult, options, instanceId=instance_id, roles=roles, types=types,
            retryPolicies=retry_policies, fromMembers=from_members, agents=agents, capacity=capacity,
            deadAfterMs=dead_after_ms, bootId=boot_id, capabilities=capabilities, metadata=metadata,
        )


class AsyncTaskCommands(AsyncCommandGroup):
    """The commands `task.*`. Right `answer`: answer."""

    async def answer(
        self, id: str, *, text: str | None = None, accept: bool | None = None, without_work: bool | None = None,
        epoch: int | None = None, **options: Unpack[CallOptions],
    ) -> Task:
        """Answer the question of a task, which can then be claimed again. Question and answer are comments on it."""
        return await self._run(
            "task.answer", Task, options, id=id, text=text, accept=accept, withoutWork=without_work, epoch=epoch,
        )

    async def ask(
        self, id: str, question: str, *, instance_id: str | None = None, epoch: int | None = None,
        kind: Literal["budget", "no change", "no report", "outsider", "partial", "question", "taken over"] | None = None,  # noqa: E501
        is_private: bool | None = None, **options: Unpack[CallOptions],
    ) -> Task:
        """Release a task until a user answers a question. This uses no attempt, and nobody can claim it meanwhile."""
        return await self._run(
            "task.ask", Task, options, id=id, question=question, instanceId=instance_id, epoch=epoch, kind=kind,
            isPrivate=is_private,
        )

    async def assign(self, task_id: str, instance_id: str, **options: Unpack[CallOptions]) -> TaskAssignResult:
        """Reserve a pending task for an instance. Only this instance can claim it."""
        return await self._run("task.assign", TaskAssignResult, options, taskId=task_id, instanceId=instance_id)

    async def backlog(self, **options: Unpack[CallOptions]) -> TaskBacklog:
        """Return the unfinished work, how long it has waited, and the tasks that no live instance can claim."""
        return await self._run("task.backlog", TaskBacklog, options)

    async def cancel(self, id: str, *, reason: str | None = None, **options: Unpack[CallOptions]) -> Task:
        """Cancel an unfinished task. Its holder is refused from then on. Repeating the call changes nothing."""
        return await self._run("task.cancel", Task, options, id=id, reason=reason)

    async def claim(
        self, instance_id: str, *, max_tasks: int | None = None, wait_ms: int | None = None,
        lease_ms: int | None = None, awaited: Sequence[str] | None = None, **options: Unpack[CallOptions],
    ) -> TaskClaimResult:
        """Claim the most urgent tasks whose required roles the instance has. No other instance can claim them."""
        return await self._run(
            "task.claim", TaskClaimResult, options, instanceId=instance_id, maxTasks=max_tasks, waitMs=wait_ms,
            leaseMs=lease_ms, awaited=awaited,
        )

    async def comment(
        self, id: str, text: str, *, instance_id: str | None = None, by: str | None = None,
        relayed: bool | None = None, **options: Unpack[CallOptions],
    ) -> TaskComment:
        """Comment on a task. A task keeps 100 comments: its newest 50 instructions, and the newest others."""
        return await self._run(
            "task.comment", TaskComment, options, id=id, text=text, instanceId=instance_id, by=by, relayed=relayed,
        )

    async def complete(
        self, id: str, *, instance_id: str | None = None, epoch: int | None = None, result: Any = None,
        **options: Unpack[CallOptions],
    ) -> TaskFinishResult:
        """Complete a task. Repeating the call returns the same reply."""
        return await self._run(
            "task.complete", TaskFinishResult, options, id=id, instanceId=instance_id, epoch=epoch, result=result,
        )

    async def count(self, **options: Unpack[CallOptions]) -> TaskCounts:
        """Return the number of tasks with each status, and of dead letters."""
        return await self._run("task.count", TaskCounts, options)

    async def create(
        self, text: str, *, priority: int | None = None, requires: Sequence[str] | None = None,
        metadata: Mapping[str, Any] | None = None, max_attempts: int | None = None,
        depends_on: Sequence[str] | None = None, type: str | None = None, delay_ms: int | None = None,
        run_at: str | None = None, arguments: Mapping[str, Any] | None = None, description: str | None = None,
        labels: Sequence[str] | None = None, agent: str | None = None, parent_id: str | None = None,
        retry_delay_ms: int | None = None, retry_delay_max_ms: int | None = None, timeout_ms: int | None = None,
        **options: Unpack[CallOptions],
    ) -> Task:
        """Create a task. It can be claimed as soon as its dependencies are completed and its delay has ended."""
        return await self._run(
            "task.create", Task, options, text=text, priority=priority, requires=requires, metadata=metadata,
            maxAttempts=max_attempts, dependsOn=depends_on, type=type, delayMs=delay_ms, runAt=run_at,
            arguments=arguments, description=description, labels=labels, agent=agent, parentId=parent_id,
            retryDelayMs=retry_delay_ms, retryDelayMaxMs=retry_delay_max_ms, timeoutMs=timeout_ms,
        )

    async def create_token(
        self, id: str, epoch: int, *, worktree: str | None = None, checkout: str | None = None,
        **options: Unpack[CallOptions],
    ) -> TaskToken:
        """Return a token that serves only one task and its agent, as long as this attempt lasts."""
        return await self._run(
            "task.create_token", TaskToken, options, id=id, epoch=epoch, worktree=worktree, checkout=checkout,
        )

    async def delete(self, id: str, **options: Unpack[CallOptions]) -> TaskDeleteResult:
        """Delete a task that no instance holds."""
        return await self._run("task.delete", TaskDeleteResult, options, id=id)

    async def fail(
        self, id: str, *, instance_id: str | None = None, epoch: int | None = None, error: Any = None,
        retryable: bool | None = None, **options: Unpack[CallOptions],
    ) -> TaskFinishResult:
        """Report that a task failed. With `retryable`, it is released for another attempt if any is left."""
        return await self._run(
            "task.fail", TaskFinishResult, options, id=id, instanceId=instance_id, epoch=epoch, error=error,
            retryable=retryable,
        )

    async def get(
        self, id: str, *, archived: bool | None = None, after: str | None = None, timeout_ms: int | None = None,
        **options: Unpack[CallOptions],
    ) -> Task:
        """Return a task."""
        return await self._run("task.get", Task, options, id=id, archived=archived, after=after, timeoutMs=timeout_ms)

    async def history(
        self, id: str, *, limit: int | None = None, after: str | None = None, timeout_ms: int | None = None,
        **options: Unpack[CallOptions],
    ) -> TaskHistory:
        """Return what happened to a task, oldest first: its events without output and progress."""
        return await self._run(
            "task.history", TaskHistory, options, id=id, limit=limit, after=after, timeoutMs=timeout_ms,
        )

    async def import_(self, markdown: str, **options: Unpack[CallOptions]) -> ImportedList:
        """Create a task for each open item of a Markdown list, all or none. No text is ever imported twice."""
        return await self._run("task.import", ImportedList, options, markdown=markdown)

    async def list(
        self, *,
        status: Literal["asking", "blocked", "cancelled", "completed", "failed", "in_progress", "pending", "reserved"] | None = None,  # noqa: E501
        assigned_to: str | None = None, priority: int | None = None, priority_min: int | None = None,
        text_prefix: str | None = None, text: str | None = None, label: str | None = None, type: str | None = None,
        parent_id: str | None = None, order_by: Literal["createdAt", "priority", "updatedAt"] | None = None,
        order: Literal["asc", "desc"] | None = None, limit: int | None = None, archived: bool | None = None,
        after: str | None = None, timeout_ms: int | None = None, cursor: str | None = None,
        **options: Unpack[CallOptions],
    ) -> TaskPage:
        """Return a page of tasks. Filter them by status, holder, priority, label, type, parent or text."""
        return await self._run(
            "task.list", TaskPage, options, status=status, assignedTo=assigned_to, priority=priority,
            priorityMin=priority_min, textPrefix=text_prefix, text=text, label=label, type=type, parentId=parent_id,
            orderBy=order_by, order=order, limit=limit, archived=archived, after=after, timeoutMs=timeout_ms,
            cursor=cursor,
        )

    async def output(
        self, id: str, *, after: str | None = None, timeout_ms: int | None = None, parts: bool | None = None,
        **options: Unpack[CallOptions],
    ) -> TaskOutput:
        """Return the output of a task, from the beginning or after a position."""
        return await self._run(
            "task.output", TaskOutput, options, id=id, after=after, timeoutMs=timeout_ms, parts=parts,
        )

    async def release(
        self, id: str, *, instance_id: str | None = None, epoch: int | None = None, delay_ms: int | None = None,
        counted: bool | None = None, **options: Unpack[CallOptions],
    ) -> Task:
        """Release a task so that other instances can claim it.

        This uses no attempt, but 20 releases make a dead letter.
        """
        return await self._run(
            "task.release", Task, options, id=id, instanceId=instance_id, epoch=epoch, delayMs=delay_ms,
            counted=counted,
        )

    async def renew(
        self, id: str, *, instance_id: str | None = None, epoch: int | None = None, lease_ms: int | None = None,
        **options: Unpack[CallOptions],
    ) -> Task:
        """Extend the lease of a task to `lease_ms` from now."""
        return await self._run(
            "task.renew", Task, options, id=id, instanceId=instance_id, epoch=epoch, leaseMs=lease_ms,
        )

    async def report(
        self, id: str, *, instance_id: str | None = None, epoch: int | None = None, progress: float | None = None,
        message: str | None = None, output: str | None = None,
        kind: Literal["call", "check", "log", "message", "note", "setback", "setup"] | None = None,
        **options: Unpack[CallOptions],
    ) -> TaskReportResult:
        """Report the progress of a task, or more of its output. Only its holder can do this."""
        return await self._run(
            "task.report", TaskReportResult, options, id=id, instanceId=instance_id, epoch=epoch, progress=progress,
            message=message, output=output, kind=kind,
        )

    async def retry(
        self, id: str, *, epoch: int | None = None, agent: str | None = None, **options: Unpack[CallOptions],
    ) -> Task:
        """Reset a finished task to pending, and its attempts to 0. A dead letter needs a user's token, not an agent's.
        """
        return await self._run("task.retry", Task, options, id=id, epoch=epoch, agent=agent)

    async def split(
        self, id: str, parts: Sequence[NewTask], *, instance_id: str | None = None, epoch: int | None = None,
        sandboxed: bool | None = None, **options: Unpack[CallOptions],
    ) -> Task:
        """Create 2 to 20 subtasks of a task, and release it until they are completed. This uses no attempt."""
        return await self._run(
            "task.split", Task, options, id=id, parts=parts, instanceId=instance_id, epoch=epoch, sandboxed=sandboxed,
        )

    async def unassign(self, id: str, *, instance_id: str | None = None, **options: Unpack[CallOptions]) -> Task:
        """Take a task from its holder. If a user does this, the holder cannot claim it again for 30 seconds."""
        return await self._run("task.unassign", Task, options, id=id, instanceId=instance_id)

    async def update(
        self, id: str, *, text: str | None = None,
        status: Literal["completed", "failed", "in_progress", "pending"] | None = None, priority: int | None = None,
        description: str | None = None, labels: Sequence[str] | None = None, metadata: Mapping[str, Any] | None = None,
        agent: str | None = None, instance_id: str | None = None, epoch: int | None = None,
        **options: Unpack[CallOptions],
    ) -> Task:
        """Change the text, description, priority, labels, agent, metadata and status of a task atomically."""
        updates = given(
            text=text, status=status, priority=priority, description=description, labels=labels, metadata=metadata,
            agent=agent,
        )
        return await self._run(
            "task.update", Task, options, id=id, updates=updates, instanceId=instance_id, epoch=epoch,
        )

    async def wait(self, id: str, *, timeout_ms: int | None = None, **options: Unpack[CallOptions]) -> Task:
        """Return a task as soon as it is completed, failed or cancelled; after `timeout_ms`, return it as it is."""
        return await self._run("task.wait", Task, options, id=id, timeoutMs=timeout_ms)

    async def why(self, id: str, **options: Unpack[CallOptions]) -> TaskExplanation:
        """Explain in one sentence why a task does not run, or who has it."""
        return await self._run("task.why", TaskExplanation, options, id=id)


class AsyncTodoCommands(AsyncCommandGroup):
    """The commands `todo.*`."""

    async def list(self, **options: Unpack[CallOptions]) -> TodoLists:
        """Return the todo lists of agent sessions, as the agents wrote them."""
        return await self._run("todo.list", TodoLists, options)


class AsyncTraceCommands(AsyncCommandGroup):
    """The commands `trace.*`."""

    async def get(
        self, id: str, *, around: str | None = None, all_workspaces: bool | None = None,
        **options: Unpack[CallOptions],
    ) -> TraceTree:
        """Return what the servers did for a request, as timed spans, and the events that it caused."""
        return await self._run("trace.get", TraceTree, options, id=id, around=around, allWorkspaces=all_workspaces)

    async def list(
        self, *, about: str | None = None, limit: int | None = None, all_workspaces: bool | None = None,
        **options: Unpack[CallOptions],
    ) -> TraceList:
        """List the latest traces, running, slow and failed ones first, and the step of each that took longest."""
        return await self._run("trace.list", TraceList, options, about=about, limit=limit, allWorkspaces=all_workspaces)


class AsyncUndoCommands(AsyncCommandGroup):
    """The commands `undo.*`. Right `operator`: apply, diff, dismiss, forget, list, plan, status."""

    async def apply(
        self, fingerprint: str, target: str, *, only: Sequence[str] | None = None, with_unsure: bool | None = None,
        **options: Unpack[CallOptions],
    ) -> UndoPlan:
        """Revert the changes of a call, an agent or a task, as in the plan. Needs the operator token."""
        return await self._run(
            "undo.apply", UndoPlan, options, fingerprint=fingerprint, target=target, only=only, withUnsure=with_unsure,
        )

    async def diff(self, target: str, *, only: Sequence[str] | None = None, **options: Unpack[CallOptions]) -> UndoDiff:
        """Return what a call, an agent or a task has changed, oldest first. Needs the operator token."""
        return await self._run("undo.diff", UndoDiff, options, target=target, only=only)

    async def dismiss(self, call: str, **options: Unpack[CallOptions]) -> EmitResult:
        """Remove a call from `problem.list`. It can still be undone. Needs the operator token."""
        return await self._run("undo.dismiss", EmitResult, options, call=call)

    async def forget(
        self, path: str, *, save_again: bool | None = None, **options: Unpack[CallOptions],
    ) -> ForgottenFiles:
        """Erase all saved versions of a file or directory, and stop saving it. Needs the operator token."""
        return await self._run("undo.forget", ForgottenFiles, options, path=path, saveAgain=save_again)

    async def list(
        self, *, target: str | None = None, limit: int | None = None, all_workspaces: bool | None = None,
        only: Sequence[str] | None = None, **options: Unpack[CallOptions],
    ) -> SavedCalls:
        """List the latest tool calls that have changed a checkout. Needs the operator token."""
        return await self._run(
            "undo.list", SavedCalls, options, target=target, limit=limit, allWorkspaces=all_workspaces, only=only,
        )

    async def plan(
        self, target: str, *, only: Sequence[str] | None = None, with_unsure: bool | None = None,
        **options: Unpack[CallOptions],
    ) -> UndoPlan:
        """Return what `undo.apply` would do with each file. Needs the operator token."""
        return await self._run("undo.plan", UndoPlan, options, target=target, only=only, withUnsure=with_unsure)

    async def status(self, **options: Unpack[CallOptions]) -> UndoStatus:
        """Return the size of the snapshots, and what keeps them from being complete. Needs the operator token."""
        return await self._run("undo.status", UndoStatus, options)


class AsyncUsageCommands(AsyncCommandGroup):
    """The commands `usage.*`."""

    async def list(
        self, *,
        by: Sequence[Literal["agent", "day", "member", "model", "session", "subagent", "task", "workspace"]] | None = None,  # noqa: E501
        days: int | None = None, tasks: Sequence[str] | None = None, all_workspaces: bool | None = None,
        **options: Unpack[CallOptions],
    ) -> UsageList:
        """Return the tokens and the estimated dollars of the last days, or of some tasks. They are kept for 90 days."""
        return await self._run(
            "usage.list", UsageList, options, by=by, days=days, tasks=tasks, allWorkspaces=all_workspaces,
        )

    async def report(
        self, agent: str, *, requests: Sequence[ReportedRequest] | None = None,
        limits: Sequence[ReportedLimit] | None = None, unknown: str | None = None, worker_task: str | None = None,
        **options: Unpack[CallOptions],
    ) -> UsageCounted:
        """Count the calling session's model requests, each only once. Requests older than 7 days are ignored."""
        return await self._run(
            "usage.report", UsageCounted, options, agent=agent, requests=requests, limits=limits, unknown=unknown,
            workerTask=worker_task,
        )


class AsyncVoteCommands(AsyncCommandGroup):
    """The commands `vote.*`."""

    async def get(self, decision: str, *, timeout_ms: int | None = None, **options: Unpack[CallOptions]) -> Vote:
        """Return a vote with the count for each value. With `timeout_ms`, wait for its end."""
        return await self._run("vote.get", Vote, options, decision=decision, timeoutMs=timeout_ms)

    async def list(self, **options: Unpack[CallOptions]) -> VoteList:
        """List the open votes, those that expire first at the beginning."""
        return await self._run("vote.list", VoteList, options)


class AsyncWebhookCommands(AsyncCommandGroup):
    """The commands `webhook.*`. Right `operator`: add, remove, rotate, test."""

    async def add(
        self, url: str, *, events: Sequence[str] | None = None, format: Literal["ntfy", "slack"] | None = None,
        member: str | None = None, description: str | None = None, retries: int | None = None,
        **options: Unpack[CallOptions],
    ) -> WebhookAddResult:
        """Send new events or notifications to a URL. The reply contains the signing secret, which is not shown again.
        """
        return await self._run(
            "webhook.add", WebhookAddResult, options, url=url, events=events, format=format, member=member,
            description=description, retries=retries,
        )

    async def get(self, id: str, **options: Unpack[CallOptions]) -> WebhookDetails:
        """Return a webhook, how far it lags behind the log, and the number of its dead letters."""
        return await self._run("webhook.get", WebhookDetails, options, id=id)

    async def list(self, **options: Unpack[CallOptions]) -> WebhookPage:
        """Return the webhooks of the workspace, without their secrets."""
        return await self._run("webhook.list", WebhookPage, options)

    async def remove(self, id: str, **options: Unpack[CallOptions]) -> WebhookRemoveResult:
        """Remove a webhook with its secrets and dead letters."""
        return await self._run("webhook.remove", WebhookRemoveResult, options, id=id)

    async def rotate(
        self, id: str, *, keep_seconds: int | None = None, **options: Unpack[CallOptions],
    ) -> WebhookRotateResult:
        """Replace the signing secret and return the new one. Messages are signed with both for `keep_seconds`."""
        return await self._run("webhook.rotate", WebhookRotateResult, options, id=id, keepSeconds=keep_seconds)

    async def test(self, id: str, **options: Unpack[CallOptions]) -> WebhookTestResult:
        """Send a signed `webhook.ping` or a sample notification immediately, and return the status of the response."""
        return await self._run("webhook.test", WebhookTestResult, options, id=id)


class AsyncWorkspaceCommands(AsyncCommandGroup):
    """The commands `workspace.*`."""

    async def get(self, name: str, **options: Unpack[CallOptions]) -> FoundWorkspace:
        """Return the full name of a workspace, if it exists."""
        return await self._run("workspace.get", FoundWorkspace, options, name=name)

    async def list(self, **options: Unpack[CallOptions]) -> WorkspaceNames:
        """Return the 50 workspaces that were changed last."""
        return await self._run("workspace.list", WorkspaceNames, options)


class AsyncCommands(AsyncCaller):
    """The groups of commands of `AsyncClient`."""

    @property
    def agent(self) -> AsyncAgentCommands:
        """The commands `agent.*`."""
        return AsyncAgentCommands(self)

    @property
    def approval(self) -> AsyncApprovalCommands:
        """The commands `approval.*`."""
        return AsyncApprovalCommands(self)

    @property
    def audit(self) -> AsyncAuditCommands:
        """The commands `audit.*`."""
        return AsyncAuditCommands(self)

    @property
    def batches(self) -> AsyncBatchCommands:
        """The commands `batch.*`."""
        return AsyncBatchCommands(self)

    @property
    def budget(self) -> AsyncBudgetCommands:
        """The commands `budget.*`."""
        return AsyncBudgetCommands(self)

    @property
    def change(self) -> AsyncChangeCommands:
        """The commands `change.*`."""
        return AsyncChangeCommands(self)

    @property
    def circuit(self) -> AsyncCircuitCommands:
        """The commands `circuit.*`."""
        return AsyncCircuitCommands(self)

    @property
    def command(self) -> AsyncCommandCommands:
        """The commands `command.*`."""
        return AsyncCommandCommands(self)

    @property
    def delivery(self) -> AsyncDeliveryCommands:
        """The commands `delivery.*`."""
        return AsyncDeliveryCommands(self)

    @property
    def event(self) -> AsyncEventCommands:
        """The commands `event.*`."""
        return AsyncEventCommands(self)

    @property
    def fleet(self) -> AsyncFleetCommands:
        """The commands `fleet.*`."""
        return AsyncFleetCommands(self)

    @property
    def hook(self) -> AsyncHookCommands:
        """The commands `hook.*`."""
        return AsyncHookCommands(self)

    @property
    def instance(self) -> AsyncInstanceCommands:
        """The commands `instance.*`."""
        return AsyncInstanceCommands(self)

    @property
    def issue(self) -> AsyncIssueCommands:
        """The commands `issue.*`."""
        return AsyncIssueCommands(self)

    @property
    def lease(self) -> AsyncLeaseCommands:
        """The commands `lease.*`."""
        return AsyncLeaseCommands(self)

    @property
    def limit(self) -> AsyncLimitCommands:
        """The commands `limit.*`."""
        return AsyncLimitCommands(self)

    @property
    def lock(self) -> AsyncLockCommands:
        """The commands `lock.*`."""
        return AsyncLockCommands(self)

    @property
    def loss(self) -> AsyncLossCommands:
        """The commands `loss.*`."""
        return AsyncLossCommands(self)

    @property
    def member(self) -> AsyncMemberCommands:
        """The commands `member.*`."""
        return AsyncMemberCommands(self)

    @property
    def pattern(self) -> AsyncPatternCommands:
        """The commands `pattern.*`."""
        return AsyncPatternCommands(self)

    @property
    def problem(self) -> AsyncProblemCommands:
        """The commands `problem.*`."""
        return AsyncProblemCommands(self)

    @property
    def pull_request(self) -> AsyncPullRequestCommands:
        """The commands `pull_request.*`."""
        return AsyncPullRequestCommands(self)

    @property
    def record(self) -> AsyncRecordCommands:
        """The commands `record.*`."""
        return AsyncRecordCommands(self)

    @property
    def rpc(self) -> AsyncRpcCommands:
        """The commands `rpc.*`."""
        return AsyncRpcCommands(self)

    @property
    def schedule(self) -> AsyncScheduleCommands:
        """The commands `schedule.*`."""
        return AsyncScheduleCommands(self)

    @property
    def session(self) -> AsyncSessionCommands:
        """The commands `session.*`."""
        return AsyncSessionCommands(self)

    @property
    def state(self) -> AsyncStateCommands:
        """The commands `state.*`."""
        return AsyncStateCommands(self)

    @property
    def system(self) -> AsyncSystemCommands:
        """The commands `system.*`."""
        return AsyncSystemCommands(self)

    @property
    def task(self) -> AsyncTaskCommands:
        """The commands `task.*`."""
        return AsyncTaskCommands(self)

    @property
    def todo(self) -> AsyncTodoCommands:
        """The commands `todo.*`."""
        return AsyncTodoCommands(self)

    @property
    def trace(self) -> AsyncTraceCommands:
        """The commands `trace.*`."""
        return AsyncTraceCommands(self)

    @property
    def undo(self) -> AsyncUndoCommands:
        """The commands `undo.*`."""
        return AsyncUndoCommands(self)

    @property
    def usage(self) -> AsyncUsageCommands:
        """The commands `usage.*`."""
        return AsyncUsageCommands(self)

    @property
    def vote(self) -> AsyncVoteCommands:
        """The commands `vote.*`."""
        return AsyncVoteCommands(self)

    @property
    def webhook(self) -> AsyncWebhookCommands:
        """The commands `webhook.*`."""
        return AsyncWebhookCommands(self)

    @property
    def workspaces(self) -> AsyncWorkspaceCommands:
        """The commands `workspace.*`."""
        return AsyncWorkspaceCommands(self)
