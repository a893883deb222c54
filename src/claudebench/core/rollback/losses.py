"""The report of a loss: an event, and the key `loss` of the workspace until the operator accepts it."""

from __future__ import annotations

import msgspec

from claudebench.core.log.event import EventPayload, EventType


class StoreRolledBack(EventPayload):
    """The events after `from` are lost, at least up to `to`. Unless `certain`, they only may be, and `to` is ''."""

    from_: str = msgspec.field(name="from")
    to: str
    certain: bool


class PrimaryChanged(EventPayload):
    """Positions skip 15 seconds here, so that they differ from those that the former primary still issues."""


EVENTS = (
    EventType("store.rolled_back", "the store went back in time and lost changes, or may have", StoreRolledBack),
    EventType("store.primary_changed", "a former replica of the store has the workspace now", PrimaryChanged),
)
