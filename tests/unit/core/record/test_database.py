"""Tests addresses, transactions and migrations on SQLite and on a real PostgreSQL."""

from __future__ import annotations

import asyncio
import sqlite3
import stat
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from sqlalchemy import Connection, func, select, text

from claudebench.core.record import database
from claudebench.core.record.bulk_insert import BulkStatement
from claudebench.core.record.database import Database, DatabaseAddress, create_database_file
from claudebench.core.record.schema import VERSION_TABLE, migrate, newest_revision, upgrade
from claudebench.core.record.tables import METADATA, POSITION
from claudebench.errors import IncompatibleStore, SettingsError, Unavailable
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.postgres import Postgres

INSERT = BulkStatement("INSERT INTO position ({columns}) {values}", POSITION.columns)


def count(connection: Connection) -> int:
    return connection.scalar(select(func.count()).select_from(POSITION)) or 0


@pytest.mark.parametrize(
    ("url", "embedded", "expected"),
    [
        (None, True, "/d/record.db"),
        (None, False, "None"),
        ("none", True, "None"),
        ("postgresql://u:secret@h/db", True, "h:5432/db"),
        ("postgres://u@h:6000/db", False, "h:6000/db"),
    ],
)
def test_addresses(url: str | None, embedded: bool, expected: str) -> None:  # noqa: FBT001 - a case
    """Without a URL the record is a file if the store is embedded; the password is not shown."""
    assert str(DatabaseAddress.from_settings(url, Path("/d"), embedded=embedded)) == expected


@pytest.mark.parametrize("url", ["mysql://h/db", "sqlite:///x.db", "postgresql://h", "postgresql://h:x/db", "h", ""])
def test_invalid_urls(url: str) -> None:
    """A value that is not the URL of a PostgreSQL database is rejected with an example."""
    with pytest.raises(SettingsError, match="or look like postgresql://"):
        DatabaseAddress.from_settings(url, Path("/d"), embedded=True)


def test_a_missing_driver(monkeypatch: pytest.MonkeyPatch) -> None:
    """The error names the package to install."""
    monkeypatch.setattr(database, "DRIVER", ("asyncpg", "no_such_package"))
    with pytest.raises(SettingsError, match=r"pip install 'claudebench\[postgres\]'"):
        DatabaseAddress.from_settings("postgresql://u@h/db", Path("/d"), embedded=True)


async def test_concurrent_migration(address: DatabaseAddress) -> None:
    """Five servers that start at the same time migrate the database once."""
    servers = [Database(address) for _ in range(5)]
    await asyncio.gather(*(server.prepare() for server in servers))

    (revisions,) = {
        await server.read(lambda c: tuple(c.scalars(text(f"SELECT * FROM {VERSION_TABLE}")))) for server in servers
    }
    assert revisions == (newest_revision(),)
    await asyncio.gather(*(server.close() for server in servers))


def test_the_file_appears_in_wal_mode(tmp_path: Path) -> None:
    """The file is in WAL mode when it appears under its name."""
    for _ in range(2):
        create_database_file(tmp_path / "record.db")
        with closing(sqlite3.connect(tmp_path / "record.db")) as connection:
            assert connection.execute("PRAGMA journal_mode").fetchone() == ("wal",)
    assert [server.name for server in tmp_path.iterdir()] == ["record.db"]


@pytest.mark.parametrize("create", [migrate, upgrade], ids=lambda function: function.__name__)
async def test_migrations_match_the_declared_tables(
    address: DatabaseAddress, create: Callable[[Connection], None]
) -> None:
    """Creating the tables and running all migrations have the same result as the code declares."""

    def differences(connection: Connection) -> object:
        create(connection)
        options = {"version_table": VERSION_TABLE, "compare_type": True}
        return compare_metadata(MigrationContext.configure(connection, opts=options), METADATA)

    empty = Database(address)
    assert await empty.write(differences) == []
    assert await empty.read(lambda c: list(c.scalars(text(f"SELECT * FROM {VERSION_TABLE}")))) == [newest_revision()]
    await empty.close()


@pytest.mark.parametrize(("revision", "advice"), [("9999", "pip install --upgrade"), ("0008", "start with an empty")])
async def test_a_record_of_another_version(database: Database, revision: str, advice: str) -> None:
    """A record that is too new or too old is rejected with what to do."""
    await database.write(lambda c: c.execute(text(f"UPDATE {VERSION_TABLE} SET version_num = '{revision}'")))
    database.is_migrated = False
    with pytest.raises(IncompatibleStore, match=advice):
        await database.prepare()


async def test_a_failed_transaction_is_rolled_back(database: Database) -> None:
    """A failed transaction is rolled back, and the connection stays usable."""

    def fail(connection: Connection) -> None:
        INSERT.run(connection, [("a", "1-0", "")])
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        await database.write(fail)
    assert await database.write(count) == 0


async def test_bulk_inserts(database: Database) -> None:
    """Any number of rows can be written."""
    for number in (1, 255, 256, 257, 1000):
        rows = [(f"{number}-{at}", "1-0", "x" * 100) for at in range(number)]
        await database.write(lambda connection, rows=rows: INSERT.run(connection, rows))  # type: ignore[misc]
    assert await database.read(count) == 1 + 255 + 256 + 257 + 1000


async def test_file_permissions(tmp_path: Path) -> None:
    """The database and its WAL file are readable by their owner only."""
    database = Database(DatabaseAddress(file=tmp_path / "record.db"))
    await database.prepare()
    modes = {name: stat.S_IMODE((tmp_path / name).stat().st_mode) for name in ("record.db", "record.db-wal")}
    await database.close()
    assert set(modes.values()) == {0o600}


async def test_a_closed_database_is_one_file(tmp_path: Path) -> None:
    """After `close`, the file has all data, and no write-ahead log is left beside it."""
    for _ in range(100):  # connections that were closed at the same time left the log once in 17 times
        database = Database(DatabaseAddress(file=tmp_path / "record.db"))
        await database.write(lambda connection: connection.execute(text("CREATE TABLE IF NOT EXISTS t (x)")).close())
        await database.read(lambda connection: connection.execute(text("SELECT * FROM t")).all())
        await database.close()
        assert [path.name for path in tmp_path.iterdir()] == ["record.db"]  # noqa: ASYNC240


async def test_an_unreachable_database() -> None:
    """The error for an unreachable database does not contain the password."""
    database = Database(DatabaseAddress(url="postgresql://u:secret@127.0.0.1:1/db"))
    with pytest.raises(Unavailable, match="record's database") as error:
        await database.prepare()
    assert "secret" not in str(error.value)
    await database.close()


async def test_reconnection(postgresql: Postgres) -> None:
    """The connection recovers after PostgreSQL was restarted."""
    database = Database(DatabaseAddress(url=await postgresql.create_database()))
    await database.prepare()
    postgresql.stop()
    with pytest.raises(Unavailable):
        await database.write(count)
    postgresql.start()
    await eventually(postgresql.is_ready)
    assert await database.write(count) == 0
    await database.close()


async def test_a_file_that_is_not_a_database(tmp_path: Path) -> None:
    """A file that is not a database is reported."""
    (tmp_path / "record.db").write_bytes(b"not a database, not at all" * 100)
    database = Database(DatabaseAddress(file=tmp_path / "record.db"))
    with pytest.raises(Unavailable, match="not a database"):
        await database.prepare()
    await database.close()
