"""Limit log lines that clients can cause to one a second."""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING, Any, Self

import structlog

if TYPE_CHECKING:
    from collections.abc import Callable

EVERY_S = 1.0


class ThrottledLog:
    """Writes at most one line a second; the next line has the number of dropped ones in `left_out`."""

    def __init__(self, write: Callable[..., Any], clock: Callable[[], float] = monotonic) -> None:
        self._write = write
        self._clock = clock
        self._next = float("-inf")
        self._left_out = 0

    @classmethod
    def to_log(cls, level: str) -> Self:
        """Return a throttled logger that writes to the server's log at a level such as `warning`."""

        def write(event: str, **fields: Any) -> None:
            """Log a message with `fields` as its structured key-value pairs."""
            # Get the logger for each line: instances are created on import, before logging is configured.
            getattr(structlog.get_logger("claudebench"), level)(event, **fields)

        return cls(write)

    def __call__(self, event: str, **fields: Any) -> None:
        """Log a message with the structured `fields`, at most once per `EVERY_S`. Count the skipped messages."""
        now = self._clock()
        if now < self._next:
            self._left_out += 1
            return
        if self._left_out:
            fields["left_out"] = self._left_out
        self._write(event, **fields)
        self._next = now + EVERY_S
        self._left_out = 0
