"""The main commands `task.*`. Their scripts are in `store.py`, their events in `events.py`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from msgspec import to_builtins
from msgspec.structs import replace

from claudebench.core.cluster.halts import Halts
from claudebench.core.domains.tasks import history, model
from claudebench.core.domains.tasks.store import TaskStore
from claudebench.core.domains.tasks.stored_task import task_to_create
from claudebench.core.domains.tasks.waiting_claims import WaitingClaims
from claudebench.core.log.masked_copies import mask_copy
from claudebench.core.log.stream import EventLog
from claudebench.core.log.type_filter import compile_filter
from claudebench.core.patterns.label import Consistency, Pattern
from claudebench.core.record.queries import RecordQueries
from claudebench.core.resilience.policy import COSTLY, COSTLY_WAITING, UNLIMITED, WAITING
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.context import Change, Context
from claudebench.core.rpc.event_waits import AwaitedState, EventWaits
from claudebench.core.rpc.loop_detection import LoopDetector
from claudebench.core.telemetry.tracing import current_span

if TYPE_CHECKING:
    from collections.abc import Awaitable

LINEARIZABLE = Consistency.LINEARIZABLE
ENDS = compile_filter(frozenset({"task.completed", "task.failed", "task.cancelled", "task.deleted"}))


@handler("task.create", right="work", consistency=LINEARIZABLE)
async def create(
    request: model.TaskCreateRequest, context: Context, tasks: TaskStore, loops: LoopDetector, waiting: WaitingClaims
) -> model.Task:
    """Create a task. It can be claimed as soon as its dependencies are completed and its delay has ended."""
    task = task_to_create(request, context.metadata.correlation_id, context.traceparent, member=context.identity.member)
    if not (task.depends_on or task.delay_ms or task.run_at_ms):
        waiting.expect(context.workspace, task.sig)  # wake a waiting claim early; `sig` names the task's queue
    if request.type:  # a function call skips loop detection, because a program can need many equal ones
        return context.record_change(await tasks.create(context.origin(), task))
    with loops.watch(context.caller, [request]):
        return context.record_change(await tasks.create(context.origin(), task))


@handler("task.get", right="read", consistency=LINEARIZABLE, changes=False, policy=WAITING)
async def get(
    request: model.TaskGetRequest, context: Context, tasks: TaskStore, record: RecordQueries, log: EventLog
) -> model.Task:
    """Return a task."""
    if request.archived:
        query = partial(history.get, workspace=context.workspace, n=model.task_number(request.id))
        return await record.read(context.workspace, query, request.after, request.timeout_ms)
    if request.after:
        await log.wait(context.workspace, request.after, request.timeout_ms)
    return await tasks.get(context.workspace, model.task_number(request.id))


@handler("task.wait", right="read", consistency=LINEARIZABLE, changes=False, policy=WAITING)
async def wait(request: model.TaskWaitRequest, context: Context, tasks: TaskStore, waits: EventWaits) -> model.Task:
    """Return a task as soon as it is completed, failed or cancelled; after `timeoutMs`, return it as it is."""
    read = partial(tasks.get, context.workspace, model.task_number(request.id))
    task = AwaitedState(request.id, ENDS, read, lambda task: task.status in model.FINISHED, name=f"task {request.id}")
    return await waits.wait(context, task, request.timeout_ms / 1000)


@handler("task.list", right="read", consistency=LINEARIZABLE, changes=False, policy=COSTLY_WAITING)
async def list_(
    request: model.TaskListRequest, context: Context, tasks: TaskStore, record: RecordQueries, log: EventLog
) -> model.TaskPage:
    """Return a page of tasks. Filter them by status, holder, priority, label, type, parent or text."""
    if (request.text or request.text_prefix) and not context.identity.has_right("work"):
        return await _search_masked(request, context)
    if request.archived:
        query = partial(history.list_tasks, workspace=context.workspace, request=request)
        return await record.read(context.workspace, query, request.after, request.timeout_ms)
    if request.after:
        await log.wait(context.workspace, request.after, request.timeout_ms)
    return await tasks.list(context.workspace, request)


async def _search_masked(request: model.TaskListRequest, context: Context) -> model.TaskPage:
    """Search one page of tasks after masking secrets. A search in the store would reveal them letter by letter."""
    words = (request.text or "").lower().split()
    without_search = replace(request, text=None, text_prefix=None)
    page: model.TaskPage = await context.call("task.list", **to_builtins(without_search))
    tasks = [task for task in await mask_copy(page.tasks) if task.text.startswith(request.text_prefix or "")]
    page.tasks = [task for task in tasks if all(word == task.id or word in task.text.lower() for word in words)]
    return replace(page, total_count=len(page.tasks), total_count_exact=not (page.has_more or request.cursor))


@handler("task.count", right="read", consistency=LINEARIZABLE, changes=False)
async def count(request: model.TaskCountRequest, context: Context, tasks: TaskStore) -> model.TaskCounts:  # noqa: ARG001
    """Return the number of tasks with each status, and of dead letters."""
    return await tasks.counts(context.workspace)


@handler("task.backlog", right="read", consistency=LINEARIZABLE, changes=False, policy=COSTLY)
async def backlog(request: model.TaskCountRequest, context: Context, tasks: TaskStore) -> model.TaskBacklog:  # noqa: ARG001
    """Return the unfinished work, how long it has waited, and the tasks that no live instance can claim."""
    return await tasks.backlog(context.workspace, context.given_ms)


@handler("task.assign", right="work", consistency=LINEARIZABLE)
async def assign(request: model.TaskAssignRequest, context: Context, tasks: TaskStore) -> model.TaskAssignResult:
    """Reserve a pending task for an instance. Only this instance can claim it."""
    return context.record_change(
        await tasks.assign(context.origin(), model.task_number(request.task_id), request.instance_id)
    )


@handler("task.unassign", right="work", consistency=LINEARIZABLE)
async def unassign(request: model.TaskUnassignRequest, context: Context, tasks: TaskStore) -> model.Task:
    """Take a task from its holder. If a user does this, the holder cannot claim it again for 30 seconds."""
    n = model.task_number(request.id)
    is_person = context.identity.has_right("person")
    return context.record_change(await tasks.unassign(context.origin(), n, request.instance_id or "", denied=is_person))


@handler(
    "task.claim",
    right="work",
    pattern=Pattern.DISTRIBUTED,
    pattern_reason="each worker pulls its own tasks, unless the workspace has another scheduler",
    consistency=LINEARIZABLE,
    policy=UNLIMITED,
)
async def claim(
    request: model.TaskClaimRequest, context: Context, tasks: TaskStore, waiting: WaitingClaims, halts: Halts
) -> model.TaskClaimResult:
    """Claim the most urgent tasks whose required roles the instance has. No other instance can claim them.

    With `waitMs`, the reply comes as soon as there is a task. An instance has one waiting claim: if it
    sends another, the first one fails. `awaited` is for an instance whose tasks wait for the results of others: the
    call claims only those and their dependencies, also beyond the capacity of the instance, and never waits.
    """
    origin = context.origin(request.instance_id)

    def attempt() -> Awaitable[Change[model.TaskClaimResult]]:
        halt = halts.find(context.workspace, context.identity.member)
        halted = halt.notice if halt else ""
        current_origin = replace(origin, given_ms=context.given_ms)
        return tasks.claim(current_origin, request.max_tasks, request.lease_ms, halted, request.awaited)

    change = await attempt()
    if request.wait_ms and not change.result.claimed and not request.awaited:
        with context.begin_wait("a task"):
            change = await waiting.claim(attempt, context, request.instance_id, request.wait_ms / 1000)
    if change.result.claimed:
        span = current_span()
        if span:
            span.add(claimed=True)  # otherwise `trace.list` hides this call as routine polling
    return context.record_change(change)


@handler("task.renew", right="work", consistency=LINEARIZABLE, idempotent=True, policy=UNLIMITED)
async def renew(request: model.TaskRenewRequest, context: Context, tasks: TaskStore) -> model.Task:
    """Extend the lease of a task to `leaseMs` from now."""
    origin = context.origin(request.instance_id or "")
    return context.record_change(await tasks.renew(origin, request.number, request.fence, request.lease_ms))


@handler("task.complete", right="work", consistency=LINEARIZABLE, policy=UNLIMITED)
async def complete(request: model.TaskCompleteRequest, context: Context, tasks: TaskStore) -> model.TaskFinishResult:
    """Complete a task. Repeating the call returns the same reply.

    If a split task's subtasks have waited for its revised change, the task is instead released to wait for them.
    """
    origin = context.origin(request.instance_id or "")
    return context.record_change(await tasks.complete(origin, request.number, request.fence, bytes(request.result)))


@handler("task.fail", right="work", consistency=LINEARIZABLE, policy=UNLIMITED)
async def fail(request: model.TaskFailRequest, context: Context, tasks: TaskStore) -> model.TaskFinishResult:
    """Report that a task failed. With `retryable`, it is released for another attempt if any is left."""
    origin = context.origin(request.instance_id or "")
    return context.record_change(
        await tasks.fail(origin, request.number, request.fence, request.error, retryable=request.retryable)
    )


@handler("task.release", right="work", consistency=LINEARIZABLE, policy=UNLIMITED)
async def release(request: model.TaskReleaseRequest, context: Context, tasks: TaskStore) -> model.Task:
    """Release a task so that other instances can claim it. This uses no attempt, but 20 releases make a dead letter."""
    origin = context.origin(request.instance_id or "")
    released = await tasks.release(origin, request.number, request.fence, request.delay_ms, counted=request.counted)
    return context.record_change(released)


@handler("task.update", right="work", consistency=LINEARIZABLE)
async def update(request: model.TaskUpdateRequest, context: Context, tasks: TaskStore) -> model.Task:
    """Change the text, description, priority, labels, agent, metadata and status of a task atomically."""
    n = model.task_number(request.id)
    origin = context.origin(request.instance_id or "")
    is_person = context.identity.has_right("person")
    return context.record_change(await tasks.update(origin, n, request.updates, request.fence, is_person=is_person))


@handler("task.retry", right="work", consistency=LINEARIZABLE)
async def retry(request: model.TaskRetryRequest, context: Context, tasks: TaskStore) -> model.Task:
    """Reset a finished task to pending, and its attempts to 0. A dead letter needs a user's token, not an agent's."""
    n = model.task_number(request.id)
    is_person = context.identity.has_right("person")
    retried = await tasks.retry(context.origin(), n, request.epoch, is_person=is_person, agent=request.agent)
    return context.record_change(retried)


@handler("task.cancel", right="work", consistency=LINEARIZABLE)
async def cancel(request: model.TaskCancelRequest, context: Context, tasks: TaskStore) -> model.Task:
    """Cancel an unfinished task. Its holder is refused from then on. Repeating the call changes nothing."""
    return context.record_change(await tasks.cancel(context.origin(), model.task_number(request.id), request.reason))


@handler("task.delete", right="work", consistency=LINEARIZABLE)
async def delete(request: model.TaskIdRequest, context: Context, tasks: TaskStore) -> model.TaskDeleteResult:
    """Delete a task that no instance holds."""
    return context.record_change(await tasks.delete(context.origin(), model.task_number(request.id)))


COMMANDS = (
    create,
    get,
    wait,
    list_,
    count,
    backlog,
    assign,
    unassign,
    claim,
    renew,
    complete,
    fail,
    release,
    update,
    retry,
    cancel,
    delete,
)
