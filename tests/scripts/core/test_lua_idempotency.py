"""Tests of idempotency keys: a change with a key happens once, and repeating it returns the first reply."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest
from msgspec.structs import replace
from tests.scripts.script_ledger import MINUTE

from claudebench.core.domains.tasks.model import TaskCreateRequest
from claudebench.core.domains.tasks.store import CLAIM, COMPLETE, CREATE
from claudebench.core.domains.tasks.stored_task import task_to_create
from claudebench.core.store.origin import Origin
from claudebench.errors import Conflict, LimitReached, NotFound

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger

DAY_MS = 86_400_000


def keyed(ledger: Ledger, key: str, fingerprint: bytes = b"f", now_ms: int | None = None) -> Origin:
    """Return the origin of a change with an idempotency key."""
    now_text = str(ledger.now_ms if now_ms is None else now_ms)
    return Origin(ledger.workspace, given_ms=now_text, idempotency=(key, fingerprint))


async def create(ledger: Ledger, origin: Origin, text: str = "a") -> Any:
    """Create a task and return the script's reply."""
    task = task_to_create(TaskCreateRequest(text=text))
    return await ledger.connection.change(CREATE, origin, *ledger.tasks.creation_arguments(task))


async def test_a_repetition_gets_the_first_reply(ledger: Ledger) -> None:
    """A hundred concurrent calls with one key create one task and get the same reply."""
    replies = await asyncio.gather(*(create(ledger, keyed(ledger, "k")) for _ in range(100)))

    assert len({(position, n) for position, n, *_ in replies}) == 1
    assert await ledger.total() == 1


async def test_another_call_with_the_same_key_is_refused(ledger: Ledger) -> None:
    """A key that was used for another request is a conflict, and nothing changes."""
    await create(ledger, keyed(ledger, "k"))
    with pytest.raises(Conflict):
        await create(ledger, keyed(ledger, "k", b"g"))

    assert await ledger.total() == 1


async def test_an_error_is_not_stored(ledger: Ledger) -> None:
    """A call that failed can be tried again with the same key."""
    for _ in range(2):
        with pytest.raises(NotFound):
            await ledger.connection.change(COMPLETE, keyed(ledger, "k"), 999, "", "", "")


async def test_a_reply_that_is_too_long_is_not_stored(ledger: Ledger) -> None:
    """Repeating a change whose reply was too long to store fails with the outcome `done`."""
    await ledger.register("w")
    for number in range(3):
        await create(ledger, keyed(ledger, f"c{number}"), "x" * 3_000)
    claim = replace(keyed(ledger, "k"), actor="w")
    await ledger.connection.change(CLAIM, claim, 3, "", "", "")
    with pytest.raises(Conflict) as error:
        await ledger.connection.change(CLAIM, claim, 3, "", "", "")

    assert error.value.outcome == "done"


async def test_keys_expire_after_a_day(ledger: Ledger) -> None:
    """A key expires after a day; each new key then deletes two expired ones."""
    for number in range(4):
        await create(ledger, keyed(ledger, f"k{number}"))
    later = ledger.now_ms + DAY_MS + 1
    await create(ledger, keyed(ledger, "new", now_ms=later))
    await create(ledger, keyed(ledger, "newer", now_ms=later))

    prefix = f"cb:{{{ledger.workspace}}}:"
    assert await ledger.connection.command("HLEN", f"{prefix}idem") == 2
    assert await ledger.connection.command("ZCARD", f"{prefix}idemage") == 2


async def test_an_expired_key_can_be_used_again(ledger: Ledger) -> None:
    """An expired key can be used for another request, even before it is deleted."""
    for number in range(4):
        await create(ledger, keyed(ledger, f"k{number}"))
    later = ledger.now_ms + DAY_MS
    await create(ledger, keyed(ledger, "k3", now_ms=later - 1))
    assert await ledger.total() == 4

    await create(ledger, keyed(ledger, "k3", b"another", now_ms=later))
    await create(ledger, keyed(ledger, "k3", b"another", now_ms=later + 1))
    assert await ledger.total() == 5


@pytest.mark.one_store
async def test_a_million_keys_do_not_stop_new_ones(ledger: Ledger) -> None:
    """Above the limit new keys replace the oldest ones, but none that is younger than two minutes."""
    prefix = f"cb:{{{ledger.workspace}}}:"
    await create(ledger, keyed(ledger, "old"))
    ledger.now_ms += 1
    await create(ledger, keyed(ledger, "young"))
    # A sorted set adds elements fastest at its beginning.
    fill = "for n = ARGV[1], ARGV[2] do redis.call('ZADD', KEYS[1], ARGV[3], string.format('z%d', 9e6 - n)) end"
    for last in range(10_000, 1_000_001, 10_000):
        first = max(last - 9_999, 3)  # two keys exist
        await ledger.connection.command("EVAL", fill, 1, f"{prefix}idemage", first, last, ledger.now_ms + DAY_MS)
    assert (await ledger.instances.sweep(ledger.origin())).has_too_many_keys

    with pytest.raises(LimitReached):
        await create(ledger, keyed(ledger, "refused"))
    later = ledger.now_ms + 2 * MINUTE - 1
    await create(ledger, keyed(ledger, "new", now_ms=later))
    await create(ledger, keyed(ledger, "young", now_ms=later))
    await create(ledger, keyed(ledger, "new", now_ms=later))

    assert await ledger.connection.command("ZCARD", f"{prefix}idemage") == 1_000_000
    assert await ledger.connection.command("HEXISTS", f"{prefix}idem", "old") == 0
    await ledger.connection.command("DEL", f"{prefix}idemage", f"{prefix}idem")
    assert await ledger.total() == 3
