"""`event.wait` when the store stops replying, or the client leaves."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any

import pytest

from claudebench.core.domains.events.wait import EventReader, EventWaitRequest, EventWaitResult, wait
from claudebench.errors import TimedOut


async def call(*, is_closed: bool) -> EventWaitResult:
    """Call the handler, which stops waiting before any server has replied."""

    async def find_behind(*_: object, **__: object) -> tuple[str, list[EventReader]]:
        return "1-0", []

    async def stop_waiting(future: asyncio.Future[Any], _timeout_s: float) -> None:
        await asyncio.wait([future], timeout=0)

    readers = SimpleNamespace(
        find_behind=find_behind,
        find_servers_behind=lambda *_: asyncio.Event().wait(),
        servers=SimpleNamespace(known={"one": None}),
    )
    context = SimpleNamespace(workspace="a", is_closed=is_closed, begin_wait=nullcontext, wait=stop_waiting)
    result: EventWaitResult = await wait.function(EventWaitRequest(), context, readers, SimpleNamespace(projector=None))
    return result


async def test_servers_that_could_not_be_asked_count_as_no_reply() -> None:
    """If the store pauses before the other servers have received the question, the call does not report success."""
    with pytest.raises(TimedOut):
        await call(is_closed=False)


async def test_a_client_that_leaves_is_no_failure() -> None:
    """Ten failures in a row would open the circuit, and nobody could call `event.wait` for half a minute."""
    assert (await call(is_closed=True)).behind == [EventReader("server", "one")]
