"""Reads tasks and their events from the SQL record. It keeps finished tasks longer than the store, but can lag."""

from __future__ import annotations

import re
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import UNSET, Raw
from sqlalchemy import func, or_, select, tuple_

from claudebench.core.domains.tasks.examples import CREATE, CREATED
from claudebench.core.domains.tasks.model import TaskHistoryRequest, TaskPage, task_number
from claudebench.core.domains.tasks.stored_task import OptionalTaskState, TaskState, decode_spec, make_task, set_result
from claudebench.core.domains.tasks.tables import TASKS, task_events
from claudebench.core.log.event import Event, TraceContext
from claudebench.core.patterns.label import Consistency
from claudebench.core.record.queries import RecordQueries
from claudebench.core.record.rows import format_position
from claudebench.core.resilience.policy import COSTLY_WAITING
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import NotFound

if TYPE_CHECKING:
    from sqlalchemy import ColumnElement, Connection

    from claudebench.core.domains.tasks.model import Task, TaskListRequest

COUNTED_MAX = 10_000  # a list stops counting its matches here
PAGE_BYTES = 1_048_576
SCORES = {
    "createdAt": TASKS.c.n,
    "updatedAt": TASKS.c.updated_ms,
    "priority": 101 - TASKS.c.priority,  # at least 1, because a cursor must not contain 0
}
PENDING_KINDS = {
    "asking": [TASKS.c.status == "pending", TASKS.c.result.is_not(None)],
    "reserved": [TASKS.c.status == "pending", TASKS.c.assigned_to != ""],
    "blocked": [TASKS.c.status == "pending", TASKS.c.assigned_to == "", TASKS.c.waits_for > 0],
}
LEFT_OUT = ("task.output", "task.progressed")  # event types that the history omits
_decode_labels = msgspec.json.Decoder(list[str]).decode


def get(connection: Connection, workspace: str, n: int) -> Task:
    """Return task number `n` from the record, or raise NotFound."""
    row = connection.execute(select(TASKS).where(TASKS.c.workspace == workspace, TASKS.c.n == n)).mappings().first()
    if not row:
        raise NotFound("the task does not exist, or is not recorded yet", reason="unknown", about="task")
    if row["deleted"]:
        raise NotFound("the task was deleted", reason="gone", about="task")
    task = _task_from_row(row)
    task.description = row["description"] or UNSET
    task.arguments = Raw(row["arguments"].encode()) if row["arguments"] else UNSET
    return task


def list_tasks(connection: Connection, workspace: str, request: TaskListRequest) -> TaskPage:
    """Return a page of the recorded tasks that match the request, without descriptions and arguments."""
    query_hash = request.query_hash()
    filters = _filters(workspace, request)
    score = SCORES[request.order_by]
    keys = (score.desc(), TASKS.c.n.desc()) if request.is_descending else (score.asc(), TASKS.c.n.asc())
    columns = [column for column in TASKS.columns if column.name not in ("description", "arguments")]
    statement = select(*columns, score.label("score")).where(*filters, *_after_cursor(request, score)).order_by(*keys)
    rows = connection.execute(statement.limit(request.limit + 1)).mappings().all()
    page_rows = _limit_bytes(rows[: request.limit])
    matches = select(TASKS.c.n).where(*filters).limit(COUNTED_MAX).subquery()
    total = connection.scalar(select(func.count()).select_from(matches)) or 0
    page = TaskPage(
        tasks=[_task_from_row(row) for row in page_rows],
        total_count=total,
        total_count_exact=total < COUNTED_MAX,
        has_more=len(rows) > len(page_rows),
    )
    if page.has_more:
        page.next_cursor = f"{query_hash}-{page_rows[-1]['score']}-{page_rows[-1]['n']}"
    return page


def _limit_bytes(rows: Any) -> list[Any]:
    """Return the first rows, up to and including the one with which their total size exceeds PAGE_BYTES."""
    page_rows: list[Any] = []
    size = 0
    for row in rows:
        page_rows.append(row)
        size += sum(len(row[name] or "") for name in ("doc", "metadata", "result", "error"))
        if size > PAGE_BYTES:
            break
    return page_rows


def _filters(workspace: str, request: TaskListRequest) -> list[ColumnElement[bool]]:
    """Return a request's filters as SQL conditions. `priority` is exact, or the upper bound with `priority_min`."""
    filters: list[ColumnElement[bool]] = [TASKS.c.workspace == workspace, TASKS.c.deleted.is_(False)]
    if request.status:
        filters += PENDING_KINDS.get(request.status, [TASKS.c.status == request.status])
    if request.assigned_to:
        filters.append(TASKS.c.assigned_to == request.assigned_to)
    if request.priority is not None:
        filters.append(TASKS.c.priority <= request.priority)
    lowest = request.priority if request.priority_min is None else request.priority_min
    if lowest is not None:
        filters.append(TASKS.c.priority >= lowest)
    if request.type:
        filters.append(TASKS.c.type == request.type)
    if request.parent_id:
        filters.append(TASKS.c.parent == task_number(request.parent_id))
    if request.label:
        # A case-sensitive substring test: removing the label changes the text. JSON escapes nothing in a label.
        filters.append(func.replace(TASKS.c.labels, f'"{request.label}"', "") != TASKS.c.labels)
    if request.text_prefix is not None:
        filters.append(func.substr(TASKS.c.text, 1, len(request.text_prefix)) == request.text_prefix)
    if request.text is not None:
        filters += (_has_word(word) for word in request.text.split())
    return filters


def _has_word(word: str) -> ColumnElement[bool]:
    """Return the condition that `word` occurs in a task's text or is its id."""
    id_match = re.fullmatch(r"[Tt]-([1-9][0-9]{0,13})", word)
    in_text = TASKS.c.text.icontains(word, autoescape=True)
    return or_(TASKS.c.n == int(id_match[1]), in_text) if id_match else in_text


def _after_cursor(request: TaskListRequest, score: Any) -> list[Any]:
    """Return the conditions that skip the rows of earlier pages."""
    if request.cursor is None:
        return []
    _, last_score, last_n = request.cursor.split("-")
    key = tuple_(score, TASKS.c.n)
    last_key = (int(last_score), int(last_n))
    return [key < last_key if request.is_descending else key > last_key]


def _task_from_row(row: Any) -> Task:
    """Convert a SQL row to a task, without description and arguments. Fields that SQL lacks get empty values."""
    state = TaskState(
        status=row["status"],
        priority=row["priority"],
        owner=row["assigned_to"],
        epoch=row["epoch"],
        attempts=row["attempts"],
        max_attempts=row["max_attempts"],
        sig="",
        lease_ms=row["lease_ms"],
        ready_ms=0,  # not recorded
        created_ms=row["created_ms"],
        updated_ms=row["updated_ms"],
        finished_ms=row["finished_ms"],
        was_released=False,
        dead=bool(row["dead_letter"]),
        deny=[],
        waiting=row["waits_for"],
        blocked=row["blocked"],
        lost=row["lost"],
        releases=row["releases"],
        options=OptionalTaskState(
            run_at_ms=row["run_at_ms"] or 0,
            labels=_decode_labels(row["labels"]) if row["labels"] else [],
        ),
    )
    task = make_task(row["n"], decode_spec(row["doc"].encode()), state)
    task.text = row["text"]
    task.agent = row["agent"] or UNSET
    if row["metadata"]:
        task.metadata = Raw(row["metadata"].encode())
    if row["result"] is not None:
        set_result(task, row["result"].encode())
    if row["error"] is not None:
        task.error = Raw(row["error"].encode())
    return task


class TaskHistory(msgspec.Struct):
    """The newest events of a task, oldest first. If there are more than `limit`, the first ones are missing."""

    events: list[Event]


def read_events(connection: Connection, workspace: str, n: int, limit: int) -> list[Event]:
    """Return the newest events of a task, oldest first."""
    columns = task_events(connection, workspace, n).c
    query = (
        select(*columns["ms", "seq", "type", "subject", "actor", "at_ms", "payload", "meta"])
        .where(columns.type.not_in(LEFT_OUT))
        .order_by(columns.ms.desc(), columns.seq.desc())
        .limit(limit)
    )
    events = []
    for ms, seq, type_, subject, actor, at_ms, payload, meta in reversed(connection.execute(query).all()):
        trace = TraceContext.decode(meta)
        event = Event(
            id=format_position((ms, seq)),
            type=type_,
            subject=subject,
            actor=actor,
            time=iso(at_ms),
            payload=Raw(payload.encode()),
            role=trace.role,
            member=trace.person,
            machine=trace.machine,
        )
        events.append(event)
    return events


@handler("task.history", right="read", consistency=Consistency.ORDERED, changes=False, policy=COSTLY_WAITING)
async def history(request: TaskHistoryRequest, context: Context, record: RecordQueries) -> TaskHistory:
    """Return what happened to a task, oldest first: its events without output and progress."""
    query = partial(read_events, workspace=context.workspace, n=task_number(request.id), limit=request.limit)
    return TaskHistory(await record.read(context.workspace, query, request.after, request.timeout_ms))


COMMANDS = (history,)
EXAMPLES = {
    "task.history": CommandDocs(
        (
            Example(
                "a new task",
                {"id": "t-1", "after": "1772355600000-0"},
                {
                    "events": [
                        {
                            "id": "1772355600000-0",
                            "type": "task.created",
                            "subject": "t-1",
                            "payload": {"id": "t-1", "status": "pending", "doc": {"text": "Write the release notes"}},
                            "time": CREATED,
                        }
                    ]
                },
                given=(CREATE,),
            ),
        )
    )
}
