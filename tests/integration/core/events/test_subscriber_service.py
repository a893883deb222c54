"""The subscribers of one process: wake-up by the tailer, new workspaces, changed subscriptions and shutdown."""

from __future__ import annotations

import asyncio
import itertools
from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.integration.subscriber_process import SubscriberProcess

from claudebench.core.delivery import bus, subscriber_service
from claudebench.core.delivery.subscription import Delivery, Subscription
from claudebench.errors import Unavailable
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.core.log.event import Event

NEVER_S = 3600.0
_numbers = itertools.count(1)


class RecordingProcess(SubscriberProcess):
    """A process that records the events of its subscriber."""

    def __init__(self, socket: str) -> None:
        self.received: list[tuple[str, str]] = []
        super().__init__(socket, "here", [Subscription("g", ("x.test.*",), self.record)])
        self.additional: dict[str, list[Subscription] | Unavailable] = {}
        self.subscriber_service.workspace_subscriptions = self.workspace_subscriptions

    async def workspace_subscriptions(self, workspace: str) -> list[Subscription]:
        """Return the additional subscriptions of a workspace."""
        found = self.additional.get(workspace, [])
        if isinstance(found, Unavailable):
            raise found
        return found

    async def record(self, event: Event, delivery: Delivery) -> None:
        """Record an event."""
        self.received.append((delivery.workspace, event.subject))


@pytest.fixture
async def process(store_socket: str, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[RecordingProcess]:
    """A process whose consumers do not poll."""
    monkeypatch.setattr(bus, "POLL_S", NEVER_S)
    process = RecordingProcess(store_socket)
    await process.start()
    yield process
    await process.stop()


async def test_new_event_wakes_idle_consumers(process: RecordingProcess) -> None:
    """The tailer wakes idle consumers for each new event, in every known workspace."""
    one = f"l{next(_numbers)}"
    two = f"l{next(_numbers)}"
    process.known.append(one)
    await process.emit(one, "first")
    await eventually(lambda: (one, "first") in process.received)
    process.known.append(two)
    await process.emit(two, "first")
    await eventually(lambda: (two, "first") in process.received)
    group = process.consumer(one, "g")
    await eventually(lambda: all(each.is_idle for each in group.held.values()))
    for subject in ("one", "two", "three"):
        await process.emit(one, subject)
        await eventually(partial(process.received.__contains__, (one, subject)))


async def test_stopped_subscribers_release_their_partitions(process: RecordingProcess) -> None:
    """Stopped subscribers release their partitions and store their positions."""
    workspace = f"l{next(_numbers)}"
    process.known.append(workspace)
    await process.emit(workspace, "one")
    await eventually(lambda: process.received)
    await process.stop_subscribers()

    lags = await process.cursors.lag(workspace, "g")
    assert {each.holder for each in lags} == {""}
    assert len({each.position for each in lags}) > 1, "the event counts as handled in its partition"


class AdditionalSubscription:
    """A subscription that can be added and removed, and the subjects it received."""

    def __init__(self, pattern: str = "x.test.*") -> None:
        self.received: list[str] = []
        self.hangs = False
        self.subscription = Subscription("f", (pattern,), self.record, registers=False)

    async def record(self, event: Event, _: Delivery) -> None:
        """Record an event."""
        self.received.append(event.subject)
        if self.hangs:
            await asyncio.Event().wait()


async def test_subscription_can_be_added_and_removed(process: RecordingProcess) -> None:
    """An added subscription receives events until it is removed, and then holds no partitions."""
    workspace = f"l{next(_numbers)}"
    additional = AdditionalSubscription(pattern="x.other.*")
    process.known.append(workspace)
    await process.cursors.register(workspace, "f")
    process.additional[workspace] = [additional.subscription]
    await eventually(lambda: is_served(process, workspace))
    await eventually(lambda: is_held(process, workspace))
    for subject in ("one", "two"):
        await process.emit(workspace, subject, "x.other.said")
        await eventually(partial(additional.received.__contains__, subject))
    process.additional[workspace] = []
    await eventually(lambda: not is_served(process, workspace))
    await process.emit(workspace, "three")
    await eventually(lambda: (workspace, "three") in process.received)

    assert additional.received == ["one", "two"]
    assert {each.holder for each in await process.cursors.lag(workspace, "f")} == {""}


def is_served(process: RecordingProcess, workspace: str) -> bool:
    """Whether the additional subscription has a consumer in this process."""
    found = process.subscriber_service.workspaces.get(workspace)
    return found is not None and "f" in found.consumers


async def is_held(process: RecordingProcess, workspace: str) -> bool:
    """Whether this process holds the partitions of the additional subscription."""
    return {each.holder for each in await process.cursors.lag(workspace, "f")} == {"here"}


async def test_replaced_subscription_redelivers_its_event(
    process: RecordingProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A replaced subscription stops first, and its successor gets the unfinished event and all later ones."""
    monkeypatch.setattr(bus, "GRACE_S", 0.2)
    workspace = f"l{next(_numbers)}"
    old = AdditionalSubscription()
    new = AdditionalSubscription()
    old.hangs = True
    process.known.append(workspace)
    await process.cursors.register(workspace, "f")
    process.additional[workspace] = [old.subscription]
    await process.emit(workspace, "one")
    await eventually(lambda: old.received)
    process.additional[workspace] = [new.subscription]
    await process.emit(workspace, "two")

    await eventually(lambda: {"one", "two"} <= set(new.received))
    assert await is_held(process, workspace)


async def test_unregistered_group_is_not_created(process: RecordingProcess) -> None:
    """A subscription that does not register its consumer group does not create it either."""
    workspace = f"l{next(_numbers)}"
    additional = AdditionalSubscription()
    process.known.append(workspace)
    process.additional[workspace] = [additional.subscription]
    await process.emit(workspace, "one")
    await eventually(lambda: is_served(process, workspace))
    await eventually(lambda: (workspace, "one") in process.received)

    assert set(await process.cursors.groups(workspace)) == {"g"}
    assert additional.received == []


async def test_failed_lookup_keeps_subscriptions(process: RecordingProcess) -> None:
    """A failed lookup of subscriptions keeps the existing ones and does not affect other workspaces."""
    one = f"l{next(_numbers)}"
    two = f"l{next(_numbers)}"
    first = AdditionalSubscription()
    second = AdditionalSubscription()
    process.known += [one, two]
    for workspace in (one, two):
        await process.cursors.register(workspace, "f")
    process.additional[one] = [first.subscription]
    await eventually(lambda: is_held(process, one))
    process.additional[one] = Unavailable()
    process.additional[two] = [second.subscription]
    await process.emit(two, "two")
    await eventually(lambda: second.received)
    await process.emit(one, "one")
    await eventually(lambda: first.received)


async def test_workspaces_beyond_the_limit_are_not_served(
    process: RecordingProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Workspaces beyond the limit are not served, and the others still are."""
    monkeypatch.setattr(subscriber_service, "GROUPS_MAX", 1)
    one = f"l{next(_numbers)}"
    two = f"l{next(_numbers)}"
    process.known.extend([one, two])
    await process.emit(two, "not heard")
    await process.emit(one, "first")
    await eventually(lambda: process.received == [(one, "first")])
    await eventually(lambda: one in process.subscriber_service.workspaces)
    await process.emit(one, "second")
    await eventually(lambda: process.received == [(one, "first"), (one, "second")])
    assert two not in process.subscriber_service.workspaces


async def test_unexpected_error_affects_one_workspace(process: RecordingProcess) -> None:
    """An unexpected error in the lookup of one workspace does not affect the others."""
    one = f"l{next(_numbers)}"
    two = f"l{next(_numbers)}"

    async def additional(workspace: str) -> list[Subscription]:
        if workspace == one:
            raise RuntimeError("unexpected")
        return []

    process.subscriber_service.workspace_subscriptions = additional
    process.known.extend([one, two])
    await process.emit(two, "heard")
    await eventually(lambda: process.received == [(two, "heard")])
