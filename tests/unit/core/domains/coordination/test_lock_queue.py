"""The order of the calls that wait for a lock."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from time import monotonic
from types import SimpleNamespace
from typing import Any

from claudebench.core.domains.coordination.locks import LockQueues


class WaitingCall:
    """A call that waits for the lock, and then tries to take it until `end` is set."""

    def __init__(self, queues: LockQueues, instance: str, wait_s: float = 60) -> None:
        self.is_first = asyncio.Event()
        self.end = asyncio.Event()
        self._closed = asyncio.Event()
        self.task = asyncio.create_task(self._run(queues, instance, monotonic() + wait_s))

    async def _run(self, queues: LockQueues, instance: str, end_s: float) -> None:
        context: Any = SimpleNamespace(workspace="w", is_closed=False, begin_wait=nullcontext, wait=self._wait)
        async with queues.wait(context, "deploy", instance, end_s) as is_first:
            if is_first:
                self.is_first.set()
                await self.end.wait()

    async def _wait(self, turn: asyncio.Future[None], timeout_s: float) -> None:
        closed = asyncio.ensure_future(self._closed.wait())
        await asyncio.wait((turn, closed), timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)

    def close(self) -> None:
        """Close the connection of the client."""
        self._closed.set()


async def begin(queues: LockQueues, *instances: str, wait_s: float = 60) -> list[WaitingCall]:
    """Let instances wait, in this order."""
    calls = [WaitingCall(queues, each, wait_s) for each in instances]
    await asyncio.sleep(0)
    return calls


async def test_only_the_first_call_tries_to_take_a_lock() -> None:
    """The next one follows when the first has ended, and a call whose client is gone leaves the line."""
    queues = LockQueues()
    first, gone, second, third = await begin(queues, "a", "b", "c", "d")
    gone.close()
    await gone.task
    assert [each.is_first.is_set() for each in (first, second, third)] == [True, False, False]

    for each, following in ((first, second), (second, third)):
        each.end.set()
        await following.is_first.wait()
    third.end.set()
    await third.task

    assert not gone.is_first.is_set()
    assert queues.is_empty("w", "deploy")


async def test_a_client_that_calls_again_keeps_its_place() -> None:
    """A call waits for a minute at most, so programs wait with several calls."""
    queues = LockQueues()
    (holder,) = await begin(queues, "a")
    (early,) = await begin(queues, "b", wait_s=0)
    await early.task
    late, again = await begin(queues, "c", "b")
    holder.end.set()
    await again.is_first.wait()

    assert not late.is_first.is_set()
    for each in (again, late):
        each.end.set()
        await each.task


async def test_each_call_of_an_instance_waits_for_its_own_time() -> None:
    """A call that gives up takes no turn from an earlier one of the same instance."""
    queues = LockQueues()
    (holder,) = await begin(queues, "a")
    patient, hasty = await begin(queues, "b", "b")
    hasty.close()
    await hasty.task
    holder.end.set()
    await patient.is_first.wait()

    assert not queues.is_empty("w", "deploy")
    patient.end.set()
    await patient.task
