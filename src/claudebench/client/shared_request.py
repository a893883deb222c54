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
        self._waiting_calls = 0
        self._send_task = asyncio.Task(self._send(exchange, until_s))  # an eager task factory would send it empty

    async def join(self, body: bytes) -> Response | None:
        """Add a call to the batch and return its response, or None if it was not run and must be sent alone.

        Cancelling one call does not affect the others. The request is cancelled when no call waits for it any more.
        """
        position = len(self._bodies)
        self._bodies.append(body)
        self._waiting_calls += 1
        try:
            responses = await asyncio.shield(self._send_task)
        except ClaudeBenchError as error:
            raise copy(error) from None  # each call needs its own copy, because its retry logic modifies the error
        finally:
            self._waiting_calls -= 1
            if not self._waiting_calls:
                self._send_task.cancel()
        return responses[position] if responses else None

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
