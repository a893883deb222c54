"""Calls the Lua scripts of batches. When the lease of claimed items expires, another processor takes them over."""

from __future__ import annotations

from dataclasses import dataclass
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from claudebench.core.rpc.context import Caller, Change, Role
from claudebench.core.rpc.envelope import Metadata
from claudebench.core.store.script import LuaScript

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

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
_encode = msgspec.json.Encoder(order="sorted").encode
_pack = msgspec.msgpack.encode


class BatchCaller(msgspec.Struct, rename="camel", omit_defaults=True):
    """The caller that created a batch. All items run with its rights."""

    role: Role
    address: str
    metadata: Metadata

    def for_item(self, workspace: str, batch_id: str, idempotency_key: str) -> Caller:
        """Return the caller of an item, the instance `batch:ID`: the id of the caller itself would be a heartbeat."""
        instance_id = f"batch:{batch_id}"
        metadata = msgspec.structs.replace(self.metadata, instance_id=instance_id, idempotency_key=idempotency_key)
        creator = Caller(workspace, self.role, self.metadata, "jsonrpc", self.address)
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
        return int(self.token.split()[1])


_decode_caller = msgspec.json.Decoder(BatchCaller).decode
_decode_failure = msgspec.json.Decoder(ItemFailure).decode


@dataclass(frozen=True, slots=True)
class BatchStore:
    connection: Connection

    async def add(self, origin: Origin, batch_id: str, caller: Caller, new: BatchItems) -> Change[None]:
        """Add items to a batch, and create it with the first ones.

        Raises:
            Conflict: the batch exists with another method or other items, or earlier items are missing.
            LimitReached: the workspace has too many batches, or too large ones.
        """
        texts = [_encode(each).decode() for each in new.items]
        stored = BatchCaller(caller.role, caller.address, msgspec.structs.replace(caller.metadata, idempotency_key=""))
        digest = sha256("\n".join(texts).encode()).hexdigest()[:32]
        position = await self.connection.change(
            ADD,
            origin,
            batch_id,
            new.method,
            _encode(stored),
            caller.role,
            new.total,
            new.first,
            digest,
            _pack(texts),
        )
        return Change(position.decode(), None)

    async def take(
        self, origin: Origin, batch_id: str, token: str = "", failures: Sequence[ItemFailure] = ()
    ) -> Claim | None:
        """Store the results of the items of a claim, and claim the next ones. Return None after the end of the batch.

        Raises:
            NotFound: the batch does not exist.
        """
        packed = _pack([(each.index, _encode(each).decode()) for each in failures])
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
            Unauthorized: the batch is that of the operator.
        """
        position = await self.connection.change(CANCEL, origin, batch_id, role)
        return Change(position.decode(), None)

    async def show(self, workspace: str, batch_id: str, after: int = -1) -> StoredBatch:
        """Return a batch with up to 1,000 failures of items after number `after`.

        Raises:
            NotFound: the batch does not exist.
        """
        fields, failures = await self.connection.run(SHOW, workspace, batch_id, after, FAILURES_MAX)
        return _read_batch(fields)._replace(failures=[_decode_failure(each) for each in failures])

    async def list(self, workspace: str) -> list[StoredBatch]:
        """Return the 50 newest batches without their failures, running ones first."""
        return [_read_batch(each) for each in await self.connection.run(LIST, workspace, LIST_MAX)]


def _read_batch(fields: list[Any]) -> StoredBatch:
    id_, state, method, caller, processor = fields[:5]
    total, done, failed, created_ms, ended_ms = (int(each or 0) for each in fields[5:])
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
