"""The trace that a program is part of."""

from __future__ import annotations

from typing import TYPE_CHECKING

from opentelemetry import trace

from claudebench.base.trace_context import continue_trace, current_traceparent

if TYPE_CHECKING:
    import pytest

SPAN = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
OTHER = "00-0af7651916cd43dd8448eb211c80319c-00f067aa0ba902b7-01"


def test_a_program_is_part_of_the_span_that_started_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """Inside `continue_trace`, its calls are part of another one."""
    monkeypatch.delenv("TRACEPARENT", raising=False)
    assert current_traceparent() == ""

    monkeypatch.setenv("TRACEPARENT", OTHER)
    with continue_trace(SPAN):
        assert current_traceparent() == SPAN
    assert current_traceparent() == OTHER


def test_an_invalid_variable_is_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the server would refuse every command."""
    for text in ("x" * 300, "\udcff", SPAN + "\n"):
        monkeypatch.setenv("TRACEPARENT", text)
        assert current_traceparent() == ""


def test_opentelemetry_has_the_same_current_span() -> None:
    """The spans that a program begins with OpenTelemetry are below the continued one."""
    with continue_trace(SPAN):
        assert trace.format_span_id(trace.get_current_span().get_span_context().span_id) == SPAN.split("-")[2]
    assert trace.get_current_span() is trace.INVALID_SPAN
