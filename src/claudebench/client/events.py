"""The event stream of both clients (`GET /events`), which continues after the last position when it reconnects."""

from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.parse import urlencode

import msgspec

from claudebench.client.generated.types import Event
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

SILENT_MAX_S = 45.0
"""When a connection is given up. The server sends a comment every 15 seconds."""
_decode = msgspec.json.Decoder().decode
_decode_event = msgspec.json.Decoder(Event).decode


class EventsLost(ClaudeBenchError):
    """Events after the requested position are no longer in the log. The rest follows after `data["after"]`."""


class EventStream:
    """Parses server-sent events. `position` is the last one up to which all matching events were read."""

    def __init__(self, types: Iterable[str], after: str, on_gap: Callable[[EventsLost], None] | None) -> None:
        """Create a stream that starts after a position, '' for new events only."""
        self.position = after
        self._types = ",".join(types)
        self._on_gap = on_gap
        self._partial_message = b""

    def begin(self, workspace_path: bytes) -> bytes:
        """Forget a half received event, and return the request line that continues after the last position."""
        self._partial_message = b""
        query = {name: value for name, value in (("types", self._types), ("after", self.position)) if value}
        return b"GET %b/events?%b" % (workspace_path, urlencode(query).encode())

    def split(self, data: bytes) -> Iterator[dict[str, str]]:
        """Yield the fields of the messages that are complete. An event has an `id`, an `event` and its `data`.

        This advances `position` to each message's id, and keeps an incomplete last message for the next call.
        """
        *blocks, self._partial_message = (self._partial_message + data).split(b"\n\n")
        for block in blocks:
            fields = {}
            for line in block.decode(errors="replace").split("\n"):
                is_comment = line[:1] == ":"
                if not is_comment:
                    name, _, value = line.partition(": ")
                    fields[name] = value
            self.position = fields.get("id", self.position)
            yield fields

    def read(self, data: bytes) -> Iterator[Event]:
        """Yield the events that are complete.

        Raises:
            EventsLost: events are missing, and there is no `on_gap`.
        """
        for fields in self.split(data):
            kind = fields.get("event", "")
            if kind == "gap":
                self._report_gap(_decode(fields["data"]))
            elif kind and kind != "lagged":  # after `lagged`, the server closes the stream and the client reconnects
                yield _decode_event(fields["data"])

    def _report_gap(self, gap: dict[str, str]) -> None:
        """Pass an `EventsLost` to `on_gap`, or raise it if there is no such callback.

        The requested position was either `trimmed` from the log, or lies beyond its end (`logEnd`).
        """
        after = gap.get("trimmed") or gap.get("logEnd", "")
        error = EventsLost(f"events between {gap['after']} and {after} are no longer in the log", after=after)
        if not self._on_gap:
            raise error
        self._on_gap(error)
