"""`GET /updates`: a stream that reports changes, so that open pages request their content again.

Each line is a JSON object, an `Update`, and there is one at least every second. The stream carries no content: after an
interruption the page is requested again and is complete. One task reads the store for all streams of an identity, and
only while such a stream is open.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import count
from time import time
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.core.log.stream import EventLog
from claudebench.core.store.workspaces import Workspaces
from claudebench.errors import ClaudeBenchError
from claudebench.server.dashboard.attention import AttentionItem, read_attention
from claudebench.server.dashboard.page import PageRequest
from claudebench.server.transports.http import encode_json
from claudebench.server.transports.sse import encode_chunk
from claudebench.server.transports.streams import ResponseStream

if TYPE_CHECKING:
    from claudebench.base.identity import Identity
    from claudebench.server.app import App
    from claudebench.server.transports.connections import ConnectionKind, StreamConnections
    from claudebench.server.transports.http import HttpRequest

PATH = "/updates"
HEADERS = (
    (b"content-type", b"application/jsonl"),
    (b"cache-control", b"no-store"),
    (b"x-accel-buffering", b"no"),
)
CHECK_EVERY_S = 0.25
CHECK_WITHIN_S = 1.5
CHECKS_PER_SECOND = 4
ATTENTION_EVERY_S = 1.0
TEXT_MAX = 200
STREAM_S = 600.0
"""After this time a stream ends and the browser opens a new one. This checks its access again."""


class Update(msgspec.Struct, omit_defaults=True):
    """One line of the stream. `now` is the server's time in milliseconds.

    `written` is the number of events that were ever written to each workspace. `attention` lists what needs the user.
    Each is sent when the stream begins and when it has changed. `error` is `store` if the store does not reply.
    """

    now: int
    written: dict[str, int] | None = None
    attention: list[AttentionItem] | None = None
    error: str = ""


class UpdateFeed:
    """Sends the same updates to all open streams of one identity."""

    def __init__(self, app: App, viewer: Identity) -> None:
        self._app = app
        self._viewer = viewer
        self._streams: set[UpdateStream] = set()
        self._watcher: asyncio.Task[None] | None = None
        self._last_sent: dict[str, Any] = {}  # by field of `Update`

    async def answer(self, request: HttpRequest, connections: StreamConnections) -> None:
        """Report changes until the client disconnects, for at most ten minutes.

        Raises:
            Unavailable: the limit of open streams is reached.
        """
        connections.check_limit()
        stream = UpdateStream(ResponseStream(request, HEADERS))
        connections.add(stream)
        try:
            self._add(stream)
            await asyncio.wait((request.connection.closed,), timeout=STREAM_S)
            stream.close_for_shutdown()
        finally:
            self._remove(stream)
            connections.remove(stream)

    def _add(self, stream: UpdateStream) -> None:
        """Register a stream. The first one starts the polling; a later one gets the values that it has missed."""
        self._streams.add(stream)
        if not self._watcher or self._watcher.done():
            self._last_sent = {}
            self._watcher = asyncio.create_task(self._watch(), name="dashboard updates")
        elif self._last_sent:
            stream.write(Update(_now_ms(), **self._last_sent))

    def _remove(self, stream: UpdateStream) -> None:
        self._streams.discard(stream)
        if self._watcher and not self._streams:
            self._watcher.cancel()
            self._watcher = None

    async def _watch(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch_logs())
            group.create_task(self._watch_attention())

    async def _watch_logs(self) -> None:
        """Poll the workspaces' event counts and send them when they change. Otherwise send a heartbeat every second."""
        for check in count():
            try:
                async with asyncio.timeout(CHECK_WITHIN_S):
                    written = await self._read_written()
            except (ClaudeBenchError, TimeoutError):
                self._last_sent = {}  # new streams get nothing until the store replies
                self._send(error="store")
            else:
                has_changed = self._send_changed("written", written)
                if not has_changed and check % CHECKS_PER_SECOND == 0:
                    self._send()
            await asyncio.sleep(CHECK_EVERY_S)

    async def _watch_attention(self) -> None:
        """Poll what needs the user's attention, and send the list whenever it changes."""
        while True:
            with suppress(ClaudeBenchError):  # the other task reports it
                attention = await read_attention(PageRequest(self._app, workspace="", identity=self._viewer, path="/"))
                items = [msgspec.structs.replace(item, text=item.text[:TEXT_MAX]) for item in attention.items]
                self._send_changed("attention", items + attention.run_notices)
            await asyncio.sleep(ATTENTION_EVERY_S)

    async def _read_written(self) -> dict[str, int]:
        """Return the number of events ever written to each recently changed workspace that the viewer may see."""
        names = await self._app.services[Workspaces].recently_changed(self._viewer)
        log = self._app.services[EventLog]
        positions = await asyncio.gather(*(log.position(name) for name in names))
        return {name: written for name, (_, written) in zip(names, positions, strict=True)}

    def _send_changed(self, name: str, value: object) -> bool:
        """Send a value unless it was already sent, and return whether it was new."""
        if self._last_sent.get(name) == value:
            return False
        self._last_sent[name] = value
        self._send(**{name: value})
        return True

    def _send(self, **fields: Any) -> None:
        """Send an `Update` with the current time and these `fields` to all of the viewer's open streams."""
        update = Update(_now_ms(), **fields)
        for stream in list(self._streams):
            stream.write(update)


class UpdateStream:
    """One browser's connection to `/updates`."""

    kind: ConnectionKind = "sse"

    def __init__(self, stream: ResponseStream) -> None:
        self._stream = stream

    def write(self, update: Update) -> None:
        """Send an update. A client that has stopped reading is disconnected: it would miss a change."""
        if self._stream.is_full:
            self._stream.abort()
        else:
            self._stream.write(encode_chunk(encode_json(update) + b"\n"))

    def close_for_shutdown(self) -> None:
        self._stream.end()

    async def wait_until_idle(self) -> None:
        """Return at once: a stream runs no commands."""


def _now_ms() -> int:
    return int(time() * 1000)
