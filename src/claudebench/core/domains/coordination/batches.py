"""`system.batch.process` and `batch.*`: a batch runs a command for each item, and processors can share it.

The store is authoritative. A processor claims a few items at a time (`batch_take.lua`) and runs them (`BatchRunner`).

    process  -> receiving    batch.created     until all items have arrived; then processing
                processing   batch.resumed     a server continues a batch whose processors stopped
                completed    batch.completed   each item was processed, or its error is in `failed`
    cancel   -> cancelled    batch.cancelled

What can go wrong: a processor stops after an item had its effect and before its result is stored. The item then runs
again with the same idempotency key, which has no second effect in the store. Effects of apps outside the store can
happen twice. Without a `method`, the caller has processed the items itself, and the batch only records this.
"""

from __future__ import annotations

from functools import partial
from typing import Annotated, Any

import msgspec
from msgspec import UNSET, Meta, UnsetType
from msgspec.structs import replace

from claudebench.core.domains.coordination.batch_runner import (
    BatchItems,
    BatchRunner,
    BatchState,
    BatchStore,
    ItemFailure,
    StoredBatch,
)
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.log.type_filter import compile_filter
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import WAITING
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.rpc.envelope import InstanceId
from claudebench.core.rpc.event_waits import AwaitedState, EventWaits
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import Conflict, InvalidParams, LimitReached, NotFound, Unauthorized

ITEMS_MAX = 10_000
DIRECT_WAIT_S = 0.1  # a batch that ends this soon needs no listener, for which the server would read every event
ENDS = compile_filter(frozenset({"batch.completed", "batch.cancelled"}))
BatchId = Annotated[
    str,
    Meta(
        pattern=r"^[A-Za-z0-9][A-Za-z0-9._:/-]{0,99}$(?!\n)",
        description="Name of the batch, such as import-7. The same name is the same batch",
        extra={"form": "up to 100 letters, digits, dots, colons, slashes, hyphens and underscores"},
    ),
]


class BatchRequest(EmptyRequest, kw_only=True):
    batch_id: BatchId


class BatchProcessRequest(BatchRequest, kw_only=True):
    instance_id: Annotated[
        InstanceId | None, Meta(description="The instance that processes items; default: the caller")
    ] = None
    items: Annotated[
        list[Any],
        Meta(max_length=ITEMS_MAX, description="The items. Without any, the call takes part in a batch that exists"),
    ] = []  # noqa: RUF012 - msgspec copies it
    method: Annotated[
        Annotated[str, Meta(max_length=100)] | None,
        Meta(
            description="The command to run once for each item, which contains its parameters. Without it, you have "
            "processed the items yourself"
        ),
    ] = None
    first: Annotated[int, Meta(ge=0, lt=ITEMS_MAX, description="Number of the first of `items` in the batch")] = 0
    total: Annotated[
        Annotated[int, Meta(ge=1, le=ITEMS_MAX)] | None,
        Meta(description="Number of items of the batch, if further calls send more of them"),
    ] = None
    timeout_ms: Annotated[
        int,
        Meta(
            ge=0, le=60_000, description="How long to wait for the end of the batch, in milliseconds. It then continues"
        ),
    ] = 10_000

    def __post_init__(self) -> None:
        if self.total is not None and self.first + len(self.items) > self.total:
            raise ValueError(f"The batch has {self.total} items; these are too many")
        if self.method and any(type(item) is not dict for item in self.items):
            raise ValueError("Each item must be an object with the parameters of `method`")


class BatchStatusRequest(BatchRequest, kw_only=True):
    failed_after: Annotated[int, Meta(ge=-1, description="Return only failures of items after this number")] = -1


class Batch(msgspec.Struct, rename="camel", kw_only=True):
    """The progress of a batch. `failed` has at most 1,000 entries; `batch.get` returns further ones."""

    batch_id: str
    state: BatchState
    processed: Annotated[bool, Meta(description="Whether all items were processed")]
    processor_id: Annotated[str, Meta(description="The processor that took items last")] | UnsetType = UNSET
    method: str | UnsetType = UNSET
    items: Annotated[int, Meta(description="Number of items of the batch")]
    items_processed: Annotated[int, Meta(description="Number of processed items, failed ones included")]
    items_failed: int
    failed: list[ItemFailure]
    created_at: str
    ended_at: str | UnsetType = UNSET


class BatchList(msgspec.Struct):
    batches: list[Batch]


class BatchCreated(EventPayload):
    """The command that runs for each item, '' if the caller processes them; and the number of items."""

    batch_id: str
    method: str
    items: int


class BatchResumed(EventPayload):
    """The processor that continues the batch."""

    batch_id: str
    processor_id: str


class BatchCompleted(EventPayload):
    """The last processor, and the number of processed items, failed ones included."""

    batch_id: str
    processor_id: str
    items_processed: int
    items_failed: int


class BatchCancelled(EventPayload):
    """The number of items that were processed before."""

    batch_id: str
    items_processed: int


EVENTS = (
    EventType("batch.created", "a batch was created", BatchCreated),
    EventType("batch.resumed", "another processor continues a batch, because the former ones stopped", BatchResumed),
    EventType("batch.completed", "all items of a batch were processed", BatchCompleted),
    EventType("batch.cancelled", "a batch was cancelled", BatchCancelled),
)


@handler("system.batch.process", right="work", consistency=Consistency.LINEARIZABLE, policy=WAITING, idempotent=True)
async def process(
    request: BatchProcessRequest, context: Context, batches: BatchStore, runner: BatchRunner, waits: EventWaits
) -> Batch:
    """Run a command once for each item of a batch, together with other processors of the same batch.

    The batch continues without further calls, also if this server stops.
    """
    workspace = context.workspace
    batch_id = request.batch_id
    processor = request.instance_id or context.metadata.instance_id or runner.server
    with context.begin_wait(f"batch {batch_id}"):  # before the first change, because it can refuse the call
        if request.items:
            total = request.total or request.first + len(request.items)
            new = BatchItems(_check_method(request.method, context, runner), total, request.first, request.items)
            metadata = msgspec.structs.replace(context.metadata, traceparent=context.traceparent)
            creator = replace(context.caller, metadata=metadata)
            token_hash = runner.token_hash(context.identity.member)
            context.record_change(await batches.add(context.origin(processor), batch_id, creator, new, token_hash))
        read = partial(batches.show, workspace, batch_id)
        batch = await read()
        wait_s = request.timeout_ms / 1000
        processing = runner.join(workspace, batch_id, processor) if batch.is_running else None
        # First wait briefly for this server's processor. Only then listen for the batch's final event.
        if processing and wait_s >= DIRECT_WAIT_S:
            await context.wait(processing, DIRECT_WAIT_S)
            batch = await read()
            wait_s = wait_s - DIRECT_WAIT_S
        if batch.is_running:
            ended = AwaitedState(batch_id, ENDS, read, lambda batch: not batch.is_running)
            batch = await waits.wait(context, ended, wait_s)
    return _describe(batch)


def _check_method(method: str | None, context: Context, runner: BatchRunner) -> str:
    """Return the method, or '' if there is none. Raise if the caller may not run it in a batch."""
    if not method:
        return ""
    command = runner.dispatcher.registry.find(method, "jsonrpc").command
    context.identity.check_right(method, command.right)
    if not command.changes or method.startswith(("batch.", "system.batch.")):
        raise InvalidParams(f"a batch cannot run {method}; use a command that changes something, such as task.create")
    return method


def _describe(stored: StoredBatch) -> Batch:
    """Convert a stored batch to its form in API replies."""
    return Batch(
        batch_id=stored.id,
        state=stored.state,
        processed=stored.state == "completed",
        processor_id=stored.processor or UNSET,
        method=stored.method or UNSET,
        items=stored.total,
        items_processed=stored.done,
        items_failed=stored.failed,
        failed=list(stored.failures),
        created_at=iso(stored.created_ms),
        ended_at=iso(stored.ended_ms) if stored.ended_ms else UNSET,
    )


@handler("batch.get", right="read", consistency=Consistency.LINEARIZABLE, changes=False)
async def status(request: BatchStatusRequest, context: Context, batches: BatchStore) -> Batch:
    """Return the progress of a batch and the errors of its items. A batch is deleted a day after its end."""
    return _describe(await batches.show(context.workspace, request.batch_id, request.failed_after))


@handler("batch.list", right="read", consistency=Consistency.LINEARIZABLE, changes=False)
async def list_(request: EmptyRequest, context: Context, batches: BatchStore) -> BatchList:  # noqa: ARG001
    """Return the 50 newest batches of the workspace without their failures, running ones first."""
    return BatchList([_describe(batch) for batch in await batches.list(context.workspace)])


@handler("batch.cancel", right="work", consistency=Consistency.LINEARIZABLE)
async def cancel(request: BatchRequest, context: Context, batches: BatchStore) -> Batch:
    """Cancel a batch. Up to 20 items for each processor may still run."""
    context.record_change(await batches.cancel(context.origin(), request.batch_id, context.identity.role))
    return _describe(await batches.show(context.workspace, request.batch_id))


COMMANDS = (process, status, list_, cancel)
_ITEMS = [{"text": "Fix the login"}, {"text": "Update the docs"}]
_BATCH = {
    "batchId": "import-7",
    "state": "completed",
    "processed": True,
    "processorId": "importer",
    "method": "task.create",
    "items": 2,
    "itemsProcessed": 2,
    "itemsFailed": 0,
    "failed": [],
    "createdAt": "2026-03-01T09:00:00.000Z",
    "endedAt": "2026-03-01T09:00:00.100Z",
}
_PROCESS = {"batchId": "import-7", "instanceId": "importer", "method": "task.create", "items": _ITEMS}
_REPORT = {name: value for name, value in _PROCESS.items() if name != "method"}
EXAMPLES = {
    "system.batch.process": CommandDocs(
        (
            Example("create two tasks", _PROCESS, _BATCH),
            Example(
                "record items that the caller has processed itself",
                _REPORT,
                {name: value for name, value in _BATCH.items() if name != "method"},
            ),
        ),
        errors=(Conflict, LimitReached, NotFound, Unauthorized),
    ),
    "batch.get": CommandDocs(
        (
            Example(
                "a batch that has ended", {"batchId": "import-7"}, _BATCH, given=(("system.batch.process", _PROCESS),)
            ),
        ),
        errors=(NotFound,),
    ),
    "batch.list": CommandDocs(
        (Example("a workspace with one batch", {}, {"batches": [_BATCH]}, given=(("system.batch.process", _PROCESS),)),)
    ),
    "batch.cancel": CommandDocs(
        (
            Example(
                "cancel a batch whose second item has not arrived",
                {"batchId": "import-7"},
                {
                    "batchId": "import-7",
                    "state": "cancelled",
                    "processed": False,
                    "method": "task.create",
                    "items": 2,
                    "itemsProcessed": 0,
                    "itemsFailed": 0,
                    "failed": [],
                    "createdAt": "2026-03-01T09:00:00.000Z",
                    "endedAt": "2026-03-01T09:00:01.000Z",
                },
                given=(("system.batch.process", _PROCESS | {"items": _ITEMS[:1], "total": 2}),),
            ),
        ),
        errors=(NotFound, Conflict, Unauthorized),
    ),
}
