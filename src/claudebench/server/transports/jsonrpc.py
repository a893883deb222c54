"""`POST /rpc`: JSON-RPC 2.0 requests, batches and notifications."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.core.rpc import envelope
from claudebench.core.rpc.context import BatchTurn
from claudebench.core.rpc.dispatcher import log_internal_error
from claudebench.core.rpc.stages import STAGED_CALLS_MIN
from claudebench.core.telemetry.tracing import record_error
from claudebench.errors import ClaudeBenchError, InvalidRequest, LimitReached
from claudebench.server.transports.headers import IDEMPOTENCY_KEY, dispatch_call, read_metadata
from claudebench.server.transports.http import HttpResponse, encode_json, result_headers

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence

    from claudebench.server.transports.access_policy import CallerAccess, GrantAccess

TRANSPORT = "jsonrpc"
NO_CONTENT = HttpResponse(204, body=b"", headers=())
NO_HEADERS: Mapping[bytes, bytes] = MappingProxyType({})
RpcReply = envelope.JsonRpcReply | envelope.JsonRpcErrorReply
BatchItem = tuple[msgspec.Raw, envelope.JsonRpcRequest | ClaudeBenchError]
QUERIES_AT_ONCE = 16
SLICE_CALLS = 32  # the calls of a batch that start together
SLICE_S = 0.05  # after this time, a slice keeps its turn only until the store has caught up
RESPONSE_BYTES_MAX = 4 * 1_048_576


@dataclass(slots=True)
class RunningBatch:
    """What the requests of a batch have in common."""

    access: CallerAccess
    headers: Mapping[bytes, bytes]
    is_checked: bool  # `check_text` has accepted the whole batch
    is_staged: bool
    is_full: bool = False  # the response is too large for further replies


async def answer(
    body: bytes, grant_access: GrantAccess, headers: Mapping[bytes, bytes] = NO_HEADERS, *, is_staged: bool = False
) -> HttpResponse:
    """Handle a request or batch. A notification always gets a 204.

    `headers` may contain metadata, which apply to every request that has no such field of its own.
    `is_staged` means that many other requests are running; see `stages.py`.
    """
    try:
        envelope.check_body(body)
        is_batch = body.lstrip()[:1] == b"["
        requests = envelope.read_batch(body) if is_batch else None
        if requests is not None and IDEMPOTENCY_KEY in headers:
            raise InvalidRequest(
                "the header Idempotency-Key is for a single request; in a batch, give each request its own "
                "metadata.idempotencyKey"
            )
        access = grant_access()
    except ClaudeBenchError as error:
        return _error_response(error, envelope.read_id(body))
    if requests is not None:
        is_large = len(requests) >= STAGED_CALLS_MIN
        batch = RunningBatch(access, headers, is_checked=_has_valid_text(body), is_staged=is_staged or is_large)
        return await _run_batch(batch, requests)
    request = _parse_request(body, headers)
    if not isinstance(request, envelope.JsonRpcRequest):
        return _error_response(request, envelope.read_id(body))
    try:
        # Reject NUL characters, lone surrogates and duplicate keys.
        envelope.check_text(body)
        result = await dispatch_call(access, request, TRANSPORT, headers, is_staged=is_staged)
    except ClaudeBenchError as error:
        return NO_CONTENT if request.id is msgspec.UNSET else _error_response(error, request.id)
    if request.id is msgspec.UNSET:
        return NO_CONTENT
    reply = encode_json(envelope.make_reply(result, request.id))
    return HttpResponse(200, reply, result_headers(result.position, result.age_ms))


def _error_response(error: ClaudeBenchError, id_: envelope.RequestId) -> HttpResponse:
    """Return an error reply with status 200, and mark the trace."""
    record_error(error.code)
    return HttpResponse(200, encode_json(envelope.make_error_reply(error, id_)))


def _has_valid_text(body: bytes) -> bool:
    """Return whether a JSON body is free of NUL characters, lone surrogates and duplicate keys."""
    try:
        envelope.check_text(body)
    except ClaudeBenchError:
        return False
    return True


async def _run_batch(batch: RunningBatch, bodies: list[msgspec.Raw]) -> HttpResponse:
    """Run the requests in order. If the response is full, the remaining requests are rejected."""
    replies: list[bytes] = []
    size = 0
    age_ms = 0  # of the oldest degraded result
    turn = None
    for chunk in _split_batch(batch.access, bodies, batch.headers):
        calls = []
        batch.is_full = size > RESPONSE_BYTES_MAX
        for body, request in chunk:
            turn = BatchTurn(turn)  # makes this call start after the previous one
            calls.append(partial(_run_request, batch, body, request, turn))
        outcomes = await _run_in_slices(batch.access, calls)
        for (_, request), outcome in zip(chunk, outcomes, strict=True):
            if reply := _encode_outcome(request, outcome):
                replies.append(reply)
                size += len(reply)
            if isinstance(outcome, envelope.JsonRpcReply) and outcome.metadata is not msgspec.UNSET:
                age_ms = max(age_ms, outcome.metadata.age_ms)
    if not replies:
        return NO_CONTENT
    return HttpResponse(200, b"[" + b",".join(replies) + b"]", result_headers(position="", age_ms=age_ms))


async def _run_in_slices(access: CallerAccess, calls: Sequence[Callable[[], Coroutine[Any, Any, Any]]]) -> list[Any]:
    """Return the results or exceptions of calls. Each slice after the first takes turns with other batches.

    So large batches fill neither the event loop nor the queue of the store, where all other callers would wait.
    """
    start = asyncio.get_running_loop().create_task
    tasks = [start(call()) for call in calls[:SLICE_CALLS]]
    try:
        for first in range(SLICE_CALLS, len(calls), SLICE_CALLS):
            async with access.dispatcher.batch_slices:
                tasks += [start(call()) for call in calls[first : first + SLICE_CALLS]]
                _, running = await asyncio.wait(tasks[first:], timeout=SLICE_S)
                if running:
                    await _wait_for_store(access)
        # Calls usually end in order, so this waits once. `gather` would run a callback for each call.
        for task in reversed(tasks):
            if not task.done():
                await asyncio.wait((task,))
    except asyncio.CancelledError:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        raise
    return [asyncio.CancelledError() if task.cancelled() else task.exception() or task.result() for task in tasks]


async def _wait_for_store(access: CallerAccess) -> None:
    """Wait until the workspace's store has answered all calls that were sent so far, or is unavailable."""
    connection = access.dispatcher.log.connection.at(access.workspace)
    with suppress(ClaudeBenchError):  # each call reports an outage itself
        await connection.command("PING")  # replies arrive in the order of the calls


def _encode_outcome(
    request: envelope.JsonRpcRequest | ClaudeBenchError, outcome: RpcReply | BaseException | None
) -> bytes:
    """Encode one reply. An unexpected error affects only its own request."""
    if isinstance(outcome, BaseException):
        return _encode_unexpected(request, outcome)
    try:
        return encode_json(outcome) if outcome else b""
    except Exception as error:  # noqa: BLE001 - the other replies are still valid
        return _encode_unexpected(request, error)


def _encode_unexpected(request: envelope.JsonRpcRequest | ClaudeBenchError, error: BaseException) -> bytes:
    """Log an unexpected error, and return the encoded error reply, or b'' for a notification."""
    if isinstance(request, envelope.JsonRpcRequest):
        name = request.method
        id_ = request.id
    else:
        name = ""
        id_ = None
    internal_error = log_internal_error(name, error)
    return b"" if id_ is msgspec.UNSET else encode_json(envelope.make_error_reply(internal_error, id_))


def _split_batch(
    access: CallerAccess, bodies: list[msgspec.Raw], headers: Mapping[bytes, bytes]
) -> Iterator[list[BatchItem]]:
    """Split a batch after every 16 queries, because their results can be large and are held in memory together.

    Calls above the `batch_max` of their command are replaced by errors.
    """
    chunk: list[BatchItem] = []
    registry = access.dispatcher.registry
    queries = 0
    calls: dict[str, int] = {}
    for body in bodies:
        request = _parse_request(body, headers)
        if isinstance(request, envelope.JsonRpcRequest) and request.method in registry.bound:
            method = request.method
            command = registry.bound[method].command
            calls[method] = calls.get(method, 0) + 1
            if calls[method] > command.batch_max:
                message = f"a batch can contain {command.batch_max} calls of {method}; send the others in another batch"
                request = LimitReached(message, reason="batch")
            elif not command.changes:
                queries += 1
        chunk.append((body, request))
        if queries == QUERIES_AT_ONCE:
            yield chunk
            chunk = []
            queries = 0
    yield chunk


def _parse_request(
    body: bytes | msgspec.Raw, headers: Mapping[bytes, bytes]
) -> envelope.JsonRpcRequest | ClaudeBenchError:
    """Return a request with the headers' metadata added. An error is returned, so that a batch can continue."""
    try:
        request = envelope.read_request(body)
        request.metadata = read_metadata(headers, request.metadata)
    except ClaudeBenchError as error:
        return error
    return request


async def _run_request(
    batch: RunningBatch, body: msgspec.Raw, request: envelope.JsonRpcRequest | ClaudeBenchError, turn: BatchTurn
) -> RpcReply | None:
    """Run one request of a batch in its turn, and return its reply, or None for a notification."""
    if not isinstance(request, envelope.JsonRpcRequest):
        turn.end()
        return envelope.make_error_reply(request, envelope.read_id(body))
    try:
        if batch.is_full:
            raise LimitReached("the response to this batch is full; send the remaining requests again", reason="answer")
        if not batch.is_checked:
            envelope.check_text(bytes(body))
        result = await dispatch_call(batch.access, request, TRANSPORT, batch.headers, turn, is_staged=batch.is_staged)
        return None if request.id is msgspec.UNSET else envelope.make_reply(result, request.id)
    except ClaudeBenchError as error:
        return None if request.id is msgspec.UNSET else envelope.make_error_reply(error, request.id)
    finally:
        turn.end()
