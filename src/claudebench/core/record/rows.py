"""Log entries as the projector reads them, and positions as pairs of integers, which can be compared."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.core.log.position import StreamId

START: StreamId = (0, 0)
_FIELDS = [b"type", b"subject", b"actor", b"at", b"payload", b"meta"]


class LogEntry(msgspec.Struct, frozen=True, gc=False):
    """An event as the log stores it. `ms` and `seq` are its position; `payload` and `meta` are undecoded JSON."""

    ms: int
    seq: int
    type: str
    subject: str
    actor: str
    at_ms: int
    payload: bytes
    meta: bytes

    @property
    def id(self) -> str:
        """The position as text, `ms-seq`."""
        return f"{self.ms}-{self.seq}"

    @property
    def position(self) -> StreamId:
        return self.ms, self.seq


def parse_entry(id_: bytes, fields: Sequence[bytes]) -> LogEntry:
    """Decode a stream entry, whose `fields` alternate between names and values."""
    ms, _, seq = id_.partition(b"-")
    if fields[:12:2] == _FIELDS:  # the usual order, without building a dict
        type_, subject, actor, at, payload, meta = fields[1:12:2]
    else:
        values = dict(zip(fields[::2], fields[1::2], strict=True))
        type_, subject, actor, at, payload, meta = (values[name] for name in _FIELDS)
    return LogEntry(int(ms), int(seq), type_.decode(), subject.decode(), actor.decode(), int(at), payload, meta)


def format_position(position: StreamId) -> str:
    """Return a position as text; the start of the log is ''."""
    return f"{position[0]}-{position[1]}" if position != START else ""


def decode_text(raw: bytes) -> str:
    """Decode UTF-8 for a database column. Invalid bytes and NUL are replaced."""
    return raw.decode("utf-8", "replace").replace("\0", "\N{REPLACEMENT CHARACTER}")


def replace_nul(text: str) -> str:
    """Replace NUL characters, which PostgreSQL does not accept."""
    return text.replace("\0", "\N{REPLACEMENT CHARACTER}") if "\0" in text else text
