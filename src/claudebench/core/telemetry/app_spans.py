"""Makes the current span known to the code of apps, which can use OpenTelemetry."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.base.trace_context import continue_trace
from claudebench.core.telemetry.tracing import current_span

if TYPE_CHECKING:
    from contextlib import AbstractContextManager


def continue_span() -> AbstractContextManager[None]:
    """Return a context in which the spans of OpenTelemetry, and the calls of a client, are below the current span."""
    span = current_span()
    return continue_trace(span.traceparent if span else "")
