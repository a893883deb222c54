"""Measure commands and event deliveries: latency, errors, and a log line for slow ones and one in a thousand."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from time import perf_counter_ns

import structlog

from claudebench.core.telemetry.histogram import Histogram
from claudebench.core.telemetry.tracing import current_span

SAMPLE_EVERY = 1000
SLOW_US = 250_000
log = structlog.get_logger("claudebench")


@dataclass(slots=True)
class Instrument:
    """The measurements of one command, or of the event deliveries under one strategy."""

    name: str
    pattern: str
    kind: str = "command"  # or "delivery"; the name of its log lines
    latency: Histogram = field(default_factory=Histogram)
    errors: Counter[int] = field(default_factory=Counter)

    def finish(self, started_ns: int, workspace: str, traceparent: str, code: int = 0) -> None:
        """Record a call that started at `started_ns` (`perf_counter_ns`); `code` is its error code, or 0.

        `traceparent` is logged if tracing is off.
        """
        us = (perf_counter_ns() - started_ns) // 1000
        self.latency.record(us)
        if code:
            self.errors[code] += 1
        if us > SLOW_US or self.latency.count % SAMPLE_EVERY == 0:
            span = current_span()
            fields = {self.kind: self.name, "pattern": self.pattern, "workspace": workspace}
            log.info(self.kind, **fields, us=us, code=code, traceparent=span.traceparent if span else traceparent)
