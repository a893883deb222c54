"""Sends calls that an event loop makes together as one JSON-RPC batch.

Only the HTTP request is shared. Each call receives a response of its own, as if it had been sent alone, so it keeps its
errors, its idempotency key and its retries.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from copy import copy
from typing import TYPE_CHECKING

import msgspec

from claudebench.client.connection import Response
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    Exchange = Callable[[bytes, float], Awaitable[Response]]

SHARED_COMMANDS = frozenset(
    {"event.emit", "fleet.report"}
    | {f"task.{verb}" for verb in ("create", "update", "complete", "fail", "release", "retry", "cancel", "delete")}
)
"""A batch ends with its slowest call, so these are commands that run one script and never wait. Claims, heartbeats and
renewals are not among them: their connection or their time decides who has a task."""
SHARED_BYTES_MAX = 8_192  # of a call; the 100 that a client runs at once fit into the 1 MiB of a request
SERVER_ERROR = 500
_split = msgspec.json.Decoder(list[msgspec.Raw]).decode


class SharedRequest:
    """A batch that collects calls with the same timeout during one event loop iteration, and is sent in the next."""

    def __init__(self, exchange: Exchange, timeout_s: float | None, until_s: float) -> None:
        self.timeout_s = timeout_s
        self.is_open = True  # whether calls can still join, which ends when the batch is sent
        self._bodies: list[bytes] = []
        self._responses: list[asyncio.Future[Response | None]] = []
        self._send_task = asyncio.Task(self._send(exchange, until_s))  # an eager task factory would send it empty
        self._send_task.add_done_callback(self._distribute)

    async def join(self, body: bytes) -> Response | None:
        """Add a call to the batch and return its response, or None if it was not run and must be sent alone.

        Cancelling one call does not affect the others. The request is cancelled when no call waits for it any more.
        """
        response: asyncio.Future[Response | None] = self._send_task.get_loop().create_future()
        self._bodies.append(body)
        self._responses.append(response)
        try:
            return await response
        except asyncio.CancelledError:
            if all(other.done() for other in self._responses):
                self.is_open = False
                self._send_task.cancel()
            raise

    def _distribute(self, send_task: asyncio.Task[list[Response] | None]) -> None:
        """Pass the outcome of the request to the calls that still wait for it."""
        if send_task.cancelled():
            for response in self._responses:
                response.cancel()
            return
        error = send_task.exception()
        results = None if error else send_task.result()
        for position, response in enumerate(self._responses):
            if response.done():
                continue
            if isinstance(error, ClaudeBenchError):
                response.set_exception(copy(error))  # a copy for each call, whose retry logic modifies it
            elif error:
                response.set_exception(error)
            else:
                response.set_result(results[position] if results else None)

    async def _send(self, exchange: Exchange, until_s: float) -> list[Response] | None:
        """Send the batch. Return one response for each call, or None if the calls must be sent separately."""
        self.is_open = False
        if len(self._bodies) == 1:
            return None
        response = await exchange(b"[%b]" % b",".join(self._bodies), until_s)
        with suppress(msgspec.DecodeError):
            replies = _split(response.body)
            if len(replies) == len(self._bodies):  # the server replies in order
                return [
                    Response(response.status, response.headers, bytes(reply), keeps_alive=True) for reply in replies
                ]
        # A refusal can be due to one call, or to the values of all together. After other errors the calls may have run.
        is_refused = response.status < SERVER_ERROR and not response.body.startswith(b"[")
        return None if is_refused else [response] * len(self._bodies)
