"""Copies the record, a running server's SQL database: an SQLite file, or the rows of a PostgreSQL database.

Rows are JSON lines. The first line has the revision of the tables. Each table begins with a line that has its name and
columns.
"""

from __future__ import annotations

import sqlite3
from contextlib import asynccontextmanager, closing
from functools import partial
from typing import IO, TYPE_CHECKING, Any

import msgspec
from sqlalchemy import delete, inspect, literal, select, text

import claudebench.core.domains.instances.projection
import claudebench.core.domains.tasks.tables  # noqa: F401 - these imports add their tables to METADATA
from claudebench.core.record.bulk_insert import BulkStatement
from claudebench.core.record.database import Database, DatabaseAddress
from claudebench.core.record.schema import OLDEST_REVISION, VERSION_TABLE, newest_revision
from claudebench.core.record.tables import METADATA
from claudebench.core.record.views import view_statements
from claudebench.errors import InvalidBackup, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

    from sqlalchemy import Connection, Table

ROWS_FILE = "record.jsonl"
RECORD_FILE = "record.db"
TRANSACTION_TIMEOUT_S = 3_600.0
SQLITE_BUSY_TIMEOUT_S = 30.0
ROWS_PER_BATCH = 1_000
LINE_BYTES_MAX = 2**12  # of the first line
RECREATE_HINT = "recreate the database (dropdb, createdb) or choose another one"


def copy_sqlite(source: Path, folder: Path) -> Path:
    """Copy a consistent state of an SQLite record. Writers are not blocked.

    Raises:
        Unavailable: the file is damaged or cannot be read.
    """
    target = folder / RECORD_FILE
    try:
        with (
            closing(sqlite3.connect(source, timeout=SQLITE_BUSY_TIMEOUT_S)) as old,
            closing(sqlite3.connect(target)) as new,
        ):
            old.backup(new, pages=-1)
            new.execute("PRAGMA journal_mode = DELETE")  # leaves one file, without a WAL
    except sqlite3.Error as error:
        raise Unavailable(f"the record {source} cannot be copied, so no backup was written: {error}") from None
    target.chmod(0o600)
    return target


def check_sqlite(path: Path) -> None:
    """Raise InvalidBackup if an SQLite file is damaged, contains foreign code, or has an unsupported schema."""
    if not path.stat().st_size:
        raise InvalidBackup("the record in this backup is damaged: it is empty")
    try:
        with closing(sqlite3.connect(path)) as connection:
            connection.execute("PRAGMA trusted_schema = OFF")
            result = _find_foreign_object(connection)
            if not result:
                (result,) = connection.execute("PRAGMA quick_check(1)").fetchone()
            revision = connection.execute(f"SELECT max(version_num) FROM {VERSION_TABLE}").fetchone()[0]  # noqa: S608
    except (sqlite3.Error, UnicodeDecodeError) as error:
        result = str(error)
    if result != "ok":
        raise InvalidBackup(f"the record in this backup is damaged: {result}")
    if str(revision) < OLDEST_REVISION:
        raise InvalidBackup(
            "the record in this backup was written by an earlier development version; only that version can restore it"
        )
    if str(revision) > newest_revision():
        raise InvalidBackup(
            f"the record in this backup has revision {str(revision)[:20]}, but this version supports "
            f"{newest_revision()}; run: pip install --upgrade claudebench"
        )


def _find_foreign_object(connection: sqlite3.Connection) -> str:
    """Return an error message if the database has a trigger, a virtual table or an unknown view, or else ''.

    A genuine record has none of these, and the server would run their code.
    """
    own_views = view_statements("sqlite").items()
    query = "SELECT name, sql FROM sqlite_master WHERE type NOT IN ('table', 'index') OR sql LIKE 'CREATE VIRTUAL%'"
    for name, statement in connection.execute(query):
        if (name, statement) not in own_views:
            return f"it contains {str(name)[:60]!r}, which does not belong to ClaudeBench"
    return ""


async def copy_rows(url: str, folder: Path) -> Path:
    """Copy a consistent state of all rows of a PostgreSQL record.

    Raises:
        Unavailable: the database does not answer.
    """
    async with _open_database(url) as database:
        await database.prepare()
        await database.read(partial(_write_rows, target=folder / ROWS_FILE))
    return folder / ROWS_FILE


def _write_rows(connection: Connection, target: Path) -> None:
    """Write all tables to `target` as JSON lines, from one consistent snapshot of the database."""
    connection.execute(text("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ READ ONLY"))
    encode = msgspec.json.Encoder().encode
    with target.open("wb") as file:
        file.write(encode({"revision": newest_revision()}) + b"\n")
        for table in METADATA.sorted_tables:
            file.write(encode([str(table.name), [str(column.name) for column in table.columns]]) + b"\n")
            query = select(table).execution_options(stream_results=True, yield_per=ROWS_PER_BATCH)
            for row in connection.execute(query):
                file.write(encode(list(row)) + b"\n")


async def check_rows(url: str, source: Path) -> None:
    """Check that copied rows can be restored into a PostgreSQL database.

    Raises:
        InvalidBackup: the database has rows, or the backup has other table revisions than this version.
        Unavailable: the database does not answer.
    """
    with source.open("rb") as file:
        _check_revision(file)
    async with _open_database(url) as database:
        await database.read(_check_empty)


async def restore_rows(url: str, source: Path) -> None:
    """Insert copied rows into an empty PostgreSQL record, in one transaction.

    Raises:
        InvalidBackup: the database has rows, or the backup has other table revisions than this version.
        Unavailable: the database does not answer. The message says if the rows may have been committed.
    """
    async with _open_database(url) as database:
        await database.prepare()
        try:
            await database.write(partial(_insert_rows, source=source))
        except Unavailable as error:
            if error.outcome == "unknown":
                error.args = (f"{error.message}; the rows may have been written, so {RECREATE_HINT}",)
            raise


async def delete_rows(url: str) -> None:
    """Delete all rows that a restore has inserted.

    Raises:
        Unavailable: the database does not answer.
    """
    async with _open_database(url) as database:
        await database.write(_delete_rows)


@asynccontextmanager
async def _open_database(url: str) -> AsyncIterator[Database]:
    database = Database(
        DatabaseAddress(url=url), write_timeout_s=TRANSACTION_TIMEOUT_S, read_timeout_s=TRANSACTION_TIMEOUT_S
    )
    try:
        yield database
    finally:
        await database.close()


def _delete_rows(connection: Connection) -> None:
    for table in reversed(METADATA.sorted_tables):
        connection.execute(delete(table))


def _check_empty(connection: Connection) -> None:
    existing = set(inspect(connection).get_table_names())
    for table in METADATA.sorted_tables:
        if table.name in existing and connection.execute(select(literal(1)).select_from(table).limit(1)).first():
            raise InvalidBackup(f"the database at --database-url is not empty; {RECREATE_HINT}")


def _check_revision(file: IO[bytes]) -> None:
    """Consume the first line of a rows file, and raise InvalidBackup unless it has this version's schema revision."""
    try:
        revision = msgspec.json.decode(file.readline(LINE_BYTES_MAX), type=dict[str, str]).get("revision")
    except msgspec.DecodeError:
        raise InvalidBackup("the record in this backup is damaged: it has no revision") from None
    if revision != newest_revision():
        raise InvalidBackup(
            f"the record in this backup has revision {revision}, but this version needs {newest_revision()}; restore "
            "it with the version that created it, then upgrade"
        )


def _insert_rows(connection: Connection, source: Path) -> None:
    try:
        _insert_all(connection, source)
    except (msgspec.DecodeError, LookupError, TypeError):
        raise InvalidBackup(f"{source.name} in this backup is damaged") from None


def _insert_all(connection: Connection, source: Path) -> None:
    """Insert the rows of the file `source`, after checking its revision and that the tables are empty."""
    _check_empty(connection)
    with source.open("rb") as file:
        _check_revision(file)
        for table, rows in _batches(map(msgspec.json.decode, file)):
            # `BulkStatement` fills in `{columns}` and `{values}`.
            template = f"INSERT INTO {table.name} ({{columns}}) {{values}}"
            BulkStatement(template, table.columns).run(connection, rows)


def _batches(lines: Iterator[list[Any]]) -> Iterator[tuple[Table, list[tuple[Any, ...]]]]:
    """Yield the rows of each table in batches. A line whose second element is a list begins a table."""
    table: Table | None = None
    rows: list[tuple[Any, ...]] = []
    for line in lines:
        is_header = isinstance(line[1], list)  # [table name, [column names]]
        if is_header or len(rows) == ROWS_PER_BATCH:
            if table is not None and rows:
                yield table, rows
            rows = []
        if is_header:
            table = METADATA.tables[line[0]]
        else:
            rows.append(tuple(line))
    if table is not None and rows:
        yield table, rows
