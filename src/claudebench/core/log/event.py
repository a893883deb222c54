"""Events, event types and the catalogue of all event types."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Any

import msgspec
from msgspec import Meta

from claudebench.base.identity import OWNER
from claudebench.errors import InvalidParams, nearest

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.base.identity import Identity

APP_PREFIX = "x."
Position = Annotated[
    str,
    Meta(
        pattern=r"^([0-9]{1,16}-[0-9]{1,16})?$(?!\n)",
        extra={"form": "a position in the event log, such as 1700000000000-0, or empty"},
    ),
]


class Event(msgspec.Struct, rename="camel", omit_defaults=True, kw_only=True):
    """A change that was recorded in the event log.

    `id` is its position in the log, `actor` the instance that made the change. Events with the same `partition_key` are
    delivered in order; without a key, events with the same `subject` are. On a shared server, `machine` is where
    the request came from, and `member` whose it was: a member, or `owner`.
    """

    id: str
    type: str
    subject: str
    payload: msgspec.Raw
    time: str
    actor: str = ""
    correlation_id: str = ""
    causation_id: str = ""
    traceparent: str = ""
    session_id: str = ""
    partition_key: str = ""
    role: str = ""
    member: str = ""
    machine: str = ""

    @property
    def ordering_key(self) -> str:
        """The key that selects the partition."""
        return self.partition_key or self.subject

    @property
    def data(self) -> Any:
        """The decoded payload."""
        return msgspec.json.decode(self.payload)


class TraceContext(msgspec.Struct, rename="camel", omit_defaults=True, frozen=True):
    """The trace context of the request that caused an event. `role` is `operator`, `member` or ''.

    `member`, `machine` and `address` are taken from its `Identity`. Only the audit shows the address.
    """

    member: str = ""  # must stay first: Lua scripts read it at the start of the JSON
    correlation_id: str = ""
    causation_id: str = ""
    traceparent: str = ""
    session_id: str = ""
    role: str = ""
    machine: str = ""
    address: str = ""

    @classmethod
    def of(cls, who: Identity) -> TraceContext:
        """Return the context of a change that a caller causes outside of a command."""
        return cls(who.member, role="" if who.role == "agent" else who.role, machine=who.machine, address=who.address)

    @property
    def person(self) -> str:
        """The member, `owner`, or '' on a server without members and for changes of the server itself."""
        if self.member:
            return self.member
        return OWNER if self.machine else ""

    def encode(self) -> bytes:
        """Return the field `meta` of an event: JSON, or nothing for an empty context."""
        encoded = _encode(self)
        return b"" if encoded == b"{}" else encoded

    @staticmethod
    def decode(meta: bytes) -> TraceContext:
        return _decode_context(meta) if meta else NO_CONTEXT


NO_CONTEXT = TraceContext()
_encode = msgspec.json.Encoder().encode
_decode_context = msgspec.json.Decoder(TraceContext).decode


class EventPayload(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    """Base class for event payloads. Unknown fields are rejected."""


@dataclass(frozen=True, slots=True)
class EventType:
    """An event type. An app can leave `payload` out; any JSON value is valid then."""

    name: str
    description: str
    payload: type[msgspec.Struct] | None = None


class Catalogue:
    """The event types that can be written. Types of apps begin with `x.` and need no declaration."""

    def __init__(self, types: Iterable[EventType]) -> None:
        self.types = {type_.name: type_ for type_ in types}

    def admits(self, name: str) -> bool:
        return name in self.types or name.startswith(APP_PREFIX)

    def has_match(self, pattern: str) -> bool:
        """Return whether a pattern can match an event."""
        if self.admits(pattern):
            return True
        return pattern.endswith("*") and any(name.startswith(pattern[:-1]) for name in self.types)

    def nearest(self, pattern: str) -> str | None:
        """Return the type or kind (`task.*`) with the most similar name."""
        return nearest(pattern, {*self.types, *(f"{name.partition('.')[0]}.*" for name in self.types)})

    def check_patterns(self, patterns: Iterable[str], field: str) -> None:
        """Validate the patterns in a field of a request.

        Raises:
            InvalidParams: a pattern matches no event type.
        """
        for index, pattern in enumerate(patterns):
            if not self.has_match(pattern):
                message = f"no event type matches {pattern!r}"
                near = self.nearest(pattern)
                suggestion = {"nearest": near} if near else {}
                raise InvalidParams(message, errors=[{"path": f"{field}[{index}]", "message": message, **suggestion}])

    def check_type(self, name: str) -> None:
        """Raise ValueError if the type is not declared."""
        if not self.admits(name):
            raise ValueError(f"event type {name!r} is not declared: add it to the events of the domain or app")

    def check(self, name: str, payload: bytes) -> None:
        """Validate an event.

        Raises:
            ValueError: the type is not declared, or the payload does not match it.
        """
        self.check_type(name)
        type_ = self.types[name].payload if name in self.types else None
        msgspec.json.decode(payload, type=type_ or Any)


class CursorGapPayload(EventPayload):
    """The payload of `cursor.gap`: events after `from`, up to `to`, were trimmed before the group had read them."""

    group: str
    partition: int
    from_: str = msgspec.field(name="from")
    to: str


class GroupDroppedPayload(EventPayload):
    """What was deleted with a consumer group: partitions, dead letters, and events that waited for a retry."""

    group: str
    partitions: int
    dead_letters: int
    retrying: int


class GapsResolvedPayload(EventPayload):
    """The number of partitions whose gap was resolved."""

    group: str
    gaps: int


class ConsumerSuspended(EventPayload):
    """The payload of `consumer.suspended`: a consumer ended no attempt for `silentMs`, although events waited.

    Other consumers take over its partitions.
    """

    group: str
    consumer: str
    partitions: list[int]
    silent_ms: int


EVENTS = (
    EventType(
        "consumer.suspended", "a consumer made no progress, so others took over its partitions", ConsumerSuspended
    ),
    EventType("cursor.gap", "events were trimmed before a consumer group had read them", CursorGapPayload),
    EventType("event.group_dropped", "the operator deleted an idle consumer group", GroupDroppedPayload),
    EventType("event.gaps_resolved", "the gaps of a consumer group were marked as resolved", GapsResolvedPayload),
)
