"""`event.wait`: waits until everything that reads the event log has passed a position.

Consumer groups, the SQL record and the audit keep their positions in the store, so one script compares them. The other
servers get a request, to which each replies as soon as its live streams and caches have the event. A server that is
dead or cut off does not reply, and counts as behind until its registration expires.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from msgspec import Meta

from claudebench.core.log.event import Position
from claudebench.core.log.position import parse_position
from claudebench.core.patterns.label import Consistency
from claudebench.core.record.queries import RecordQueries
from claudebench.core.resilience.policy import WAITING
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.store.script import LuaScript
from claudebench.errors import NotFound, TimedOut

if TYPE_CHECKING:
    from claudebench.core.cluster.servers import Servers
    from claudebench.core.feed.tailer import Tailer
    from claudebench.core.store.connection import Connection

BEHIND = LuaScript(__package__, "behind")
SCRIPTS = (BEHIND,)
TOPIC = "event position"
POLL_FIRST_S = 0.01
POLL_MAX_S = 0.25
REPEAT_EVERY_S = 1.0
SERVERS_MIN_S = 0.25  # the other servers need this long to reply under load, even if the call must not wait
STORE_TIMEOUT_S = 5.0  # calls of the store fail earlier


class EventWaitRequest(EmptyRequest):
    position: Annotated[Position, Meta(description="A position in the log; default: the newest event")] = ""
    timeout_ms: Annotated[
        int, Meta(ge=0, le=60_000, description="How long to wait, in milliseconds; 0 returns at once")
    ] = 10_000


class EventReader(msgspec.Struct):
    """A reader of the log: the SQL record, the audit, a consumer group, or another server."""

    kind: Literal["record", "audit", "consumer", "server"]
    name: str


class EventWaitResult(msgspec.Struct):
    """The result of a wait. `passed` is true if every reader has reached `position`; `behind` lists the others."""

    passed: bool
    position: str
    behind: list[EventReader]


class AwaitedPosition(msgspec.Struct, array_like=True):
    """A request that other servers reply once they have reached a log position."""

    workspace: str
    position: str
    timeout_s: float


_decode = msgspec.msgpack.Decoder(AwaitedPosition).decode


@dataclass(frozen=True, slots=True)
class EventReaders:
    """The readers of the log: those with a position in the store, and the live streams of each server."""

    connection: Connection
    tailer: Tailer
    servers: Servers

    async def find_behind(self, workspace: str, position: str, *, has_record: bool) -> tuple[str, list[EventReader]]:
        """Return the end of the log, and the stored readers that have not reached `position`.

        These are the consumer groups and, with `has_record`, the SQL record and the audit.
        """
        log_end, *values = await self.connection.run(BEHIND, workspace, position, int(has_record))
        names = [value.decode() for value in values]
        readers = zip(names[::2], names[1::2], strict=True)
        return log_end.decode(), [msgspec.convert({"kind": kind, "name": name}, EventReader) for kind, name in readers]

    async def find_servers_behind(self, workspace: str, position: str, timeout_s: float) -> list[EventReader]:
        """Wait for all servers, and return those that have not confirmed the position in time.

        The request is repeated every second, since a dead server is missing until its registration has expired.
        """
        until_s = monotonic() + timeout_s
        while True:
            wait_s = max(min(until_s - monotonic(), REPEAT_EVERY_S), SERVERS_MIN_S)
            request = msgspec.msgpack.encode(AwaitedPosition(workspace, position, wait_s))
            replies = await self.servers.request(TOPIC, request, wait_s)
            if not replies.missing or monotonic() >= until_s:
                return [EventReader("server", name) for name in replies.missing]

    async def confirm(self, request: bytes) -> bytes:
        """Reply to another server's `AwaitedPosition` once this server's live streams have passed it.

        Raises:
            TimedOut: that took too long, so the other server has stopped waiting.
        """
        awaited = _decode(request)
        until_s = monotonic() + awaited.timeout_s
        while parse_position(await self.tailer.position(awaited.workspace)) < parse_position(awaited.position):
            if monotonic() > until_s:
                raise TimedOut("the live streams of this server are behind")
            await asyncio.sleep(POLL_FIRST_S)
        return b""


@handler("event.wait", right="read", consistency=Consistency.DERIVED, changes=False, policy=WAITING)
async def wait(
    request: EventWaitRequest, context: Context, readers: EventReaders, record: RecordQueries
) -> EventWaitResult:
    """Wait until the SQL record, the audit, all consumers and all servers have passed a position in the event log."""
    until_s = monotonic() + request.timeout_ms / 1000
    poll_s = POLL_FIRST_S
    find_behind = partial(readers.find_behind, context.workspace, has_record=record.projector is not None)
    log_end, behind = await find_behind(request.position)
    position = request.position or log_end
    if parse_position(position) > parse_position(log_end):
        raise NotFound(
            f"the log of workspace {context.workspace} ends at {log_end or '0-0'}, before position {position}; the "
            "position belongs to another workspace, or the store has lost the event",
            logEnd=log_end,
        )
    with context.begin_wait("readers of the event log"):
        # Poll at growing intervals until no reader is behind, then give the servers the remaining time.
        while behind and not context.is_closed:
            left_s = until_s - monotonic()
            if left_s <= 0:
                break
            await context.sleep(min(poll_s, left_s))
            poll_s = min(2 * poll_s, POLL_MAX_S)
            _, behind = await find_behind(position)
        behind += await _wait_for_servers(context, readers, position, until_s)
    return EventWaitResult(not behind, position, behind)


async def _wait_for_servers(
    context: Context, readers: EventReaders, position: str, until_s: float
) -> list[EventReader]:
    """Return the servers that have not reached a position by the monotonic time `until_s`."""
    timeout_s = max(until_s - monotonic(), SERVERS_MIN_S)
    search = asyncio.create_task(
        readers.find_servers_behind(context.workspace, position, timeout_s), name="find servers behind"
    )
    try:
        await context.wait(search, timeout_s + STORE_TIMEOUT_S)
    finally:
        search.cancel()
    if not search.done() and context.is_closed:
        # The caller has left. An error here would count towards the circuit breaker that all callers share.
        return [EventReader("server", name) for name in readers.servers.known]
    if not search.done():
        raise TimedOut("the store did not reply, so no request reached the other servers; retry later", reason="store")
    return search.result()


COMMANDS = (wait,)
EXAMPLES = {
    "event.wait": CommandDocs(
        (
            Example(
                "wait until the newest task is in the SQL record",
                {"timeoutMs": 5_000},
                {"passed": True, "position": "1772355600000-0", "behind": []},
                given=(("task.create", {"text": "Write the release notes"}),),
            ),
        ),
        errors=(NotFound,),
    )
}
