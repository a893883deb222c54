"""`state.*`: small values that all instances of a workspace share.

The store is authoritative, unless etcd is configured. Each write names the version that it replaces, so no write is
lost unnoticed: if another write came first, the call fails with the current version. Values do not expire.

Sites (installations with separate stores) that write the same key independently also pass their `site`. A vector clock
then orders the writes. To copy a value to another site, pass its `data`, `site`, `clock` and `writtenMs` there. Values
that were written independently remain as siblings until a write replaces them, or until `merge` makes one value of
them.

What can go wrong: a key that is deleted at one site comes back when another site sends its value.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Annotated, NamedTuple, Protocol

import msgspec
from msgspec import UNSET, Meta, Raw, UnsetType

from claudebench.core.domains.coordination.siblings import (
    DATA_BYTES_MAX,
    Clock,
    MergeStrategy,
    SiteValue,
    add_value,
    join_clocks,
    merge,
)
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.log.type_filter import compile_filter
from claudebench.core.resilience.policy import WAITING
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.rpc.envelope import Name
from claudebench.core.rpc.event_waits import AwaitedState, EventWaits
from claudebench.core.rpc.validation import check_size
from claudebench.core.store.script import LuaScript
from claudebench.errors import Conflict, InvalidParams, LimitReached, Stale

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

READ = LuaScript(__package__, "state_read")
WRITE = LuaScript(__package__, "state_write")
DELETE = LuaScript(__package__, "state_delete")
LIST = LuaScript(__package__, "state_keys")
SCRIPTS = (READ, WRITE, DELETE, LIST)
CHANGES = compile_filter(frozenset({"state.changed", "state.deleted"}))
ROUNDS_MAX = 100  # attempts to read, combine and write a key that others keep changing


class StateKey(msgspec.Struct):
    key: str
    version: int


class StoredState(NamedTuple):
    """What a key contains: `data`, or the values of sites. `now_ms` is the time of the store."""

    version: int
    data: bytes
    values: list[SiteValue]
    now_ms: int


def decode_state(now_ms: int, version: int, document: bytes, siblings: int) -> StoredState:
    """Parse a stored key. `document` is plain JSON if the count `siblings` is 0, and else a list of site values."""
    if siblings:
        return StoredState(version, data=b"", values=msgspec.json.decode(document, type=list[SiteValue]), now_ms=now_ms)
    return StoredState(version, document, values=[], now_ms=now_ms)


class SharedState(Protocol):
    """Stores versioned keys. A change fails with Stale unless `version` is the current one."""

    async def read(self, workspace: str, given_ms: str, key: str) -> StoredState: ...

    async def write(self, origin: Origin, key: str, version: int, content: Raw | list[SiteValue]) -> Change[int]:
        """Write a value, or the values of sites, and return the new version."""

    async def delete(self, origin: Origin, key: str, version: int) -> str:
        """Delete a key, and return the position of the event."""

    async def list(self, workspace: str, after: str, limit: int) -> list[StateKey]: ...


@dataclass(frozen=True, slots=True)
class StoreState:
    """Shared state in Redis or Valkey."""

    connection: Connection

    async def read(self, workspace: str, given_ms: str, key: str) -> StoredState:
        return decode_state(*await self.connection.read_confirmed(READ, workspace, given_ms, key))

    async def write(self, origin: Origin, key: str, version: int, content: Raw | list[SiteValue]) -> Change[int]:
        """Write a value, or a list of the sites' values, if the key is still at `version`. Return the new version."""
        siblings = len(content) if isinstance(content, list) else 0
        position, new_version = await self.connection.change(
            WRITE, origin, key, version, msgspec.json.encode(content), siblings
        )
        return Change(position.decode(), new_version)

    async def delete(self, origin: Origin, key: str, version: int) -> str:
        (position,) = await self.connection.change(DELETE, origin, key, version)
        return str(position, "ascii")

    async def list(self, workspace: str, after: str, limit: int) -> list[StateKey]:
        fields = await self.connection.read_confirmed(LIST, workspace, after, limit)
        return [StateKey(key.decode(), version) for key, version in zip(fields[::2], fields[1::2], strict=True)]


class StateKeyRequest(EmptyRequest, kw_only=True):
    key: Annotated[Name, Meta(description="Key of the value")]


class StateGet(StateKeyRequest, kw_only=True):
    after_version: Annotated[
        int, Meta(ge=0, description="With a timeout, wait until the version differs from this")
    ] = 0
    timeout_ms: Annotated[int, Meta(ge=0, le=60_000, description="How long to wait for a change, in milliseconds")] = 0


class StateDelete(StateKeyRequest, kw_only=True):
    expected_version: Annotated[int, Meta(ge=1, description="Version that the call deletes")]


class StateList(EmptyRequest, kw_only=True):
    after: Annotated[str, Meta(max_length=128, description="Only keys after this one")] = ""
    limit: Annotated[int, Meta(ge=1, le=1_000, description="Maximum number of keys")] = 100


class StateSync(StateKeyRequest, kw_only=True):
    data: Annotated[Raw, Meta(description="The value: any JSON of up to 64 KiB")] | UnsetType = UNSET
    expected_version: (
        Annotated[int, Meta(ge=0, description="Version that the call replaces; 0 if the key must not exist")] | None
    ) = None
    site: Annotated[Name | None, Meta(description="Name of the site that writes, if several do so apart")] = None
    clock: Annotated[
        dict[Name, Annotated[int, Meta(ge=1)]] | None,
        Meta(description="For a value from another site: the last write of each site in it. Replaces the version"),
    ] = None
    written_ms: Annotated[
        int, Meta(ge=0, description="For such a value: its time, in Unix milliseconds; 0 for now")
    ] = 0
    merge: Annotated[
        MergeStrategy | None, Meta(description="How to make one value of siblings: union, largest or newest")
    ] = None


class StateWritten(msgspec.Struct, rename="camel"):
    """The new version, and all siblings if there are several. `data` is the result of a merge."""

    version: int
    siblings: list[SiteValue] | UnsetType = UNSET
    data: Raw | UnsetType = UNSET


class StateEntry(msgspec.Struct, rename="camel"):
    """A value and its version, or its siblings. A key without a value has the version 0."""

    version: int
    data: Raw | UnsetType = UNSET
    site: str | UnsetType = UNSET
    clock: Clock | UnsetType = UNSET
    written_ms: int | UnsetType = UNSET
    siblings: list[SiteValue] | UnsetType = UNSET


class StateDeletion(msgspec.Struct):
    deleted: bool


class StateKeys(msgspec.Struct, rename="camel"):
    """Keys by name. Pass `nextAfter` as `after` to get more."""

    keys: list[StateKey]
    has_more: bool
    next_after: str | UnsetType = UNSET


class StateChanged(EventPayload):
    """A key's new version. `siblings` is 0 for a key without sites, and 2 or more if sites wrote conflicting values."""

    key: str
    version: int
    siblings: int


class StateDeleted(EventPayload):
    """The last version of the key."""

    key: str
    version: int


EVENTS = (
    EventType("state.changed", "a value of the shared state was written", StateChanged),
    EventType("state.deleted", "a key of the shared state was deleted", StateDeleted),
)


async def replace_value(
    state: SharedState, context: Context, key: str, version: int, data: Raw, *, site: str
) -> StateWritten:
    """Write a value that replaces `version` and all its siblings, with the next clock of the site."""
    stored = await state.read(context.workspace, context.given_ms, key)
    if version > stored.version:  # another call could make it valid, with writes that this clock does not include
        raise Stale(
            "the value does not have this version yet; read it, then retry", current=stored.version, about="state"
        )
    clock = join_clocks(stored.values)
    # The time makes it later than former writes of the site, also after a deletion or the restore of a backup.
    clock[site] = max(clock.get(site, 0) + 1, stored.now_ms)
    value = SiteValue(data, site, clock, stored.now_ms)
    return StateWritten(context.record_change(await state.write(context.origin(), key, version, [value])))


async def combine_values(
    state: SharedState, context: Context, key: str, new: SiteValue | None, strategy: MergeStrategy | None
) -> StateWritten:
    """Add a value, merge the siblings, or both. If the key changes meanwhile, compute the result again."""
    origin = context.origin()  # all rounds use the same idempotency key
    for _ in range(ROUNDS_MAX):
        stored = await state.read(context.workspace, context.given_ms, key)
        if stored.data:
            raise Conflict("the value has no clock; write it once with expectedVersion and site")
        values = stored.values
        if new:
            written_ms = new.written_ms or stored.now_ms
            values = add_value(values, SiteValue(new.data, new.site, new.clock, written_ms))
        merged = None
        if strategy and len(values) > 1:
            merged = merge(values, strategy)
            values = [merged]
        if values == stored.values:
            return _describe_written(stored.version, values, merged)
        with suppress(Stale):
            change = await state.write(origin, key, stored.version, values)
            return _describe_written(context.record_change(change), values, merged)
    raise Conflict("other calls change this key all the time; retry later")


def _describe_written(version: int, values: list[SiteValue], merged: SiteValue | None) -> StateWritten:
    """Build the reply to a write. It lists the values only if they conflict, and has data only after a merge."""
    return StateWritten(version, values if len(values) > 1 else UNSET, merged.data if merged else UNSET)


def _describe(stored: StoredState) -> StateEntry:
    """Build the reply of `state.get`: one site's value with its clock, a plain value, or conflicting siblings."""
    if len(stored.values) == 1:
        (value,) = stored.values
        return StateEntry(stored.version, value.data, value.site, value.clock, value.written_ms)
    return StateEntry(stored.version, data=Raw(stored.data) if stored.data else UNSET, siblings=stored.values or UNSET)


@handler("state.sync", right="work")
async def sync(request: StateSync, context: Context, state: SharedState) -> StateWritten:
    """Write a value that all instances share, if its version is still the expected one."""
    _check(request)
    if request.data is UNSET:  # only merge the existing siblings
        return await combine_values(state, context, request.key, new=None, strategy=request.merge)
    if request.site and request.clock:  # a value copied from another site
        value = SiteValue(request.data, request.site, request.clock, request.written_ms)
        return await combine_values(state, context, request.key, value, request.merge)
    version = request.expected_version or 0
    if request.site:
        return await replace_value(state, context, request.key, version, request.data, site=request.site)
    return StateWritten(context.record_change(await state.write(context.origin(), request.key, version, request.data)))


def _check(request: StateSync) -> None:
    """Refuse fields that do not fit together."""
    if request.data is UNSET:
        if request.merge is None:
            raise _invalid("data", "is required, unless `merge` makes one value of siblings")
        return
    check_size("data", bytes(request.data), DATA_BYTES_MAX)
    if request.clock is None and request.merge:
        raise _invalid("merge", "is only for siblings; omit it, or pass the `clock` of a value from another site")
    if request.clock is None and request.expected_version is None:
        raise _invalid("expectedVersion", "is required; use 0 if the key must not exist")
    if request.clock is not None and request.site not in request.clock:
        raise _invalid("clock", "must contain the last write of `site`")


def _invalid(path: str, message: str) -> InvalidParams:
    return InvalidParams(f"{path} {message}", errors=[{"path": path, "message": message}])


@handler("state.get", right="read", changes=False, policy=WAITING)
async def get(request: StateGet, context: Context, state: SharedState, waits: EventWaits) -> StateEntry:
    """Return a shared value with its version. With `timeoutMs`, wait for a version other than `afterVersion`."""
    changed = AwaitedState(
        request.key,
        CHANGES,
        partial(state.read, context.workspace, context.given_ms, request.key),
        is_final=lambda stored: stored.version != request.after_version,
        name=f"key {request.key}",
    )
    return _describe(await waits.wait(context, changed, request.timeout_ms / 1000))


@handler("state.list", right="read", changes=False)
async def list_(request: StateList, context: Context, state: SharedState) -> StateKeys:
    """List the keys of the shared values."""
    keys = await state.list(context.workspace, request.after, request.limit + 1)
    page = keys[: request.limit]
    has_more = len(keys) > request.limit
    return StateKeys(page, has_more, page[-1].key if has_more else UNSET)


@handler("state.delete", right="work")
async def delete(request: StateDelete, context: Context, state: SharedState) -> StateDeletion:
    """Delete a shared value, if its version is still the expected one."""
    context.position = await state.delete(context.origin(), request.key, request.expected_version)
    return StateDeletion(deleted=True)


COMMANDS = (sync, get, list_, delete)
_FIRST_WRITE = ("state.sync", {"key": "limits/builds", "data": {"parallel": 4}, "expectedVersion": 0})
_SITES = tuple(
    ("state.sync", {"key": "colours", "data": [colour], "site": site, "clock": {site: 1}, "writtenMs": 1})
    for site, colour in (("berlin", "red"), ("oslo", "blue"))
)
EXAMPLES = {
    "state.sync": CommandDocs(
        (
            Example(
                "the second version of a value",
                _FIRST_WRITE[1] | {"expectedVersion": 1},
                {"version": 2},
                given=(_FIRST_WRITE,),
            ),
            Example(
                "make one value of those that two sites wrote apart",
                {"key": "colours", "merge": "union"},
                {"version": 3, "data": ["red", "blue"]},
                given=_SITES,
            ),
        ),
        errors=(Stale, Conflict, LimitReached),
    ),
    "state.get": CommandDocs(
        (
            Example(
                "a value", {"key": "limits/builds"}, {"version": 1, "data": {"parallel": 4}}, given=(_FIRST_WRITE,)
            ),
            Example("a key without a value", {"key": "limits/builds"}, {"version": 0}),
        )
    ),
    "state.list": CommandDocs(
        (
            Example(
                "one key",
                {},
                {"keys": [{"key": "limits/builds", "version": 1}], "hasMore": False},
                given=(_FIRST_WRITE,),
            ),
        )
    ),
    "state.delete": CommandDocs(
        (Example("a value", {"key": "limits/builds", "expectedVersion": 1}, {"deleted": True}, given=(_FIRST_WRITE,)),),
        errors=(Stale,),
    ),
}
