"""Internal timeouts, which tests replace."""

from __future__ import annotations

from typing import Annotated

import msgspec

Seconds = Annotated[float, msgspec.Meta(gt=0, le=86_400)]


class Timeouts(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """How long a server waits before it gives up or falls back, in seconds.

    A test lengthens a timeout so that a busy machine cannot trigger it, or shortens one to see it expire. It passes the
    struct as JSON in `CLAUDEBENCH_TIMEOUTS`. This is not part of the public interface.
    """

    request_headers_s: Seconds = 10.0
    """For the headers of an HTTP request."""
    request_body_s: Seconds = 30.0
    """For the body of an HTTP request."""
    store_reply_s: Seconds = 4.5
    """For a reply from the store. Most commands wait longer, so the first unanswered call detects an outage."""
    store_silence_s: Seconds = 20.0
    """Without any reply, before the store's socket is replaced."""
    snapshot_s: Seconds = 2.0
    """For the undo snapshot before a tool call."""
    budget_check_s: Seconds = 2.0
    """For the budget check before a tool call. An agent runs the call when its hook times out, after 5 s or more."""
    usage_count_s: Seconds = 1.5
    """For counting new tokens. It is below `budget_check_s`, so the check can still compare the stored count."""
    admission_s: Seconds = 1.0
    """For a shared decision about a rate limit or a circuit, before this process decides alone."""
    quota_owner_s: Seconds = 0.3
    """For a reply from the process that owns the centralised rate limits, before it is replaced."""
    unused_strategy_s: Seconds = 10.0
    """Between the checks that stop the resilience strategy of a workspace without calls."""
    idle_pause_s: Seconds = 60.0
    """The longest pause of a background loop while the server is idle."""
    forge_poll_s: Seconds = 60.0
    """Between a worker's polls of its forge. The worker reads this from its own environment."""


DEFAULT_TIMEOUTS = Timeouts()
