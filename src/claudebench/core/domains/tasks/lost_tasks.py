"""`loss.review`: lists what the store has lost, creates lost tasks again, and accepts the losses.

The repair of the record deletes the rows of lost tasks, but keeps their events, from which the tasks are built. The
event of a new task names the lost task as its cause. Until that event is recorded, an idempotency key prevents a second
task.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import UTC, datetime
from graphlib import TopologicalSorter
from hashlib import sha256
from itertools import starmap
from typing import TYPE_CHECKING, Annotated, NamedTuple

import msgspec
from msgspec.structs import replace
from sqlalchemy import BigInteger, cast, func, select, tuple_

from claudebench.core.domains.tasks.model import FINISHED, TaskCreateRequest
from claudebench.core.domains.tasks.projection import TaskChange, decode_event
from claudebench.core.domains.tasks.store import TaskStore
from claudebench.core.domains.tasks.stored_task import decode_spec, task_to_create
from claudebench.core.domains.tasks.tables import TASKS
from claudebench.core.log.event import EventType, TraceContext
from claudebench.core.log.position import parse_position
from claudebench.core.log.stream import EventLog
from claudebench.core.patterns.label import Consistency
from claudebench.core.record.queries import RecordQueries
from claudebench.core.record.rows import LogEntry
from claudebench.core.record.tables import EVENT_ROWS
from claudebench.core.resilience.policy import LONG
from claudebench.core.rollback.losses import StoreRolledBack
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript
from claudebench.core.store.workspaces import Workspaces
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import ClaudeBenchError, Conflict, InvalidParams, LimitReached, NotFound, join_names

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from claudebench.core.store.connection import Connection as Store
    from claudebench.core.store.origin import Origin

ACCEPT = LuaScript(__package__, "accept_loss")
SCRIPTS = (ACCEPT,)
EVENTS = (EventType("loss.accepted", "the operator accepted a loss", StoreRolledBack),)
CAUSE = "lost:"  # followed by the lost task's id, it is the causation id and idempotency key of the replacement
RECORD_WITHIN_MS = 10_000
NAMES_MAX = 3
ENDED = (*FINISHED, "deleted")
# The fields of a task that cannot change after its creation.
UNCHANGED = ("requires", "depends_on", "type", "parent_id", "timeout_ms", "retry_delay_max_ms")


class OpenLoss(NamedTuple):
    """A data loss that the operator has not accepted, as stored under `loss`. Any further loss changes a field."""

    at_ms: str
    certain: str  # "1" if changes were lost, "0" if they may have been
    start: str  # the log position after which changes are missing
    end: str  # the log position at which the missing range ends
    loss_count: str  # how many losses were merged into this one


@dataclass(frozen=True, slots=True)
class OpenLosses:
    """The losses that the operator has not accepted, by workspace. The sweeps of this server keep them up to date."""

    store: Store
    known: dict[str, OpenLoss] = field(default_factory=dict)

    async def read(self, workspace: str) -> None:
        """Refresh the workspace's entry in `known` from the store."""
        key = prefix(workspace) + KEYS["loss"].tail
        fields = await self.store.at(workspace).command("HMGET", key, "atMs", "certain", "from", "to", "count")
        self.known.pop(workspace, None)
        if fields[0]:
            self.known[workspace] = OpenLoss(*map(bytes.decode, fields))

    def problem(self) -> str:
        """Describe the open losses for the health report, or return ''."""
        if not self.known:
            return ""
        parts = []
        for certain, verb in (("1", "has lost"), ("0", "may have lost")):
            affected = sorted(name for name, loss in self.known.items() if loss.certain == certain)
            names = ["the server's own data" if name == NO_WORKSPACE else f"workspace {name}" for name in affected]
            if len(names) > NAMES_MAX:
                names = [*names[:NAMES_MAX], f"{len(names) - NAMES_MAX} more"]
            if names:
                parts.append(f"{verb} changes of {join_names(names)}")
        noticed = iso(min(int(loss.at_ms) for loss in self.known.values()))
        losses = ", and ".join(parts)
        return f"The store {losses} (noticed at {noticed}). Run `claudebench data loss` to see and accept it."


class ReviewLosses(msgspec.Struct, forbid_unknown_fields=True):
    recreate: Annotated[bool, msgspec.Meta(description="Create the lost tasks again that were not finished")] = False
    accept: Annotated[str, msgspec.Meta(max_length=64, description="The `code` of the losses that you accept")] = ""

    def __post_init__(self) -> None:
        if self.recreate and self.accept:
            raise ValueError("Create the tasks again first, and accept the loss when you have seen the result")


class LostTask(msgspec.Struct):
    """A task affected by a loss.

    `before` is its status before the loss. `now` is its current status, `lost`, or the id of its replacement.
    """

    id: str
    text: str
    before: str
    now: str
    problem: str


class WorkspaceLoss(msgspec.Struct):
    """The loss in one workspace: its changes after position `after`.

    `tasks` can be incomplete, because it comes from the SQL record, which lags. `problem` is why it could not be read.
    """

    workspace: str
    certain: bool
    after: str
    tasks: list[LostTask]
    problem: str


class LossReview(msgspec.Struct):
    """The losses that were open at the start of the call. `code` stands for exactly these."""

    losses: list[WorkspaceLoss]
    code: str


class LostWork:
    """The tasks that were created, ended or reopened by the lost events after a log position."""

    def __init__(self, connection: Connection, workspace: str, after: str) -> None:
        """Replay the lost events from the SQL record, and compare the result with the tasks that survived."""
        self.tasks: dict[str, LostTask] = {}
        self.requests: dict[str, TaskCreateRequest] = {}  # for the lost tasks that can be created again
        self.new_ids: dict[str, str] = {}  # lost task -> its replacement
        events = EVENT_ROWS.c
        is_later = (events.workspace == workspace) & (tuple_(events.ms, events.seq) > parse_position(after))
        is_lost = events.lost & events.type.startswith("task.") & (events.type != "task.output")
        is_replacement = (events.type == "task.created") & events.meta.contains(CAUSE)
        changes = defaultdict[str, TaskChange](TaskChange)
        steps = set[tuple[str, str]]()  # for each lost event: its task, and its reason or else its type
        query = select(EVENT_ROWS).where(is_later, is_lost | is_replacement).order_by(events.ms, events.seq)
        for row in connection.execute(query):
            event = decode_event(row.payload.encode())
            trace = TraceContext.decode(row.meta)
            if event.doc and trace.role == "operator" and trace.causation_id.startswith(CAUSE):
                self.new_ids[trace.causation_id.removeprefix(CAUSE)] = row.subject
            if row.lost:
                entry = LogEntry(*row[1:-1])  # all columns except `workspace` and `lost`
                changes[row.subject].add(entry, event)
                steps.add((row.subject, event.reason or row.type))
        numbers = select(cast(func.substr(events.subject, 3), BigInteger)).where(is_later, is_lost)
        query = select(TASKS.c.n, TASKS.c.text, TASKS.c.status).where(TASKS.c.workspace == workspace)
        survivors = {f"t-{row.n}": row for row in connection.execute(query.where(TASKS.c.n.in_(numbers)))}
        self.member_by_task = {id_: decode_spec(change.doc).member for id_, change in changes.items() if change.doc}
        for id_, change in changes.items():
            before = _last_status(change)
            if id_ in survivors:
                if before in ENDED or (id_, "task.reopened") in steps:
                    self.tasks[id_] = LostTask(id_, survivors[id_].text, before, survivors[id_].status, problem="")
            elif request := _to_request(change):
                self.tasks[id_] = LostTask(id_, request.text, before, self.new_ids.get(id_, "lost"), problem="")
                if (request.parent_id, "split") in steps:
                    self.tasks[id_].problem = f"it is a subtask of {request.parent_id}, whose split was lost, too"
                elif before not in ENDED and id_ not in self.new_ids:
                    self.requests[id_] = request

    def _current_id(self, id_: str) -> str:
        """Return the id of a task's latest replacement, or its own id. A replacement can be lost, too."""
        return self._current_id(self.new_ids[id_]) if id_ in self.new_ids else id_

    def _prerequisites(self, id_: str) -> list[str]:
        """Return the tasks that must exist before this one is created: its dependencies and its parent."""
        request = self.requests[id_]
        return [self._current_id(other) for other in (*request.depends_on, request.parent_id) if other]

    async def recreate(self, origin: Origin, store: TaskStore) -> None:
        """Create each task after its dependencies and its parent. A task that is refused gets a `problem`."""
        # Lost tasks that were completed are not created again, so nothing may depend on them.
        completed = {id_ for id_, task in self.tasks.items() if task.before == "completed" and task.now == "lost"}
        order = TopologicalSorter({id_: self._prerequisites(id_) for id_ in self.requests}).static_order()
        for id_ in order:
            if id_ not in self.requests:
                continue
            request = self.requests[id_]
            task = self.tasks[id_]
            dependencies = map(self._current_id, request.depends_on)
            request.depends_on = [dependency for dependency in dependencies if dependency not in completed]
            parent = self._current_id(request.parent_id or "")
            is_parent_lost = parent in self.tasks and self.tasks[parent].now == "lost"
            request.parent_id = parent if parent and not is_parent_lost else None
            meta = TraceContext(causation_id=CAUSE + id_, role="operator").encode()
            idempotent_origin = replace(origin, meta=meta, idempotency=(CAUSE + id_, b"lost"))
            try:
                created = await store.create(
                    idempotent_origin, task_to_create(request, member=self.member_by_task[id_])
                )
            except (NotFound, LimitReached, InvalidParams, Conflict) as error:
                task.problem = error.message
            else:
                task.now = created.result.id
                self.new_ids[id_] = created.result.id


def _last_status(change: TaskChange) -> str:
    """Return the task's status after these changes, or '' if none of their events contains it."""
    if change.deleted:
        return "deleted"
    return change.state.status if change.state else ""


def _to_request(change: TaskChange) -> TaskCreateRequest | None:
    """Return the request that creates a task as it was last, if its creation is among the changes."""
    if not (change.doc and change.state):
        return None
    spec = decode_spec(change.doc)
    state = change.state
    return TaskCreateRequest(
        **{name: getattr(spec, name) for name in UNCHANGED},
        text=change.text or spec.text,
        priority=state.priority,
        max_attempts=state.max_attempts,
        run_at=datetime.fromtimestamp(state.run_at_ms / 1000, UTC) if state.run_at_ms else None,
        metadata=msgspec.json.decode(spec.metadata) | change.metadata,
        arguments=msgspec.json.decode(change.arguments or "{}"),
        description=change.description or "",
        labels=spec.labels if change.labels is None else change.labels,
        agent=spec.agent if change.agent is None else change.agent,
        retry_delay_ms=spec.retry_delay_ms or None,
    )


@handler("loss.review", consistency=Consistency.LINEARIZABLE, right="operator", policy=LONG)
async def review(  # noqa: PLR0917 - the services
    request: ReviewLosses,
    context: Context,
    losses: OpenLosses,
    workspaces: Workspaces,
    record: RecordQueries,
    tasks: TaskStore,
    log: EventLog,
) -> LossReview:
    """List the losses of all workspaces with the tasks that the SQL record has, create these again, or accept."""
    await workspaces.refresh()
    await asyncio.gather(*map(losses.read, {NO_WORKSPACE, *workspaces.known(), *losses.known}))
    open_losses = sorted(losses.known.items())
    # The code identifies these losses, so that the operator cannot accept one that happened after the review.
    code = sha256(repr(open_losses).encode()).hexdigest()[:8]
    if open_losses and request.accept not in {"", code}:
        raise Conflict("the losses are not those of this code; to see the present ones, run: claudebench data loss")
    context.has_changed = bool(open_losses and (request.accept or request.recreate))  # an error can leave a part undone

    async def review_workspace(name: str, loss: OpenLoss) -> WorkspaceLoss:
        """Accept one workspace's loss, or else list its affected tasks and create them again if requested."""
        result = WorkspaceLoss(name, loss.certain == "1", loss.start, tasks=[], problem="")
        origin = replace(context.origin(), workspace=name, idempotency=None)
        if request.accept:
            await losses.store.run(ACCEPT, name, *origin.script_arguments, " ".join(loss), confirm=True)
            await losses.read(name)
        if request.accept and name != NO_WORKSPACE:
            workspaces.add(name)  # so that all servers sweep it soon
        elif name != NO_WORKSPACE:
            end, _ = await log.position(name)  # a record that has reached it has marked the lost events
            try:
                work = await record.read(name, lambda sql: LostWork(sql, name, loss.start), end, RECORD_WITHIN_MS)
            except ClaudeBenchError as error:
                result.problem = error.message if record.projector else "this server keeps no SQL record"
                return result
            if request.recreate:
                await work.recreate(origin, tasks)
            result.tasks = list(work.tasks.values())
        return result

    return LossReview(await asyncio.gather(*starmap(review_workspace, open_losses)), code)


COMMANDS = (review,)
EXAMPLES = {"loss.review": CommandDocs((Example("nothing was lost", {}, {"losses": [], "code": "4f53cda1"}),))}
