"""Encoded frames of the WebSocket and of server-sent events, checked with independent parsers."""

from __future__ import annotations

import json

import msgspec
import pytest
from websockets.frames import Opcode
from websockets.protocol import CLIENT, OPEN, Protocol

from claudebench.core.feed.ring_buffer import Frame
from claudebench.core.log.event import Event
from claudebench.server.transports import sse
from claudebench.server.transports.messages import encode_event, encode_text_frame


def event_frame(payload: bytes) -> Frame:
    return Frame(Event(id="7-1", type="x.shop.sold", subject="-", payload=msgspec.Raw(payload), time=""))


@pytest.mark.parametrize("size", [0, 1, 125, 126, 127, 65_535, 65_536, 70_000])
def test_a_text_frame_of_any_length(size: int) -> None:
    """A client decodes text frames of every length class."""
    client = Protocol(CLIENT, state=OPEN)
    client.receive_data(encode_text_frame(b"x" * size) + encode_text_frame(b"after"))
    first, second = client.events_received()
    assert (first.opcode, first.data, first.fin) == (Opcode.TEXT, b"x" * size, True)  # type: ignore[union-attr]
    assert second.data == b"after"  # type: ignore[union-attr]


def test_an_event_is_one_frame() -> None:
    """The frame contains the event as JSON in the field `event`."""
    client = Protocol(CLIENT, state=OPEN)
    client.receive_data(encode_event(event_frame(b'{"n":1}')))
    (frame,) = client.events_received()
    found = json.loads(bytes(frame.data))  # type: ignore[union-attr]
    assert (found["type"], found["event"]["id"], found["event"]["payload"]) == ("event", "7-1", {"n": 1})


def test_line_breaks_in_a_payload_are_removed() -> None:
    """A payload with line breaks is sent as one line of data in one chunk."""
    size, _, rest = sse.encode_event(event_frame(b'{"a":\r\n [1,\n 2]}')).partition(b"\r\n")
    block = rest[: int(size, 16)]
    assert rest[int(size, 16) :] == b"\r\n"
    assert block.endswith(b"\n\n")
    name, kind, data = block.decode().rstrip("\n").split("\n")
    assert (name, kind) == ("id: 7-1", "event: x.shop.sold")
    assert json.loads(data.removeprefix("data: "))["payload"] == {"a": [1, 2]}
