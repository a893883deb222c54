"""Centralised delivery by pushes: stale replies, missing replies and processes that stall."""

from __future__ import annotations

import asyncio
import itertools
import time
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.conformance.delivery_processes import MINE, QUICK, DeliveryProcesses
from tests.conformance.test_delivery_guarantees import EventRecorder

from claudebench.core.delivery import push
from claudebench.core.delivery.push import PushPeer, PushReply
from claudebench.core.delivery.subscription import Subscription
from claudebench.core.patterns.label import Pattern
from claudebench.core.store.keys import prefix
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

_numbers = itertools.count(1)


@pytest.fixture
async def processes(store_socket: str) -> AsyncIterator[DeliveryProcesses]:
    """A workspace with centralised delivery."""
    processes = DeliveryProcesses(store_socket, f"push{next(_numbers)}", Pattern.CENTRALIZED)
    await processes.prepare()
    yield processes
    await processes.stop()


async def test_stale_reply_is_ignored(processes: DeliveryProcesses) -> None:
    """A reply with the number of an unknown push does not release the next event."""
    handler = EventRecorder()
    handler.hanging = {"slow"}
    await processes.start_participant("one", handler.subscription())
    await processes.emit("slow", "next")
    await eventually(lambda: handler.attempts == ["slow"])
    channel = prefix(processes.workspace) + "push:one"
    for number in range(1, 50):
        reply = msgspec.json.encode(PushReply(number, "handled"))
        assert await processes.observer.connection.command("PUBLISH", channel, reply) == 1
    await processes.emit("last")
    assert handler.attempts == ["slow"]
    handler.resume.set()
    await eventually(lambda: handler.subjects == ["slow", "next", "last"])


async def test_unanswered_event_becomes_a_dead_letter(
    processes: DeliveryProcesses, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An event whose processes stop responding becomes a dead letter after its last attempt."""
    monkeypatch.setattr(push, "HEARTBEAT_EVERY_S", 0.05)
    monkeypatch.setattr(push, "PUSH_TIMEOUT_S", 0.2)
    monkeypatch.setattr(PushPeer, "_answer", _never)
    subscription = Subscription("g0", MINE, EventRecorder(), 1, QUICK)
    process = await processes.start_participant("one", subscription)
    await processes.emit("s")

    async def errors() -> list[tuple[int, str]]:
        page = await process.dead_letters.page(processes.workspace, "g0", (0, ""), 10)
        return [(each.letter.tries, each.letter.error) for each in page.dead_letters]

    ((attempts, error),) = await eventually(errors)
    assert attempts == 2
    assert "stopped responding" in error


async def _never(*_: object) -> None:
    await asyncio.Event().wait()


async def test_blocked_process_gets_an_event_once(
    processes: DeliveryProcesses, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A handler that blocks its process for longer than the push timeout gets each event once."""
    monkeypatch.setattr(push, "HEARTBEAT_EVERY_S", 0.05)
    monkeypatch.setattr(push, "PUSH_TIMEOUT_S", 0.3)
    monkeypatch.setattr(push, "STALLED_S", 0.1)
    started = list[str]()

    async def block(event: object, _delivery: object) -> None:
        started.append(str(getattr(event, "subject", "")))
        time.sleep(1.0)  # noqa: ASYNC251 - that is the bug

    await processes.start_participant("one", Subscription("g0", MINE, block, 1, QUICK))
    await processes.emit("s")
    await eventually(lambda: started)
    await processes.emit("next")
    await eventually(lambda: started == ["s", "next"])
