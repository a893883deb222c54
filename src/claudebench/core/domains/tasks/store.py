"""Calls the Lua scripts of tasks: one script per method, which makes the change and appends its event.

`n` is a task's number: 7 for `t-7`. `origin` names the workspace and the caller. `fence` is the caller's instance id
and the epoch of its claim, with which a script rejects a former holder. A `Change` is a result with its event's log
position. `given_ms` replaces the store's clock in tests.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec import UNSET

from claudebench.base.identity import OWN_AGENT
from claudebench.core.background import housekeep
from claudebench.core.domains.tasks import model
from claudebench.core.domains.tasks.stored_task import StoredTask, pack_tasks, read_task
from claudebench.core.rpc.context import Change
from claudebench.core.rpc.validation import check_size
from claudebench.core.store.script import LuaScript
from claudebench.core.store.workspaces import Rotation
from claudebench.core.telemetry.timestamps import iso

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.base.identity import Identity
    from claudebench.core.domains.tasks.stored_task import TaskToCreate
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin
    from claudebench.core.store.resp import Argument
    from claudebench.core.store.workspaces import Workspaces

CREATE = LuaScript(__package__, "create", is_frequent=True)
CLAIM = LuaScript(__package__, "claim", is_frequent=True)
WAITING = LuaScript(__package__, "waiting")
ASSIGN = LuaScript(__package__, "assign")
RENEW = LuaScript(__package__, "renew", is_confirmed=False)  # a missing replica must not cost workers their tasks
COMPLETE = LuaScript(__package__, "complete", is_frequent=True)
FAIL = LuaScript(__package__, "fail")
RELEASE = LuaScript(__package__, "release")
UNASSIGN = LuaScript(__package__, "unassign")
SPLIT = LuaScript(__package__, "split")
CANCEL = LuaScript(__package__, "cancel")
DELETE = LuaScript(__package__, "delete")
GET = LuaScript(__package__, "get")
LIST = LuaScript(__package__, "list")
COUNTS = LuaScript(__package__, "counts")
BACKLOG = LuaScript(__package__, "backlog")
UPDATE = LuaScript(__package__, "update")
RETRY = LuaScript(__package__, "retry")
RETIRE = LuaScript(__package__, "retire")
SET_AGING = LuaScript(__package__, "set_aging")
SCRIPTS = (
    *(CREATE, CLAIM, ASSIGN, RENEW, COMPLETE, FAIL, RELEASE, UNASSIGN, CANCEL, UPDATE, RETRY, DELETE, GET, LIST),
    *(COUNTS, WAITING, BACKLOG, RETIRE, SET_AGING, SPLIT),
)
FINISHED_MAX = 200_000
DAY_MS = 86_400_000
RETAIN_DAYS = 7
NEEDED_BY_MAX = 100
STATUSES = "pending in_progress completed failed cancelled"
PRIORITY_STEP = 1 << 46  # the score of a task in a priority index is (100 - priority) * PRIORITY_STEP + n
INDEXES = {"createdAt": "created", "updatedAt": "updated", "priority": "priority"}
# The fields that the parts of a split inherit from their parent.
INHERITED = (
    "type",
    "requires",
    "agent",
    "priority",
    "max_attempts",
    "timeout_ms",
    "retry_delay_ms",
    "retry_delay_max_ms",
)
UPDATED_FIELDS = ("text", "priority", "description", "labels", "agent", "metadata")
BACKLOG_TOTALS = 11  # the values in the reply of backlog.lua that precede the queues
_encode = msgspec.json.Encoder().encode
_pack = msgspec.msgpack.Encoder().encode


class TaskQueue(NamedTuple):
    """Ready tasks with the same type and roles, see `signature`. `waiting_ms` is the age of the oldest one.

    `is_served` is whether a live instance has the type and the roles.
    """

    signature: str
    tasks: int
    waiting_ms: int
    is_served: bool


class TaskListQuery(msgspec.Struct, omit_defaults=True):
    """The argument of list.lua. It merges the indexes of `statuses` by `order`, between the scores `low` and `high`.

    The fields after the cursor are filters. `status` can also be `reserved` or `blocked`, which are kinds of `pending`.
    `prefix` is the beginning of a JSON string, `words` the inside of one.
    """

    statuses: str
    order: str
    descending: bool
    limit: int
    low: str
    high: str
    cursor_score: str | None = None
    cursor_n: str | None = None
    status: str | None = None
    asking: bool = False
    owner: str | None = None
    label: str | None = None
    parent: str | None = None
    type: str | None = None
    prefix: str | None = None
    words: str | None = None
    priority_min: int | None = None
    priority_max: int | None = None


class TaskChanges(msgspec.Struct, omit_defaults=True):
    """The argument of update.lua. Texts and the values of `metadata` are JSON; `changed` has fields of the event."""

    changed: str
    is_person: bool  # the caller is a user, who may reopen a dead letter
    status: str | None = None
    priority: int | None = None
    text: str | None = None
    description: str | None = None
    labels: list[str] | None = None
    agent: str | None = None
    metadata: dict[str, str] | None = None


class WaitingInstances(NamedTuple):
    """The state of the instances that wait for a task, and of the queues that they could claim from."""

    ready: Counter[str]  # the number of ready tasks in each queue
    is_assigned: bool  # the leader assigns all tasks
    instances: list[tuple[str, bool]]  # each instance's roles, and whether it has reached its capacity


@dataclass(frozen=True, slots=True)
class TaskStore:
    """The tasks of all workspaces.

    The limits apply to each workspace: `queue_max` pending tasks, and `finished_max` finished ones, which are retired
    after `retain_days`. A waiting task gains `priority_aging` points of priority per minute.
    """

    connection: Connection
    queue_max: int = model.QUEUE_MAX
    retain_days: int = RETAIN_DAYS
    finished_max: int = FINISHED_MAX
    priority_aging: int = 0

    def creation_arguments(self, task: TaskToCreate) -> tuple[Argument, ...]:
        """Return the arguments `queue_max aging_setting task` of a script that creates a task."""
        return self.queue_max, self.priority_aging, _pack(task)

    async def create(self, origin: Origin, task: TaskToCreate) -> Change[model.Task]:
        """Store a new task, and return it with the id that the store has assigned."""
        reply = await self.connection.change(CREATE, origin, *self.creation_arguments(task))
        position, n, row, traceparent = reply
        await self.connection.witness.reserve(origin.workspace, n)  # so that the id is not reused after a data loss
        created = read_task(n, StoredTask(task.doc.encode(), row))
        created.traceparent = traceparent.decode() or UNSET  # a repeated call returns the first call's traceparent
        return Change(position.decode(), created)

    async def claim(
        self, origin: Origin, claims_max: int, lease_ms: int | None, halted: str = "", awaited: Sequence[str] = ()
    ) -> Change[model.TaskClaimResult]:
        """Claim up to `claims_max` tasks for the actor of `origin`.

        With `awaited`, only those tasks and their dependencies are claimed, even beyond the instance's capacity.

        Raises:
            Conflict: agents are halted, for the reason `halted`.
        """
        numbers = " ".join([str(model.task_number(task_id)) for task_id in awaited]) if awaited else ""
        reply = await self.connection.change(CLAIM, origin, claims_max, lease_ms or "", halted, numbers)
        position, deadline_ms = reply[:2]  # then seven values for each task
        if not position:  # no task, and so no event
            return Change("", model.TaskClaimResult(claimed=False, tasks=[], awaits_leader=bool(reply[2]) or UNSET))
        rows = (reply[start : start + 7] for start in range(2, len(reply), 7))
        tasks = [
            read_task(n, StoredTask(doc, row, None, None, text, metadata, *details))  # no result or error yet
            for n, row, doc, text, metadata, *details in rows
        ]
        result = model.TaskClaimResult(
            claimed=True, tasks=tasks, deadline=iso(deadline_ms), task_id=tasks[0].id, task=tasks[0]
        )
        return Change(position.decode(), result)

    async def describe_waiting(self, workspace: str, given_ms: str, instances: Sequence[str]) -> WaitingInstances:
        """Keep waiting instances alive, and describe them and the ready tasks."""
        queues, scheduler, *fields = await self.connection.run(WAITING, workspace, given_ms, *instances)
        ready = Counter[str]()
        for required, size in zip(queues[::2], queues[1::2], strict=True):
            ready[required.decode()] += int(size)
        described = [(roles.decode(), bool(full)) for roles, full in zip(fields[::2], fields[1::2], strict=True)]
        return WaitingInstances(ready, scheduler == b"centralized", described)

    async def assign(self, origin: Origin, n: int, instance: str) -> Change[model.TaskAssignResult]:
        position, epoch, assigned_ms = await self.connection.change(ASSIGN, origin, n, instance)
        return Change(position.decode(), model.TaskAssignResult(f"t-{n}", instance, iso(assigned_ms), epoch))

    async def renew(self, origin: Origin, n: int, fence: tuple[str, str], lease_ms: int) -> Change[model.Task]:
        return read_task_change(await self.connection.change(RENEW, origin, n, *fence, lease_ms))

    async def complete(
        self, origin: Origin, n: int, fence: tuple[str, str], result: bytes
    ) -> Change[model.TaskFinishResult]:
        """Complete a task. `result` is JSON, or empty if there is none."""
        check_size("result", result, model.RESULT_MAX)
        return _finish_change(n, await self.connection.change(COMPLETE, origin, n, *fence, result))

    async def fail(
        self, origin: Origin, n: int, fence: tuple[str, str], error: object, *, retryable: bool
    ) -> Change[model.TaskFinishResult]:
        error_json = check_size("error", _encode(error), model.RESULT_MAX)
        return _finish_change(n, await self.connection.change(FAIL, origin, n, *fence, error_json, int(retryable)))

    async def release(
        self, origin: Origin, n: int, fence: tuple[str, str], delay_ms: int = 0, *, counted: bool = True
    ) -> Change[model.Task]:
        """Return a task to its queue after `delay_ms`. Too many `counted` releases make it a dead letter."""
        return read_task_change(await self.connection.change(RELEASE, origin, n, *fence, delay_ms, int(counted)))

    async def split(
        self,
        origin: Origin,
        n: int,
        fence: tuple[str, str],
        parts: Sequence[model.NewTask],
        who: Identity = OWN_AGENT,
        *,
        roles: Sequence[str] = (),
    ) -> Change[model.Task]:
        """Create the parts of task `n`, and release it until they are completed. They also require `roles`."""
        parent = await self.get(origin.workspace, n)
        inherited = {name: getattr(parent, name) for name in INHERITED if getattr(parent, name) is not UNSET}
        inherited["requires"] = sorted({*parent.requires, *roles})
        member = parent.member or ""
        if not who.may_change(member):
            member = who.member  # text that one user wrote must not run on another user's machine
        packed = pack_tasks(parts, member, parent_id=parent.id, **inherited)
        reply = await self.connection.change(SPLIT, origin, n, *fence, *packed, self.queue_max, self.priority_aging)
        await self.connection.witness.reserve(origin.workspace)  # so that no new id is reused after a data loss
        return read_task_change(reply)

    async def cancel(self, origin: Origin, n: int, reason: str) -> Change[model.Task]:
        return read_task_change(await self.connection.change(CANCEL, origin, n, _encode(reason)))

    async def unassign(self, origin: Origin, n: int, holder: str = "", *, denied: bool) -> Change[model.Task]:
        """Release a task from its holder, or only from `holder`. `denied` keeps that one from claiming it at once."""
        return read_task_change(await self.connection.change(UNASSIGN, origin, n, holder, int(denied)))

    async def update(
        self, origin: Origin, n: int, updates: model.TaskUpdates, fence: tuple[str, str], *, is_person: bool
    ) -> Change[model.Task]:
        changes = _pack(_changes(updates, is_person=is_person))
        return read_task_change(await self.connection.change(UPDATE, origin, n, *fence, changes))

    async def retry(
        self, origin: Origin, n: int, epoch: int | None = None, *, is_person: bool, agent: str | None = None
    ) -> Change[model.Task]:
        """Reset a finished task to pending, with a new `agent` if given. Only a user may retry a dead letter."""
        ended_epoch = "" if epoch is None else epoch
        has_choice = int(agent is not None)
        reply = await self.connection.change(RETRY, origin, n, ended_epoch, int(is_person), has_choice, agent or "")
        return read_task_change(reply)

    async def delete(self, origin: Origin, n: int) -> Change[model.TaskDeleteResult]:
        (position,) = await self.connection.change(DELETE, origin, n)
        return Change(position.decode(), model.TaskDeleteResult(f"t-{n}", deleted=True))

    async def get(self, workspace: str, n: int) -> model.Task:
        """Return a task, with the ids of its parts and of the tasks that wait for it."""
        *stored, children, waiting = await self.connection.run(GET, workspace, n)
        task = read_task(n, StoredTask(*stored))
        task.children = [f"t-{child.decode()}" for child in children] or UNSET
        task.needed_by = [f"t-{number}" for number in sorted(map(int, waiting))[:NEEDED_BY_MAX]] or UNSET
        return task

    async def list(self, workspace: str, request: model.TaskListRequest) -> model.TaskPage:
        """Return a page of matching tasks. Its cursor has the query's hash, and the score and number to resume at."""
        query_hash = request.query_hash()
        total, exact, more, score, last, *fields = await self.connection.run(LIST, workspace, _pack(_query(request)))
        # list.lua returns nine values for each task.
        rows = (fields[start : start + 9] for start in range(0, len(fields), 9))
        tasks = [
            read_task(int(n), StoredTask(*stored)._replace(progress=progress, waits_for=waits_for))
            for n, *stored, progress, waits_for in rows
        ]
        page = model.TaskPage(
            tasks=tasks,
            total_count=total if exact else len(tasks),
            total_count_exact=bool(exact),
            has_more=bool(more),
        )
        if more:
            page.next_cursor = f"{query_hash}-{score.decode()}-{last.decode()}"
        return page

    async def apply_aging(self, workspace: str) -> None:
        """Order the queues of a workspace by `priority_aging`, if they were ordered by another setting."""
        while await self.connection.run(SET_AGING, workspace, "", self.priority_aging):  # each call reorders one batch
            pass

    async def retire(self, workspace: str, given_ms: str = "") -> int:
        """Remove a batch of finished tasks that are too old or too many, and return their number."""
        retain_ms = self.retain_days * DAY_MS
        return int(await self.connection.run(RETIRE, workspace, given_ms, retain_ms, self.finished_max))

    async def counts(self, workspace: str) -> model.TaskCounts:
        return model.TaskCounts(*await self.connection.run(COUNTS, workspace))

    async def backlog(self, workspace: str, given_ms: str = "") -> model.TaskBacklog:
        backlog, _ = await self.measure(workspace, given_ms)
        return backlog

    async def measure(self, workspace: str, given_ms: str = "") -> tuple[model.TaskBacklog, Sequence[TaskQueue]]:
        """Return the backlog of a workspace, and its queues."""
        reply = await self.connection.run(BACKLOG, workspace, given_ms)
        totals = dict(zip(model.TaskBacklog.__struct_fields__, reply[:BACKLOG_TOTALS], strict=False))
        rows = [reply[start : start + 4] for start in range(BACKLOG_TOTALS, len(reply), 4)]
        queues = [TaskQueue(sig.decode(), tasks, age_ms, bool(is_served)) for sig, tasks, age_ms, is_served in rows]
        unserved = [_unserved(queue) for queue in queues if not queue.is_served]
        return model.TaskBacklog(**totals, unserved=unserved), queues


async def apply_aging(tasks: TaskStore, workspaces: Workspaces) -> None:
    """Apply this server's priority aging to all workspaces. If servers differ, the last one to start wins."""
    await workspaces.refresh()
    for workspace in workspaces.known():
        await tasks.apply_aging(workspace)


def _query(request: model.TaskListRequest) -> TaskListQuery:
    """Translate a `task.list` request into the argument of list.lua."""
    order = INDEXES[request.order_by]
    status = request.status
    is_part_of_pending = status in {"blocked", "reserved"}  # without an index of its own
    # The indexes by holder, label and parent are in creation order, and contain tasks of every status.
    uses_other_index = order == "created" and (request.assigned_to or request.label or request.parent_id)
    needs_status_filter = (uses_other_index or is_part_of_pending) and status != "asking"
    query = TaskListQuery(
        statuses="pending" if is_part_of_pending or status == "asking" else status or STATUSES,
        order=order,
        descending=request.is_descending,
        limit=request.limit,
        low="-inf",
        high="+inf",
        status=status if needs_status_filter else None,
        asking=status == "asking",
        owner=request.assigned_to or None,
        label=request.label or None,
        parent=str(model.task_number(request.parent_id)) if request.parent_id else None,
        type=request.type or None,
        prefix=None if request.text_prefix is None else _json(request.text_prefix)[:-1],
        words=_json(request.text)[1:-1] if request.text else None,
    )
    if request.cursor:
        _, query.cursor_score, query.cursor_n = request.cursor.split("-")
    highest = request.priority
    lowest = request.priority if request.priority_min is None else request.priority_min
    if order == "priority":  # the range of priorities is a range of scores; "(" excludes the bound
        query.low = "-inf" if highest is None else str((100 - highest) * PRIORITY_STEP)
        query.high = "+inf" if lowest is None else f"({(101 - lowest) * PRIORITY_STEP}"
    elif lowest is not None:
        query.priority_min = lowest
        query.priority_max = 100 if highest is None else highest
    return query


def _changes(updates: model.TaskUpdates, *, is_person: bool) -> TaskChanges:
    """Translate the updates into the argument of update.lua."""
    patch = {name: value for name in UPDATED_FIELDS if (value := getattr(updates, name)) is not None}
    if updates.metadata:
        check_size("metadata", _encode(updates.metadata), model.METADATA_MAX)
    return TaskChanges(
        changed=_json({"changed": list(patch), "patch": patch})[1:-1],  # without the braces
        is_person=is_person,
        status=updates.status,
        priority=updates.priority,
        agent=updates.agent,
        text=None if updates.text is None else _json(updates.text),
        description=None if updates.description is None else _json(updates.description),
        labels=None if updates.labels is None else list(dict.fromkeys(updates.labels)),
        metadata={key: bytes(value).decode() for key, value in updates.metadata.items()} if updates.metadata else None,
    )


def _json(value: object) -> str:
    return _encode(value).decode()  # cmsgpack cannot read bytes


def _unserved(queue: TaskQueue) -> model.UnservedTasks:
    """Describe a queue by the parts of its signature, which has the form `@type,role,role,+agent,~member`."""
    needs, _, member = queue.signature.partition("~")
    needs, _, agent = needs.rstrip(",").partition("+")
    roles = [name for name in needs.split(",") if name]
    type_ = ""
    if needs.startswith("@"):
        type_ = roles.pop(0).removeprefix("@")
    return model.UnservedTasks(roles, queue.tasks, queue.waiting_ms, type_ or UNSET, member or UNSET, agent or UNSET)


def read_task_change(reply: list[Any]) -> Change[model.Task]:
    position, n, *stored = reply
    return Change(position.decode(), read_task(n, StoredTask(*stored)))


def _finish_change(n: int, reply: list[Any]) -> Change[model.TaskFinishResult]:
    """Decode the reply of a script that ends an attempt at task number `n`."""
    position, status, finished_ms = reply
    result = model.TaskFinishResult(f"t-{n}", status.decode())
    if finished_ms:
        result.completed_at = iso(finished_ms)
    return Change(position.decode(), result)


@dataclass(frozen=True, slots=True)
class TaskRetention:
    """Retires finished tasks that are older than `retain_days` or too many: deletes them in the store, not in SQL."""

    tasks: TaskStore
    workspaces: Workspaces
    given_ms: Callable[[], str] = str

    async def run(self) -> None:
        sleep = self.workspaces.connection.idle.sleep
        await housekeep(Rotation(self.workspaces), lambda name: self.tasks.retire(name, self.given_ms()), sleep)
