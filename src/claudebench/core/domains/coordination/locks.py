"""`lock.*`: locks with a lease, so that one instance at a time does something.

The store is authoritative. A lock is free, or held by one instance until its lease ends. The holder renews the lease by
acquiring the lock again. It keeps a lock whose lease has ended until another instance takes it.

A holder that was paused can continue after its lease has ended. So each new holder gets a higher term, as a fencing
token: whatever the lock protects should refuse a lower term than it has seen.

On each server, only the first waiting call tries to take a lock. Otherwise a hundred waiting calls would need a hundred
calls to the store after each release, and the fastest one would win. When the first call ends, the next one tries at
once, so no release is missed. The first calls of several servers compete.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Annotated, NamedTuple, Protocol

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.log.type_filter import compile_filter
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import Policy
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.rpc.envelope import InstanceId, Name
from claudebench.core.rpc.event_waits import AwaitedState, EventWaits
from claudebench.core.store.script import LuaScript
from claudebench.errors import LimitReached, Stale

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

ACQUIRE = LuaScript(__package__, "lock_acquire")
RELEASE = LuaScript(__package__, "lock_release")
LIST = LuaScript(__package__, "lock_list")
SCRIPTS = (ACQUIRE, RELEASE, LIST)
LISTED_MAX = 1_000
NOT_LIMITED = Policy(rate=None, breaker=None, timeout_s=70.0)
"""The policy of lock commands. It has no rate limit or breaker, because a refused renewal would lose the lock."""
INSTANCES_MAX = 1_000  # that wait for one lock
PLACE_KEPT_S = 5.0  # an instance keeps its place in line after a call times out, since a long wait takes several calls


class LockRequest(msgspec.Struct, rename="camel", forbid_unknown_fields=True, kw_only=True):
    name: Annotated[Name, Meta(description="Name of the lock")]
    instance_id: Annotated[InstanceId, Meta(description="The instance that has or wants the lock")]
    term: Annotated[int, Meta(ge=1, description="Fail if the lock is not held under this term any more")] | None = None


class LockAcquire(LockRequest):
    lease_ms: Annotated[
        int, Meta(ge=100, le=86_400_000, description="Time until others can take the lock unless it is renewed, in ms")
    ] = 30_000
    timeout_ms: Annotated[int, Meta(ge=0, le=60_000, description="How long to wait for the lock, in milliseconds")] = 0


class LockState(msgspec.Struct, rename="camel"):
    """Whether the instance has the lock now. Without `holder`, the lock is free."""

    held: bool
    term: Annotated[int, Meta(description="Fencing token: higher than the terms of all earlier holders")]
    lease_ms: Annotated[int, Meta(description="The rest of the lease, in milliseconds")]
    holder: str | UnsetType = UNSET


class HeldLock(msgspec.Struct, rename="camel"):
    name: str
    holder: str
    term: int
    lease_ms: Annotated[int, Meta(description="The rest of the lease, in milliseconds")]


class LockList(msgspec.Struct):
    """At most 1,000 locks by name. `total` is the number of all held locks."""

    locks: list[HeldLock]
    total: int


class LockAcquired(EventPayload):
    """The new holder. `previousEndMs` is the end of a lease that was not released, in Unix milliseconds."""

    name: str
    holder: str
    term: int
    lease_ms: int
    previous_holder: str | UnsetType = UNSET
    previous_end_ms: int | UnsetType = UNSET


class LockReleased(EventPayload):
    """The former holder and its term."""

    name: str
    holder: str
    term: int


EVENTS = (
    EventType("lock.acquired", "an instance has got a lock; renewals have no event", LockAcquired),
    EventType("lock.released", "the holder released a lock", LockReleased),
)
RELEASES = compile_filter(frozenset({"lock.released"}))


class LockOwner(NamedTuple):
    """The holder of a lock, its term and the rest of its lease."""

    holder: str
    term: int
    left_ms: int


class LockTable(Protocol):
    """The locks of all workspaces. Terms only increase. The actor of an origin is the instance."""

    async def acquire(
        self, origin: Origin, name: str, term: int | None, lease_ms: int, *, is_next: bool = True
    ) -> Change[LockOwner]:
        """Take a free lock, or renew its lease; return the holder after that, or '' if the lock is free.

        If others wait for the lock, `is_next` is false, and the actor can only renew it.

        Raises:
            Stale: `term` was given, and the actor does not hold the lock under it.
            LimitReached: 10,000 locks of the workspace are held.
        """

    async def release(self, origin: Origin, name: str, term: int | None) -> Change[int]:
        """Free a lock and return its term. Raise `Stale` if the actor does not hold it."""

    async def list(self, workspace: str, given_ms: str) -> LockList: ...


@dataclass(frozen=True, slots=True)
class StoreLocks:
    """Locks in Redis or Valkey."""

    connection: Connection

    async def acquire(
        self, origin: Origin, name: str, term: int | None, lease_ms: int, *, is_next: bool = True
    ) -> Change[LockOwner]:
        """Take or renew a lock, and return its holder. Unless the actor `is_next` in line, it can only renew."""
        position, holder, *rest = await self.connection.change(
            ACQUIRE, origin, name, term or "", lease_ms, int(is_next)
        )
        return Change(position.decode(), LockOwner(holder.decode(), *rest))

    async def release(self, origin: Origin, name: str, term: int | None) -> Change[int]:
        position, released_term = await self.connection.change(RELEASE, origin, name, term or "")
        return Change(position.decode(), released_term)

    async def list(self, workspace: str, given_ms: str) -> LockList:
        total, *rows = await self.connection.read_confirmed(LIST, workspace, given_ms, LISTED_MAX)
        locks = [HeldLock(name.decode(), holder.decode(), term, left_ms) for name, holder, term, left_ms in rows]
        return LockList(sorted(locks, key=lambda lock: lock.name), total)


@dataclass(slots=True)
class _PlaceInLine:
    """The place of an instance in the line of a lock: its waiting calls, usually one, and the timer that ends it."""

    calls: set[asyncio.Future[None]] = field(default_factory=set)  # each resolves when it is the instance's turn
    end: asyncio.TimerHandle | None = None


class LockQueues:
    """The calls on this server that wait for a lock."""

    def __init__(self) -> None:
        # by workspace and lock: instance -> its place, also for a short time without a call
        self._queues: defaultdict[tuple[str, str], dict[str, _PlaceInLine]] = defaultdict(dict)

    def is_empty(self, workspace: str, lock: str) -> bool:
        """Whether no call waits for the lock."""
        return not any(place.calls for place in self._queues.get((workspace, lock), {}).values())

    @asynccontextmanager
    async def wait(self, context: Context, lock: str, instance: str, end_s: float) -> AsyncIterator[bool]:
        """Wait until the instance is first in line for a lock, and hold that place during the block.

        Yield False if the monotonic time `end_s` passed, or the caller disconnected, before that. After a timeout the
        instance keeps its place for `PLACE_KEPT_S`, so that it can continue to wait with another call.

        Raises:
            LimitReached: 1,000 instances wait for the lock.
        """
        key = (context.workspace, lock)
        queue = self._queues[key]
        if len(queue) >= INSTANCES_MAX and instance not in queue:
            raise LimitReached(
                "too many calls wait for this lock; try again later", reason="waiting", limit=INSTANCES_MAX
            )
        loop = asyncio.get_running_loop()
        turn: asyncio.Future[None] = loop.create_future()
        place = queue.setdefault(instance, _PlaceInLine())
        place.calls.add(turn)
        # This completes `turn` at once if no waiting instance is ahead in the line.
        _begin_first_turn(queue)
        try:
            with context.begin_wait(f"lock {lock}"):
                await context.wait(turn, end_s - monotonic())
            yield turn.done() and not context.is_closed
        finally:
            # Restart the timer that gives up the instance's place, and wake the first waiter.
            place.calls.remove(turn)
            if place.end:
                place.end.cancel()
            keep_place_s = PLACE_KEPT_S if monotonic() >= end_s else 0
            place.end = loop.call_later(keep_place_s, self._leave, key, instance)
            _begin_first_turn(queue)

    def _leave(self, key: tuple[str, str], instance: str) -> None:
        """Remove the instance's place in line, unless it has a waiting call again."""
        queue = self._queues[key]
        if not queue[instance].calls:
            del queue[instance]
        if not queue:
            del self._queues[key]


def _begin_first_turn(queue: dict[str, _PlaceInLine]) -> None:
    """Wake all calls of the first instance in line that has waiting calls, so that they try to take the lock."""
    first = next((place.calls for place in queue.values() if place.calls), ())
    for turn in first:
        if not turn.done():
            turn.set_result(None)


@handler("lock.acquire", right="work", consistency=Consistency.LINEARIZABLE, policy=NOT_LIMITED, idempotent=True)
async def acquire(
    request: LockAcquire, context: Context, locks: LockTable, queues: LockQueues, waits: EventWaits
) -> LockState:
    """Take a lock, or renew its lease. With `timeoutMs`, wait until it is free. The first call in line gets it."""
    end_s = monotonic() + request.timeout_ms / 1000
    origin = context.origin(request.instance_id)
    instance = request.instance_id
    acquire_lock = partial(locks.acquire, origin, request.name, request.term, request.lease_ms)
    change = await acquire_lock(is_next=queues.is_empty(context.workspace, request.name))
    if change.result.holder != instance and request.timeout_ms:
        async with queues.wait(context, request.name, instance, end_s) as is_next:
            # Try again after each release, and when the holder's lease ends.
            lock = AwaitedState(
                request.name,
                RELEASES,
                read=partial(acquire_lock, is_next=is_next),
                is_final=lambda change: change.result.holder == instance,
                changes_in_s=lambda change: max(change.result.left_ms, 1) / 1000,
                name=f"lock {request.name}",
            )
            change = await waits.wait(context, lock, end_s - monotonic() if is_next else 0)
    holder, term, left_ms = context.record_change(change)
    return LockState(holder == instance, term, left_ms, holder or UNSET)


@handler("lock.release", right="work", consistency=Consistency.LINEARIZABLE, policy=NOT_LIMITED)
async def release(request: LockRequest, context: Context, locks: LockTable) -> LockState:
    """Release a lock, so that another instance can take it."""
    change = await locks.release(context.origin(request.instance_id), request.name, request.term)
    return LockState(held=False, term=context.record_change(change), lease_ms=0)


@handler("lock.list", right="read", consistency=Consistency.LINEARIZABLE, changes=False)
async def list_(request: EmptyRequest, context: Context, locks: LockTable) -> LockList:  # noqa: ARG001
    """List the locks that are held now."""
    return await locks.list(context.workspace, context.given_ms)


COMMANDS = (acquire, release, list_)
_LOCK = {"name": "deploy", "instanceId": "worker-1"}
_GIVEN = (("lock.acquire", _LOCK),)
EXAMPLES = {
    "lock.acquire": CommandDocs(
        (
            Example("a free lock", _LOCK, {"held": True, "term": 1, "leaseMs": 30_000, "holder": "worker-1"}),
            Example(
                "a lock of another instance",
                {"name": "deploy", "instanceId": "worker-2"},
                {"held": False, "term": 1, "leaseMs": 29_990, "holder": "worker-1"},
                given=_GIVEN,
            ),
        ),
        errors=(Stale, LimitReached),
    ),
    "lock.release": CommandDocs(
        (Example("a lock of the caller", _LOCK, {"held": False, "term": 1, "leaseMs": 0}, given=_GIVEN),),
        errors=(Stale,),
    ),
    "lock.list": CommandDocs(
        (
            Example(
                "one lock",
                {},
                {"locks": [{"name": "deploy", "holder": "worker-1", "term": 1, "leaseMs": 29_990}], "total": 1},
                given=_GIVEN,
            ),
        )
    ),
}
