"""Stores batches, and runs their items on this server.

A processor is a task that claims items and runs them until the batch has ended. It belongs to no request, so a batch
continues after the caller has disconnected. A batch whose processors all stopped is found by the next sweep of any
server (`Maintenance`), which then continues it.

When the lease of claimed items expires, another processor takes them over.
"""

from __future__ import annotations

import asyncio
import contextvars
from contextlib import suppress
from dataclasses import dataclass, field
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from claudebench.base.identity import OWN_AGENT, Identity, Role
from claudebench.base.retry import ExponentialBackoff
from claudebench.core.log.event import TraceContext
from claudebench.core.rpc.context import BatchTurn, Caller, Change
from claudebench.core.rpc.envelope import Metadata
from claudebench.core.store.origin import Origin
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.tracing import NO_TRACER
from claudebench.errors import ClaudeBenchError, NotFound, TimedOut, Unauthorized, Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.core.cluster.members import Members
    from claudebench.core.rpc.dispatcher import Dispatcher
    from claudebench.core.store.connection import Connection
    from claudebench.core.telemetry.tracing import Tracer

ADD = LuaScript(__package__, "batch_add")
TAKE = LuaScript(__package__, "batch_take")
RENEW = LuaScript(__package__, "batch_renew")
CANCEL = LuaScript(__package__, "batch_cancel")
SHOW = LuaScript(__package__, "batch_show")
LIST = LuaScript(__package__, "batch_list")
SCRIPTS = (ADD, TAKE, RENEW, CANCEL, SHOW, LIST)
LIST_MAX = 50
FAILURES_MAX = 1_000
"""How many failures one reply contains."""
BatchState = Literal["receiving", "processing", "completed", "cancelled"]
PROCESSORS_MAX = 64
WORKSPACE_PROCESSORS_MAX = 16  # so that slow batches of one workspace do not stop other workspaces
RENEW_EVERY_S = 1.5
ATTEMPTS_MAX = 3  # of an item that does not end in time
MESSAGE_MAX = 300
_encode = msgspec.json.Encoder(order="sorted").encode
_pack = msgspec.msgpack.encode


class BatchCaller(msgspec.Struct, rename="camel", omit_defaults=True):
    """The caller that created a batch. All items run with its rights.

    `token_hash` identifies the member's token at that time. Once the token is revoked, the remaining items fail.
    """

    address: str
    metadata: Metadata
    identity: Identity = OWN_AGENT
    token_hash: str = ""

    def for_item(self, workspace: str, batch_id: str, idempotency_key: str) -> Caller:
        """Return the caller for one item: the instance `batch:ID`, with the creator's rights and rate limits.

        It does not use the creator's instance id, because each item would then count as the creator's heartbeat.
        """
        instance_id = f"batch:{batch_id.replace('/', ':')}"  # a slash would name a member
        metadata = msgspec.structs.replace(self.metadata, instance_id=instance_id, idempotency_key=idempotency_key)
        creator = Caller(workspace, self.identity, self.metadata, "jsonrpc", self.address)
        return replace(creator, metadata=metadata, batch_creator=creator.limit_key)


class ItemFailure(msgspec.Struct, rename="camel"):
    """The error of an item, whose number in the batch is `index`, from 0.

    With the outcome `unknown`, the item may have had an effect.
    """

    index: int
    code: int
    message: str
    outcome: Literal["done", "not_done", "unknown"]


class BatchItems(NamedTuple):
    """Items of a batch of `total` items, from number `first` on. `method` is '' if the caller has processed them."""

    method: str
    total: int
    first: int
    items: list[Any]


class StoredBatch(NamedTuple):
    """A batch. `done` items were processed, `failed` ones among them; `processor` was the last one to take items."""

    id: str
    state: BatchState
    method: str
    caller: BatchCaller
    processor: str
    total: int
    done: int
    failed: int
    created_ms: int
    ended_ms: int
    failures: Sequence[ItemFailure] = ()

    @property
    def is_running(self) -> bool:
        return self.state == "processing"


class Claim(NamedTuple):
    """Claimed items. `token` proves the claim; without items, all are claimed by other processors."""

    token: str
    items: list[bytes]

    @property
    def first(self) -> int:
        """The number of the first item in the batch."""
        _serial, first, _last, _since_ms = self.token.split()
        return int(first)


_decode_caller = msgspec.json.Decoder(BatchCaller).decode
_decode_failure = msgspec.json.Decoder(ItemFailure).decode


@dataclass(frozen=True, slots=True)
class BatchStore:
    """The batches of all workspaces, with their items and claims."""

    connection: Connection

    async def add(
        self, origin: Origin, batch_id: str, caller: Caller, new: BatchItems, token_hash: str = ""
    ) -> Change[None]:
        """Add items to a batch, and create it with the first ones.

        The items run later with the rights of `caller`. If that is a member, `token_hash` is the hash of their current
        token, so that the remaining items fail once it is revoked.

        Raises:
            Conflict: the batch exists with another method or other items, or earlier items are missing.
            Unauthorized: the batch exists, and was created by another user or with another role.
            LimitReached: the workspace has too many batches, or too large ones.
        """
        texts = [_encode(item).decode() for item in new.items]
        # The caller's idempotency key belongs to this request, not to the items, so it is not stored.
        stored = BatchCaller(caller.address, replace(caller.metadata, idempotency_key=""), caller.identity, token_hash)
        digest = sha256("\n".join(texts).encode()).hexdigest()[:32]  # tells a repeated call from other items
        position = await self.connection.change(
            ADD,
            origin,
            batch_id,
            new.method,
            _encode(stored),
            caller.identity.role,
            new.total,
            new.first,
            digest,
            _pack(texts),
        )
        return Change(position.decode(), result=None)

    async def take(
        self, origin: Origin, batch_id: str, token: str = "", failures: Sequence[ItemFailure] = ()
    ) -> Claim | None:
        """Store the results of the items of a claim, and claim the next ones. Return None after the end of the batch.

        Raises:
            NotFound: the batch does not exist.
        """
        packed = _pack([(failure.index, _encode(failure).decode()) for failure in failures])
        reply = await self.connection.change(TAKE, origin, batch_id, token, packed)
        return Claim(reply[0].decode(), reply[1:]) if reply else None

    async def renew(self, workspace: str, given_ms: str, batch_id: str, token: str) -> bool:
        """Extend a claim; return False if another processor has taken it over or the batch has ended."""
        return bool(await self.connection.run(RENEW, workspace, given_ms, batch_id, token))

    async def cancel(self, origin: Origin, batch_id: str, role: Role) -> Change[None]:
        """End a batch.

        Raises:
            NotFound: the batch does not exist.
            Conflict: the batch has ended.
            Unauthorized: the batch belongs to the operator or to another user.
        """
        position = await self.connection.change(CANCEL, origin, batch_id, role)
        return Change(position.decode(), result=None)

    async def show(self, workspace: str, batch_id: str, after: int = -1) -> StoredBatch:
        """Return a batch with up to 1,000 failures of items after number `after`.

        Raises:
            NotFound: the batch does not exist.
        """
        fields, failures = await self.connection.run(SHOW, workspace, batch_id, after, FAILURES_MAX)
        return _read_batch(fields)._replace(failures=[_decode_failure(failure) for failure in failures])

    async def list(self, workspace: str) -> list[StoredBatch]:
        """Return the 50 newest batches without their failures, running ones first."""
        return [_read_batch(fields) for fields in await self.connection.run(LIST, workspace, LIST_MAX)]


def _read_batch(fields: list[Any]) -> StoredBatch:
    """Parse a batch as the Lua scripts return it: five texts, then five numbers that may be missing."""
    id_, state, method, caller, processor = fields[:5]
    total, done, failed, created_ms, ended_ms = (int(number or 0) for number in fields[5:])
    return StoredBatch(
        id_.decode(),
        state.decode(),
        method.decode(),
        _decode_caller(caller),
        (processor or b"").decode(),
        total,
        done,
        failed,
        created_ms,
        ended_ms,
    )


@dataclass(slots=True)
class BatchRunner:
    """The processors of one server, whose name is `server`. `dispatcher` is set before the first request."""

    store: BatchStore
    server: str
    given_ms: Callable[[], str]  # replaces the store's clock in tests; returns '' in production
    tracer: Tracer = NO_TRACER
    members: Members | None = None
    dispatcher: Dispatcher = field(init=False)
    # By workspace, batch id and processor name.
    _processors: dict[tuple[str, str, str], asyncio.Task[None]] = field(default_factory=dict)

    def join(self, workspace: str, batch_id: str, processor: str = "") -> asyncio.Task[None] | None:
        """Process a batch in the background, and return the processor. Its name defaults to the server's name.

        If 64 processors run on this server, or 16 for the workspace, others process the batch, or a later sweep
        continues it. The result is then None.
        """
        key = (workspace, batch_id, processor or self.server)
        in_workspace = len([name for name, _, _ in self._processors if name == workspace])
        has_room = len(self._processors) < PROCESSORS_MAX and in_workspace < WORKSPACE_PROCESSORS_MAX
        if has_room and key not in self._processors:
            task = asyncio.create_task(self._process(*key), name=f"batch {batch_id}", context=contextvars.Context())
            self._processors[key] = task
            task.add_done_callback(lambda _: self._processors.pop(key))
        return self._processors.get(key)

    def token_hash(self, member: str) -> str:
        """Return the hash of a member's current token, '' for none."""
        account = self.members.by_name.get(member) if self.members else None
        return account.token_hash if account else ""

    async def run(self) -> None:
        """Wait until cancelled, then stop all processors. Other servers continue when the claims have expired."""
        try:
            await asyncio.Event().wait()
        finally:
            tasks = list(self._processors.values())
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _process(self, workspace: str, batch_id: str, processor: str) -> None:
        """Claim and run items until the batch ends. Each claim also stores the results of the previous one."""
        token = ""
        failures = list[ItemFailure]()  # the results of the claim `token`, until they are stored
        backoff = ExponentialBackoff(0.05, 1.0)
        while True:
            try:
                batch = await self.store.show(workspace, batch_id)
                origin = Origin(workspace, processor, TraceContext.of(batch.caller.identity).encode(), self.given_ms())
                while claim := await self.store.take(origin, batch_id, token, failures):
                    token = ""
                    failures = []
                    if claim.items:
                        traceparent = batch.caller.metadata.traceparent
                        with self.tracer.begin("background", f"batch {batch_id}", traceparent, workspace):
                            token, failures = await self._run_claim(workspace, batch_id, batch, claim)
                        backoff.reset()
                    else:  # others process the last items, and may stop before they have finished
                        await backoff.wait()
            except NotFound:
                return
            except ClaudeBenchError:  # the store does not reply; the results are sent again
                await backoff.wait()
            else:
                return

    async def _run_claim(
        self, workspace: str, batch_id: str, batch: StoredBatch, claim: Claim
    ) -> tuple[str, list[ItemFailure]]:
        """Run claimed items, and keep renewing the claim. Return its token and the failures.

        If another processor has taken the claim over, or the batch has ended, cancel the items and return `("", [])`.
        """
        tasks = list[asyncio.Task[ItemFailure | None]]()
        turn = None
        for index, item in enumerate(claim.items, claim.first):
            turn = BatchTurn(turn)  # the items run concurrently, but start in order
            key = f"batch:{batch_id}:{batch.created_ms}:{index}"
            caller = replace(batch.caller.for_item(workspace, batch_id, key), turn=turn)
            tasks.append(asyncio.create_task(self._run_item(batch, index, item, caller)))
        try:
            while True:
                _, running = await asyncio.wait(tasks, timeout=RENEW_EVERY_S)
                if not running:
                    break
                with suppress(Unavailable, TimedOut):
                    if not await self.store.renew(workspace, self.given_ms(), batch_id, claim.token):
                        return "", []
            return claim.token, [failure for task in tasks if (failure := task.result())]
        finally:
            for task in tasks:
                task.cancel()

    async def _run_item(self, batch: StoredBatch, index: int, item: bytes, caller: Caller) -> ItemFailure | None:
        """Call the batch's method with one item. Return the failure, or None on success.

        After a temporary error, such as a rate limit, the call is repeated with the same idempotency key.
        """
        backoff = ExponentialBackoff(0.1, 5.0)
        member = caller.identity.member
        while True:
            try:
                # `or None`: a batch without a hash must not match the '' of a removed member.
                if member and self.token_hash(member) != (batch.caller.token_hash or None):
                    return ItemFailure(index, Unauthorized.code, f"the token of {member} was revoked", "not_done")
                await self.dispatcher.dispatch(batch.method, item, caller)
            except ClaudeBenchError as error:
                if error.outcome == "done":  # by an earlier attempt, whose reply was lost
                    return None
                delay_s = _retry_delay_s(error, backoff)
                if delay_s is None:
                    return ItemFailure(index, error.code, error.message[:MESSAGE_MAX], error.outcome)
            else:
                return None
            finally:
                if caller.turn:
                    caller.turn.end()  # lets the next item start, even if this one was refused
            caller = replace(caller, turn=None)
            await asyncio.sleep(delay_s)


def _retry_delay_s(error: ClaudeBenchError, backoff: ExponentialBackoff) -> float | None:
    """Count a failure in `backoff`, and return the delay before the next attempt, or None if the error is final."""
    delay_s = backoff.next_s()
    retry_after_ms = error.data.get("retryAfterMs")
    if isinstance(retry_after_ms, int | float):
        return max(delay_s, retry_after_ms / 1000)
    is_temporary = isinstance(error, Unavailable) or (isinstance(error, TimedOut) and backoff.failures < ATTEMPTS_MAX)
    return delay_s if is_temporary else None
