"""Dead letters: events that a consumer group failed to handle, kept with the error until the operator decides.

The operator retries or deletes a dead letter. A retry waits in a queue of its partition until the event is handled or
becomes a dead letter again, so it survives a restart. Each retry has its own position (`id!sequence`), so an effect
that is applied exactly once per position is applied once per retry.

A group keeps at most 10,000 dead letters, of which the oldest are deleted first, and at most 10,000 waiting retries.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.core.log.event import Event, EventPayload, EventType
from claudebench.core.store.origin import Origin
from claudebench.core.store.script import LuaScript

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.log.cursors import PartitionLease
    from claudebench.core.store.connection import Connection

WRITE = LuaScript(__package__, "dead_write")
LIST = LuaScript(__package__, "dead_list")
RETRY = LuaScript(__package__, "dead_retry")
DROP = LuaScript(__package__, "dead_drop")
NEXT = LuaScript(__package__, "dead_next")
COUNTS = LuaScript(__package__, "dead_counts")
SCRIPTS = (WRITE, LIST, RETRY, DROP, NEXT, COUNTS)

DEAD_RETRIED = "event.dead_retried"
DEAD_LETTER_EVENTS = frozenset({"event.dead", "event.dead_dropped"})
RETRY_SIGN = "!"  # the position of a retry is `id!sequence`
_encode = msgspec.json.Encoder().encode


class DeadLetterPayload(EventPayload):
    """The event `id` became a dead letter of the group after `attempts` attempts; `error` is the last error."""

    group: str
    id: str
    type: str
    error: str
    attempts: int


class DeadLetterBatchPayload(EventPayload):
    """The number of dead letters. `reason` is `operator`, or `full` if there were too many; `id` names a single one."""

    group: str
    count: int
    reason: str
    id: str | msgspec.UnsetType = msgspec.UNSET


EVENTS = (
    EventType("event.dead", "an event became a dead letter, because every attempt failed", DeadLetterPayload),
    EventType("event.dead_retried", "the operator retried dead letters", DeadLetterBatchPayload),
    EventType(
        "event.dead_dropped",
        "dead letters were deleted, by the operator or because there were too many",
        DeadLetterBatchPayload,
    ),
)


class DeadLetter(msgspec.Struct, rename="camel", kw_only=True):
    event: Event
    error: str
    tries: int


_decode_letter = msgspec.json.Decoder(DeadLetter).decode


class StoredDeadLetter(NamedTuple):
    """A dead letter with the time at which it was written, in Unix milliseconds, and its partition."""

    at_ms: int
    partition: int
    letter: DeadLetter


class DeadLetterPage(NamedTuple):
    dead_letters: list[StoredDeadLetter]
    has_more: bool


class DeadLetterBatchResult(NamedTuple):
    """The result of one batch of `retry` or `drop`.

    `position` is the position of the event that records the batch. `remaining` counts the dead letters that were
    written up to `upto_ms` and are still left. To continue with them, pass that time to the next call.
    """

    position: str
    moved: int
    upto_ms: int
    remaining: int


class DeadLetterCounts(NamedTuple):
    """The dead letter counters of a group. `dropped` counts those that were deleted because there were too many."""

    dead: int = 0
    retrying: int = 0
    dropped: int = 0


class PendingRetry(NamedTuple):
    event: Event
    position: str


@dataclass(frozen=True, slots=True)
class DeadLetters:
    """The dead letters of every workspace. `given_ms` injects the time in tests and returns '' in production."""

    connection: Connection
    given_ms: Callable[[], str] = str

    async def write(
        self, workspace: str, group: str, lease: PartitionLease | None, letter: DeadLetter, partition: int
    ) -> bool:
        """Write a dead letter and mark its event as processed; return False if it was processed already.

        Raises:
            Stale: another process holds the partition now.
        """
        event = letter.event
        payload = b""  # without an event: a subscriber to dead letters that fails must not cause an endless chain
        if event.type not in DEAD_LETTER_EVENTS:
            payload = _encode(
                DeadLetterPayload(group=group, id=event.id, type=event.type, error=letter.error, attempts=letter.tries)
            )
        lease_arguments = lease.arguments if lease else (group, partition, "", 0, "")
        origin = Origin(workspace, given_ms=self.given_ms())
        _, is_new = await self.connection.change(WRITE, origin, *lease_arguments, event.id, _encode(letter), payload)
        return bool(is_new)

    async def page(self, workspace: str, group: str, after: tuple[int, str], limit: int) -> DeadLetterPage:
        """Return dead letters, oldest first, after (milliseconds, id); pass (0, '') for the first page."""
        has_more, *rows = await self.connection.run(LIST, workspace, group, *after, limit)
        times = rows[1::3]  # each dead letter has three values: id, time and text
        texts = rows[2::3]
        letters = [_decode_stored(at, text) for at, text in zip(times, texts, strict=True)]
        return DeadLetterPage(letters, bool(has_more))

    async def retry(self, origin: Origin, group: str, id_: str = "", upto_ms: int = 0) -> DeadLetterBatchResult:
        """Retry one dead letter; without an id, a batch of those written up to a time (0 for now).

        Raises:
            NotFound: the event is not a dead letter of the group.
            LimitReached: too many retries are waiting.
        """
        return _decode_batch_result(await self.connection.change(RETRY, origin, group, id_, upto_ms or ""))

    async def drop(self, origin: Origin, group: str, id_: str = "", upto_ms: int = 0) -> DeadLetterBatchResult:
        """Delete one dead letter; without an id, a batch of those written up to a time (0 for now).

        Raises:
            NotFound: the event is not a dead letter of the group.
        """
        return _decode_batch_result(await self.connection.change(DROP, origin, group, id_, upto_ms or ""))

    async def next_retry(self, workspace: str, group: str, partition: int) -> PendingRetry | None:
        """Return the next retry that waits in a partition, or None. It stays queued until its position is committed."""
        reply = await self.connection.run(NEXT, workspace, group, partition)
        if not reply:
            return None
        position, text = reply
        return PendingRetry(_decode_stored(b"0", text).letter.event, position.decode())

    async def counts(self, workspace: str, group: str) -> DeadLetterCounts:
        return DeadLetterCounts(*await self.connection.run(COUNTS, workspace, group))


def _decode_stored(at: bytes, text: bytes) -> StoredDeadLetter:
    partition, _, letter = text.partition(b" ")
    return StoredDeadLetter(int(at), int(partition), _decode_letter(letter))


def _decode_batch_result(reply: tuple[bytes, int, int, int]) -> DeadLetterBatchResult:
    position, *counts = reply
    return DeadLetterBatchResult(position.decode(), *counts)
