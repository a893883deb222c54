"""The asyncio client."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Any, Self, TypeVar

from claudebench.client import calls
from claudebench.client.async_connection import ConnectionPool, open_connection
from claudebench.client.base_client import OK, BaseClient
from claudebench.client.connection import CHUNK_BYTES, ResponseReader
from claudebench.client.events import SILENT_MAX_S, EventStream
from claudebench.client.generated.async_commands import AsyncCommands
from claudebench.client.shared_request import SHARED_BYTES_MAX, SHARED_COMMANDS, SharedRequest
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable, Mapping, Sequence

    from claudebench.client.async_connection import AsyncConnection
    from claudebench.client.connection import Response
    from claudebench.client.events import EventsLost
    from claudebench.client.generated.types import Event

T = TypeVar("T")


class AsyncClient(AsyncCommands, BaseClient):
    """Runs commands of a server in an event loop.

    Tasks can share a client: quick changes that are made together, such as `task.create`, share a request, and other
    calls use connections of their own. In an event loop, at most 100 calls run at once, and 100 that ask the server to
    wait; the others queue. Event loops in several threads or one after the other can use the same client, also in a
    forked process.
    """

    def __init__(self, url: str = "", **options: Any) -> None:
        # `options` are documented in `BaseClient.__init__`: the workspace, token, time limit and so on.
        super().__init__(url, **options)
        self._pools: dict[asyncio.AbstractEventLoop, ConnectionPool] = {}

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the idle connections. A later call opens a new one."""
        for loop, pool in list(self._pools.items()):
            while pool.idle:
                with suppress(RuntimeError):  # the event loop is closed
                    pool.idle.pop().close_from_any_thread(loop)

    async def call(
        self,
        method: str,
        metadata: Mapping[str, Any] | None = None,
        /,
        *,
        timeout_s: float | None = None,
        idempotency_key: str | None = None,
        **params: Any,
    ) -> Any:
        """Run a command and return its result as decoded JSON.

        A call whose reply is lost, or that the server cannot run now, is repeated until the time limit.

        Args:
            method: the name of the command, such as `task.create`.
            metadata: data about the call, such as `{"correlationId": "order-17"}`.
            timeout_s: time limit for all attempts. Default: the client's limit, plus the time that the server waits.
            idempotency_key: the server applies calls with the same key once. By default each call gets a new key if it
                needs one. With '' it has none, and is not repeated if the server may have applied it.
            params: the fields of the request, as the reference names them.

        Raises:
            ClaudeBenchError: the error that the server returned, Unavailable if it cannot be reached, or TimedOut.
        """
        pool = self._find_pool()
        slots = pool.waiting_slots if calls.waiting_s(method, params) else pool.slots
        async with slots:
            body, attempts = self._prepare(method, metadata, params, timeout_s, idempotency_key)
            if method in SHARED_COMMANDS and len(body) <= SHARED_BYTES_MAX:
                return await self._send_shared(pool, body, timeout_s, attempts)
            return await self._send(body, calls.read_result, attempts)

    async def batch(
        self,
        requests: Sequence[calls.BatchCall],
        *,
        timeout_s: float | None = None,
        has_keys: bool = True,
    ) -> list[Any | ClaudeBenchError]:
        """Run several commands in order with one request. A failed call has its error as result.

        Calls that a rate limit refuses are repeated after the others, until the time limit.

        With `has_keys=False`, the calls have no idempotency keys, and the batch is not repeated if its reply is lost.

        Raises:
            ClaudeBenchError: the server refused the whole request, or cannot be reached.
        """
        async with self._find_pool().slots:
            limit_s = self.timeout_s if timeout_s is None else timeout_s
            attempts = calls.Attempts(limit_s, is_repeatable=has_keys, retries=self._retries)
            batch = calls.CallBatch(requests, attempts, has_keys=has_keys)
            while batch.unsent:
                if batch.delay_s:
                    await asyncio.sleep(batch.delay_s)
                try:
                    await self._send(batch.encode(), batch.read, attempts)
                except ClaudeBenchError as error:
                    batch.fail(error)
            return batch.results

    async def events(
        self, *types: str, after: str = "", on_gap: Callable[[EventsLost], None] | None = None
    ) -> AsyncGenerator[Event, None]:
        """Yield events without end, and wait for new ones. After a lost connection it continues where it was.

        Args:
            types: patterns such as `task.*` or `task.failed`. Default: all events.
            after: the `id` of an event, to start after it. Default: only new events.
            on_gap: receives an `EventsLost` if events were deleted before they were read. Default: it is raised.

        Raises:
            ClaudeBenchError: the server refused the request, or could not be reached the first time.
        """
        stream = EventStream(types, after, on_gap)
        attempts = calls.Attempts(self.timeout_s, retries=self._retries)
        while True:
            try:
                async with aclosing(self._read_stream(stream.begin(self._workspace_path))) as parts:
                    async for part in parts:
                        # Once data has arrived, reconnect without a time limit.
                        attempts = calls.Attempts(inf, retries=self._retries)
                        for event in stream.read(part):
                            yield event
            except ClaudeBenchError as error:
                await asyncio.sleep(attempts.next_delay_s(error, was_reached=self._was_reached))

    async def _read_stream(self, line: bytes) -> AsyncGenerator[bytes, None]:
        """Yield the parts of a streamed response. The stream should never end, so its end raises an error."""
        connection = await self._connect(monotonic() + self.timeout_s)
        try:
            stream = connection.become_stream()
            reader = ResponseReader()
            connection.send(line, body=b"")
            response = None
            while not response:
                response = reader.feed(await asyncio.wait_for(stream.read(CHUNK_BYTES), SILENT_MAX_S))
                if reader.status == OK:
                    self._was_reached = True
                    yield reader.take_body()
        except OSError as error:
            raise self._no_reply(error) from None
        finally:
            connection.close()
        raise self._refusal(response)

    @property
    def is_crowded(self) -> bool:
        """Whether further calls that ask the server to wait must queue."""
        return self._find_pool().waiting_slots.locked()

    def _find_pool(self) -> ConnectionPool:
        """Return the running event loop's pool. Creating one also drops the pools of closed loops."""
        loop = asyncio.get_running_loop()
        pool = self._pools.get(loop)
        if not pool:
            for other_loop in list(self._pools):
                if other_loop.is_closed():
                    self._pools.pop(other_loop, None)
            pool = ConnectionPool()
            self._pools[loop] = pool
        return pool

    async def _send_shared(
        self, pool: ConnectionPool, body: bytes, timeout_s: float | None, attempts: calls.Attempts
    ) -> Any:
        """Send a call that may share a request.

        If no other such call is running, it is sent alone at once. Otherwise it joins one batch with the calls that
        have the same timeout and are made in this iteration of the event loop.
        """
        shared = None
        if pool.shareable_calls:
            shared = pool.latest_shared_request
            can_join = shared and shared.is_open and shared.timeout_s == timeout_s
            if not can_join:
                shared = SharedRequest(self._exchange, timeout_s, attempts.until_s)
                pool.latest_shared_request = shared
        pool.shareable_calls += 1
        try:
            return await self._send(body, calls.read_result, attempts, shared)
        except ClaudeBenchError as error:
            if error.trace_id:  # prefer the call's own trace to the batch's
                error.trace_id = calls.read_trace_id(body) or error.trace_id
            raise
        finally:
            pool.shareable_calls -= 1

    async def _send(
        self, body: bytes, read: Callable[[bytes], T], attempts: calls.Attempts, shared: SharedRequest | None = None
    ) -> T:
        """Send a request and decode the reply with `read`. Retry until `attempts` gives up and raises the error.

        The first attempt joins the batch `shared`, if there is one. Retries are sent alone, as it is closed by then.
        """
        while True:
            try:
                response = None
                if shared and shared.is_open:
                    response = await shared.join(body)
                if not response:
                    response = await self._exchange(body, attempts.until_s)
                return self._read(response, read)
            except ClaudeBenchError as error:
                await asyncio.sleep(attempts.next_delay_s(error, was_reached=self._was_reached))

    async def _exchange(self, body: bytes, until_s: float) -> Response:
        """Send one RPC request on a pooled connection. There is no retry.

        After any failure the connection is closed, because a late response would be mistaken for the next request's.
        """
        idle = self._find_pool().idle
        connection = _take_usable(idle) or await self._connect(until_s)
        try:
            async with asyncio.timeout_at(until_s):
                response = await connection.exchange(self._rpc_request_line, body)
        except OSError as error:
            connection.close()
            raise self._no_reply(error) from None
        except BaseException:
            connection.close()
            raise
        if response.keeps_alive:
            idle.append(connection)
        else:
            connection.close()
        return response

    async def _connect(self, until_s: float) -> AsyncConnection:
        """Open a connection. With a token, first probe the server to check that it may receive the token."""
        connection = None
        try:
            async with asyncio.timeout_at(until_s):
                connection = await open_connection(self._address)
                connection.headers = self._headers
                if self._token:
                    response = await connection.exchange(self._health_request_line, body=b"")
                    connection.headers = self._authorize(connection.socket, response)
        except BaseException as error:
            if connection:
                connection.close()
            if isinstance(error, OSError | UnicodeError):
                raise self._unreachable(error) from None
            raise
        return connection


def _take_usable(idle: list[AsyncConnection]) -> AsyncConnection | None:
    """Pop and return the newest idle connection that is still open, discarding closed ones on the way."""
    while idle:
        connection = idle.pop()
        if connection.is_usable:
            return connection
    return None
