"""Waits for a condition instead of a fixed time."""

from __future__ import annotations

import asyncio
import inspect
from time import monotonic
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable

POLL_S = 0.01
POLL_MAX_S = 0.2  # after two seconds: a condition often costs a request


async def eventually(condition: Callable[[], Any], timeout_s: float = 60.0) -> Any:
    """Call `condition`, which may be async, until its result is true; return that result.

    Raises:
        AssertionError: it was not true within `timeout_s` seconds. The message holds the last result or exception.
    """
    deadline = monotonic() + timeout_s
    pause_s = POLL_S
    while True:
        last: Any
        try:
            last = condition()
            if inspect.isawaitable(last):
                last = await last
            if last:
                return last
        except (AssertionError, OSError, EOFError, LookupError) as error:
            last = error
        if monotonic() > deadline:
            raise AssertionError(f"condition not met within {timeout_s} s; last result: {last!r}")
        await asyncio.sleep(pause_s)
        pause_s = min(pause_s * 1.1, POLL_MAX_S)
