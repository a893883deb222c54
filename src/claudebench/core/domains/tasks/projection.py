"""Writes the last state of each task to SQL, and compares it with the store.

Each event contains the whole state of its task, so a batch needs one update per task: the last state, and all changes
of text, metadata, result and error. A batch can be applied again, also to rows that were repaired from the store.

`compare` ignores the end of a lease or a delay and the time of the last change, because neither a renewal nor a clock
that is set back appends an event. A deleted or finished task may exist only in SQL, because the store deletes old
finished tasks.

A *chunk* is a range of tasks as the store had them at one log position. A position is (ms, seq), and each SQL row has
the position of the last event that changed it.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import UNSET, Raw, UnsetType
from sqlalchemy import and_, delete, func, or_, select, update

from claudebench.core.domains.tasks.model import FINISHED
from claudebench.core.domains.tasks.stored_task import StoredTask, decode_spec, decode_state, merge_metadata
from claudebench.core.domains.tasks.tables import (
    DELETE_TASKS,
    INSERT_TASKS,
    REPAIR_TASKS,
    TASKS,
    UPDATE_OUTCOME,
    UPDATE_STATE,
    UPDATE_TEXT,
)
from claudebench.core.log.position import StreamId, parse_position
from claudebench.core.record.projection import ProjectionChunk, RecordDifference
from claudebench.core.record.rows import decode_text, replace_nul
from claudebench.core.store.script import LuaScript

if TYPE_CHECKING:
    from collections.abc import Sequence

    from sqlalchemy import Connection

    from claudebench.core.record.database import Database
    from claudebench.core.record.rows import LogEntry
    from claudebench.core.store.connection import Connection as Store

ROWS = LuaScript(__package__, "rows")
SCRIPTS = (ROWS,)
TASKS_PER_READ = 200
IGNORED_COLUMNS = frozenset({"lease_ms", "run_at_ms", "updated_ms"})  # by `compare`, see above
JSON_COLUMNS = ("metadata", "doc", "result", "error", "arguments")


class _TaskPatch(msgspec.Struct):
    """The new values in a `task.updated` event. None means unchanged."""

    text: str | None = None
    metadata: dict[str, Raw] | None = None
    description: str | None = None
    labels: list[str] | None = None
    agent: str | None = None


class _TaskEvent(msgspec.Struct, rename="camel"):
    """The payload of any task event. `status` is '' if the event does not contain the state."""

    status: str = ""
    priority: int = 0
    assigned_to: str = ""
    epoch: int = 0
    attempts: int = 0
    max_attempts: int = 0
    lease_until_ms: int = 0
    created_ms: int = 0
    updated_ms: int = 0
    completed_ms: int = 0
    dead_letter: bool = False
    waits_for: int = 0
    blocked: int = 0
    lost: int = 0
    releases: int = 0
    run_at_ms: int | None = None
    doc: Raw | UnsetType = UNSET
    result: Raw | UnsetType = UNSET
    result_given: bool = True
    error: Raw | UnsetType = UNSET
    patch: _TaskPatch | UnsetType = UNSET
    description: str | None = None
    arguments: Raw | UnsetType = UNSET
    reason: str = ""

    def state_values(self) -> tuple[Any, ...]:
        """Return the values of STATE_COLUMNS."""
        return (
            self.status, self.priority, self.assigned_to, self.epoch, self.attempts, self.max_attempts,
            self.lease_until_ms, self.created_ms, self.updated_ms, self.completed_ms, self.dead_letter,
            self.waits_for, self.blocked, self.lost, self.releases, self.run_at_ms,
        )  # fmt: skip


class _TaskDoc(msgspec.Struct, rename="camel"):
    """The fields of a `TaskSpec` that have their own SQL column."""

    text: str
    metadata: Raw = Raw(b"{}")
    type: str | None = None
    parent_id: str | None = None
    labels: list[str] = []
    agent: str | None = None


class TaskChange(msgspec.Struct):
    """The combined changes of a batch to one task."""

    state: _TaskEvent | None = None  # the last event that contains the state
    doc: Raw | None = None  # the TaskSpec as JSON, only if the task was created in this batch
    text: str | None = None
    description: str | None = None
    arguments: str | None = None
    labels: list[str] | None = None
    agent: str | None = None
    metadata: dict[str, Raw] = {}
    result: str | None = None
    error: str | None = None
    has_outcome: bool = False  # `result` and `error` must be written, even if they are None
    deleted: bool = False
    position: StreamId = (0, 0)

    def add(self, entry: LogEntry, event: _TaskEvent) -> None:
        """Fold the task's next event into this change."""
        self.position = (entry.ms, entry.seq)
        self.deleted = entry.type == "task.deleted"
        if event.status:
            self.state = event
        if event.doc:
            self.doc = event.doc
            self.description = event.description
            self.arguments = _decode_optional(event.arguments)
        if event.patch:
            if event.patch.text:
                self.text = replace_nul(event.patch.text)
            if event.patch.description is not None:
                self.description = replace_nul(event.patch.description)
            if event.patch.labels is not None:
                self.labels = event.patch.labels
            if event.patch.agent is not None:
                self.agent = event.patch.agent
            self.metadata |= event.patch.metadata or {}
        if entry.type in _OUTCOME_EVENTS:
            self.has_outcome = True
            self.result = _decode_optional(event.result) if event.result_given else None
            self.error = _decode_optional(event.error) if entry.type in {"task.failed", "task.cancelled"} else None


_OUTCOME_EVENTS = frozenset(  # they set or clear the result and the error
    f"task.{name}"
    for name in ("created", "assigned", "claimed", "completed", "failed", "cancelled", "released", "reopened")
) | {"task.asked", "task.answered"}
decode_event = msgspec.json.Decoder(_TaskEvent).decode
_decode_doc = msgspec.json.Decoder(_TaskDoc).decode
_decode_string = msgspec.json.Decoder(str).decode
_decode_metadata = msgspec.json.Decoder(dict[str, Raw]).decode
_encode = msgspec.json.Encoder().encode


def _apply_changes(connection: Connection, workspace: str, changes: dict[int, TaskChange]) -> None:
    """Write the changes of a batch, with one bulk statement for each kind of change."""
    created = []
    states = []
    outcomes = []
    texts = []
    deleted = []
    metadata = _patch_existing_metadata(connection, workspace, changes)
    for n, change in changes.items():
        key = (workspace, n)
        if change.doc and change.state:
            created.append((*key, *_created_row(change, change.doc, change.state)))
            continue
        labels = None if change.labels is None else _encode_labels(change.labels)
        changed = (change.text, metadata.get(n), change.description, labels, change.agent)
        if changed != (None, None, None, None, None):
            texts.append((*key, *changed, *change.position))
        if change.deleted:
            deleted.append((*key, *change.position))
        elif change.state and change.has_outcome:
            outcomes.append((*key, *change.state.state_values(), change.result, change.error, *change.position))
        elif change.state:
            states.append((*key, *change.state.state_values(), *change.position))
    INSERT_TASKS.run(connection, created)
    UPDATE_TEXT.run(connection, texts)  # before the updates that set the position of the row
    UPDATE_STATE.run(connection, states)
    UPDATE_OUTCOME.run(connection, outcomes)
    DELETE_TASKS.run(connection, deleted)


def _created_row(change: TaskChange, doc: Raw, state: _TaskEvent) -> tuple[Any, ...]:
    """Return the row of a task that was created in this batch, without its key."""
    created = _decode_doc(doc)
    metadata = _patch_metadata(created.metadata, change.metadata) if change.metadata else None
    spec = (replace_nul(change.text or created.text), decode_text(bytes(doc)), metadata)
    outcome = (change.result, change.error, change.deleted)
    labels = created.labels if change.labels is None else change.labels
    parent = int(created.parent_id[2:]) if created.parent_id else None
    agent = created.agent if change.agent is None else change.agent
    details = (created.type, parent, _encode_labels(labels), change.description, change.arguments, agent)
    return (*state.state_values(), *spec, *outcome, *change.position, *details)


def _patch_existing_metadata(connection: Connection, workspace: str, changes: dict[int, TaskChange]) -> dict[int, str]:
    """Return the new metadata of existing tasks by task number."""
    numbers = [n for n, change in changes.items() if change.metadata and not change.doc]
    if not numbers:
        return {}
    query = select(TASKS.c.n, TASKS.c.doc, TASKS.c.metadata)
    rows = connection.execute(query.where(TASKS.c.workspace == workspace, TASKS.c.n.in_(numbers)))
    return {n: _patch_metadata(old or _decode_doc(doc).metadata, changes[n].metadata) for n, doc, old in rows}


def _patch_metadata(metadata: str | Raw, changed: dict[str, Raw]) -> str:
    return decode_text(_encode(_decode_metadata(metadata) | changed))


def _encode_labels(labels: list[str]) -> str:
    return _encode(labels).decode() if labels else ""


def _decode_optional(value: Raw | UnsetType) -> str | None:
    return decode_text(bytes(value)) if value else None


@dataclass(frozen=True, slots=True)
class TaskProjection:
    """Keeps the SQL table of tasks in step with the event log, and compares it with the store."""

    store: Store
    name: str = "tasks"

    @staticmethod
    def apply(connection: Connection, workspace: str, events: Sequence[LogEntry]) -> None:
        """Write a batch of events to SQL, as one combined change for each task."""
        changes: defaultdict[int, TaskChange] = defaultdict(TaskChange)
        for entry in events:
            if entry.type.startswith("task."):
                changes[int(entry.subject[2:])].add(entry, decode_event(entry.payload))
        if changes:
            _apply_changes(connection, workspace, changes)

    def max_task_number(self, connection: Connection, workspace: str) -> int:
        return connection.scalar(select(func.max(TASKS.c.n)).where(TASKS.c.workspace == workspace)) or 0

    def roll_back(self, connection: Connection, workspace: str, after: StreamId) -> None:
        """Delete the rows that were written by events after the position `after`."""
        ms, seq = after
        is_later = or_(TASKS.c.ms > ms, and_(TASKS.c.ms == ms, TASKS.c.seq > seq))
        connection.execute(delete(TASKS).where(TASKS.c.workspace == workspace, is_later))

    async def expire(self, database: Database, workspace: str, upto: StreamId) -> None:
        """Delete the tasks that had ended by the position `upto`, unless the store still has them."""
        upto_ms, _ = upto
        after = 0
        while rows := await database.read(partial(_read_created_upto, workspace=workspace, after=after, upto=upto)):
            after = rows[-1].n
            if ended := [row.n for row in rows if row.ms <= upto_ms and (row.deleted or row.status in FINISHED)]:
                chunk = await self.read_chunk(workspace, str(ended[0]))
                if chunk.next:  # tasks beyond the chunk are left for the next round
                    after = min(after, int(chunk.next) - 1)
                # The row with the highest number stays, so that a store that loses data does not use numbers again.
                gone = [n for n in ended if n <= after and n < chunk.last and n not in chunk.rows]
                await database.write(partial(_delete_tasks, workspace=workspace, numbers=gone))

    async def read_chunk(self, workspace: str, start: str) -> ProjectionChunk:
        """Read a range of tasks from the store, beginning at task number `start`."""
        first = int(start or 1)
        position, last, following, *fields = await self.store.run(ROWS, workspace, first, TASKS_PER_READ)
        # Each task is its number, followed by the first eight fields of a StoredTask.
        rows = {fields[i]: _stored_row(StoredTask(*fields[i + 1 : i + 9])) for i in range(0, len(fields), 9)}
        next_start = str(following) if following else None
        return ProjectionChunk(parse_position(position.decode()), rows, first=first, next=next_start, last=last)

    def write_chunk(self, connection: Connection, workspace: str, chunk: ProjectionChunk) -> None:
        """Repair the SQL rows from a chunk. Unfinished tasks that the store no longer has are marked as deleted."""
        ms, seq = chunk.position
        rows = [{"workspace": workspace, "n": n, **row, "ms": ms, "seq": seq} for n, row in chunk.rows.items()]
        REPAIR_TASKS.run(connection, [tuple(row[column.name] for column in TASKS.columns) for row in rows])
        is_deleted = (
            TASKS.c.n.not_in(list(chunk.rows)),
            TASKS.c.status.not_in(FINISHED),
            or_(TASKS.c.ms < ms, and_(TASKS.c.ms == ms, TASKS.c.seq <= seq)),
        )
        connection.execute(update(TASKS).where(*_in_chunk(workspace, chunk), *is_deleted).values(deleted=True))

    def compare(
        self, connection: Connection, workspace: str, chunk: ProjectionChunk
    ) -> tuple[list[RecordDifference], bool]:
        """Return the differences from the SQL rows, and whether rows were skipped for being newer than the chunk."""
        query = select(TASKS).where(*_in_chunk(workspace, chunk))
        recorded = {row["n"]: row for row in connection.execute(query).mappings()}
        changed = {n for n, row in recorded.items() if (row["ms"], row["seq"]) > chunk.position}
        numbers = sorted((chunk.rows.keys() | recorded.keys()) - changed)
        differences = (_compare_row(n, chunk.rows.get(n), recorded.get(n)) for n in numbers)
        return [difference for difference in differences if difference], bool(changed)


def _read_created_upto(connection: Connection, workspace: str, after: int, upto: StreamId) -> list[Any]:
    """Return the next tasks after a number, unless they were created after a position."""
    query = select(TASKS.c.n, TASKS.c.ms, TASKS.c.created_ms, TASKS.c.status, TASKS.c.deleted).order_by(TASKS.c.n)
    rows = connection.execute(query.where(TASKS.c.workspace == workspace, TASKS.c.n > after).limit(TASKS_PER_READ))
    return [row for row in rows if row.created_ms <= upto[0]]


def _delete_tasks(connection: Connection, workspace: str, numbers: list[int]) -> None:
    connection.execute(delete(TASKS).where(TASKS.c.workspace == workspace, TASKS.c.n.in_(numbers)))


def _in_chunk(workspace: str, chunk: ProjectionChunk) -> tuple[Any, ...]:
    """Return the conditions that select the chunk's range of task numbers."""
    end = (TASKS.c.n < int(chunk.next),) if chunk.next else ()
    return (TASKS.c.workspace == workspace, TASKS.c.n >= chunk.first, *end)


def _stored_row(stored: StoredTask) -> dict[str, Any]:
    """Convert a task from the store to a row, without its key and position."""
    state = decode_state(stored.row)
    spec = decode_spec(stored.doc)
    return {
        "status": state.status,
        "priority": state.priority,
        "assigned_to": state.owner,
        "epoch": state.epoch,
        "attempts": state.attempts,
        "max_attempts": state.max_attempts,
        "lease_ms": state.lease_ms,
        "created_ms": state.created_ms,
        "updated_ms": state.updated_ms,
        "finished_ms": state.finished_ms,
        "dead_letter": state.dead,
        "waits_for": state.waiting,
        "blocked": state.blocked,
        "lost": state.lost,
        "releases": state.releases,
        "run_at_ms": state.options.run_at_ms or None,
        "text": replace_nul(_decode_string(stored.text) if stored.text else spec.text),
        "doc": decode_text(stored.doc),
        "metadata": decode_text(bytes(merge_metadata(spec.metadata, stored.metadata))) if stored.metadata else None,
        "result": decode_text(stored.result) if stored.result else None,
        "error": decode_text(stored.error) if stored.error else None,
        "deleted": False,
        "type": spec.type,
        "agent": state.agent or None,
        "parent": state.options.parent or None,
        "labels": _encode_labels(state.options.labels),
        "description": replace_nul(_decode_string(stored.description)) if stored.description else None,
        "arguments": decode_text(stored.arguments) if stored.arguments else None,
    }


def _compare_row(n: int, stored: dict[str, Any] | None, recorded: Any) -> RecordDifference | None:
    """Return how a task differs between the store and the SQL record, if it does. Either side can be None."""
    if stored is None:
        is_expected = recorded["deleted"] or recorded["status"] in FINISHED
        return (
            None
            if is_expected
            else RecordDifference("task", f"t-{n}", store=None, record={"status": recorded["status"]})
        )
    if recorded is None:
        return RecordDifference("task", f"t-{n}", {"status": stored["status"]}, record=None)
    ignored = frozenset() if stored["status"] in FINISHED else IGNORED_COLUMNS
    names = [name for name in stored if name not in ignored and not _is_equal(name, stored[name], recorded[name])]
    if not names:
        return None
    return RecordDifference(
        "task", f"t-{n}", {name: stored[name] for name in names}, {name: recorded[name] for name in names}
    )


def _is_equal(name: str, stored: Any, recorded: Any) -> bool:
    """Compare the values of the column `name` in the store and in SQL. JSON is compared by content."""
    if name in ("labels", "description", "agent"):  # empty if they were removed, and null if there were none
        return bool((stored or "") == (recorded or ""))
    if stored == recorded or name not in JSON_COLUMNS or stored is None or recorded is None:
        return bool(stored == recorded)
    return bool(msgspec.json.decode(stored) == msgspec.json.decode(recorded))  # the order of keys can differ
