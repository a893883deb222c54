"""`event.list`, `event.search`, `event.emit` and `event.lag`. The SQL record keeps events longer than the log."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import UNSET, Raw
from sqlalchemy import select, tuple_

from claudebench.core.delivery.dead_letters import DeadLetterCounts, DeadLetters
from claudebench.core.domains.events import model
from claudebench.core.domains.events.consumer_groups import unknown_group
from claudebench.core.log.cursors import CursorLag, Cursors
from claudebench.core.log.event import Event, TraceContext
from claudebench.core.log.masked_copies import mask_copy
from claudebench.core.log.position import BEGINNING, parse_position
from claudebench.core.log.stream import EventLog, EventSearch, FoundEvents
from claudebench.core.log.type_filter import compile_filter
from claudebench.core.patterns.label import Consistency, Pattern
from claudebench.core.record.queries import RecordQueries
from claudebench.core.record.tables import EVENT_ROWS
from claudebench.core.resilience.policy import COSTLY, Cache, Policy
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.validation import check_size
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import InvalidParams, NotFound

if TYPE_CHECKING:
    from collections.abc import Iterator

    from sqlalchemy import Connection

PAYLOAD_BYTES_MAX = 65_536
RECORD_READS_MAX = 2000
WITHOUT_LIMIT = 10_000  # more events than a search reads
RECORD_BYTES_MAX = 1_048_576
RECORD_ROWS = 100  # read at a time, since a payload can have 64 KiB
_encode = msgspec.json.Encoder().encode


@handler("event.list", right="read", consistency=Consistency.ORDERED, changes=False, policy=COSTLY)
async def list_(request: model.EventList, context: Context, log: EventLog) -> model.EventListResult:
    """List events, oldest first, from the beginning of the log or after a position."""
    log.catalogue.check_patterns(request.types, "types")
    page = await log.page(context.workspace, request.after, request.limit, request.types, request.subject)
    reply = model.EventListResult(page.events, page.has_more, page.next)
    await _report_missing(reply, log, context.workspace, request.after, page.trimmed)
    return reply


@handler("event.search", right="read", consistency=Consistency.ORDERED, changes=False, policy=COSTLY)
async def search(
    request: model.EventSearchRequest, context: Context, log: EventLog, record: RecordQueries
) -> model.EventSearchResult:
    """Search the log from its newest event back, by type, subject, actor and text."""
    log.catalogue.check_patterns(request.types, "types")
    criteria = EventSearch(
        after=request.after,
        before=request.before,
        types=request.types,
        subject=request.subject,
        actor=request.actor,
        words=request.text,
    )
    # The search sees unmasked payloads. If it stopped at the limit, the page's end could reveal a match in a secret.
    limit = WITHOUT_LIMIT if request.text else request.limit
    if request.archived:
        query = partial(search_record, workspace=context.workspace, search=criteria, limit=limit)
        page = await record.read(context.workspace, query)
    else:
        page = await log.search(context.workspace, criteria, limit)
    events = page.events
    if request.text:
        events = await _mask_and_filter(events, request.text)
    if len(events) >= request.limit:
        page = page._replace(has_more=True, oldest=events[request.limit - 1].id)
    reply = model.EventSearchResult(
        events[: request.limit], page.has_more, page.oldest or request.before, page.newest or request.after
    )
    if request.after and not request.archived:
        await _report_missing(reply, log, context.workspace, request.after, page.trimmed)
    return reply


async def _mask_and_filter(events: list[Event], words: list[str]) -> list[Event]:
    """Mask the secrets in matching events, and drop the events that no longer contain all of the words."""
    matches = []
    for original, masked in zip(events, await mask_copy(events), strict=True):
        if masked != original:
            text = _encode(masked).decode().lower()
            if not all(word.lower() in text for word in words):
                continue
        matches.append(masked)
    return matches


async def _report_missing(
    reply: model.EventListResult | model.EventSearchResult, log: EventLog, workspace: str, after: str, trimmed: str
) -> None:
    """Add to the reply whether the caller has missed events since the log position `after`.

    `reply.trimmed` is set if later events were deleted; `trimmed` is the last deleted position. `reply.lost` is set to
    the last position before the loss if the store has lost the event at `after`, as in a crash.
    """
    if parse_position(after) < parse_position(trimmed):
        reply.trimmed = trimmed
    elif after:
        check = await log.check_position(workspace, after)
        if check.has_lost(after):
            reply.lost = check.at_or_before or check.trimmed or BEGINNING


@handler(
    "event.emit",
    right="work",
    pattern=Pattern.HYBRID,
    pattern_reason="the client decides what happened, and the log decides the order",
    consistency=Consistency.ORDERED,
)
async def emit(request: model.EmitRequest, context: Context, log: EventLog) -> model.EmitResult:
    """Append a custom event to the log. Its type must begin with `x.`."""
    payload = check_size("payload", _encode(request.payload), PAYLOAD_BYTES_MAX)
    try:
        log.catalogue.check(request.type, payload)
    except ValueError as error:
        raise InvalidParams(str(error), errors=[{"path": "payload", "message": str(error)}]) from None
    origin = context.origin(request.instance_id or "")
    (position,) = await log.append(origin, request.type, request.subject, payload, request.partition_key)
    context.position = position.decode()
    return model.EmitResult(context.position)


@handler(
    "event.lag",
    right="read",
    consistency=Consistency.DERIVED,
    changes=False,
    policy=Policy(cache=Cache(ttl_s=0.5, per_caller=False)),
)
async def lag(
    request: model.EventLag, context: Context, log: EventLog, cursors: Cursors, dead_letters: DeadLetters
) -> model.ConsumerGroupLags:
    """Return how far each consumer group is behind the end of the log, in events and in milliseconds."""
    groups = await cursors.groups(context.workspace)
    if request.group and request.group not in groups:
        raise unknown_group(request.group, groups)
    names = [request.group] if request.group else sorted(groups)
    bounds = await log.bounds(context.workspace)
    lags = await asyncio.gather(*(cursors.lag(context.workspace, name) for name in names))
    counts = await asyncio.gather(*(dead_letters.counts(context.workspace, name) for name in names))
    return model.ConsumerGroupLags(list(map(_group_lag, names, lags, counts)), bounds.last, bounds.trimmed)


COMMANDS = (list_, search, emit, lag)


def _group_lag(name: str, lags: list[CursorLag], counts: DeadLetterCounts) -> model.GroupLag:
    """Summarise a consumer group's partitions. The group is as far behind as its slowest partition."""
    return model.GroupLag(
        group=name,
        behind=max((partition.behind for partition in lags), default=0),
        behind_exact=all(partition.is_exact for partition in lags),
        behind_ms=max((partition.behind_ms for partition in lags), default=0),
        partitions=[_partition_lag(partition) for partition in lags],
        dead_letters=counts.dead,
        retrying=counts.retrying,
        dropped=counts.dropped,
    )


def _partition_lag(lag: CursorLag) -> model.PartitionLag:
    return model.PartitionLag(
        partition=lag.partition,
        position=lag.position,
        fence=lag.fence,
        behind=lag.behind,
        behind_ms=lag.behind_ms,
        lease_ms=lag.lease_ms,
        holder=lag.holder or UNSET,
        gap=lag.gap or UNSET,
    )


def search_record(connection: Connection, workspace: str, search: EventSearch, limit: int) -> FoundEvents:
    """Return matching events, newest first. A call reads a limited number of events from the database."""
    types = compile_filter(frozenset(search.types or "*"))
    words = [word.lower() for word in search.words]
    events: list[Event] = []
    size = 0
    newest = ""
    oldest = ""
    for reads, row in enumerate(_read_back(connection, workspace, search), 1):
        oldest = f"{row.ms}-{row.seq}"
        newest = newest or oldest
        if types.match(row.type) and search.subject in {"", row.subject} and search.actor in {"", row.actor}:
            payload = row.payload.replace("\\/", "/")  # cjson escapes slashes
            meta = row.meta.partition('"address":')[0]  # it is the last field, and only for the audit
            text = f"{row.type} {row.subject} {row.actor} {payload} {meta}".lower()
            if all(word in text for word in words):
                events.append(_event(oldest, row))
        size += len(row.payload)
        if len(events) == limit or reads == RECORD_READS_MAX or size > RECORD_BYTES_MAX:
            return FoundEvents(events, has_more=True, newest=newest, oldest=oldest, trimmed="")
    return FoundEvents(events, has_more=False, newest=newest, oldest=oldest, trimmed="")


def _read_back(connection: Connection, workspace: str, search: EventSearch) -> Iterator[Any]:
    """Yield the rows between the positions of a search, newest first."""
    position = tuple_(EVENT_ROWS.c.ms, EVENT_ROWS.c.seq)
    query = select(EVENT_ROWS).where(EVENT_ROWS.c.workspace == workspace)
    if search.types and "*" not in "".join(search.types):  # the database skips other events much faster
        query = query.where(EVENT_ROWS.c.type.in_(search.types))
    if search.after:
        query = query.where(position > parse_position(search.after))
    query = query.order_by(EVENT_ROWS.c.ms.desc(), EVENT_ROWS.c.seq.desc()).limit(RECORD_ROWS)
    page_query = query.where(position < parse_position(search.before)) if search.before else query
    while rows := connection.execute(page_query).all():
        yield from rows
        oldest = rows[-1]
        page_query = query.where(position < (oldest.ms, oldest.seq))


def _event(position: str, row: Any) -> Event:
    """Convert a row of the SQL events table to an Event."""
    trace = TraceContext.decode(row.meta)
    return Event(
        id=position,
        type=row.type,
        subject=row.subject,
        actor=row.actor,
        payload=Raw(row.payload.encode()),
        time=iso(row.at_ms),
        correlation_id=trace.correlation_id,
        causation_id=trace.causation_id,
        traceparent=trace.traceparent,
        session_id=trace.session_id,
        role=trace.role,
        member=trace.person,
        machine=trace.machine,
    )


_WRITE = ("task.create", {"text": "Write the release notes"})
_CREATED = {
    "id": "1772355600000-0",
    "type": "task.created",
    "subject": "t-1",
    "payload": {"id": "t-1", "status": "pending", "priority": 50, "doc": {"text": "Write the release notes"}},
    "time": "2026-03-01T09:00:00.000Z",
    "traceparent": "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
}

EXAMPLES = {
    "event.list": CommandDocs(
        (
            Example(
                "all created tasks",
                {"types": ["task.created"], "limit": 10},
                {"events": [_CREATED], "hasMore": False, "nextAfter": "1772355600000-0"},
                given=(_WRITE,),
            ),
        )
    ),
    "event.search": CommandDocs(
        (
            Example(
                "the newest event about release notes",
                {"text": ["release notes"], "limit": 1},
                {
                    "events": [_CREATED],
                    "hasMore": True,
                    "nextBefore": "1772355600000-0",
                    "nextAfter": "1772355600000-0",
                },
                given=(_WRITE,),
            ),
        )
    ),
    "event.emit": CommandDocs(
        (
            Example(
                "report the end of a build",
                {"type": "x.build.done", "subject": "build-7", "payload": {"ok": True}},
                {"id": "1772355600000-0"},
            ),
        )
    ),
    "event.lag": CommandDocs(
        (
            Example(
                "no consumer groups yet",
                {},
                {"groups": [], "logEnd": "1772355600000-0", "trimmed": ""},
                given=(_WRITE,),
            ),
        ),
        errors=(NotFound,),
    ),
}
