"""Calls that return when something has happened, such as the end of a task.

The calls of a workspace that wait for the same types of events share one listener of the event feed, so the store is
not polled. The listener starts before a call reads the state, so no event is missed.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import contextmanager
from dataclasses import dataclass
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Generic, TypeVar

import msgspec

from claudebench.errors import LimitReached

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Iterator

    from claudebench.core.feed.fanout import FeedGap, FeedListener
    from claudebench.core.feed.ring_buffer import Frame
    from claudebench.core.feed.tailer import Tailer
    from claudebench.core.log.type_filter import TypeFilter
    from claudebench.core.rpc.context import Context

T = TypeVar("T")
CALLS_MAX = 20_000
LINGER_S = 10.0  # a listener remains for this long after its last call
LISTENERS_KEPT = 100  # above this number it leaves at once, since the feed of a workspace takes 80 KB


@dataclass(frozen=True, slots=True)
class AwaitedState(Generic[T]):
    """A state that is read again after each event with one of the `types` and this `subject`, or any subject for ''.

    `read` can also try something, such as to take a lock. `changes_in_s` returns after how many seconds the state
    changes without an event, such as the end of a lease. `name` is what the call waits for, as traces show it.
    """

    subject: str
    types: TypeFilter
    read: Callable[[], Awaitable[T]]
    is_final: Callable[[T], bool]
    changes_in_s: Callable[[T], float] = lambda _: inf
    name: str = "an event"


class _Subject(msgspec.Struct):
    subject: str


_decode = msgspec.json.Decoder(_Subject).decode


def encode_subject(frame: Frame) -> bytes:
    """Encode an event as a line with only its subject, which is what `SubjectSink.write` reads."""
    return f"{_decode(frame.json).subject}\n".encode()


class SubjectSink:
    """A sink of the event feed that wakes the calls that wait for an event's subject. It is never full."""

    encoder = staticmethod(encode_subject)
    is_full = False

    def __init__(self) -> None:
        self.calls: defaultdict[str, set[asyncio.Future[None]]] = defaultdict(set)
        self.listener: FeedListener | None = None
        self.used_s = 0.0

    @contextmanager
    def add_call(self, subject: str) -> Iterator[asyncio.Future[None]]:
        """Provide a future that is done when there may be an event with this subject."""
        call: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        calls = self.calls[subject]
        calls.add(call)
        try:
            yield call
        finally:
            calls.remove(call)
            if not calls:
                del self.calls[subject]
            self.used_s = monotonic()

    def write(self, data: bytes) -> None:
        for subject in data.decode().split("\n"):  # the last one is '', which wakes the calls that accept any subject
            _wake(self.calls.get(subject, ()))

    def send_begin(self, position: str) -> None: ...

    def send_gap(self, gap: FeedGap) -> None:  # noqa: ARG002 - the signature of a sink
        """Let all calls read the state again, since their event may be missing."""
        self.wake_all()

    def close_lagged(self, at: str) -> None: ...

    def wake_all(self) -> None:
        for futures in self.calls.values():
            _wake(futures)


class EventWaits:
    """The calls on this server that wait for an event."""

    def __init__(self, tailer: Tailer) -> None:
        self._tailer = tailer
        self._sinks: dict[tuple[str, TypeFilter], SubjectSink] = {}
        self._joining = asyncio.Lock()
        self._waiting_calls = 0
        self._is_stopping = False

    async def wait(self, context: Context, awaited: AwaitedState[T], wait_s: float) -> T:
        """Return a state when it is final, or as it is after `wait_s` seconds.

        The call returns early if the client closes its connection or the server stops.

        Raises:
            LimitReached: 20,000 calls wait on this server.
            ClaudeBenchError: the state cannot be read.
        """
        if wait_s <= 0:
            return await awaited.read()
        if self._waiting_calls >= CALLS_MAX:
            raise LimitReached("too many calls wait; repeat the call later", reason="waiting", limit=CALLS_MAX)
        end_s = monotonic() + wait_s
        self._waiting_calls += 1
        try:
            sink = await self._listen(context.workspace, awaited.types)
            with context.begin_wait(awaited.name):
                while True:
                    with sink.add_call(awaited.subject) as event:
                        state = await awaited.read()
                        left_s = end_s - monotonic()
                        if awaited.is_final(state) or left_s <= 0 or self._is_stopping or context.is_closed:
                            return state
                        await context.wait(event, min(left_s, awaited.changes_in_s(state)))
                    if context.is_closed:  # without another try, whose result would be lost
                        return state
        finally:
            self._waiting_calls -= 1
            linger_s = LINGER_S if len(self._sinks) <= LISTENERS_KEPT else 0.0
            key = (context.workspace, awaited.types)
            asyncio.get_running_loop().call_later(linger_s, self._leave_if_unused, key, linger_s)

    def stop(self) -> None:
        """Let all calls return the state as it is."""
        self._is_stopping = True
        for sink in self._sinks.values():
            sink.wake_all()

    async def _listen(self, workspace: str, types: TypeFilter) -> SubjectSink:
        """Return the sink that all waits for these event types share, and join the workspace's feed on first use."""
        async with self._joining:
            sink = self._sinks.get((workspace, types))
            if sink is None:
                sink = SubjectSink()
                sink.listener = await self._tailer.join(workspace, sink, types)
                self._sinks[workspace, types] = sink
            return sink

    def _leave_if_unused(self, key: tuple[str, TypeFilter], linger_s: float) -> None:
        """Remove a sink from the feed if no call has used it for `linger_s` seconds."""
        sink = self._sinks.get(key)
        if sink and sink.listener and not sink.calls and monotonic() - sink.used_s >= linger_s:
            del self._sinks[key]
            sink.listener.leave()


def _wake(calls: Iterable[asyncio.Future[None]]) -> None:
    for call in calls:
        if not call.done():
            call.set_result(None)
