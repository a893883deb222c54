"""Errors of tools as the text that a model reads."""

from __future__ import annotations

import pytest

from claudebench.core.resilience.circuit import circuit_open
from claudebench.core.resilience.local import rate_limited
from claudebench.core.rpc.loop_detection import TASK_REPEATED
from claudebench.errors import ClaudeBenchError, RateLimited, Unavailable
from claudebench.server.transports.mcp import tool_error


@pytest.mark.parametrize(
    ("error", "advice"),
    [
        (rate_limited("session.add_tasks a-1", 0.5), "retry after 500 ms"),
        (circuit_open("session.add_tasks", 30), "retry after 30 s"),
        (Unavailable("the store does not reply", retryAfterMs=250), "Try again in 0.2 s"),
        (RateLimited(TASK_REPEATED, reason="loop"), "stop creating it"),
    ],
)
def test_model_reads_what_to_do(error: ClaudeBenchError, advice: str) -> None:
    """The error of a refused call states once when to repeat it, or that the agent must stop."""
    text = tool_error(error)["content"][0]["text"]

    assert advice in text
    assert text.lower().count("retry after") + text.count("Try again") == (advice != "stop creating it")
