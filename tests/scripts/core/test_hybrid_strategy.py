"""Tests of the hybrid rate limits: three servers on one store, whose clock the test sets."""

from __future__ import annotations

import asyncio
import random
from typing import TYPE_CHECKING

import pytest
from tests.scripts.script_ledger import MINUTE, SECOND

from claudebench.core.resilience import hybrid
from claudebench.core.resilience.hybrid import LEASE, QUOTAS_MAX, HybridStrategy
from claudebench.core.resilience.leased_quota import BURST_MIN, OWN_SHARE
from claudebench.core.resilience.local import LocalStrategy
from claudebench.core.resilience.scope import ResilienceDependencies, ResilienceScope
from claudebench.core.resilience.strategy import Demand, Quota
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.pubsub import PubSub
from claudebench.errors import RateLimited

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger

SERVERS = 3


@pytest.fixture(autouse=True)
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Wait for a store that is slow beside other tests."""
    monkeypatch.setattr(hybrid, "REPLY_WITHIN_S", 60.0)


def make_strategy(ledger: Ledger, connection: Connection | None = None) -> HybridStrategy:
    """Return the strategy of one server."""
    connection = connection or ledger.connection
    dependencies = ResilienceDependencies(connection, PubSub(connection.address), "server", lambda: str(ledger.now_ms))

    return HybridStrategy(dependencies, ResilienceScope(ledger.workspace, LocalStrategy(lambda: ledger.now_ms / 1000)))


async def is_admitted(strategy: HybridStrategy, *quotas: Quota) -> bool:
    """Make a call, and return whether it is within the limits."""
    try:
        await strategy.admit(Demand(quotas, "", None))
    except RateLimited:
        return False
    return True


async def count_admitted(strategy: HybridStrategy, calls: int, *quotas: Quota) -> int:
    """Make many calls at the same time, and return how many are within the limits."""
    return sum(await asyncio.gather(*(is_admitted(strategy, *quotas) for _ in range(calls))))


@pytest.mark.parametrize("burst", [200, 30, 10])
async def test_servers_exceed_a_limit_at_most_by_their_share(ledger: Ledger, burst: int) -> None:
    """In every period, n servers admit at most n times 5 % more calls than the limit; below 40 calls it is exact."""
    chance = random.Random(burst)
    quota = Quota("a", 0.01, burst)
    began_ms = ledger.now_ms
    servers = [make_strategy(ledger) for _ in range(SERVERS)]
    excess = SERVERS * OWN_SHARE if burst >= BURST_MIN else 0
    admitted = 0
    lowest = 0.0
    for _ in range(100):
        ledger.now_ms += chance.choice((0, 1, 10, burst // 2, burst * 10))
        allowed = (1 + excess) * (ledger.now_ms - began_ms) / 10
        # `lowest` belongs to the period that ends now and has the most calls above its limit.
        lowest = min(lowest, admitted - allowed)
        rush = burst if chance.random() < 0.2 else 3
        counts = await asyncio.gather(*(count_admitted(each, chance.randint(0, rush), quota) for each in servers))
        admitted += sum(counts)
        assert admitted - allowed - lowest <= (1 + excess) * burst + 1e-3


async def test_servers_get_equal_shares(ledger: Ledger) -> None:
    """Servers whose callers share a used-up limit admit the same number of calls."""
    servers = [make_strategy(ledger) for _ in range(2)]
    quota = Quota("a", 0.01, 100)
    await asyncio.gather(*(count_admitted(server, 200, quota) for server in servers))
    admitted = [0, 0]
    for _ in range(150):
        ledger.now_ms += 20
        for number, server in enumerate(servers):  # the first one always asks first
            admitted[number] += await count_admitted(server, 5, quota)

    assert sum(admitted) >= 300
    assert max(admitted) <= 1.1 * min(admitted)


async def test_ordinary_callers_need_no_store(ledger: Ledger) -> None:
    """A caller below 5 % of its limit causes no calls to the store."""
    server = make_strategy(ledger)
    before = LEASE.latency.count
    for _ in range(100):
        assert await is_admitted(server, Quota("a", 0.01, 1000), Quota("b", 1, 100))
        ledger.now_ms += 20 * SECOND

    assert LEASE.latency.count == before


@pytest.mark.parametrize("burst", [40, 1000])
async def test_a_refused_caller_knows_when_to_retry(ledger: Ledger, burst: int) -> None:
    """A refused call succeeds after `retryAfterMs`. Until then, further calls are refused without the store."""
    server = make_strategy(ledger)
    quota = Quota("a", 0.1, burst)
    while await is_admitted(server, quota):
        pass
    before = LEASE.latency.count
    with pytest.raises(RateLimited) as caught:
        await server.admit(Demand((quota,), "", None))
    assert await count_admitted(server, 100, quota) == 0
    assert LEASE.latency.count == before

    retry_after_ms = caught.value.data["retryAfterMs"]
    assert isinstance(retry_after_ms, int)
    assert 0 < retry_after_ms <= SECOND
    ledger.now_ms += retry_after_ms
    assert await is_admitted(server, quota)


async def test_waiting_calls_share_a_request(ledger: Ledger) -> None:
    """Calls that start together do not each ask the store."""
    server = make_strategy(ledger)
    before = LEASE.latency.count

    assert await count_admitted(server, 1200, Quota("a", 0.01, 1000)) in range(1000, 1051)
    assert LEASE.latency.count - before <= 50


async def test_a_refused_call_uses_no_other_limit(ledger: Ledger) -> None:
    """A call that one of its limits refuses leaves the others as they were."""
    server = make_strategy(ledger)
    narrow = Quota("narrow", 60, 1)
    wide = Quota("wide", 60, 10)
    assert await count_admitted(server, 5, wide, narrow) == 1

    assert await count_admitted(server, 20, wide) == 9


async def test_invented_keys_take_little_memory(ledger: Ledger) -> None:
    """Callers that invent keys cannot fill the memory, and unused keys are forgotten."""
    server = make_strategy(ledger)
    for number in range(QUOTAS_MAX + 100):
        await is_admitted(server, Quota(str(number), 1, 100))
    assert len(server.quotas) <= QUOTAS_MAX
    ledger.now_ms += MINUTE
    for number in range(QUOTAS_MAX // 2):
        await is_admitted(server, Quota(f"new {number}", 1, 100))
        ledger.now_ms += 20 * SECOND

    assert len(server.quotas) <= 100


async def test_decisions_go_on_without_the_store(ledger: Ledger) -> None:
    """Without the store, each server enforces the limit in its own memory."""
    quota = Quota("a", 60, 10)
    server = make_strategy(ledger, Connection(StoreAddress()))

    assert await count_admitted(server, 20, quota) == 10


@pytest.mark.parametrize(("burst", "interval_s"), [(2, 1800), (10, 60), (100, 36)])
async def test_a_caller_that_waits_is_admitted_by_any_server(ledger: Ledger, burst: int, interval_s: int) -> None:
    """A caller that waits as long as the error says can make its next call, whichever server it reaches."""
    servers = [make_strategy(ledger) for _ in range(SERVERS)]
    quota = Quota("a", interval_s, burst)
    assert sum([await count_admitted(server, burst, quota) for server in servers]) == burst
    for server in servers * 3:
        with pytest.raises(RateLimited) as caught:
            await server.admit(Demand((quota,), "", None))
        ledger.now_ms += int(str(caught.value.data["retryAfterMs"]))
        assert await is_admitted(servers[servers.index(server) - 1], quota)
