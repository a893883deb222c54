"""Batches on a clock that the test sets: processors that stop, fail or come back late."""

from __future__ import annotations

import asyncio
import random
from collections import Counter, defaultdict
from typing import TYPE_CHECKING, Any, cast

import msgspec
import pytest
from tests.scripts.script_ledger import HOUR, SECOND

from claudebench.base.identity import OPERATOR
from claudebench.core.domains.coordination.batch_runner import (
    BatchCaller,
    BatchItems,
    BatchRunner,
    BatchStore,
    Claim,
    ItemFailure,
)
from claudebench.core.rpc.context import Caller
from claudebench.core.rpc.envelope import CommandResult, Metadata
from claudebench.core.store.keys import KEYS, prefix
from claudebench.errors import Conflict, InvalidParams, LimitReached, RateLimited, TimedOut, Unauthorized
from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger

    from claudebench.core.domains.coordination.batch_runner import StoredBatch
    from claudebench.core.rpc.dispatcher import Dispatcher

LEASE_MS = 5 * SECOND
CALLER = Caller()


class WorkspaceBatches:
    """The batches of a test's workspace, on the clock of its ledger."""

    def __init__(self, ledger: Ledger) -> None:
        self.ledger = ledger
        self.store = BatchStore(ledger.connection)

    async def add(self, size: int, batch_id: str = "b", caller: Caller = CALLER, **changes: Any) -> str:
        """Add a batch of numbered items and return the position of its event."""
        new = BatchItems("task.create", size, 0, [{"text": str(n)} for n in range(size)])._replace(**changes)
        return (await self.store.add(self.ledger.origin("a"), batch_id, caller, new)).position

    async def take(self, processor: str, done: Claim | None = None, *failures: ItemFailure) -> Claim | None:
        """Report the items of a claim as processed, and claim the next ones."""
        return await self.store.take(self.ledger.origin(processor), "b", done.token if done else "", failures)

    async def show(self) -> StoredBatch:
        """Return the batch."""
        return await self.store.show(self.ledger.workspace, "b")

    async def have_ended(self) -> bool:
        """Return whether the batch has ended."""
        return not (await self.show()).is_running


@pytest.fixture
def batches(ledger: Ledger) -> WorkspaceBatches:
    """The batches of a new workspace."""
    return WorkspaceBatches(ledger)


@pytest.mark.parametrize("seed", range(5))
async def test_each_item_counts_once_when_processors_stop_at_random(batches: WorkspaceBatches, seed: int) -> None:
    """Four processors share a batch; some are paused beyond their lease. It ends when each item was processed."""
    draw = random.Random(seed)
    await batches.add(300)
    working: list[tuple[str, Claim]] = []
    runs: Counter[bytes] = Counter()
    reported: set[bytes] = set()
    while (await batches.show()).is_running:
        if working and draw.random() < 0.8:
            processor, claim = working.pop(draw.randrange(len(working)))
            reported.update(claim.items)
        else:
            processor = f"p-{draw.randrange(4)}"
            claim = None
        taken = await batches.take(processor, claim)
        if taken and taken.items:
            runs.update(taken.items)
            working.append((processor, taken))
        batches.ledger.now_ms += draw.choice((10, 100, LEASE_MS // 2))

    batch = await batches.show()
    assert (batch.state, batch.done, batch.failed, len(reported)) == ("completed", 300, 0, 300)
    assert max(runs.values()) > 1, "no processor was too slow"


async def test_a_late_processor_cannot_report_items_of_its_successor(batches: WorkspaceBatches) -> None:
    """After the lease, another processor gets the same items, and only its result counts."""
    await batches.add(20)
    first = await batches.take("slow")
    assert first
    assert await batches.store.renew(batches.ledger.workspace, str(batches.ledger.now_ms), "b", first.token)
    assert await batches.take("fast") == Claim("", []), "all items are claimed"
    batches.ledger.now_ms += LEASE_MS

    second = await batches.take("fast")
    assert second
    assert second.items == first.items
    failure = ItemFailure(3, -32602, "late", "not_done")
    assert await batches.take("slow", first, failure) == Claim("", [])
    assert not await batches.store.renew(batches.ledger.workspace, str(batches.ledger.now_ms), "b", first.token)
    assert (await batches.show()).done == 0

    assert await batches.take("fast", second) is None
    batch = await batches.show()
    assert (batch.state, batch.done, batch.failures, batch.processor) == ("completed", 20, [], "fast")


async def test_items_are_not_repeated_after_their_idempotency_keys(batches: WorkspaceBatches) -> None:
    """If all servers stop for a day, nobody can know whether the last items ran. They fail with that outcome."""
    await batches.add(25)
    await batches.take("a")
    batches.ledger.now_ms += 24 * HOUR

    while taken := await batches.take("b"):
        if taken.items:
            assert taken.items == [b'{"text":"%d"}' % n for n in range(20, 25)]
            await batches.take("b", taken)

    batch = await batches.show()
    assert (batch.done, batch.failed) == (25, 20)
    assert [(each.index, each.outcome) for each in batch.failures] == [(n, "unknown") for n in range(20)]


async def test_a_claim_ends_although_the_clock_was_set_back(batches: WorkspaceBatches) -> None:
    """A clock that goes back by an hour does not give a dead processor another hour."""
    await batches.add(20)
    first = await batches.take("a")
    batches.ledger.now_ms -= HOUR
    second = await batches.take("b")
    assert first
    assert second
    assert second.items == first.items


async def test_the_same_id_is_the_same_batch(batches: WorkspaceBatches) -> None:
    """Repeated items change nothing. Other items, another method and a gap between items are refused."""
    assert await batches.add(2)
    assert not await batches.add(2)
    with pytest.raises(Conflict, match="other items"):
        await batches.add(2, items=[{"text": "0"}, {"text": "x"}])
    with pytest.raises(Conflict, match="another method"):
        await batches.add(2, method="task.delete")

    parts: dict[str, Any] = {"total": 3, "batch_id": "parts"}
    await batches.add(1, **parts)
    with pytest.raises(Conflict, match="has 1 items"):
        await batches.add(1, first=2, **parts)
    with pytest.raises(Unauthorized):
        await batches.add(2, first=1, caller=Caller(identity=OPERATOR), **parts)
    await batches.add(2, first=1, **parts)
    stored = await batches.store.show(batches.ledger.workspace, "parts")
    assert (stored.state, stored.total) == ("processing", 3)


async def test_batches_use_limited_memory(batches: WorkspaceBatches) -> None:
    """All batches together have at most 64 MiB. The items of a batch count until it ends."""
    meta = prefix(batches.ledger.workspace) + KEYS["meta"].tail
    count = batches.ledger.connection.command
    await batches.add(1, "a", items=[{"text": "x" * 600_000}])
    await count("HINCRBY", meta, "batchBytes", 63 * 1_048_576)  # as if there were others
    with pytest.raises(LimitReached, match="64 MiB"):
        await batches.add(1, "b", items=[{"text": "x" * 600_000}])
    await batches.store.cancel(batches.ledger.origin(), "a", "agent")
    await batches.add(1, "b", items=[{"text": "x" * 600_000}])
    await count("HINCRBY", meta, "batchBytes", -63 * 1_048_576)


async def test_a_batch_without_stored_items_can_end(batches: WorkspaceBatches) -> None:
    """A batch without a method has no bytes of items to release; it is completed or cancelled all the same."""
    await batches.add(2, "b", method="")
    await batches.add(2, "c", method="", total=3)
    await batches.store.cancel(batches.ledger.origin(), "c", "agent")

    found = await batches.store.list(batches.ledger.workspace)
    assert {each.id: each.state for each in found} == {"b": "completed", "c": "cancelled"}


async def test_batches_are_deleted_a_day_after_their_end(batches: WorkspaceBatches) -> None:
    """A new batch deletes two of those that have ended, but none that is running."""
    for name in "abc":
        await batches.add(1, name)
    for name in "ab":
        await batches.store.cancel(batches.ledger.origin(), name, "agent")
    batches.ledger.now_ms += 24 * HOUR
    await batches.add(1, "d")

    found = await batches.store.list(batches.ledger.workspace)
    assert {each.id for each in found} == {"c", "d"}


async def test_an_abandoned_upload_is_deleted_after_a_day(batches: WorkspaceBatches) -> None:
    """Its memory is free for the next batch, which can have the same name."""
    count = batches.ledger.connection.command
    meta = prefix(batches.ledger.workspace) + KEYS["meta"].tail
    upload: dict[str, Any] = {"items": [{"text": "x" * 600_000}], "total": 2}
    await batches.add(1, **upload)
    await count("HINCRBY", meta, "batchBytes", 63 * 1_048_576)  # as if there were others
    batches.ledger.now_ms += 24 * HOUR

    assert await batches.add(1, **upload), "a new batch has an event"
    await count("HINCRBY", meta, "batchBytes", -63 * 1_048_576)


async def test_a_claim_has_at_most_a_mebibyte(batches: WorkspaceBatches) -> None:
    """A processor gets fewer items at a time if they are large, and the same ones again from a dead processor."""
    await batches.add(5, items=[{"text": "x" * 400_000}] * 5)
    for processor in ("dead", "next"):
        claim = await batches.take(processor)
        assert claim
        assert (claim.first, len(claim.items)) == (0, 2)
        batches.ledger.now_ms += LEASE_MS


class FlakyCommand:
    """A dispatcher whose command is refused or too slow at first, depending on the item."""

    def __init__(self) -> None:
        self.calls: Counter[tuple[str, str]] = Counter()

    async def dispatch(self, name: str, params: bytes, caller: Caller) -> CommandResult:
        """Run the command once."""
        text = msgspec.json.decode(params)["text"]
        self.calls[text, caller.metadata.idempotency_key] += 1
        calls = self.calls[text, caller.metadata.idempotency_key]
        if text == "0" and calls < 4:
            raise RateLimited(retryAfterMs=1)
        if text == "1":
            raise TimedOut(outcome="unknown")
        if text == "2":
            raise InvalidParams(f"{name} refuses this")
        if text == "3":
            raise Conflict("the call was applied before; its reply was too large to be stored", outcome="done")
        return CommandResult(None, "")


class InterruptedCommand:
    """A dispatcher during whose first calls another processor takes over the items, and then dies."""

    def __init__(self, batches: WorkspaceBatches) -> None:
        self.batches = batches
        self.keys: dict[str, list[str]] = defaultdict(list)

    async def dispatch(self, name: str, params: bytes, caller: Caller) -> CommandResult:  # noqa: ARG002
        """Run the command once."""
        keys = self.keys[params.decode()]
        keys.append(caller.metadata.idempotency_key)
        if len(self.keys) == 3 and len(keys) == 1:
            self.batches.ledger.now_ms += LEASE_MS
            await self.batches.take("other")
        return CommandResult(None, "")

    def given_ms(self) -> str:
        """Return the time, a second later with each call."""
        self.batches.ledger.now_ms += SECOND
        return str(self.batches.ledger.now_ms)


async def test_a_repeated_item_has_the_same_idempotency_key(batches: WorkspaceBatches) -> None:
    """When items run again because a result was lost, the store can tell that they are the same."""
    command = InterruptedCommand(batches)
    runner = BatchRunner(batches.store, "server", command.given_ms)
    runner.dispatcher = cast("Dispatcher", command)
    await batches.add(3)

    runner.join(batches.ledger.workspace, "b")
    await eventually(batches.have_ended)

    assert [len(keys) for keys in command.keys.values()] == [2, 2, 2]
    assert len({key for keys in command.keys.values() for key in keys}) == 3


async def test_only_temporary_errors_are_repeated(batches: WorkspaceBatches) -> None:
    """A refused item is repeated with its idempotency key. One that is never done in time fails, others at once."""
    runner = BatchRunner(batches.store, "server", lambda: str(batches.ledger.now_ms))
    command = FlakyCommand()
    runner.dispatcher = cast("Dispatcher", command)
    await batches.add(4)

    runner.join(batches.ledger.workspace, "b")
    await eventually(batches.have_ended)

    batch = await batches.show()
    assert [(each.index, each.outcome) for each in batch.failures] == [(1, "unknown"), (2, "not_done")]
    assert [count for _, count in sorted(command.calls.items())] == [4, 3, 1, 1]


class WaitingStore:
    """Never replies, and records which workspaces have processors."""

    def __init__(self) -> None:
        self.workspaces: set[str] = set()

    async def show(self, workspace: str, _: str) -> None:
        """Wait forever."""
        self.workspaces.add(workspace)
        await asyncio.Event().wait()


async def test_the_batches_of_one_workspace_do_not_stop_those_of_others() -> None:
    """However many slow batches a workspace has, this server can still process one of another workspace."""
    store = WaitingStore()
    runner = BatchRunner(cast("BatchStore", store), "server", str)
    running = asyncio.create_task(runner.run())
    for number in range(100):
        runner.join("busy", f"b{number}")
    runner.join("other", "b")

    await eventually(lambda: store.workspaces == {"busy", "other"})
    running.cancel()


async def test_a_caller_has_one_rate_limit_for_all_its_batches() -> None:
    """Several batches of a caller are not faster than one, and leave the limit of its other calls alone."""
    creator = Caller(metadata=Metadata(instance_id="importer"), address="10.0.0.1")
    stored = BatchCaller(creator.address, creator.metadata, creator.identity)
    items = [stored.for_item("default", batch_id, "key") for batch_id in ("a", "b")]

    assert len({each.limit_key for each in items}) == 1
    assert items[0].limit_key != creator.limit_key
    assert [each.metadata.instance_id for each in items] == ["batch:a", "batch:b"]
