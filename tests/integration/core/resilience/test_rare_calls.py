"""The circuit of a command that is called so rarely that its workspace's strategy has stopped before each call."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
from tests.integration.limited_callers import LimitedProcess
from tests.scripts.script_ledger import MINUTE, Ledger

from claudebench.core.resilience.circuit import CallResult
from claudebench.core.resilience.local import LocalStrategy
from claudebench.core.resilience.policy import Breaker
from claudebench.core.resilience.store_decision import StoreDecision
from claudebench.core.resilience.strategy import Demand
from claudebench.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

BREAKER = Breaker(failures=2, open_s=30, probes=1)


class RareCaller:
    """Makes each call with nothing in memory, as a server does after a pause. The test sets the store's clock."""

    def __init__(self, process: LimitedProcess) -> None:
        self.now_ms = 1_800_000_000_000
        self._workspace = process.workspace
        self._dependencies = replace(process.dependencies, given_ms=lambda: str(self.now_ms))

    async def call(self, result: CallResult = CallResult.SUCCESS) -> bool:
        """Return whether a call is admitted. If it is, it ends with `result`."""
        decision = StoreDecision(self._dependencies, self._workspace, LocalStrategy())
        try:
            permit = await decision.admit(Demand(quotas=(), circuit="bank", breaker=BREAKER))
        except Unavailable:
            return False
        decision.report(permit, result)
        return True


@pytest.fixture
async def caller(store_socket: str) -> AsyncIterator[RareCaller]:
    process = LimitedProcess(store_socket, uuid4().hex, "one")
    await process.start()
    await Ledger(process.connection, process.workspace).begin()  # lets the test set the clock
    yield RareCaller(process)
    await process.stop()


async def test_rare_failures_open_the_circuit_and_a_probe_closes_it(caller: RareCaller) -> None:
    """Two failures open the circuit. After its time, a call is admitted as a probe, and its success closes it."""
    admitted = [await caller.call(CallResult.FAILURE) for _ in range(3)]
    caller.now_ms += MINUTE

    assert admitted == [True, True, False]
    assert [await caller.call(), await caller.call(CallResult.FAILURE), await caller.call()] == [True] * 3


async def test_a_rare_success_resets_the_failures(caller: RareCaller) -> None:
    """Failures that are not consecutive leave the circuit closed."""
    results = [CallResult.FAILURE, CallResult.SUCCESS] * 3

    assert [await caller.call(result) for result in results] == [True] * len(results)
