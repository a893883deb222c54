"""The blocking client."""

from __future__ import annotations

import os
import time
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Any, Self, TypeVar

from claudebench.client import calls
from claudebench.client.base_client import OK, BaseClient
from claudebench.client.connection import BlockingConnection
from claudebench.client.events import SILENT_MAX_S, EventStream
from claudebench.client.generated.commands import BlockingCommands
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator, Mapping, Sequence

    from claudebench.client.connection import Response
    from claudebench.client.events import EventsLost
    from claudebench.client.generated.types import Event

T = TypeVar("T")


class Client(BlockingCommands, BaseClient):
    """Runs commands of a server, and blocks until the reply.

    Threads can share a client: concurrent calls use separate connections. A forked process can continue to use its
    parent's client, and opens new connections.
    """

    def __init__(self, url: str = "", **options: Any) -> None:
        # `options` are documented in `BaseClient.__init__`: the workspace, token, time limit and so on.
        super().__init__(url, **options)
        self._reset_pool()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the idle connections. A later call opens a new one."""
        for connection in self._idle:
            connection.close()
        self._idle.clear()

    def call(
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
        body, attempts = self._prepare(method, metadata, params, timeout_s, idempotency_key)
        return self._send(body, calls.read_result, attempts)

    def batch(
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
        limit_s = self.timeout_s if timeout_s is None else timeout_s
        attempts = calls.Attempts(limit_s, is_repeatable=has_keys, retries=self._retries)
        batch = calls.CallBatch(requests, attempts, has_keys=has_keys)
        while batch.unsent:
            time.sleep(batch.delay_s)
            try:
                self._send(batch.encode(), batch.read, attempts)
            except ClaudeBenchError as error:
                batch.fail(error)
        return batch.results

    def events(
        self, *types: str, after: str = "", on_gap: Callable[[EventsLost], None] | None = None
    ) -> Generator[Event, None, None]:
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
                for data in self._read_stream(stream.begin(self._workspace_path)):
                    # Once data has arrived, reconnect without a time limit.
                    attempts = calls.Attempts(inf, retries=self._retries)
                    yield from stream.read(data)
            except ClaudeBenchError as error:
                time.sleep(attempts.next_delay_s(error, was_reached=self._was_reached))

    def _read_stream(self, line: bytes) -> Iterator[bytes]:
        """Yield the parts of a streamed response. The stream should never end, so its end raises an error."""
        connection = self._connect(monotonic() + self.timeout_s)
        try:
            connection.send(line, body=b"")
            response = None
            while not response:
                response = connection.receive_part(monotonic() + SILENT_MAX_S)
                if connection.reader.status == OK:
                    self._was_reached = True
                    yield connection.reader.take_body()
        except OSError as error:
            raise self._no_reply(error) from None
        finally:
            connection.close()
        raise self._refusal(response)

    def _send(self, body: bytes, read: Callable[[bytes], T], attempts: calls.Attempts) -> T:
        """Send a request and decode the reply with `read`. Retry until `attempts` gives up and raises the error."""
        while True:
            try:
                return self._read(self._exchange(self._rpc_request_line, body, attempts.until_s), read)
            except ClaudeBenchError as error:
                time.sleep(attempts.next_delay_s(error, was_reached=self._was_reached))

    def _exchange(self, line: bytes, body: bytes, until_s: float) -> Response:
        """Send one request, such as `POST /rpc`, on a pooled connection. There is no retry.

        After any failure the connection is closed, because a late response would be mistaken for the next request's.
        """
        connection = self._take_connection(until_s)
        try:
            response = connection.exchange(line, body, until_s)
        except OSError as error:
            connection.close()
            raise self._no_reply(error) from None
        except BaseException:
            connection.close()
            raise
        if response.keeps_alive:
            self._idle.append(connection)
        else:
            connection.close()
        return response

    def _take_connection(self, until_s: float) -> BlockingConnection:
        """Return an idle connection that is still open, or a new one."""
        if self._pid != os.getpid():  # the process has forked
            self._reset_pool()
        while self._idle:
            try:
                connection = self._idle.pop()
            except IndexError:  # another thread took it
                break
            if connection.is_usable:
                return connection
            connection.close()
        return self._connect(until_s)

    def _connect(self, until_s: float) -> BlockingConnection:
        """Open a connection. With a token, first probe the server to check that it may receive the token."""
        try:
            connection = BlockingConnection(self._address, until_s)
        except (OSError, UnicodeError) as error:
            raise self._unreachable(error) from None
        connection.headers = self._headers
        try:
            if self._token:
                response = connection.exchange(self._health_request_line, body=b"", until_s=until_s)
                connection.headers = self._authorize(connection.socket, response)
        except OSError as error:
            connection.close()
            raise self._unreachable(error) from None
        except BaseException:
            connection.close()
            raise
        return connection

    def _reset_pool(self) -> None:
        """Start an empty connection pool for this process. A forked process must not use its parent's connections."""
        self._pid = os.getpid()
        self._idle: list[BlockingConnection] = []
