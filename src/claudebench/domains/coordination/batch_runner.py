"""Runs the items of batches on this server.

A processor is a task that claims items and runs them until the batch has ended. It belongs to no request, so a batch
continues after the caller has disconnected. A batch whose processors all stopped is found by the next sweep of any
server (`Maintenance`), which then continues it.
"""

from __future__ import annotations

import asyncio
import contextvars
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.core.rpc.context import BatchTurn
from claudebench.core.store.origin import Origin
from claudebench.core.telemetry.tracing import NO_TRACER
from claudebench.domains.coordination.batch_store import ItemFailure
from claudebench.errors import ClaudeBenchError, NotFound, TimedOut, Unavailable
from claudebench.retry import ExponentialBackoff

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.rpc.context import Caller
    from claudebench.core.rpc.dispatcher import Dispatcher
    from claudebench.core.telemetry.tracing import Tracer
    from claudebench.domains.coordination.batch_store import BatchStore, Claim, StoredBatch

PROCESSORS_MAX = 64
WORKSPACE_PROCESSORS_MAX = 16  # so that slow batches of one workspace do not stop those of others
RENEW_EVERY_S = 1.5
ATTEMPTS_MAX = 3  # of an item that does not end in time
MESSAGE_MAX = 300


@dataclass(slots=True)
class BatchRunner:
    """The processors of one server, whose name is `server`. `dispatcher` is set before the first request."""

    store: BatchStore
    server: str
    given_ms: Callable[[], str]
    tracer: Tracer = NO_TRACER
    dispatcher: Dispatcher = field(init=False)
    _processors: dict[tuple[str, str, str], asyncio.Task[None]] = field(default_factory=dict)

    def join(self, workspace: str, batch_id: str, processor: str = "") -> None:
        """Process a batch in the background. The name of the processor defaults to that of the server.

        If 64 processors run on this server, or 16 for the workspace, others process the batch, or a later sweep
        continues it.
        """
        key = (workspace, batch_id, processor or self.server)
        in_workspace = sum(each[0] == workspace for each in self._processors)
        has_room = len(self._processors) < PROCESSORS_MAX and in_workspace < WORKSPACE_PROCESSORS_MAX
        if has_room and key not in self._processors:
            task = asyncio.create_task(self._process(*key), name=f"batch {batch_id}", context=contextvars.Context())
            self._processors[key] = task
            task.add_done_callback(lambda _: self._processors.pop(key))

    async def run(self) -> None:
        """Wait until cancelled, then stop all processors. Other servers continue when the claims have expired."""
        try:
            await asyncio.Event().wait()
        finally:
            tasks = list(self._processors.values())
            for each in tasks:
                each.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _process(self, workspace: str, batch_id: str, processor: str) -> None:
        token, failures, backoff = "", list[ItemFailure](), ExponentialBackoff(0.05, 1.0)
        while True:
            try:
                batch = await self.store.show(workspace, batch_id)
                origin = Origin(workspace, processor, given_ms=self.given_ms())
                while claim := await self.store.take(origin, batch_id, token, failures):
                    token, failures = "", []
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
        """Run claimed items; return the token of the claim, or '' if another processor has taken it over."""
        tasks, turn = list[asyncio.Task[ItemFailure | None]](), None
        for index, item in enumerate(claim.items, claim.first):
            turn = BatchTurn(turn)
            key = f"batch:{batch_id}:{batch.created_ms}:{index}"
            caller = replace(batch.caller.for_item(workspace, batch_id, key), turn=turn)
            tasks.append(asyncio.create_task(self._run_item(batch.method, index, item, caller)))
        try:
            while (await asyncio.wait(tasks, timeout=RENEW_EVERY_S))[1]:
                with suppress(Unavailable, TimedOut):
                    if not await self.store.renew(workspace, self.given_ms(), batch_id, claim.token):
                        return "", []
            return claim.token, [failure for each in tasks if (failure := each.result())]
        finally:
            for each in tasks:
                each.cancel()

    async def _run_item(self, method: str, index: int, item: bytes, caller: Caller) -> ItemFailure | None:
        """Run the method once. A call that was refused for a time is repeated with the same idempotency key."""
        backoff = ExponentialBackoff(0.1, 5.0)
        while True:
            try:
                await self.dispatcher.dispatch(method, item, caller)
            except ClaudeBenchError as error:
                if error.outcome == "done":  # by an earlier attempt, whose reply was lost
                    return None
                if (delay_s := _retry_delay_s(error, backoff)) is None:
                    return ItemFailure(index, error.code, error.message[:MESSAGE_MAX], error.outcome)
            else:
                return None
            finally:
                if caller.turn:
                    caller.turn.end()
            caller = replace(caller, turn=None)
            await asyncio.sleep(delay_s)


def _retry_delay_s(error: ClaudeBenchError, backoff: ExponentialBackoff) -> float | None:
    """Return when to repeat a call, or None if its error is final."""
    delay_s, retry_after_ms = backoff.next_s(), error.data.get("retryAfterMs")
    if isinstance(retry_after_ms, int | float):
        return max(delay_s, retry_after_ms / 1000)
    is_temporary = isinstance(error, Unavailable) or (isinstance(error, TimedOut) and backoff.failures < ATTEMPTS_MAX)
    return delay_s if is_temporary else None
