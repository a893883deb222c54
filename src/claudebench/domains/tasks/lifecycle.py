"""`task.history`: what happened to one task, from the SQL record."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import Meta, Raw
from sqlalchemy import and_, select

from claudebench.core.log.event import Event, TraceContext
from claudebench.core.patterns.label import Consistency
from claudebench.core.record.queries import RecordQueries
from claudebench.core.record.rows import format_position
from claudebench.core.record.tables import EVENT_ROWS
from claudebench.core.resilience.policy import WAITING
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.telemetry.timestamps import iso
from claudebench.domains.tasks.examples import CREATE, CREATED
from claudebench.domains.tasks.model import After, Id, TaskRequest, TimeoutMs, task_number
from claudebench.domains.tasks.tables import HISTORY

if TYPE_CHECKING:
    from sqlalchemy import Connection as Database

LEFT_OUT = ("task.output", "task.progressed")


class TaskHistoryRequest(TaskRequest):
    id: Id
    limit: Annotated[int, Meta(ge=1, le=1000, description="Maximum number of events")] = 200
    after: After = ""
    timeout_ms: TimeoutMs = 5000


class TaskHistory(msgspec.Struct):
    """The newest events of a task, oldest first. If there are more than `limit`, the first ones are missing."""

    events: list[Event]


def read_events(connection: Database, workspace: str, n: int, limit: int) -> list[Event]:
    """Return the newest events of a task, oldest first."""
    columns = (
        EVENT_ROWS.c.ms,
        EVENT_ROWS.c.seq,
        EVENT_ROWS.c.type,
        EVENT_ROWS.c.subject,
        EVENT_ROWS.c.actor,
        EVENT_ROWS.c.at_ms,
    )
    query = (
        select(*columns, EVENT_ROWS.c.payload, EVENT_ROWS.c.meta)
        .join(HISTORY, and_(*(EVENT_ROWS.c[name] == HISTORY.c[name] for name in ("workspace", "ms", "seq"))))
        .where(HISTORY.c.workspace == workspace, HISTORY.c.n == n, HISTORY.c.type.not_in(LEFT_OUT))
        .order_by(HISTORY.c.ms.desc(), HISTORY.c.seq.desc())
        .limit(limit)
    )
    return [
        Event(
            id=format_position((ms, seq)),
            type=type_,
            subject=subject,
            actor=actor,
            time=iso(at_ms),
            payload=Raw(payload.encode()),
            role=TraceContext.decode(meta).role,
        )
        for ms, seq, type_, subject, actor, at_ms, payload, meta in reversed(connection.execute(query).all())
    ]


@handler("task.history", consistency=Consistency.ORDERED, changes=False, policy=WAITING)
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
