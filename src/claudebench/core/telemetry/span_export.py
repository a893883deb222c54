"""Exports traces to an OpenTelemetry collector.

The event loop only appends ended traces to a bounded queue. A thread converts them and sends them in batches, so a
collector that is slow or down can cause traces to be dropped, but never delays a request.
"""

from __future__ import annotations

import os
import sys
from collections import deque
from threading import Event, Thread
from typing import TYPE_CHECKING, Protocol

import structlog

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from claudebench.core.telemetry.tracing import TracePart, Tracer

QUEUED_SPANS_MAX = 20_000
BATCH_SPANS = 512
SEND_EVERY_S = 1.0
STOP_WITHIN_S = 2.0
ATTEMPTS = 7
RETRY_AFTER_S = 5.0
ENDPOINT = "OTEL_EXPORTER_OTLP_ENDPOINT"
TRACES_ENDPOINT = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"
INSTALL = "pip install 'claudebench[opentelemetry]'"
log = structlog.get_logger("claudebench")


class SpanSender(Protocol):
    """Sends traces to a collector, and blocks meanwhile."""

    def send(self, traces: Sequence[TracePart]) -> str:
        """Return why the collector did not accept the traces, or ''."""

    def flush(self) -> None:
        """Send the spans that apps have begun with OpenTelemetry."""


class SpanExport:
    """A queue of traces, and the thread that sends them. All counts are numbers of spans."""

    def __init__(self, sender: SpanSender) -> None:
        self.sent = 0
        self.failed = 0
        self.dropped = 0
        self._sender = sender
        self._queue: deque[TracePart] = deque()
        # Each count is written by one thread only: `_added` by the event loop, `_taken` by the sending thread.
        self._added = 0
        self._taken = 0
        self._wake = Event()
        self._stopping = Event()
        self._problem = ""
        self._thread = Thread(target=self._run, name="span export", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def add(self, trace: TracePart) -> None:
        """Queue a trace that has ended. It is dropped if the queue is full."""
        if not trace.is_sampled:
            return
        size = len(trace.spans)
        queued = self._added - self._taken + size
        if queued > QUEUED_SPANS_MAX:
            self.dropped += size
            return
        self._queue.append(trace)
        self._added += size
        if queued >= BATCH_SPANS and not self._wake.is_set():
            self._wake.set()

    def stop(self) -> None:
        """Send what is queued, for at most two seconds."""
        self._stopping.set()
        self._wake.set()
        self._thread.join(STOP_WITHIN_S)

    def _run(self) -> None:
        while not self._stopping.is_set():
            self._wake.wait(SEND_EVERY_S)
            self._wake.clear()
            while self._queue:
                self._send_batch()
        self._sender.flush()

    def _send_batch(self) -> None:
        """Send about `BATCH_SPANS` queued spans, in up to `ATTEMPTS` attempts, and count them as sent or failed."""
        batch: list[TracePart] = []
        size = 0
        while self._queue and size < BATCH_SPANS:
            batch.append(self._queue.popleft())
            size += len(batch[-1].spans)
        for _ in range(ATTEMPTS):
            problem = self._sender.send(batch)
            self._report(problem)
            if not problem or self._stopping.wait(RETRY_AFTER_S):
                break
        self._taken += size
        if problem:
            self.failed += size
        else:
            self.sent += size

    def _report(self, problem: str) -> None:
        """Log the first failure, and when the collector is back."""
        if problem and not self._problem:
            advice = "start one, or correct OTEL_EXPORTER_OTLP_ENDPOINT"
            log.warning(f"no OpenTelemetry collector accepts the traces; {advice}", reason=problem)  # noqa: G004
        elif self._problem and not problem:
            log.info("the OpenTelemetry collector accepts traces again", lost=self.failed + self.dropped)
        self._problem = problem


def start_export(tracer: Tracer, server: str, version: str, endpoint: str | None = None) -> SpanExport | None:
    """Export traces to `endpoint`, or else to the collector of the `OTEL_*` variables. Return None without either.

    If the extra `opentelemetry` is missing or a variable is invalid, this is logged, and nothing is exported.
    """
    if endpoint:
        os.environ[ENDPOINT] = endpoint  # where the exporter reads it, and an app that uses OpenTelemetry
    if not (tracer.is_on and _is_wanted(os.environ)):
        return None
    has_apps = "opentelemetry.trace" in sys.modules  # apps are imported before
    try:
        from claudebench.core.telemetry.otlp import OtlpSender  # noqa: PLC0415 - an optional extra, slow to import

        sender = OtlpSender(server, version)
        if has_apps:
            sender.serve_apps()
    except ImportError as error:
        log.warning("no spans are exported, because OpenTelemetry is not installed", reason=str(error), type=INSTALL)
        return None
    except Exception as error:  # noqa: BLE001 - the library raises several
        log.warning("no spans are exported, because an OTEL_* variable is invalid", reason=str(error))
        return None
    export = SpanExport(sender)
    tracer.on_end = export.add
    if os.environ.get("OTEL_TRACES_SAMPLER"):  # the default sampler does the same as the tracer
        tracer.sample = sender.is_sampled
    export.start()
    return export


def _is_wanted(variables: Mapping[str, str]) -> bool:
    """Return whether the `OTEL_*` environment variables turn on the export of traces over OTLP."""
    if variables.get("OTEL_SDK_DISABLED", "").lower() == "true":
        return False
    exporters = variables.get("OTEL_TRACES_EXPORTER", "")
    if exporters:
        return "otlp" in exporters.split(",")
    return bool(variables.get(ENDPOINT) or variables.get(TRACES_ENDPOINT))
