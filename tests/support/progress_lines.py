"""A worker's progress as plain lines, without the padding of the terminal."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from claudebench.work.progress import ProgressEvent


def as_line(event: ProgressEvent) -> str:
    """Return an event's text. One from a forge begins with its subject and its label."""
    if event.subject is None:
        return event.text
    return f"{event.subject} {event.label} {event.text}".strip()
