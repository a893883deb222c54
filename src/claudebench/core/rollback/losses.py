"""The report of a loss: an event, and the key `loss` of the workspace until the operator accepts it."""

from __future__ import annotations

import msgspec

from claudebench.core.log.event import EventPayload, EventType


class StoreRolledBack(EventPayload):
    """The payload of `store.rolled_back`: the events after `from` are lost, at least up to `to`.

    If `certain` is false, the loss is only possible, and `to` is ''.
    """

    from_: str = msgspec.field(name="from")
    to: str
    certain: bool


class PrimaryChanged(EventPayload):
    """The payload of `store.primary_changed`.

    Positions skip 15 seconds at this event, so that they differ from those that the former primary still issues.
    """


EVENTS = (
    EventType("store.rolled_back", "the store went back in time and lost changes, or may have", StoreRolledBack),
    EventType("store.primary_changed", "a former replica of the store has the workspace now", PrimaryChanged),
)
