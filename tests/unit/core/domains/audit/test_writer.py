"""The audit in SQL and its head in the store."""

from __future__ import annotations

import random
from functools import partial
from typing import TYPE_CHECKING

import msgspec
import pytest
from sqlalchemy import delete, insert, update
from tests.scripts.private_store import private_store
from tests.support.postgres import DATABASE_KINDS
from tests.unit.core.domains.audit.audit_chains import KEYS, TAMPERINGS, WORKSPACE, create_keys, event

from claudebench.core.domains.audit.hash_chain import EMPTY_HEAD, AuditHead, AuditKeyRange
from claudebench.core.domains.audit.keys import AuditKeys
from claudebench.core.domains.audit.writer import SCRIPTS, AuditWriter, read_newest, read_rows
from claudebench.core.record.database import Database, DatabaseAddress
from claudebench.core.record.tables import AUDIT
from claudebench.core.store import connection as store
from claudebench.core.store.address import StoreAddress
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

    from sqlalchemy import Connection
    from tests.support.postgres import Postgres

    from claudebench.core.domains.audit.hash_chain import AuditRow


@pytest.fixture(scope="module")
def socket() -> Iterator[str]:
    with private_store() as path:
        yield path


@pytest.fixture(params=DATABASE_KINDS)
async def database(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Database]:
    if request.param == "sqlite":
        address = DatabaseAddress(file=tmp_path / "record.db")
    else:
        running: Postgres = request.getfixturevalue("postgresql")
        address = DatabaseAddress(url=await running.create_database())
    opened = Database(address)
    await opened.prepare()
    yield opened
    await opened.close()


@pytest.fixture
async def connection(socket: str) -> AsyncIterator[store.Connection]:
    opened = store.Connection(StoreAddress(socket=socket), SCRIPTS)
    await opened.open()
    await opened.command("FLUSHALL")
    yield opened
    await opened.close()


@pytest.fixture
def writer(database: Database, connection: store.Connection) -> AuditWriter:
    return AuditWriter(database, connection, KEYS)


async def commit(writer: AuditWriter, first: int, end: int) -> None:
    """Write events in one transaction, as the projector does, without saving the head."""
    events = list(map(event, range(first, end)))
    await writer.database.write(partial(writer.apply, workspace=WORKSPACE, events=events))


async def find_kinds(writer: AuditWriter, limit: int = 100_000, timeout_ms: int = 0) -> list[str]:
    after = EMPTY_HEAD
    kinds: list[str] = []
    while True:
        result = await writer.verify(WORKSPACE, after, limit, timeout_ms)
        kinds += [each.kind for each in result.findings]
        if result.next is None:
            return kinds
        after = result.next


async def put(database: Database, rows: list[AuditRow]) -> None:
    def work(sql: Connection) -> None:
        sql.execute(delete(AUDIT))
        if rows:
            sql.execute(insert(AUDIT), [{"workspace": WORKSPACE, **msgspec.structs.asdict(row)} for row in rows])

    await database.write(work)


async def test_head_follows_committed_rows(writer: AuditWriter) -> None:
    """The stored head is the last committed row."""
    for first in range(0, 60, 20):
        await commit(writer, first, first + 20)
        await writer.save_head(WORKSPACE)
        end = await writer.database.read(partial(read_newest, workspace=WORKSPACE))
        assert await writer.head(WORKSPACE) == end == AuditHead(first + 20, end.id, end.mac, KEYS.current[0])

    assert await find_kinds(writer) == await find_kinds(writer, limit=7) == []


async def test_repeated_events_add_no_rows(writer: AuditWriter) -> None:
    """A rebuild of the record repeats events."""
    await commit(writer, 0, 30)
    await commit(writer, 0, 40)
    await writer.save_head(WORKSPACE)

    rows = await writer.database.read(partial(read_rows, workspace=WORKSPACE, after=0, limit=100))
    assert [row.seq for row in rows] == list(range(1, 41))
    assert await find_kinds(writer) == []


@pytest.mark.parametrize("saved", [0, 1, 2])
async def test_head_catches_up_after_crash(writer: AuditWriter, saved: int) -> None:
    """After a crash the head continues from the committed rows, without an alarm."""
    for batch in range(3):
        await commit(writer, batch * 10, batch * 10 + 10)
        if batch < saved:
            await writer.save_head(WORKSPACE)
    assert await find_kinds(writer) == []

    other = AuditWriter(writer.database, writer.store, KEYS)
    await other.save_head(WORKSPACE)
    head = await other.head(WORKSPACE)
    assert (head and head.seq, other.alarms) == (30, {})


async def test_rolled_back_transaction_does_not_move_head(writer: AuditWriter) -> None:
    """Rows that were rolled back do not move the head."""

    def failing(sql: Connection) -> None:
        writer.apply(sql, WORKSPACE, list(map(event, range(5))))
        raise LookupError

    with pytest.raises(LookupError):
        await writer.database.write(failing)
    await commit(writer, 0, 8)
    await writer.save_head(WORKSPACE)

    head = await writer.head(WORKSPACE)
    assert head
    assert (head.seq, await find_kinds(writer), writer.alarms) == (8, [], {})


async def test_restored_database_gets_missing_rows_again(writer: AuditWriter) -> None:
    """A database that was restored from a backup receives the missing rows again."""
    await commit(writer, 0, 30)
    await writer.save_head(WORKSPACE)
    await writer.database.write(lambda sql: sql.execute(delete(AUDIT).where(AUDIT.c.seq > 12)))
    assert await find_kinds(writer) == ["cut"]

    await commit(writer, 12, 20)
    await writer.save_head(WORKSPACE)
    head = await writer.head(WORKSPACE)
    assert (head and head.seq, writer.alarms) == (30, {})
    await commit(writer, 20, 40)
    await writer.save_head(WORKSPACE)
    head = await writer.head(WORKSPACE)
    assert (head and head.seq, await find_kinds(writer), writer.alarms) == (40, [], {})


async def test_deleted_rows_are_reported_until_accepted(writer: AuditWriter) -> None:
    """The alarm remains although new rows are added after the deletion."""
    await commit(writer, 0, 30)
    await writer.save_head(WORKSPACE)
    await writer.database.write(lambda sql: sql.execute(delete(AUDIT).where(AUDIT.c.seq > 25)))
    await commit(writer, 30, 32)
    await writer.save_head(WORKSPACE)
    assert (await find_kinds(writer), writer.alarms[WORKSPACE][:11]) == (["cut"], "row 28: cut")
    for first in range(32, 60, 10):
        await commit(writer, first, first + 10)
        await writer.save_head(WORKSPACE)

    assert await find_kinds(writer) == [each.kind for each in await writer.check_head(WORKSPACE)] == ["rewritten"]
    assert writer.alarms[WORKSPACE].startswith("row 30: rewritten")
    await writer.accept(WORKSPACE)
    assert (await find_kinds(writer), writer.alarms) == ([], {})


async def test_manipulated_table_is_detected(writer: AuditWriter) -> None:
    """Verification of a manipulated table reports it."""
    await commit(writer, 0, 40)
    await writer.save_head(WORKSPACE)
    chain = await writer.database.read(partial(read_rows, workspace=WORKSPACE, after=0, limit=100))
    for tampering in TAMPERINGS:
        for seed in range(5):
            changed, kinds = tampering(random.Random(seed), list(chain))
            if len({row.seq for row in changed}) < len(changed):
                continue
            await put(writer.database, changed)
            result = await find_kinds(writer)
            assert kinds & set(result), f"{tampering.__name__} {seed}: {result}"
    await put(writer.database, list(chain))
    assert await find_kinds(writer) == []


async def test_server_without_known_key_is_rejected(writer: AuditWriter) -> None:
    """A server that lacks the key of the chain does not start."""
    await writer.check_keys()
    with pytest.raises(SettingsError, match=KEYS.current[0]):
        await AuditWriter(writer.database, writer.store, create_keys(b"another's")).check_keys()

    await AuditWriter(writer.database, writer.store, create_keys(b"the installation's", b"another's")).check_keys()
    with pytest.raises(SettingsError, match="share that file"):
        await writer.check_keys()
    lost = AuditKeys(create_keys(b"another's").secrets, frozenset({KEYS.current[0]}))
    await AuditWriter(writer.database, writer.store, lost).check_keys()


async def test_check_head_returns_findings_that_accept_clears(writer: AuditWriter) -> None:
    """`check_head` reports the findings that `accept` clears."""
    await commit(writer, 0, 30)
    await writer.save_head(WORKSPACE)
    assert await writer.check_head(WORKSPACE) == []
    await writer.database.write(lambda sql: sql.execute(update(AUDIT).where(AUDIT.c.seq == 5).values(actor="nobody")))
    await writer.database.write(lambda sql: sql.execute(delete(AUDIT).where(AUDIT.c.seq > 20)))

    assert [(each.kind, each.seq, each.to) for each in await writer.check_head(WORKSPACE)] == [("cut", 21, 30)]
    await writer.accept(WORKSPACE)
    assert (await find_kinds(writer), await writer.check_head(WORKSPACE)) == (["altered"], [])


async def test_lost_key_is_accepted_only_in_its_range(writer: AuditWriter) -> None:
    """The store remembers where a lost key was in use, and accepts it only there."""
    await commit(writer, 0, 10)
    await writer.save_head(WORKSPACE)
    new = create_keys(b"the next")
    other = AuditWriter(writer.database, writer.store, AuditKeys(new.secrets, frozenset({KEYS.current[0]})))
    await commit(other, 10, 20)
    await other.save_head(WORKSPACE)
    chain_state = await other.chain_state(WORKSPACE)
    assert chain_state.key_ranges == (AuditKeyRange(1, KEYS.current[0]), AuditKeyRange(11, new.current[0]))
    assert await find_kinds(other) == ["unchecked"]

    claim = update(AUDIT).where(AUDIT.c.seq.between(11, 19)).values(key=KEYS.current[0], actor="nobody")
    await writer.database.write(lambda sql: sql.execute(claim))
    assert await find_kinds(other) == ["unchecked", "key"]
    assert set(await find_kinds(other, limit=3)) == {"unchecked", "key"}


async def test_restored_rows_are_signed_with_their_original_keys(writer: AuditWriter) -> None:
    """Rows that are written again get the signature of the key that was current then."""
    await commit(writer, 0, 20)
    await writer.save_head(WORKSPACE)
    both = create_keys(b"the installation's", b"the next")
    rotated = AuditWriter(writer.database, writer.store, both)
    await commit(rotated, 20, 40)
    await rotated.save_head(WORKSPACE)
    await writer.database.write(lambda sql: sql.execute(delete(AUDIT).where(AUDIT.c.seq > 12)))

    again = AuditWriter(writer.database, writer.store, both)
    await again.save_head(WORKSPACE)
    await commit(again, 12, 50)
    await again.save_head(WORKSPACE)
    head = await again.head(WORKSPACE)
    assert (head and head.seq, await find_kinds(again), again.alarms) == (50, [], {})


async def test_altered_row_stops_head(writer: AuditWriter) -> None:
    """After a row was altered, the head does not move on."""
    await commit(writer, 0, 10)
    await writer.save_head(WORKSPACE)
    await commit(writer, 10, 20)
    await writer.database.write(lambda sql: sql.execute(update(AUDIT).where(AUDIT.c.seq == 15).values(actor="nobody")))

    other = AuditWriter(writer.database, writer.store, KEYS)
    await other.save_head(WORKSPACE)

    head = await other.head(WORKSPACE)
    assert (head and head.seq) == 10
    assert other.alarms[WORKSPACE].startswith("row 15: altered")


async def expired_chain(writer: AuditWriter, count: int, last_expired: int) -> list[AuditRow]:
    """Write rows, let those up to a number expire, and return the rest."""
    await commit(writer, 0, count)
    await writer.save_head(WORKSPACE)
    await writer.expire(WORKSPACE, event(last_expired - 1).position)
    return await writer.rows(WORKSPACE, 0, count)


async def test_a_chain_is_verified_from_its_checkpoint(writer: AuditWriter) -> None:
    """After old rows have expired, the rest is verified in pages of any size, and the head never expires."""
    rows = await expired_chain(writer, 900, 700)
    assert (rows[0].seq, rows[0].action, len(rows)) == (700, "checkpoint", 201)
    assert await find_kinds(writer) == await find_kinds(writer, limit=50) == []
    await writer.expire(WORKSPACE, event(5_000).position)
    assert [row.seq for row in await writer.rows(WORKSPACE, 0, 10)] == [899, 900]
    assert await find_kinds(writer) == []


async def test_a_checkpoint_cannot_be_forged(writer: AuditWriter) -> None:
    """Deleting the oldest rows is detected, also if the checkpoint is deleted or moved behind them."""
    checkpoint, *rows = await expired_chain(writer, 30, 10)
    moved = msgspec.structs.replace(checkpoint, seq=rows[4].seq, id=rows[4].id, at=rows[4].at, mac=rows[4].mac)
    for tampered in (rows, [checkpoint, *rows[5:]], [moved, *rows[5:]]):
        await put(writer.database, tampered)
        assert "dropped" in await find_kinds(writer)


async def test_rows_that_were_made_to_look_old_do_not_expire(writer: AuditWriter) -> None:
    """An attacker who changes the positions of new rows cannot have them deleted by the retention."""
    rows = await expired_chain(writer, 30, 10)
    await put(writer.database, [rows[0], *(msgspec.structs.replace(row, id="1-0") for row in rows[1:-1]), rows[-1]])
    await writer.expire(WORKSPACE, event(9).position)
    assert len(await writer.rows(WORKSPACE, 0, 30)) == len(rows)
    assert await find_kinds(writer) == ["altered"]
