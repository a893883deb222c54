"""Rate limits that one process decides about: several processes on one store, one of which dies or is suspended."""

from __future__ import annotations

import asyncio
import itertools
import os
import signal
from time import monotonic
from typing import TYPE_CHECKING

import pytest
from tests.integration import limited_callers
from tests.integration.limited_callers import PARTICIPANTS, SHARED, LimitedProcess
from tests.support.process_forks import FORKS

from claudebench.core.resilience.local import LocalStrategy
from claudebench.core.resilience.store_decision import StoreDecision
from claudebench.core.resilience.strategy import Demand, Quota
from claudebench.core.store.keys import prefix
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

_numbers = itertools.count(1)
HOURLY = Quota("hourly", 3600.0, 100)


@pytest.fixture
async def participants(store_socket: str) -> AsyncIterator[list[LimitedProcess]]:
    """Three participants of a new workspace in this process; the first one is the owner."""
    workspace = f"limits{next(_numbers)}"
    participants = [LimitedProcess(store_socket, workspace, name) for name in PARTICIPANTS]
    for participant in participants:
        await participant.start()
    yield participants
    for participant in participants:
        await participant.stop()


async def test_many_callers_never_exceed_a_limit(participants: list[LimitedProcess]) -> None:
    """500 concurrent callers on three servers make exactly as many calls as a limit admits."""
    admitted = await asyncio.gather(*(participants[index % 3].admit(HOURLY) for index in range(500)))
    assert sum(admitted) == HOURLY.burst


async def test_callers_on_different_servers_get_equal_limits(participants: list[LimitedProcess]) -> None:
    """Two callers at their limit make the same number of calls, whether their server is the owner or not."""
    quotas = [Quota(f"caller {participant.name}", 3600.0, 30) for participant in participants[:2]]

    async def call(index: int) -> int:
        return sum([await participants[index].admit(quotas[index]) for _ in range(40)])

    assert list(await asyncio.gather(call(0), call(1))) == [30, 30]


async def test_calls_that_the_store_decides_about_count(participants: list[LimitedProcess]) -> None:
    """A server that has just started lets the store decide. The owner counts these calls, too."""
    owner, other, started = participants
    assert all(await asyncio.gather(*(participant.admit(HOURLY) for participant in (owner, other) for _ in range(25))))
    store = StoreDecision(started.dependencies, started.workspace, LocalStrategy())
    for _ in range(30):
        await store.admit(Demand((HOURLY,), "", None))

    assert (
        sum(await asyncio.gather(*(participant.admit(HOURLY) for participant in (owner, other) for _ in range(25))))
        == 20
    )


async def test_calls_of_one_turn_are_one_message(participants: list[LimitedProcess]) -> None:
    """Calls that start together are sent to the owner in one message, and its decisions return in one."""
    owner, other, _ = participants
    received = {participant.name: list[bytes]() for participant in (owner, other)}
    for participant in (owner, other):
        channel = prefix(participant.workspace).encode() + b"quotas:" + participant.name.encode()
        handler = participant.pubsub._handlers[channel]

        def receive(data: bytes, name: str = participant.name, handle: Callable[[bytes], None] = handler) -> None:
            if b"hourly" in data or data.startswith(b'["reply'):
                received[name].append(data)
            handle(data)

        participant.pubsub._handlers[channel] = receive
    assert all(await asyncio.gather(*(other.admit(HOURLY) for _ in range(100))))
    assert len(received[owner.name]) == 1


async def test_invalid_messages_are_ignored(participants: list[LimitedProcess]) -> None:
    """Whoever writes to the channels of the store can neither stop decisions nor admit calls."""
    owner, other, _ = participants
    messages = [
        b"", b"{}", b"[" * 100_000, b"\xff", b'["reply"]', b'["request","../x",1,[]]',
        b'["request","two",1,[[["hourly",1e999,1]]]]', b'["request","two",1,[[["hourly",-1,1]]]]',
        b'["reply",1,[[0,"hourly",1e999]]]',
    ]  # fmt: skip
    for participant, message in itertools.product((owner, other), messages):
        await participant.connection.command(
            "PUBLISH", f"{prefix(participant.workspace)}quotas:{participant.name}", message
        )
    assert await other.admit(HOURLY)
    assert await owner.admit(HOURLY)


async def test_limit_holds_while_owners_die(store_socket: str) -> None:
    """While one owner is killed and the next one is suspended and resumed, no limit is exceeded.

    No caller that stays below its limit is refused.
    """
    workspace = f"limits{next(_numbers)}"
    started_s = monotonic()
    observer = LimitedProcess(store_socket, workspace, "observer")
    await observer.connection.open()
    processes = {
        name: FORKS.Process(target=limited_callers.run_callers, args=(store_socket, workspace, name), daemon=True)
        for name in PARTICIPANTS
    }

    async def find_owner(former: str = "") -> str:
        owner = await observer.find_owner()
        return owner if owner != former else ""

    async def calls(*names: str) -> list[float]:
        lists = [await observer.connection.command("LRANGE", f"{workspace}:{name}", 0, -1) for name in names]
        return [float(at_s) for each in lists for at_s in each]

    async def makes_calls(name: str) -> None:
        count = len(await calls(name))
        await eventually(lambda: _is_longer(calls(name), count))

    try:
        for process in processes.values():
            process.start()
        await asyncio.gather(*map(makes_calls, PARTICIPANTS))
        first = await find_owner()
        processes[first].kill()
        second = await eventually(lambda: find_owner(first))
        await makes_calls(second)
        os.kill(processes[second].pid or 0, signal.SIGSTOP)
        third = await eventually(lambda: find_owner(second))
        await makes_calls(third)
        os.kill(processes[second].pid or 0, signal.SIGCONT)
        await makes_calls(second)
        times_s = await calls(*PARTICIPANTS)
        assert len(times_s) <= SHARED.burst + (max(times_s) - started_s) / SHARED.interval_s
        assert await calls("refused") == []
    finally:
        for process in processes.values():
            process.kill()
        await observer.connection.close()


async def _is_longer(values: Awaitable[list[float]], count: int) -> bool:
    return len(await values) > count
