"""Time limits of calls."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Any

import msgspec
import pytest

from claudebench.core.domains.apps.runner import isolate_command
from claudebench.core.resilience.deadline import CallDeadline
from claudebench.core.rpc.command import handler

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

SHORT_S = 0.002
LONG_S = 600.0


class TimeIsOver(Exception):
    """The error of a call that took too long."""


class EmptyRequest(msgspec.Struct):
    """The request of the app's command."""


def limit(timeout_s: float = SHORT_S) -> CallDeadline:
    """Return a time limit."""
    return CallDeadline(timeout_s, TimeIsOver)


async def hang() -> None:
    """Wait until cancelled."""
    await asyncio.Event().wait()


async def test_a_call_that_takes_too_long_is_cancelled() -> None:
    """The call fails with the error of the time limit, and its task can continue."""
    with pytest.raises(TimeIsOver):
        await limit().run(hang)
    task = asyncio.current_task()
    assert task
    assert not task.cancelling()
    await asyncio.sleep(0)


async def swallow() -> str:
    """Return a result although the call was cancelled."""
    try:
        await hang()
    except asyncio.CancelledError:
        return "late"
    return ""


async def fail_late() -> None:
    """Replace the cancellation by another error."""
    try:
        await hang()
    except asyncio.CancelledError:
        raise ValueError("broken clean-up") from None


async def continue_once() -> None:
    """Wait again after the first cancellation."""
    await swallow()
    await hang()


@pytest.mark.parametrize("function", [fail_late, continue_once])
async def test_a_function_cannot_hide_that_its_time_is_over(function: Callable[[], Awaitable[Any]]) -> None:
    """Another error and a second wait both end as a timeout."""
    with pytest.raises(TimeIsOver):
        await limit().run(function)


async def test_a_late_result_is_returned() -> None:
    """It says more than a timeout, whose outcome is unknown. The task can continue."""
    assert await limit().run(swallow) == "late"
    await asyncio.sleep(0)


@pytest.mark.parametrize("client_first", [True, False])
async def test_a_call_that_its_client_cancels_at_the_deadline_stays_cancelled(*, client_first: bool) -> None:
    """The cancellation of the client is not turned into a timeout, whichever of the two comes first."""
    deadline = limit(LONG_S)
    call = asyncio.create_task(deadline.run(hang))
    await asyncio.sleep(0)
    if client_first:
        call.cancel()
    deadline._clock = lambda: time.monotonic() + LONG_S
    deadline.expire()
    if not client_first:
        call.cancel()
    with pytest.raises(asyncio.CancelledError):
        await call


async def test_each_of_two_nested_calls_has_its_own_deadline() -> None:
    """The outer call can handle the timeout of the inner one; if both are over, the outer call fails."""
    inner = limit()
    outer = limit(LONG_S)

    async def handle_inner_timeout() -> str:
        try:
            await inner.run(hang)
        except TimeIsOver:
            return "handled"
        return ""

    assert await outer.run(handle_inner_timeout) == "handled"
    with pytest.raises(TimeIsOver):
        await limit().run(lambda: limit(LONG_S).run(hang))


async def test_an_app_handler_that_cancels_itself_at_the_deadline_times_out() -> None:
    """The handler's cancellation of its own task does not reach the request, whose caller gets a reply."""

    @handler("a.b")
    async def cancel_itself(request: EmptyRequest) -> EmptyRequest:
        """Cancel the own task, and block the event loop until the time is over."""
        task = asyncio.current_task()
        assert task
        task.cancel()
        time.sleep(2 * SHORT_S)  # noqa: ASYNC251 - the deadline passes before the cancellation arrives
        await asyncio.create_task(hang())
        return request

    with pytest.raises(TimeIsOver):
        await limit().run(lambda: isolate_command(cancel_itself).function(EmptyRequest()))
