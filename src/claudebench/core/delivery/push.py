"""Push delivery between the processes of a workspace, over Pub/Sub channels of the store.

The notifier pushes an event with its partition lease to a process. That process sends a heartbeat every second while
its handler runs, and then a reply. It can also reply that another process holds the partition, that it does not serve
the group, or that the delivery failed.

Pub/Sub messages can be lost. Without a heartbeat for `PUSH_TIMEOUT_S`, the notifier releases the partition and pushes
the event again under a new fence, which makes the leases of the earlier push invalid.

The notifier is the process that reads the log for a consumer group. A fence is the number that the store issues each
time a partition is taken.
"""

from __future__ import annotations

import asyncio
import itertools
import secrets
from contextlib import suppress
from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING, Literal
from zlib import crc32

import msgspec

from claudebench.core.delivery.consumer import PartitionReleased
from claudebench.core.log.cursors import PartitionLease
from claudebench.core.log.event import Event
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.errors import ClaudeBenchError, Stale, Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from claudebench.core.delivery.bus import BusDependencies
    from claudebench.core.delivery.subscription import EventDeliverer

HEARTBEAT_EVERY_S = 1.0
PUSH_TIMEOUT_S = 5.0
STALLED_S = 2.0  # if a round of heartbeats takes longer, this process was paused
FIRST_NUMBER_BITS = 62  # push numbers start at random, so that a late reply to a restarted notifier matches no push
_log_unreadable = ThrottledLog.to_log("error")
_log_failure = ThrottledLog.to_log("error")
_encode = msgspec.json.Encoder().encode
PushOutcome = Literal["handled", "dead", "skipped", "stale", "unknown", "failed"]
NOT_SERVED: PushOutcome = "unknown"


class PushTimedOut(Stale):
    """The process that received an event sends no heartbeats."""


class PushRequest(msgspec.Struct, tag="push", frozen=True):
    number: int
    notifier: str
    lease: PartitionLease = msgspec.field(name="mark")
    event: Event


class PushHeartbeat(msgspec.Struct, tag="working", frozen=True):
    number: int


class PushReply(msgspec.Struct, tag="told", frozen=True):
    number: int
    answer: PushOutcome


_message = msgspec.json.Decoder(PushRequest | PushHeartbeat | PushReply)


@dataclass(slots=True)
class _PendingPush:
    """A push that waits for its reply. `last_seen_s` is when it was sent, or when its last heartbeat arrived."""

    outcome: asyncio.Future[PushOutcome] = field(default_factory=lambda: asyncio.get_running_loop().create_future())
    last_seen_s: float = field(default_factory=monotonic)


class PushPeer:
    """Pushes events to other processes and handles events that they push to this one.

    `find_deliverer` returns the deliverer of a group, or None if this process does not serve it. `participants`
    returns the processes that serve the workspace.
    """

    def __init__(
        self,
        dependencies: BusDependencies,
        workspace: str,
        find_deliverer: Callable[[str], EventDeliverer | None],
        participants: Callable[[], Awaitable[Sequence[str]]],
    ) -> None:
        self._dependencies = dependencies
        self._workspace = workspace
        self._find_deliverer = find_deliverer
        self._participants = participants
        self._numbers = itertools.count(secrets.randbits(FIRST_NUMBER_BITS))
        self._pending: dict[int, _PendingPush] = {}
        self._running: dict[tuple[str, int], asyncio.Task[None]] = {}  # by group and partition
        self._in_progress: dict[int, PushRequest] = {}  # received and being handled
        self._heartbeat: asyncio.Task[None] | None = None

    @property
    def channel(self) -> str:
        """The channel on which this process receives messages."""
        return self._channel_of(self._dependencies.process)

    async def start(self) -> None:
        """Subscribe to the channel.

        Raises:
            Unavailable: the store is unavailable.
        """
        await self._dependencies.pubsub.subscribe(self.channel, self._receive)
        self._heartbeat = asyncio.create_task(self._heartbeat_loop(), name="push heartbeats")

    async def drain(self) -> None:
        """Wait until all received events are handled."""
        if running := list(self._running.values()):
            await asyncio.wait(running)

    def stop(self) -> None:
        """Unsubscribe, and cancel the handlers of received events."""
        self._dependencies.pubsub.unsubscribe(self.channel)
        if self._heartbeat:
            self._heartbeat.cancel()
        for task in self._running.values():
            task.cancel()

    async def push(self, event: Event, lease: PartitionLease) -> None:
        """Have one of the processes handle an event.

        Raises:
            Stale: another process holds the partition now.
            PushTimedOut: the process that received the event stopped sending heartbeats.
            Unavailable: no process serves the group.
        """
        for process in _order_processes(lease.group, await self._participants()):
            outcome = await self._push_to(process, event, lease)
            if outcome == "stale":
                raise Stale("another process holds the partition now")
            if outcome not in {NOT_SERVED, "failed"}:
                return
        raise Unavailable("no process serves this consumer group: start one that has the subscriber", reason="group")

    async def _push_to(self, process: str, event: Event, lease: PartitionLease) -> PushOutcome:
        """Send an event to one process, and wait for its reply."""
        number = next(self._numbers)
        pending = _PendingPush()
        self._pending[number] = pending
        try:
            receivers = await self._publish(process, PushRequest(number, self._dependencies.process, lease, event))
            return await pending.outcome if receivers else NOT_SERVED
        finally:
            del self._pending[number]

    async def _heartbeat_loop(self) -> None:
        """Send heartbeats for received events, and time out pushes without heartbeats."""
        while True:
            started_s = monotonic()
            await asyncio.sleep(HEARTBEAT_EVERY_S)
            with suppress(ClaudeBenchError):
                heartbeats = [
                    self._publish(push.notifier, PushHeartbeat(push.number)) for push in self._in_progress.values()
                ]
                await asyncio.gather(*heartbeats, return_exceptions=True)
            if monotonic() > started_s + STALLED_S:
                continue  # this process was paused: heartbeats may have arrived that it has not read yet
            for pending in self._pending.values():
                if monotonic() > pending.last_seen_s + PUSH_TIMEOUT_S and not pending.outcome.done():
                    pending.outcome.set_exception(PushTimedOut("the process that handled the event stopped responding"))

    def _publish(self, process: str, message: PushRequest | PushHeartbeat | PushReply) -> asyncio.Future[int]:
        return self._dependencies.log.connection.command("PUBLISH", self._channel_of(process), _encode(message))

    def _channel_of(self, process: str) -> str:
        return prefix(self._workspace) + KEYS["push"].tail.replace("{process}", process)

    def _receive(self, data: bytes) -> None:
        """Handle a message on this process's channel: a pushed event, or a heartbeat or reply for one of our pushes."""
        try:
            message = _message.decode(data)
        except msgspec.DecodeError as error:
            _log_unreadable("a push message from another process is not valid and was ignored", error=str(error))
            return
        if isinstance(message, PushRequest):
            self._accept(message)
        elif pending := self._pending.get(message.number):
            pending.last_seen_s = monotonic()
            if isinstance(message, PushReply) and not pending.outcome.done():
                pending.outcome.set_result(message.answer)

    def _accept(self, push: PushRequest) -> None:
        """Handle a pushed event. It replaces an earlier one of its partition, which the notifier has given up."""
        partition = (push.lease.group, push.lease.partition)
        previous = self._running.get(partition)
        if previous:
            previous.cancel()
        task = asyncio.create_task(self._answer(push, previous), name=f"push to {push.lease.group}")
        self._running[partition] = task

        def forget(finished: asyncio.Task[None]) -> None:
            if self._running.get(partition) is finished:
                del self._running[partition]

        task.add_done_callback(forget)

    async def _answer(self, push: PushRequest, previous: asyncio.Task[None] | None) -> None:
        """Deliver a pushed event once the partition's previous delivery has ended, and reply to the notifier."""
        if previous:
            await asyncio.wait((previous,))
        self._in_progress[id(push)] = push  # `_heartbeat_loop` sends heartbeats for these
        try:
            outcome = await self._deliver(push)
        finally:
            del self._in_progress[id(push)]
        with suppress(ClaudeBenchError):
            await self._publish(push.notifier, PushReply(push.number, outcome))

    async def _deliver(self, push: PushRequest) -> PushOutcome:
        """Pass a pushed event to its group's subscriber, and return the outcome to report, also after an error."""
        deliverer = self._find_deliverer(push.lease.group)
        if not deliverer:
            return NOT_SERVED
        try:
            return await deliverer.deliver(push.event, push.lease)
        except (Stale, PartitionReleased):
            return "stale"
        except Exception as error:  # noqa: BLE001 - the notifier needs a reply in any case
            _log_failure("a pushed event could not be delivered", group=push.lease.group, exc_info=error)
            return "failed"


def _order_processes(group: str, processes: Sequence[str]) -> list[str]:
    """Return the processes in an order that differs between groups, which spreads the load."""
    return sorted(processes, key=lambda process: crc32(f"{group} {process}".encode()))
