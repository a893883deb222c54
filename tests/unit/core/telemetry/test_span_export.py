"""The export of spans when something is missing or slow."""

from __future__ import annotations

import sys
from threading import Event
from typing import TYPE_CHECKING

import pytest
from structlog.testing import capture_logs

from claudebench.core.telemetry import span_export
from claudebench.core.telemetry.otlp import OtlpSender
from claudebench.core.telemetry.span_export import SpanExport, start_export
from claudebench.core.telemetry.tracing import TracePart, Tracer

if TYPE_CHECKING:
    from collections.abc import Sequence


class SlowSender:
    """A collector that accepts nothing before `may_end` is set, and then returns `problem`."""

    def __init__(self, problem: str = "") -> None:
        self.may_end = Event()
        self.problem = problem

    def send(self, _traces: Sequence[TracePart]) -> str:
        """Wait, and return the problem."""
        self.may_end.wait()
        return self.problem

    def flush(self) -> None:
        """Send nothing more."""


def request(tracer: Tracer) -> None:
    """Trace a request of one span."""
    with tracer.begin("request", "POST /rpc"):
        pass


def test_a_slow_collector_costs_spans_and_no_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """The queue has a limit. Further spans are dropped and counted."""
    monkeypatch.setattr(span_export, "QUEUED_SPANS_MAX", 3)
    tracer = Tracer()
    sender = SlowSender()
    export = SpanExport(sender)
    tracer.on_end = export.add

    for _ in range(5):
        request(tracer)
    export.start()
    sender.may_end.set()
    export.stop()

    assert (export.sent, export.dropped) == (3, 2)


def test_a_collector_that_is_away_is_reported_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """The log names the reason and what to do, and later that the collector is back."""
    monkeypatch.setattr(span_export, "RETRY_AFTER_S", 0)
    tracer = Tracer()
    sender = SlowSender("connection refused")
    sender.may_end.set()
    export = SpanExport(sender)
    tracer.on_end = export.add
    request(tracer)
    request(tracer)

    with capture_logs() as logs:
        export.start()
        export.stop()

    assert (export.failed, len(logs)) == (2, 1)
    assert logs[0]["reason"] == "connection refused"
    assert "OTEL_EXPORTER_OTLP_ENDPOINT" in logs[0]["event"]


def test_a_missing_package_is_reported_with_its_command(monkeypatch: pytest.MonkeyPatch) -> None:
    """The server starts without the export."""
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:4318")
    monkeypatch.setitem(sys.modules, "claudebench.core.telemetry.otlp", None)

    with capture_logs() as logs:
        assert start_export(Tracer(), "server-1", "1.0") is None

    assert [entry["type"] for entry in logs] == ["pip install 'claudebench[opentelemetry]'"]


def test_the_reason_names_the_url_and_the_error_of_the_system(monkeypatch: pytest.MonkeyPatch) -> None:
    """Libraries hide it in several exceptions."""
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:1")

    problem = OtlpSender("server-1", "1.0").send([])
    assert problem.startswith("http://127.0.0.1:1/v1/traces: [Errno ")
    assert problem.endswith("] Connection refused")


@pytest.mark.parametrize(
    ("variable", "value"),
    [
        ("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", "/no/such/file"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "key=%E4%B8%AD"),
        ("OTEL_EXPORTER_OTLP_ENDPOINT", f"http://{'a' * 70}.example"),
        ("OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT", "many"),
    ],
)
def test_an_invalid_variable_costs_spans_only(monkeypatch: pytest.MonkeyPatch, variable: str, value: str) -> None:
    """The server starts, and the log has one warning."""
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "https://127.0.0.1:1")
    monkeypatch.setenv(variable, value)
    tracer = Tracer()

    with capture_logs() as logs:
        export = start_export(tracer, "server-1", "1.0")
        request(tracer)
        if export:
            export.stop()

    assert [entry["log_level"] for entry in logs] == ["warning"]
    assert export is None or export.failed == 1


@pytest.mark.parametrize(
    ("variables", "is_wanted"),
    [
        ({}, False),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://a:4318"}, True),
        ({"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "http://a:4318/v1/traces"}, True),
        ({"OTEL_TRACES_EXPORTER": "otlp"}, True),
        ({"OTEL_TRACES_EXPORTER": "none", "OTEL_EXPORTER_OTLP_ENDPOINT": "http://a:4318"}, False),
        ({"OTEL_SDK_DISABLED": "true", "OTEL_EXPORTER_OTLP_ENDPOINT": "http://a:4318"}, False),
    ],
)
def test_the_standard_variables_decide_about_the_export(variables: dict[str, str], *, is_wanted: bool) -> None:
    """Without any, nothing is exported."""
    assert span_export._is_wanted(variables) is is_wanted
