"""Tests of strategy switchovers while events are written and coordinators are killed."""

from __future__ import annotations

import itertools
from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.conformance.delivery_processes import DeliveryProcesses
from tests.conformance.notifier_failover import NotifierKiller
from tests.conformance.switchover_load import STEPS, run_rounds
from tests.conformance.test_delivery_guarantees import EventRecorder

from claudebench.core.patterns.label import Pattern
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

_numbers = itertools.count(1)


@pytest.fixture
async def processes(store_socket: str) -> AsyncIterator[DeliveryProcesses]:
    """Three real processes with the hybrid strategy."""
    started = DeliveryProcesses(store_socket, f"switch{next(_numbers)}", Pattern.HYBRID)
    await started.prepare()
    for name in ("one", "two", "three"):
        await started.spawn(name)
    yield started
    await started.stop()


@pytest.mark.soak
async def test_switchovers_with_a_killed_coordinator(processes: DeliveryProcesses) -> None:
    """Each event has its effect once and in order, at whichever step the coordinator is killed.

    Another process completes the switchover, unless it had not started.
    """
    ended = await run_rounds(processes, 2)
    assert ended == {(step, step != STEPS[0]): 1 for step in STEPS}


@pytest.mark.soak
async def test_a_killed_notifier(store_socket: str) -> None:
    """After the notifier is killed, another one continues, with each effect once and in the order of the log."""
    started = DeliveryProcesses(store_socket, f"notifier{next(_numbers)}", Pattern.CENTRALIZED)
    await started.prepare()
    try:
        await NotifierKiller(started).run(2)
    finally:
        await started.stop()


async def test_servers_with_different_apps(store_socket: str) -> None:
    """A group is served even if only one of two servers has it, under every strategy."""
    for pattern in Pattern:
        started = DeliveryProcesses(store_socket, f"apps{next(_numbers)}", pattern)
        await started.prepare()
        handlers = one, both, other = EventRecorder(), EventRecorder(), EventRecorder()
        await started.start_participant("one", one.subscription("g0"), both.subscription("g1"))
        await started.start_participant("two", other.subscription("g2"), both.subscription("g1"))
        await started.emit("s")
        await eventually(partial(have_one_event_each, handlers))
        await started.stop()


def have_one_event_each(handlers: Sequence[EventRecorder]) -> bool:
    return [len(each.handled) for each in handlers] == [1] * len(handlers)
