"""Payloads of the events that the task tools emit."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from claudebench.core.log.event import EventPayload, EventType


class SessionNoted(EventPayload):
    """A note on no task, for the session `to` or for its author. A note on a task is a comment: `task.commented`.

    `by` is the person who wrote it, if it was no session.
    """

    note: str
    to: str | UnsetType = UNSET
    by: str | UnsetType = UNSET


class NotesRead(EventPayload):
    """The number of notes that the session received with the reply to a hook."""

    count: int


class TaskOffered(EventPayload):
    """The offered task. It stays free until the session takes it."""

    task_id: str


EVENTS = (
    EventType("session.noted", "an agent session wrote a note that is on no task", SessionNoted),
    EventType("session.notes_read", "an agent session read notes of others", NotesRead),
    EventType("session.task_offered", "a session that works through the list was offered a task", TaskOffered),
)
