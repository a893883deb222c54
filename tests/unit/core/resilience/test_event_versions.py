"""Events that make cached results outdated."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, cast

import pytest

from claudebench.core.feed.fanout import FeedGap
from claudebench.core.resilience.cache import ResultCache
from claudebench.core.resilience.event_versions import EventVersions
from claudebench.core.resilience.policy import Cache, PolicyCall
from claudebench.errors import InvalidParams
from claudebench.server.app import CATALOGUE
from claudebench.testing import eventually

if TYPE_CHECKING:
    from claudebench.core.feed.fanout import Sink
    from claudebench.core.feed.tailer import Tailer
    from claudebench.core.log.type_filter import TypeFilter


class EventFeed:
    """A feed whose events come from the test."""

    catalogue = CATALOGUE
    can_read = True

    def __init__(self) -> None:
        self.sinks: list[Sink] = []

    async def join(self, _workspace: str, sink: Sink, _type_filter: TypeFilter) -> EventFeed:
        """Add a listener."""
        self.sinks.append(sink)
        return self

    def is_current(self, _workspace: str) -> bool:
        """Return `can_read`."""
        return self.can_read

    def leave(self) -> None:
        """Remove the only listener."""
        self.sinks.pop()

    def versions(self, *patterns: str) -> EventVersions:
        """Return the versions of workspaces by this feed."""
        return EventVersions(cast("Tailer", self), patterns)


class Counter:
    """A cached function that returns how often it has run. `gate` holds it back while it is not set."""

    def __init__(self, feed: EventFeed) -> None:
        self.now_s = 0.0
        self.count = 0
        self.gate = asyncio.Event()
        self.gate.set()
        self.results = ResultCache(Cache(ttl_s=10), lambda: self.now_s, events=feed.versions("task.*"))

    async def get(self) -> Any:
        """Return a new or a known result."""
        return await self.results.get(PolicyCall("w", "c", "agent", (), cache_key=""), self._run)

    async def _run(self) -> int:
        self.count += 1
        number = self.count
        await self.gate.wait()
        return number


async def test_an_event_or_a_gap_makes_results_outdated() -> None:
    """The next call runs the query again."""
    feed = EventFeed()
    counter = Counter(feed)
    assert [await counter.get(), await counter.get()] == [1, 1]
    feed.sinks[0].write(b"event")
    assert [await counter.get(), await counter.get()] == [2, 2]
    feed.sinks[0].send_gap(FeedGap("0-1"))
    assert await counter.get() == 3


async def test_a_result_is_not_kept_if_an_event_arrived_while_it_was_computed() -> None:
    """The query may have read the state before the event."""
    feed = EventFeed()
    counter = Counter(feed)
    counter.gate.clear()
    first = asyncio.create_task(counter.get())
    await eventually(lambda: counter.count)
    feed.sinks[0].write(b"event")
    counter.gate.set()
    assert [await first, await counter.get(), await counter.get()] == [1, 2, 2]


async def test_nothing_is_reused_while_events_cannot_be_read() -> None:
    """An event that changes the answer may have been missed."""
    feed = EventFeed()
    counter = Counter(feed)
    await counter.get()
    feed.can_read = False
    assert [await counter.get(), await counter.get()] == [2, 3]
    feed.can_read = True
    assert await counter.get() == 3


async def test_a_workspace_is_followed_only_while_it_has_results() -> None:
    """The process reads no events for results that are too old."""
    feed = EventFeed()
    counter = Counter(feed)
    await counter.get()
    counter.results.tidy()
    assert len(feed.sinks) == 1
    counter.now_s = 10.0
    counter.results.tidy()
    assert not feed.sinks
    assert await counter.get() == 2


def test_events_that_do_not_exist_are_refused() -> None:
    """A result would never become outdated."""
    with pytest.raises(InvalidParams):
        EventFeed().versions("task.creatd")
