"""A ring buffer with the newest events of a workspace, encoded once for all listeners.

An event's index never changes: `begin` is the index of the oldest event in the buffer, `end` the index of the next one.
`floor` is the position before `begin`, `last` the newest position. No event between them is missing.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import TYPE_CHECKING

import msgspec

from claudebench.core.log.position import StreamId, parse_position

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from claudebench.core.log.event import Event

FRAMES_MAX = 10_000
BYTES_MAX = 16 * 1_048_576
OVERHEAD = 400  # bytes of a frame in memory, in addition to its JSON and its encoded form
_encode = msgspec.json.Encoder().encode


class Frame:
    """An event as JSON, and in the encodings of the transports; each is made once."""

    __slots__ = ("_encoded", "id", "json", "position", "type")

    def __init__(self, event: Event) -> None:
        self.position = event.id
        self.id = parse_position(event.id)
        self.type = event.type
        self.json = _encode(event)
        self._encoded: dict[EventEncoder, bytes] = {}

    def encode_with(self, encoder: EventEncoder) -> bytes:
        """Return the event in the encoding of a transport."""
        data = self._encoded.get(encoder)
        if data is None:
            data = self._encoded[encoder] = encoder(self)
        return data

    @property
    def weight(self) -> int:
        """The approximate memory use in bytes."""
        return 2 * len(self.json) + OVERHEAD


if TYPE_CHECKING:
    EventEncoder = Callable[[Frame], bytes]


class Ring:
    """A buffer of the newest events, limited in number and bytes. `position` is `last` as text."""

    def __init__(self, last: str, frames_max: int = FRAMES_MAX, bytes_max: int = BYTES_MAX) -> None:
        self._frames: list[Frame | None] = [None] * frames_max
        self._bytes_max = bytes_max
        self.begin = 0
        self.end = 0
        self.bytes = 0
        self.reset(last)

    def reset(self, last: str) -> None:
        """Remove all events and continue after the position `last`. Indexes continue too."""
        while self.begin < self.end:
            self._drop_oldest()
        self.floor = self.last = parse_position(last)
        self.position = last

    def append(self, frame: Frame) -> None:
        """Add a frame. First drop the oldest ones while no slot is free or the byte limit is exceeded."""
        while self.end - self.begin >= len(self._frames) or (self.bytes > self._bytes_max and self.end > self.begin):
            self._drop_oldest()
        self._frames[self.end % len(self._frames)] = frame
        self.end += 1
        self.bytes += frame.weight
        self.last = frame.id
        self.position = frame.position

    def from_(self, index: int) -> Iterator[Frame]:
        """Yield the frames from `index` on, which must be in the buffer."""
        size = len(self._frames)
        for at in range(index, self.end):
            frame = self._frames[at % size]
            assert frame
            yield frame

    @property
    def floor_position(self) -> str:
        return "{}-{}".format(*self.floor)

    def index_after(self, position: StreamId) -> int:
        """Return the index of the first event after a position, which must not be before `floor`."""
        return self.begin + bisect_right(_Ids(self), position)

    def _drop_oldest(self) -> None:
        at = self.begin % len(self._frames)
        frame = self._frames[at]
        assert frame
        self._frames[at] = None
        self.begin += 1
        self.bytes -= frame.weight
        self.floor = frame.id


class _Ids:
    """The sorted event ids of a ring buffer, as a sequence for `bisect`."""

    def __init__(self, ring: Ring) -> None:
        self._ring = ring

    def __len__(self) -> int:
        return self._ring.end - self._ring.begin

    def __getitem__(self, at: int) -> StreamId:
        return next(self._ring.from_(self._ring.begin + at)).id


def portions(frames: Iterable[Frame], bytes_max: int) -> Iterator[list[Frame]]:
    """Split frames into lists that end as soon as they hold `bytes_max` bytes of JSON."""
    portion: list[Frame] = []
    size = 0
    for frame in frames:
        portion.append(frame)
        size += len(frame.json)
        if size >= bytes_max:
            yield portion
            portion = []
            size = 0
    if portion:
        yield portion
