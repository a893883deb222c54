"""The open connections of this process and their limits. WebSockets and event streams have a limit of their own."""

from __future__ import annotations

import asyncio
import mmap
from collections import Counter
from contextlib import contextmanager
from typing import TYPE_CHECKING, Protocol, cast

from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterator, MutableSequence
    from typing import Literal

    ConnectionKind = Literal["websocket", "sse"]

HOOK_RESERVE = 64  # connections above the limit, for hooks only
DRAIN_WITHIN_S = 2.0
RETRY_AFTER_MS = 1_000
_warn = ThrottledLog.to_log("warning")


class HttpConnection(Protocol):
    """A connection that counts towards the limit. `is_own_user` means that the server's user opened it."""

    is_own_user: bool

    def abort(self) -> None:
        """Close without blocking and without sending what is buffered."""


class HttpConnections:
    """The open HTTP connections: at most `limit`, and 64 more that keep the guard reachable.

    A connection is busy while the server handles a complete request, and idle while it waits for the client. When a
    connection is opened above the limit, the one that has been idle the longest is closed, and other users' connections
    first. If none is idle, the 64 further connections are for hooks only.

    Connections whose call waits for a task are not counted. They have the same limit again, so that idle workers do not
    keep out hooks, heartbeats and the command line.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._idle: dict[HttpConnection, None] = {}  # the longest idle first
        self._busy: set[HttpConnection] = set()
        self._waiting: Counter[asyncio.Future[None]] = Counter()  # the waiting calls of each connection
        self._slot = 0  # this process's index in the two counters below
        self._busy_by_process: MutableSequence[int] = [0]  # by process: the busy connections that do not wait
        self._waiting_by_process: MutableSequence[int] = [0]  # by process: the connections that wait

    def share(self, file: int, slot: int, processes: int) -> None:
        """Count busy and waiting connections together with the other processes of the server, in a common file."""
        counts = cast("MutableSequence[int]", memoryview(mmap.mmap(file, 0)).cast("q"))
        self._slot = slot
        self._busy_by_process = counts[:processes]
        self._waiting_by_process = counts[processes:]

    def forget(self, slot: int) -> None:
        """Stop counting the connections of a process that has ended."""
        self._busy_by_process[slot] = 0
        self._waiting_by_process[slot] = 0

    @property
    def used_share(self) -> float:
        """The share of the limit that is busy."""
        return max(sum(self._busy_by_process), 0) / self._limit

    def count_busy(self) -> int:
        """Return the number of requests that this process is handling, except those in a long wait."""
        return self._busy_by_process[self._slot]

    def add(self, connection: HttpConnection) -> None:
        """Add a new connection, which is idle. It is closed at once if the limit is reached and no other is idle."""
        if len(self._idle) + len(self._busy) - len(self._waiting) >= self._limit + HOOK_RESERVE:
            _warn("the limit of open connections is reached (max_connections)", limit=self._limit)
            if not self._idle:
                connection.abort()
                return
            from_other_users = (idle for idle in self._idle if not idle.is_own_user)
            evicted = next(from_other_users, None) or next(iter(self._idle))
            del self._idle[evicted]
            evicted.abort()
        self._idle[connection] = None

    def set_busy(self, connection: HttpConnection, *, busy: bool) -> None:
        """Record whether the server handles a request. Connections that were removed are ignored."""
        if busy and connection in self._idle:
            del self._idle[connection]
            self._busy.add(connection)
        elif not busy and connection in self._busy:
            self._busy.remove(connection)
            self._idle[connection] = None
        # Publish this process's count, because `check_limit` applies one limit to the sum over all server processes.
        # Connections that wait for a task are subtracted, because they have a separate limit.
        self._busy_by_process[self._slot] = len(self._busy) - len(self._waiting)

    def remove(self, connection: HttpConnection) -> None:
        self.set_busy(connection, busy=False)
        self._idle.pop(connection, None)

    def check_limit(self) -> None:
        """Raise Unavailable if only hooks may use the remaining connections."""
        if sum(self._busy_by_process) > self._limit:
            raise Unavailable(
                f"the server is handling {self._limit} requests (max_connections); try again",
                retryAfterMs=RETRY_AFTER_MS,
                reason="connections",
            )

    @contextmanager
    def begin_wait(self, closed: asyncio.Future[None]) -> Iterator[None]:
        """Do not count a connection while a call on it waits. `closed` identifies the connection.

        Raises:
            Unavailable: as many connections wait as the limit allows.
        """
        if closed not in self._waiting and sum(self._waiting_by_process) >= self._limit:
            raise Unavailable(
                f"{self._limit} calls wait for tasks (max_connections); try again",
                retryAfterMs=RETRY_AFTER_MS,
                reason="waiting",
            )
        self._waiting[closed] += 1
        self._publish_counts()
        try:
            yield
        finally:
            self._waiting[closed] -= 1
            if not self._waiting[closed]:
                del self._waiting[closed]
            self._publish_counts()

    def _publish_counts(self) -> None:
        """Write this process's numbers of busy and waiting connections to the counters that all processes read."""
        self._busy_by_process[self._slot] = len(self._busy) - len(self._waiting)
        self._waiting_by_process[self._slot] = len(self._waiting)


class StreamConnection(Protocol):
    """A WebSocket or event stream, which the server must close when it stops."""

    kind: ConnectionKind

    def close_for_shutdown(self) -> None:
        """Close without blocking."""

    async def wait_until_idle(self) -> None:
        """Wait until all commands of the connection have finished."""


class StreamConnections:
    """The open WebSockets and event streams: at most `limit`."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._connections: set[StreamConnection] = set()
        self._draining = False

    @property
    def used_share(self) -> float:
        """The used share of the limit."""
        return len(self._connections) / max(self._limit, 1)

    def check_limit(self) -> None:
        """Raise Unavailable if no connection can be opened."""
        if self._draining:
            raise Unavailable("the server is shutting down", retryAfterMs=RETRY_AFTER_MS, reason="stopping")
        if len(self._connections) >= self._limit:
            raise Unavailable(
                f"the limit of {self._limit} open connections is reached (max_streams)",
                retryAfterMs=RETRY_AFTER_MS,
                reason="sockets",
            )

    def add(self, connection: StreamConnection) -> None:
        """Add a connection.

        Raises:
            Unavailable: the limit is reached, or the server is shutting down.
        """
        self.check_limit()
        self._connections.add(connection)

    def remove(self, connection: StreamConnection) -> None:
        self._connections.discard(connection)

    def count_by_kind(self) -> Counter[str]:
        return Counter(connection.kind for connection in self._connections)

    async def drain(self) -> None:
        """Close all connections. Running commands get 2 s to finish."""
        self._draining = True
        connections = list(self._connections)
        if connections:
            await asyncio.wait([asyncio.create_task(_close_when_idle(connection)) for connection in connections])


async def _close_when_idle(connection: StreamConnection) -> None:
    """Close a connection for shutdown once its running commands finish, or after `DRAIN_WITHIN_S` at the latest."""
    try:
        async with asyncio.timeout(DRAIN_WITHIN_S):
            await connection.wait_until_idle()
    except TimeoutError:
        pass
    finally:
        connection.close_for_shutdown()
