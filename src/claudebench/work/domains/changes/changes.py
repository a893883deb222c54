"""The commands `change.*` and their events.

Git is the authority on what a series contains, and the server on the user's decisions. A change has three writers:
its task's holder, fenced by the epoch; the process that rebuilds its series, fenced by the term; and the user.
"""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from claudebench.client.records.change import ChangeRecord, ChangeState, ExecutorLease, SeriesRecord
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.resilience.policy import COSTLY
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.context import Context
from claudebench.work.domains.changes import model
from claudebench.work.domains.changes.store import ChangeStore


class ChangeTransition(EventPayload):
    """The change after the event, and the revision that the event is about. `taskId` is empty without a task.

    `state` differs from the event's name if a decision or a later revision takes precedence. `unaccepted` is true if
    the target has gained work that the user had rejected or dropped.
    """

    id: str
    task_id: str
    series: str
    title: str
    state: ChangeState
    revision: int
    reason: str
    unaccepted: bool | UnsetType = UNSET


EVENTS = (
    EventType("change.working", "an agent began to write a revision of a change", ChangeTransition),
    EventType("change.queued", "a revision entered the merge queue", ChangeTransition),
    EventType("change.checking", "the check of a revision began", ChangeTransition),
    EventType("change.conflict", "a revision did not apply to its branch", ChangeTransition),
    EventType("change.check_failed", "a revision failed the check, or the remote refused it", ChangeTransition),
    EventType("change.allowed", "the user allowed the findings that had stopped a change", ChangeTransition),
    EventType("change.landed", "a revision entered its branch", ChangeTransition),
    EventType(
        "change.refreshed", "a landed revision's stored diff was replaced with a different one", ChangeTransition
    ),
    EventType("change.approved", "the user approved a revision", ChangeTransition),
    EventType("change.unapproved", "the user withdrew an approval", ChangeTransition),
    EventType("change.reword_requested", "the user wrote a new commit message for a change", ChangeTransition),
    EventType("change.reworded", "the commits of a change received the user's message", ChangeTransition),
    EventType("change.reword_failed", "the user's commit message was refused", ChangeTransition),
    EventType("change.preview_requested", "the user requested a preview of a change", ChangeTransition),
    EventType("change.preview_cancelled", "the user ended a preview of a change", ChangeTransition),
    EventType("change.merge_requested", "the user requested the merge of an approved revision", ChangeTransition),
    EventType("change.merge_failed", "a requested merge did not happen", ChangeTransition),
    EventType("change.merged_locally", "a revision reached a local target, and is not pushed yet", ChangeTransition),
    EventType("change.rejected", "the user requested another revision of a change", ChangeTransition),
    EventType("change.evicted", "a change left its branch, and its task was reopened", ChangeTransition),
    EventType(
        "change.probably_merged", "the target gained what seems to be an edited copy of a change", ChangeTransition
    ),
    EventType("change.set_aside", "a change left its branch, and waits for the user", ChangeTransition),
    EventType("change.dropped", "the user dropped a change", ChangeTransition),
    EventType("change.merged", "a revision reached the target", ChangeTransition),
)


@handler("change.get", right="read", changes=False)
async def get(request: model.ChangeGetRequest, context: Context, changes: ChangeStore) -> ChangeRecord:
    """Return a change with its details.

    A merged or dropped change loses its details after 7 days, or when 200 later ones have been merged or dropped.
    With a diff of over 200 kB, it loses them after an hour. An open change keeps up to three earlier landed revisions.
    """
    return await changes.get(context.workspace, request)


@handler("change.list", right="read", changes=False, policy=COSTLY)
async def list_(request: model.ChangeListRequest, context: Context, changes: ChangeStore) -> model.ChangePage:
    """Return a page of the changes that are neither merged nor dropped, oldest first and without diffs.

    A dropped change that has reached the target is listed too, until the user drops it again.
    """
    return await changes.list(context.workspace, request, context.identity.member)


@handler("change.update", right="work", idempotent=True)
async def update(request: model.ChangeUpdateRequest, context: Context, changes: ChangeStore) -> ChangeRecord:
    """Record the progress of a task's change. Only the task's holder can.

    Omitted fields keep their values, but a new state clears `reason`. The reply has no diff. If the holder loses
    the task, a queued or checking change is reported as `working`. A landed or merged change stays as it is.
    If a task in `dependsOn` has yet to land its change again, the task is released, and waits for it.
    """
    return context.record_change(await changes.update(context.origin(), request))


@handler("change.begin_rebuild", right="work", idempotent=True)
async def begin_rebuild(
    request: model.ChangeBeginRebuildRequest, context: Context, changes: ChangeStore
) -> SeriesRecord:
    """Give a series a new term. Calls with an earlier term are refused from then on."""
    return context.record_change(await changes.begin_rebuild(context.origin(), request.series))


@handler("change.confirm", right="work", idempotent=True)
async def confirm(
    request: model.ChangeConfirmRequest, context: Context, changes: ChangeStore
) -> model.ChangeConfirmResult:
    """Check that revisions are still accepted, just before a rebuild moves a branch."""
    return context.record_change(await changes.confirm(context.origin(), request))


@handler("change.record", right="work", idempotent=True)
async def record(
    request: model.ChangeRecordRequest, context: Context, changes: ChangeStore
) -> model.ChangeRecordResult:
    """Record the outcomes of a rebuild. An eviction reopens the task, and its unfinished dependents wait again."""
    return context.record_change(await changes.record(context.origin(), request))


@handler("change.reject", right="person")
async def reject(request: model.ChangeRejectRequest, context: Context, changes: ChangeStore) -> ChangeRecord:
    """Request another revision of a change. Its task is reopened, and its unfinished dependents wait again.

    The line comments of several rejections add up until the next revision lands.
    """
    origin = context.origin(request.instance_id or "")
    by = context.identity.name_author(origin.actor)
    return context.record_change(await changes.reject(origin, request, by))


@handler("change.drop", right="person")
async def drop(request: model.ChangeDropRequest, context: Context, changes: ChangeStore) -> ChangeRecord:
    """Keep a change from being merged, and cancel its task.

    Each unfinished dependent gets a question: answer it to continue without the change, or cancel that task.
    A change that is probably merged is recorded as merged, and its task stays completed. With `digest`, a
    completed task is cancelled only when an executor has found that the user has not merged the change by hand.
    """
    return context.record_change(await changes.drop(context.origin(request.instance_id or ""), request))


@handler("change.allow", right="person")
async def allow(request: model.ChangeAllowRequest, context: Context, changes: ChangeStore) -> ChangeRecord:
    """Let a change land despite its findings, such as a test key. This ends its task's question.

    Any other finding stops the change again.
    """
    return context.record_change(await changes.allow(context.origin(), request))


@handler("change.approve", right="person")
async def approve(request: model.ChangeApproveRequest, context: Context, changes: ChangeStore) -> ChangeRecord:
    """Approve a landed revision as the user has read it, or withdraw the approval.

    A new digest, a rejection, a drop or an eviction ends the approval.
    """
    return context.record_change(await changes.approve(context.origin(), request))


@handler("change.request_merge", right="person")
async def request_merge(
    request: model.ChangeMergeRequest, context: Context, changes: ChangeStore
) -> model.ChangeMergeResult:
    """Request the merge of approved changes. The user's executor carries it out, now or when it starts.

    If one change is refused, none is requested. An empty list only checks that the caller may merge.
    """
    return context.record_change(await changes.request_merge(context.origin(), request))


@handler("change.reword", right="person")
async def reword(request: model.ChangeRewordRequest, context: Context, changes: ChangeStore) -> ChangeRecord:
    """Request another commit message for a landed change. The user's executor writes it, now or when it starts.

    This ends the approval. No agent and no check runs.
    """
    return context.record_change(await changes.reword(context.origin(), request))


@handler("change.heartbeat", right="work", changes=False)
async def heartbeat(request: model.ChangeHeartbeatRequest, context: Context, changes: ChangeStore) -> ExecutorLease:
    """Report that an executor is alive: a process that carries out its user's drops, new messages and merges."""
    return await changes.heartbeat(context.origin(), request)


@handler("change.finish_merge", right="work", idempotent=True)
async def finish_merge(
    request: model.ChangeFinishMergeRequest, context: Context, changes: ChangeStore
) -> model.ChangeFinishResult:
    """Record that a merge has failed, or is not pushed yet. This ends its requests, and keeps the approvals."""
    return context.record_change(await changes.finish_merge(context.origin(), request))


@handler("change.finish_reword", right="work", idempotent=True)
async def finish_reword(
    request: model.ChangeFinishRewordRequest, context: Context, changes: ChangeStore
) -> model.ChangeFinishResult:
    """Record that a change has the commit message that the caller's user has requested, or why it does not."""
    return context.record_change(await changes.finish_reword(context.origin(), request))


@handler("change.finish_drop", right="work", idempotent=True)
async def finish_drop(
    request: model.ChangeFinishDropRequest, context: Context, changes: ChangeStore
) -> model.ChangeFinishResult:
    """Finish a pending drop. Its task is cancelled, unless the target has the change."""
    return context.record_change(await changes.finish_drop(context.origin(), request))


COMMANDS = (
    get, list_, update, begin_rebuild, confirm, record, reject, drop, allow, approve, request_merge, reword,
    heartbeat, finish_merge, finish_reword, finish_drop,
)  # fmt: skip
