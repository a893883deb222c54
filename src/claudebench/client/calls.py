"""The parts of a call that both clients share: its request, its reply, and when it is repeated.

A call whose reply was lost is repeated. The server may have applied it, so a changing command carries an idempotency
key, with which the server applies it once and returns the first reply again. A key costs the store time and memory, so
calls that may be applied twice without harm carry no key.
"""

from __future__ import annotations

import json
import logging
import os
import random
from contextlib import suppress
from itertools import count
from time import monotonic
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.base.retry import ExponentialBackoff
from claudebench.base.trace_context import TRACEPARENT, current_traceparent
from claudebench.client.generated.kinds import REPEATABLE
from claudebench.errors import ClaudeBenchError, RateLimited, TimedOut, Unavailable, from_wire

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

UNREACHED_S = 3.0
"""How long a client tries to reach a server that it has never reached, which is probably not running."""
FIRST_DELAY_S = 0.05
DELAY_MAX_S = 2.0
LIMIT_SPREAD_S = 0.1  # the maximum jitter that is added to a rate limit's delay
LOG_EVERY_S = 60.0
BatchCall = tuple[str, "Mapping[str, Any]"] | tuple[str, "Mapping[str, Any]", "Mapping[str, Any]"]
"""The name, the parameters and optionally the metadata of a call."""
logger = logging.getLogger("claudebench.client")

_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder().decode
_key_counter = count()
_key_prefix = ""
_next_log_s = 0.0


def _renew_key_prefix() -> None:
    """Give this process its own idempotency keys. A forked process would otherwise repeat its parent's keys."""
    global _key_prefix  # noqa: PLW0603 - one value per process
    _key_prefix = os.urandom(12).hex()


_renew_key_prefix()
os.register_at_fork(after_in_child=_renew_key_prefix)


def add_key(
    method: str, params: Mapping[str, Any], metadata: Mapping[str, Any] | None = None
) -> Mapping[str, Any] | None:
    """Return the metadata of a call, with a new idempotency key if it cannot be repeated without one.

    Commands in `REPEATABLE`, and `task.complete` with an epoch, are safe to apply twice. A key in `metadata` is kept.
    (The epoch identifies one attempt at the task.)
    """
    if method in REPEATABLE or (method == "task.complete" and params.get("epoch") is not None):
        return metadata
    key = {"idempotencyKey": f"{_key_prefix}{next(_key_counter):x}"}
    return {**key, **metadata} if metadata else key


def waiting_s(method: str, params: Mapping[str, Any]) -> float:
    """Return how long the server may wait before it replies."""
    wait_ms = params.get("waitMs")
    if not wait_ms and method in REPEATABLE:
        wait_ms = params.get("timeoutMs")
    return float(wait_ms or 0) / 1000


def encode_call(method: str, params: Mapping[str, Any], metadata: Mapping[str, Any] | None, number: int = 0) -> bytes:
    """Return a call as JSON-RPC. It continues the trace of this program, if any.

    Raises:
        TypeError: a parameter cannot be converted to JSON.
    """
    request = {"jsonrpc": "2.0", "id": number, "method": method, "params": params}
    has_trace = metadata and "traceparent" in metadata
    traceparent = "" if has_trace else current_traceparent()
    if traceparent:
        metadata = {"traceparent": traceparent, **(metadata or {})}
    if metadata:
        request["metadata"] = metadata
    try:
        return _encode(request)
    except UnicodeEncodeError:  # an argument of the command line that is not UTF-8; the server names the parameter
        return json.dumps(request).encode()


def read_trace_id(request: bytes) -> str:
    """Return the id of the trace that a call continues, or ''."""
    match = TRACEPARENT.match(str(json.loads(request).get("metadata", {}).get("traceparent")))
    return match[1] if match else ""


def read_result(body: bytes) -> Any:
    """Return the result in a reply, or raise its error."""
    reply = _decode(body)
    if "result" in reply and "jsonrpc" in reply:
        return reply["result"]
    raise from_wire(reply.get("error", reply))


def read_batch(body: bytes, size: int) -> list[Any | ClaudeBenchError]:
    """Return the result or the error of each call of a batch. Raise the error of a batch that was refused.

    Raises:
        ValueError: these are not the replies of a batch of this size.
    """
    replies = _decode(body)
    if isinstance(replies, dict):
        raise from_wire(replies.get("error", replies))
    if [reply["id"] for reply in replies] != list(range(size)):
        raise ValueError
    return [reply["result"] if "result" in reply else from_wire(reply["error"]) for reply in replies]


class CallBatch:
    """The calls of a batch and their results. Calls that a rate limit refused are sent again."""

    def __init__(self, calls: Sequence[BatchCall], attempts: Attempts, *, has_keys: bool) -> None:
        self._calls = calls
        self._attempts = attempts
        self._adds_idempotency_keys = has_keys
        self.results: list[Any | ClaudeBenchError] = [None] * len(calls)
        self.unsent = list(range(len(calls)))  # the positions of the calls that the next request sends
        self.delay_s = 0.0  # how long to wait before that request

    def encode(self) -> bytes:
        """Return the calls without a result as a JSON-RPC batch."""
        requests = (self._encode(number, *self._calls[position]) for number, position in enumerate(self.unsent))
        return b"[%b]" % b",".join(requests)

    def _encode(
        self, number: int, method: str, params: Mapping[str, Any], metadata: Mapping[str, Any] | None = None
    ) -> bytes:
        """Encode one call with `number` as its id. If keys are enabled, add an idempotency key where it needs one."""
        if self._adds_idempotency_keys:
            metadata = add_key(method, params, metadata)
        return encode_call(method, params, metadata, number)

    def read(self, body: bytes) -> None:
        """Store the results of a reply. Rate-limited calls stay in `unsent`, to be repeated after `delay_s`."""
        self._store(read_batch(body, len(self.unsent)))
        refused = [position for position in self.unsent if _can_retry_later(self.results[position])]
        self.unsent = []
        if refused:
            error = self.results[refused[0]]
            with suppress(ClaudeBenchError):  # no attempt is left, so the errors stay as the results
                self.delay_s = self._attempts.next_delay_s(error, was_reached=True, calls=len(refused))
                self.unsent = refused

    def fail(self, error: ClaudeBenchError) -> None:
        """Make an error the result of the unsent calls. Raise it if no call has a result."""
        if len(self.unsent) == len(self.results):
            raise error
        self._store([error] * len(self.unsent))
        self.unsent = []

    def _store(self, results: Iterable[Any | ClaudeBenchError]) -> None:
        """Save `results`, which are in the order of `unsent`, at the original positions of their calls."""
        for position, result in zip(self.unsent, results, strict=True):
            self.results[position] = result


def _can_retry_later(result: object) -> bool:
    return isinstance(result, RateLimited) and "retryAfterMs" in result.data


class Attempts:
    """The retry state of one call. It decides whether a failed call is repeated, and when. Times are monotonic."""

    __slots__ = ("_backoff", "_begin_s", "_is_repeatable", "_may_be_applied", "_retries", "until_s")

    def __init__(self, timeout_s: float, *, is_repeatable: bool = True, retries: bool = True) -> None:
        """Start the time of a call. `is_repeatable` means that it can be applied twice or has an idempotency key."""
        self._retries = retries
        self._begin_s = monotonic()
        self.until_s = self._begin_s + timeout_s
        self._is_repeatable = is_repeatable
        self._may_be_applied = False  # whether the server may have applied an earlier attempt
        self._backoff: ExponentialBackoff | None = None

    def next_delay_s(self, error: ClaudeBenchError, *, was_reached: bool, calls: int = 1) -> float:
        """Return the delay before the next attempt, or raise `error` if the call must not be repeated.

        Args:
            error: why the last attempt failed.
            was_reached: whether the client has ever reached the server. If not, it gives up after `UNREACHED_S`.
            calls: how many calls the next attempt sends. The delay lets a rate limit admit them, up to its burst.
        """
        data: dict[str, Any] = error.data
        retry_after_ms = data.get("retryAfterMs")
        is_temporary = retry_after_ms is not None or isinstance(error, TimedOut | Unavailable)
        # A full store can refuse a call before it looks up the idempotency key.
        is_store_full = data.get("reason") in {"memory", "disk"}
        if error.outcome != "not_done":
            self._may_be_applied = True
        elif self._may_be_applied and (is_temporary or is_store_full):
            error.outcome = "unknown"  # this attempt has not found out what an earlier one did
        is_safe_to_repeat = error.outcome == "not_done" or self._is_repeatable
        if not (self._retries and is_temporary and is_safe_to_repeat):
            raise error
        delay_s: float = (retry_after_ms or 0) / 1000
        if isinstance(error, RateLimited):
            # No exponential back-off: among callers that share a limit, new calls would overtake those that wait.
            further_ms = (min(calls, data.get("burst", 1)) - 1) * data.get("intervalMs", 0)
            delay_s += further_ms / 1000 + random.random() * LIMIT_SPREAD_S  # noqa: S311 - not for security
        else:
            self._backoff = self._backoff or ExponentialBackoff(FIRST_DELAY_S, DELAY_MAX_S)
            delay_s = max(delay_s, self._backoff.next_s())
        until_s = self.until_s if was_reached else min(self.until_s, self._begin_s + UNREACHED_S)
        if monotonic() + delay_s >= until_s:
            raise error
        if isinstance(error, RateLimited):
            _log_limit(error)
        return delay_s


def _log_limit(error: RateLimited) -> None:
    """Log once a minute why calls take longer than usual."""
    global _next_log_s  # noqa: PLW0603 - one value per process
    if monotonic() >= _next_log_s:
        _next_log_s = monotonic() + LOG_EVERY_S
        logger.warning("%s; the client waits and repeats the call", error)
