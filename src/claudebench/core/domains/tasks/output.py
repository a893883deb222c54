"""`task.report` and `task.output`: the progress and the output of a task.

Output is stored only as events. It is read from the SQL record, or from the event log on a server without a record.
"""

from __future__ import annotations

from asyncio import to_thread
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Annotated, NamedTuple

import msgspec
from msgspec import UNSET, Meta, UnsetType
from sqlalchemy import select, tuple_

from claudebench.base.secrets.redaction import mask_text
from claudebench.client.worker.job import OutputKind
from claudebench.core.domains.tasks.examples import CLAIMED, HOLDER
from claudebench.core.domains.tasks.model import Id, TaskReportRequest, TaskRequest, TimeoutMs, task_number
from claudebench.core.domains.tasks.tables import task_events
from claudebench.core.log.event import EventPayload, EventType, Position
from claudebench.core.log.position import parse_position
from claudebench.core.patterns.label import Consistency
from claudebench.core.record.queries import RecordQueries
from claudebench.core.resilience.policy import UNLIMITED, WAITING
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.rpc.validation import check_size
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import LimitReached, NotFound, Stale

if TYPE_CHECKING:
    from sqlalchemy import Connection as Database

    from claudebench.core.log.stream import EventLog
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

REPORT = LuaScript(__package__, "report")
OUTPUT = LuaScript(__package__, "output")
SCRIPTS = (REPORT, OUTPUT)
OUTPUT_BYTES_MAX = 65_536  # in one call; report.lua has the limit of a task
UNFINISHED_MAX = 256  # characters of an unfinished line that the next event repeats, so a split secret is masked
LOG_KINDS = frozenset({"log", "setup", "check"})
PAGE_EVENTS = 1_000
PAGE_BYTES = 1_048_576


class TaskReportResult(msgspec.Struct):
    """An empty object."""


class TaskProgressed(EventPayload):
    """The finished share of the work, and what the task does now."""

    progress: float | UnsetType = UNSET
    message: str | UnsetType = UNSET


class TaskOutputWritten(EventPayload):
    """More output of the task. `before` is the unfinished line that it continues; only apps receive that."""

    text: str
    before: str | UnsetType = UNSET
    kind: OutputKind | UnsetType = UNSET


EVENTS = (
    EventType("task.progressed", "the holder of a task reported its progress", TaskProgressed),
    EventType("task.output", "a task wrote output", TaskOutputWritten),
)
_encode = msgspec.json.Encoder().encode


@dataclass(frozen=True, slots=True)
class ReportStore:
    """Stores the progress and the output that a task's holder reports."""

    connection: Connection

    async def report(self, origin: Origin, request: TaskReportRequest) -> Change[TaskReportResult]:
        """Store a task's progress, and append its output as an event. Only the task's holder may do this."""
        text = check_size("output", request.output.encode(), OUTPUT_BYTES_MAX)
        reported: dict[str, float | str] = {}
        if request.progress is not None:
            reported["progress"] = request.progress
        if request.message is not None:
            reported["message"] = request.message
        progress = _encode(reported) if reported else b""
        kind = UNSET if request.kind == "log" else request.kind
        output = _encode(TaskOutputWritten(request.output, kind=kind)) if text else b""
        # The next event repeats the unfinished last line, so that a secret split between two reports is masked.
        _, _, unfinished = request.output[-UNFINISHED_MAX:].rpartition("\n")
        arguments = (request.number, *request.fence, progress, output, len(text), unfinished)
        (position,) = await self.connection.change(REPORT, origin, *arguments)
        return Change(position.decode(), TaskReportResult())


@handler("task.report", right="work", consistency=Consistency.LINEARIZABLE, policy=UNLIMITED)
async def report(request: TaskReportRequest, context: Context, reports: ReportStore) -> TaskReportResult:
    """Report the progress of a task, or more of its output. Only its holder can do this."""
    if context.identity.task:  # a program's output must not pass for the check's or the worker's
        request = msgspec.structs.replace(request, kind="log")
    return context.record_change(await reports.report(context.origin(request.instance_id or ""), request))


class TaskOutputRequest(TaskRequest):
    id: Id
    after: Annotated[Position, Meta(description="`nextAfter` of the previous page")] = ""
    timeout_ms: Annotated[
        TimeoutMs, Meta(description="How long to wait until the SQL record has the newest output, in milliseconds")
    ] = 5000
    parts: Annotated[bool, Meta(description="Return `parts`, with kinds and times, and leave `text` empty")] = False


class TaskOutputPart(msgspec.Struct):
    """Consecutive output of one kind. `id` and `at` are the position and the time of its first event."""

    id: str
    at: str
    kind: OutputKind
    text: str


class TaskOutput(msgspec.Struct, rename="camel"):
    """A page of the output of all attempts. To get the next page, pass `nextAfter` as `after`.

    If `ended` is false, more output can follow: in `task.output` events after `nextAfter`, or in a later call.
    `trimmed` is true if the first part was deleted from the log, and this server keeps no SQL record.
    """

    text: str
    next_after: str
    has_more: bool
    ended: bool
    trimmed: bool | UnsetType = UNSET
    parts: list[TaskOutputPart] | UnsetType = UNSET


class OutputRange(NamedTuple):
    """The positions in the log between which the task has its output. `begin` is '' if it is not known."""

    begin: str
    end: str
    is_open: bool  # more output can follow


class OutputPage(NamedTuple):
    """Payloads of `task.output` events, by position. `next` is the last position that was read, '' at the end."""

    payloads: dict[str, bytes]
    next: str = ""
    is_trimmed: bool = False


_decode_output = msgspec.json.Decoder(TaskOutputWritten).decode


@dataclass(frozen=True, slots=True)
class OutputStore:
    """Reads a task's output from the event log."""

    connection: Connection
    log: EventLog

    async def find_range(self, workspace: str, n: int) -> OutputRange:
        begin, end, is_open = await self.connection.run(OUTPUT, workspace, n)
        return OutputRange(begin.decode(), end.decode(), bool(is_open))

    async def read_log(self, workspace: str, n: int, after: str, range_: OutputRange) -> OutputPage:
        """Return the output after a position. A page can be empty although more follow."""
        after = max(after, range_.begin, key=parse_position)
        end = parse_position(range_.end)
        page = await self.log.page(workspace, after, PAGE_EVENTS, ("task.output",), f"t-{n}")
        payloads = {event.id: bytes(event.payload) for event in page.events if parse_position(event.id) <= end}
        has_more = page.has_more and parse_position(page.next) < end
        is_trimmed = parse_position(after) < parse_position(page.trimmed)
        return OutputPage(payloads, page.next if has_more else "", is_trimmed)


def read_record(connection: Database, workspace: str, n: int, after: str, end: str) -> OutputPage:
    """Return a page of the task's output from the SQL record, after the position `after` and up to `end`."""
    columns = task_events(connection, workspace, n).c
    position = (columns.ms, columns.seq)
    query = (
        select(*position, columns.payload)
        .where(columns.type == "task.output")
        .where(tuple_(*position) > parse_position(after), tuple_(*position) <= parse_position(end))
        .order_by(*position)
        .limit(PAGE_EVENTS)
    )
    payloads: dict[str, bytes] = {}
    size = 0
    for ms, seq, payload in connection.execute(query):
        payloads[f"{ms}-{seq}"] = payload.encode()
        size += len(payload)
        if size >= PAGE_BYTES or len(payloads) == PAGE_EVENTS:
            return OutputPage(payloads, f"{ms}-{seq}")
    return OutputPage(payloads)


def _join_parts(payloads: dict[str, bytes]) -> list[TaskOutputPart]:
    """Return the events as parts. A line or a log stays in one part, so that a secret in it is recognised."""
    parts: list[TaskOutputPart] = []
    for position, payload in payloads.items():
        piece = _decode_output(payload)
        kind = piece.kind or "log"
        if parts and (piece.before or (kind in LOG_KINDS and kind == parts[-1].kind)):
            parts[-1].text += piece.text
        else:
            at_ms, _ = parse_position(position)
            parts.append(TaskOutputPart(position, iso(at_ms), kind, piece.text))
    return parts


@handler("task.output", right="read", consistency=Consistency.ORDERED, changes=False, policy=WAITING)
async def output(
    request: TaskOutputRequest, context: Context, outputs: OutputStore, record: RecordQueries
) -> TaskOutput:
    """Return the output of a task, from the beginning or after a position."""
    n = task_number(request.id)
    workspace = context.workspace
    range_ = await outputs.find_range(workspace, n)
    if record.projector:  # this server keeps an SQL record
        query = partial(read_record, workspace=workspace, n=n, after=request.after, end=range_.end)
        page = await record.read(workspace, query, range_.end, request.timeout_ms)
    else:
        page = await outputs.read_log(workspace, n, request.after, range_)
    parts = _join_parts(page.payloads)
    # A secret can begin on the previous page.
    before = _decode_output(page.payloads[parts[0].id]).before if parts else ""
    if before:
        parts[0].text = await to_thread(mask_text, parts[0].text, before)
    return TaskOutput(
        text="" if request.parts else "".join(part.text for part in parts),
        next_after=page.next or range_.end,
        has_more=bool(page.next),
        ended=not range_.is_open,
        trimmed=page.is_trimmed or UNSET,
        parts=parts if request.parts else UNSET,
    )


COMMANDS = (report, output)
EXAMPLES = {
    "task.report": CommandDocs(
        (
            Example(
                "half of the work is done",
                {**HOLDER, "progress": 0.5, "message": "12 of 24 files", "output": "resized 12.png\n"},
                {},
                given=CLAIMED,
            ),
        ),
        errors=(NotFound, Stale, LimitReached),
    ),
    "task.output": CommandDocs(
        (
            Example(
                "the output of a running task",
                {"id": "t-1"},
                {"text": "resized 12.png\n", "nextAfter": "1772355605000-0", "hasMore": False, "ended": False},
                given=(*CLAIMED, ("task.report", {**HOLDER, "output": "resized 12.png\n"})),
            ),
        ),
        errors=(NotFound,),
    ),
}
