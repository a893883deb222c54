"""Adds waits to the span for which the calling code runs.

A program that uses only `@resilient` imports this module, so it needs nothing but the standard library.
"""

from __future__ import annotations

from contextvars import ContextVar
from time import perf_counter_ns
from typing import Any

SPAN: ContextVar[Any] = ContextVar("span", default=None)  # a `tracing.Span`, which may have ended


def record_wait(name: str, began_ns: int) -> None:
    """Add a wait that began at `began_ns` (`perf_counter_ns`) and ends now, if it took at least 1 ms."""
    if span := SPAN.get():
        span.add_wait(name, began_ns, perf_counter_ns())
