"""How the calls of a batch end, if some of them wait, fail or are cancelled."""

from __future__ import annotations

import asyncio
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest

from claudebench.core.rpc.stages import next_stage
from claudebench.server.transports.jsonrpc import SLICE_CALLS, _run_in_slices


async def test_each_call_has_its_own_outcome() -> None:
    """A batch waits for a first call that ends last, and a failed or cancelled call affects no other."""

    async def succeed(stages: int) -> int:
        for _ in range(stages):
            await next_stage()
        return stages

    async def fail(error: type[BaseException]) -> None:
        raise error

    failing = [partial(fail, KeyError), partial(fail, asyncio.CancelledError)]

    slow, failed, cancelled, quick = await _run_in_slices(Mock(), [partial(succeed, 20), *failing, partial(succeed, 1)])

    assert (slow, quick) == (20, 1)
    assert isinstance(failed, KeyError)
    assert isinstance(cancelled, asyncio.CancelledError)


@pytest.mark.parametrize("count", [2, 2 * SLICE_CALLS])
async def test_a_cancelled_batch_leaves_nothing_behind(count: int) -> None:
    """Calls that are between two stages end before their batch does, and other batches can run their slices."""
    running: set[int] = set()
    slices = asyncio.Lock()

    async def never_end(number: int) -> None:
        running.add(number)
        try:
            while True:
                await next_stage()
        finally:
            for _ in range(5):  # a cleanup that takes several turns of the event loop
                await next_stage()
            running.remove(number)

    calls = [partial(never_end, number) for number in range(count)]
    dispatcher = Mock(batch_slices=slices)
    dispatcher.log.connection.at.return_value = AsyncMock()
    batch = asyncio.create_task(_run_in_slices(Mock(dispatcher=dispatcher), calls))
    while len(running) < count:
        await next_stage()

    batch.cancel()
    with pytest.raises(asyncio.CancelledError):
        await batch

    assert not running
    assert not slices.locked()
