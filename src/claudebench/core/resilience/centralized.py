"""The centralized strategy: one process, the owner, decides about all rate limits of a workspace in memory.

The other processes send their calls to the owner over Pub/Sub. Calls that arrive while a process waits for a reply are
in its next message. If there is no reply, the sender becomes the owner. The store has the name of the owner and a copy
of its token buckets. The owner saves each decision there before it returns it. So the next owner continues with the
same counts, and an owner that was replaced without noticing it, for example while it was suspended, cannot admit calls
any more.

Circuits have no owner: `SharedCircuits` decides in each process.

Every user of the store can write to the channels, so all fields have bounds and an invalid message is ignored.
"""

from __future__ import annotations

import asyncio
import secrets
from contextlib import suppress
from functools import partial
from time import perf_counter_ns
from typing import TYPE_CHECKING, Annotated, ClassVar, cast

import msgspec
from msgspec import Meta

from claudebench.core.patterns.label import Pattern
from claudebench.core.resilience.deadline import CallDeadline
from claudebench.core.resilience.enforcement import KEY_MAX
from claudebench.core.resilience.local import RateLimiter, rate_limited
from claudebench.core.resilience.policy import RATES_MAX
from claudebench.core.resilience.shared_circuits import SharedCircuits
from claudebench.core.resilience.strategy import Quota
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.resp import RETRY_AFTER_MS
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.core.telemetry.waits import record_wait
from claudebench.errors import ClaudeBenchError, RateLimited, Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from claudebench.core.resilience.circuit import CallResult, Circuits, Permit
    from claudebench.core.resilience.scope import ResilienceDependencies, ResilienceScope
    from claudebench.core.resilience.strategy import Demand
    from claudebench.core.store.resp import Argument

    WaitingCall = tuple[Sequence[Quota], asyncio.Future[bool]]

CALLS_MAX = 500  # in one message
MESSAGE_MAX = 4_000_000  # bytes; more than CALLS_MAX calls with the longest keys need
_log_invalid = ThrottledLog.to_log("warning")

Count = Annotated[int, Meta(ge=0, le=2**53)]
Key = Annotated[str, Meta(max_length=2 * KEY_MAX)]  # with its rate
Process = Annotated[str, Meta(pattern=r"^[A-Za-z0-9._-]{1,64}$")]
Seconds = Annotated[float, Meta(ge=0, le=1e12)]
BoundedQuota = tuple[Key, Annotated[float, Meta(gt=0, le=1e12)], Count]
BoundedCall = Annotated[tuple[BoundedQuota, ...], Meta(max_length=RATES_MAX)]

READ = LuaScript(__package__, "limit_read")
SAVE = LuaScript(__package__, "limit_save")

OWNER = LuaScript(__package__, "limit_owner")
SCRIPTS = (OWNER, READ, SAVE)
WAITING_MAX = 10_000  # calls of one process that wait for a decision
NUMBER_BITS = 52  # of a random request number, which must fit into `Count`


class QuotaRequest(msgspec.Struct, tag="request", array_like=True, forbid_unknown_fields=True, frozen=True):
    """Calls of one process, each with its quotas."""

    process: Process
    number: Count
    calls: Annotated[tuple[BoundedCall, ...], Meta(max_length=CALLS_MAX)]


class QuotaRefusal(msgspec.Struct, array_like=True, forbid_unknown_fields=True, frozen=True):
    """The refusal of the call with the index `call`: its quota `name` is used up for `wait_s` seconds."""

    call: Count
    name: Key
    wait_s: Seconds


class QuotaReply(msgspec.Struct, tag="reply", array_like=True, forbid_unknown_fields=True, frozen=True):
    """The decisions about the request with this number: all its calls are admitted except the refused ones."""

    number: Count
    refusals: Annotated[tuple[QuotaRefusal, ...], Meta(max_length=CALLS_MAX)] = ()


encode = msgspec.json.Encoder().encode
_decoder: msgspec.json.Decoder[QuotaRequest | QuotaReply] = msgspec.json.Decoder(QuotaRequest | QuotaReply)


def decode(data: bytes) -> QuotaRequest | QuotaReply | None:
    """Return the message, or None if it is invalid."""
    try:
        return _decoder.decode(data[:MESSAGE_MAX])
    except (msgspec.DecodeError, RecursionError) as error:
        _log_invalid("a message about rate limits is invalid and was ignored", error=str(error))
        return None


class QuotaOwner:
    """Decides about the calls of all processes. Its buckets are a copy of those in the store."""

    def __init__(
        self, dependencies: ResilienceDependencies, workspace: str, name: str, clock: Callable[[], float]
    ) -> None:
        self.name = name
        self._dependencies = dependencies
        self._workspace = workspace
        self._clock = clock
        self._limiter = RateLimiter()

    async def decide(self, request: QuotaRequest) -> QuotaReply | None:
        """Admit or refuse each call of a request. Return None if another process has become the owner.

        If the request came from another process, the reply is also published to that process.
        """
        await self._read({name for quotas in request.calls for name, _, _ in quotas})
        now_s = self._clock()
        refusals = list[QuotaRefusal]()
        changed = set[str]()
        for index, quotas in enumerate(request.calls):
            try:
                self._limiter.take([Quota(*quota) for quota in quotas], now_s)
            except RateLimited as error:
                wait_s = cast("int", error.data["retryAfterMs"]) / 1000
                refusals.append(QuotaRefusal(index, str(error.data["limit"]), wait_s))
            else:
                changed.update(name for name, _, _ in quotas)
        reply = QuotaReply(request.number, tuple(refusals))
        return reply if await self._save(request.process, reply, changed, now_s) else None

    async def _read(self, names: Iterable[str]) -> None:
        """Copy the buckets from the store that are not in memory yet."""
        full_at_s = self._limiter.full_at_s
        if missing := [name for name in names if name not in full_at_s]:
            connection = self._dependencies.connection
            given_ms = self._dependencies.given_ms()
            left_ms = await connection.run(READ, self._workspace, given_ms, *missing)
            for name, full_in_ms in zip(missing, left_ms, strict=True):
                full_at_s.setdefault(name, self._clock() + full_in_ms / 1000)

    async def _save(self, receiver: str, reply: QuotaReply, changed: Iterable[str], now_s: float) -> bool:
        """Save buckets and publish the reply, unless another process has become the owner."""
        full_at_s = self._limiter.full_at_s
        buckets: list[str] = []
        for name in changed:
            full_in_ms = (full_at_s.get(name, now_s) - now_s) * 1000
            buckets += (name, f"{full_in_ms:.3f}")
        is_own_request = receiver == self._dependencies.process
        published = ("", b"") if is_own_request else (receiver, encode(reply))
        arguments: tuple[Argument, ...] = (self._dependencies.given_ms(), self.name, *published, *buckets)
        return bool(await self._dependencies.connection.run(SAVE, self._workspace, *arguments))


class CentralizedStrategy:
    """Decides about the calls of this process, and while it is the owner, about all other processes' calls."""

    pattern: ClassVar[Pattern] = Pattern.CENTRALIZED

    def __init__(self, dependencies: ResilienceDependencies, scope: ResilienceScope) -> None:
        self._dependencies = dependencies
        self._scope = scope
        self._process = dependencies.process
        self._timeouts = dependencies.timeouts
        self._connection = dependencies.connection
        self._circuits = SharedCircuits(dependencies, scope)
        self._deadline = CallDeadline(self._timeouts.admission_s, TimeoutError, self._connection.running_clock.now_s)
        self._local_owner: QuotaOwner | None = None  # if this process is the owner
        self._owner_name = ""  # the owner's name, `PROCESS NUMBER`, as far as this process knows
        self._calls: list[WaitingCall] = []
        self._replies: dict[int, asyncio.Future[QuotaReply]] = {}  # by the number of the request
        self._sending: asyncio.Task[None] | None = None
        self._answering: set[asyncio.Task[None]] = set()

    @property
    def circuits(self) -> Circuits:
        """The circuits as this process knows them."""
        return self._circuits.copy

    async def start(self) -> None:
        """Subscribe to messages and circuits."""
        await self._dependencies.pubsub.subscribe(self._channel_of(self._process), self._receive)
        await self._circuits.start()

    async def verify(self) -> None:
        """Find the owner, or become it."""
        await self._find_owner()

    async def drain(self) -> None:
        """Wait for the decisions about calls that have begun."""
        tasks = set(self._answering)
        if self._sending:
            tasks.add(self._sending)
        if tasks:
            await asyncio.wait(tasks)

    async def stop(self) -> None:
        """Stop after the last decision. The next process that sends a request here becomes the owner."""
        await self.drain()
        self._circuits.stop()
        self._dependencies.pubsub.unsubscribe(self._channel_of(self._process))

    async def admit(self, demand: Demand) -> Permit:
        """Admit a call; see `ResilienceStrategy`."""
        if demand.quotas:
            is_decided = await self._take_from_owner(demand.quotas)
            if not is_decided:  # the store does not reply, so count the call in memory
                self._scope.local.limiter.take(demand.quotas, self._scope.local.clock())
        return self._circuits.find_permit(demand) or await self._circuits.admit(demand)

    def report(self, permit: Permit, result: CallResult) -> None:
        """Report how a call ended; see `ResilienceStrategy`."""
        self._circuits.report(permit, result)

    async def _take_from_owner(self, quotas: Sequence[Quota]) -> bool:
        """Use one call of each quota. Return False if the store does not reply.

        Raises:
            RateLimited: a quota is used up.
        """
        if self._connection.is_silent(self._timeouts.admission_s):
            return False
        if len(self._calls) >= WAITING_MAX:
            raise Unavailable("too many calls are waiting for the store", retryAfterMs=RETRY_AFTER_MS, reason="backlog")
        decision: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        self._calls.append((quotas, decision))
        if self._sending is None or self._sending.done():
            self._sending = asyncio.create_task(self._send_calls(), name="send calls to the owner")
        began_ns = perf_counter_ns()
        is_decided = await decision
        record_wait("rate limit", began_ns)
        return is_decided

    async def _send_calls(self) -> None:
        """Request decisions about all waiting calls, one message after the other."""
        while self._calls:
            calls = self._calls[:CALLS_MAX]
            self._calls = self._calls[CALLS_MAX:]
            reply = None
            try:
                call_quotas = tuple(tuple(quotas) for quotas, _ in calls)
                reply = await self._deadline.run(partial(self._request, call_quotas))
            except (ClaudeBenchError, TimeoutError):
                # If the store is down, release the later calls too, so that they do not wait for another timeout.
                if self._connection.is_silent(self._timeouts.quota_owner_s):
                    calls = [*calls, *self._calls]
                    self._calls = []
            finally:
                _settle(calls, reply)

    async def _request(self, calls: tuple[tuple[Quota, ...], ...]) -> QuotaReply:
        """Return the owner's decision about calls. If the owner does not reply in time, replace it and try again."""
        request = QuotaRequest(self._process, secrets.randbits(NUMBER_BITS), calls)
        received: asyncio.Future[QuotaReply] = asyncio.get_running_loop().create_future()
        self._replies[request.number] = received
        try:
            while True:
                if reply := await self._decide(request):
                    return reply
                await asyncio.wait((received,), timeout=self._timeouts.quota_owner_s)
                if not received.done():
                    await self._find_owner(silent=self._owner_name)
                if received.done():  # a late reply may have arrived during `_find_owner`
                    return await received
        finally:
            del self._replies[request.number]

    async def _decide(self, request: QuotaRequest) -> QuotaReply | None:
        """Decide about a request if this process is the owner; else send it to the owner and return None."""
        while True:
            if self._local_owner:
                if reply := await self._local_owner.decide(request):
                    return reply
                await self._find_owner()
            elif await self._send(request):
                return None
            else:  # the owner has ended
                await self._find_owner(silent=self._owner_name)

    async def _find_owner(self, silent: str = "") -> None:
        """Read the owner from the store. Take over if there is none, or if it is the unresponsive owner `silent`."""
        # The name is new each time, so the store rejects late decisions from an earlier time as the owner.
        name = f"{self._process} {secrets.randbits(NUMBER_BITS)}"
        self._owner_name = (await self._connection.run(OWNER, self._scope.workspace, name, silent)).decode()
        if self._owner_name == name:
            self._local_owner = QuotaOwner(self._dependencies, self._scope.workspace, name, self._scope.local.clock)
        elif self._local_owner and self._local_owner.name != self._owner_name:
            self._local_owner = None

    def _send(self, request: QuotaRequest) -> asyncio.Future[int]:
        """Send a request to the owner, and return how many processes receive it."""
        owner_process = self._owner_name.split()[0]
        return self._connection.command("PUBLISH", self._channel_of(owner_process), encode(request))

    def _receive(self, data: bytes) -> None:
        """Handle a message: pass a reply to its waiting request, or answer another process's request in a task."""
        message = decode(data)
        if isinstance(message, QuotaReply):
            received = self._replies.get(message.number)
            if received and not received.done():
                received.set_result(message)
        elif message and message.process != self._process:
            task = asyncio.create_task(self._answer(message), name="decide about calls")
            self._answering.add(task)
            task.add_done_callback(self._answering.discard)

    async def _answer(self, request: QuotaRequest) -> None:
        """Decide about another process's request, or forward it if this process is no longer the owner."""
        with suppress(ClaudeBenchError, TimeoutError):
            async with asyncio.timeout(self._timeouts.admission_s):
                if not self._local_owner:
                    await self._find_owner()
                await self._decide(request)

    def _channel_of(self, process: str) -> str:
        return prefix(self._scope.workspace) + KEYS["quotas"].tail.replace("{process}", process)


def _settle(calls: Sequence[WaitingCall], reply: QuotaReply | None) -> None:
    """Resolve each waiting call: with True if admitted, `RateLimited` if refused, or False if there is no reply."""
    refusals = {refusal.call: refusal for refusal in reply.refusals} if reply else {}
    for index, (_, decision) in enumerate(calls):
        if decision.done():  # its caller has gone
            continue
        if refusal := refusals.get(index):
            decision.set_exception(rate_limited(refusal.name, refusal.wait_s))
        else:
            decision.set_result(reply is not None)
