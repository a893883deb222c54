"""The order in which the calls of a batch start."""

from __future__ import annotations

import asyncio

from claudebench.core.rpc.context import BatchTurn


async def test_a_refused_call_does_not_let_the_next_one_overtake() -> None:
    """A call starts after all calls before it, also if the one directly before it was refused."""
    first = BatchTurn()
    refused = BatchTurn(first)
    last = BatchTurn(refused)
    started: list[str] = []

    async def start(name: str) -> None:
        started.append(name)

    refused.end()
    waiting = asyncio.ensure_future(last.run(lambda: start("last")))
    for _ in range(5):  # turns of the event loop, in which it could start
        await asyncio.sleep(0)
    await first.run(lambda: start("first"))
    await waiting

    assert started == ["first", "last"]
