"""The outcome of a webhook request: a response, or the error that explains why there is none."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime

OK = 200
MULTIPLE_CHOICES = 300


class NoResponse(Exception):
    """There was no valid HTTP response."""


class NoConnection(NoResponse):
    """The connection failed, so nothing was sent."""


@dataclass(slots=True)
class WebhookResponse:
    """A receiver's response. `text` is the start of an error body, and `retry_after` the Retry-After header."""

    status: int = 0
    text: bytes = b""
    retry_after: str = ""

    @property
    def is_success(self) -> bool:
        return OK <= self.status < MULTIPLE_CHOICES

    def retry_after_s(self, max_s: float) -> float:
        """Return the delay that the receiver requested, from 0 to `max_s`. An invalid header counts as 0."""
        return min(max(_parse_retry_after(self.retry_after), 0.0), max_s)


def _parse_retry_after(text: str) -> float:
    """Convert a Retry-After header, which is a number of seconds or a date, to seconds from now."""
    if text.isascii() and text.isdigit():
        return float(text[:9])
    try:
        retry_at = parsedate_to_datetime(text)
    except (ValueError, TypeError, OverflowError):
        return 0.0
    if not retry_at.tzinfo:
        retry_at = retry_at.replace(tzinfo=UTC)
    return (retry_at - datetime.now(UTC)).total_seconds()
