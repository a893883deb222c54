"""How fast a large JSON-RPC batch starts its calls."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING
from unittest.mock import Mock

import pytest

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.server.transports import jsonrpc

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

CALLS = 6 * jsonrpc.SLICE_CALLS
SLOW_SCRIPT = "for _ = 1, 200000 do end"


@pytest.fixture
async def connection(store_socket: str) -> AsyncIterator[Connection]:
    """A connection to a real store."""
    opened = Connection(StoreAddress(socket=store_socket))
    await opened.open()
    yield opened
    await opened.close()


@pytest.fixture
def access(connection: Connection, monkeypatch: pytest.MonkeyPatch) -> Mock:
    """The access to a server that runs one slice at a time, and on which each slice outlasts `SLICE_S`."""
    monkeypatch.setattr(jsonrpc, "SLICE_S", 0)
    return Mock(dispatcher=Mock(batch_slices=asyncio.Lock(), log=Mock(connection=connection)))


async def test_a_batch_follows_the_pace_of_a_slow_store(access: Mock, connection: Connection) -> None:
    """Calls do not pile up at a slow store, where they would time out."""

    async def occupy_store() -> int:
        calls_ahead = connection.waiting_calls
        await connection.command("EVAL", SLOW_SCRIPT, 0)
        return calls_ahead

    queue_lengths = await jsonrpc._run_in_slices(access, [occupy_store] * CALLS)

    assert max(queue_lengths) <= 2 * jsonrpc.SLICE_CALLS  # the first slice needs no turn


@pytest.mark.parametrize("is_connected", [True, False])
async def test_waiting_calls_give_up_their_turn(access: Mock, connection: Connection, *, is_connected: bool) -> None:
    """Calls that wait for an event do not keep later calls from starting, also while the store is unavailable."""
    if not is_connected:
        await connection.close()
    all_started = asyncio.Barrier(CALLS)

    arrivals = await jsonrpc._run_in_slices(access, [all_started.wait] * CALLS)

    assert sorted(arrivals) == list(range(CALLS))
