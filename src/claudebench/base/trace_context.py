"""The trace that a program is part of. It is shared with OpenTelemetry if the program has imported that.

A span is given as text, in the form of the header `traceparent` of W3C Trace Context. Other texts are ignored, as the
standard demands.
"""

from __future__ import annotations

import os
import re
import sys
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Iterator

VARIABLE = "TRACEPARENT"
"""The environment variable with the span that started a program. OpenTelemetry and several agents use it, too."""
TRACEPARENT = re.compile(r"00-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})\Z", re.ASCII)
_continued: ContextVar[str] = ContextVar("traceparent", default="")


def current_traceparent() -> str:
    """Return the span for which the calling code runs, or '' if it is part of no trace."""
    headers: dict[str, str] = {}
    if "opentelemetry.trace" in sys.modules:
        _propagator().inject(headers)
    inherited = os.environ.get(VARIABLE, "")
    return headers.get("traceparent") or _continued.get() or (inherited if TRACEPARENT.match(inherited) else "")


@contextmanager
def continue_trace(traceparent: str) -> Iterator[None]:
    """Run a block within the span `traceparent`, which becomes the parent of its server calls and its new spans."""
    if not traceparent:
        yield
        return
    continued = _continued.set(traceparent)
    try:
        if "opentelemetry.trace" not in sys.modules:
            yield
            return
        from opentelemetry import context  # noqa: PLC0415 - the program has imported OpenTelemetry

        token = context.attach(_propagator().extract({"traceparent": traceparent}))
        try:
            yield
        finally:
            context.detach(token)
    finally:
        _continued.reset(continued)


def _propagator() -> Any:
    from opentelemetry.trace.propagation import tracecontext  # noqa: PLC0415 - the program has imported OpenTelemetry

    return tracecontext.TraceContextTextMapPropagator()
