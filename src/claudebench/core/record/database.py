"""The database of the record: SQLite in the data directory, or PostgreSQL.

One thread writes and another one reads, so that SQL never blocks the event loop. Both run plain functions of a
SQLAlchemy connection, each in its own transaction. For PostgreSQL the thread has an event loop for asyncpg, where
`run_sync` calls the same functions.
"""

from __future__ import annotations

import asyncio
import os
import sqlite3
import tempfile
from concurrent.futures import Future
from contextlib import closing, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from queue import SimpleQueue
from threading import Thread
from typing import TYPE_CHECKING, Any, Protocol, TypeVar
from urllib.parse import urlsplit

import sqlalchemy
from sqlalchemy import event
from sqlalchemy.exc import DataError, DBAPIError, IntegrityError

from claudebench.core.record.driver import execute
from claudebench.core.record.schema import is_outdated, migrate
from claudebench.errors import ClaudeBenchError, SettingsError, Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable

    from sqlalchemy import Connection, Engine
    from sqlalchemy.ext.asyncio import AsyncEngine

T = TypeVar("T")

DATABASE_NONE = "none"
DATABASE_FILE = "record.db"
SCHEMES = ("postgresql", "postgres")
DRIVER = ("asyncpg", "greenlet")
SQLITE_BUSY_TIMEOUT_S = 10.0
JOURNAL_MODE = "PRAGMA journal_mode = WAL"
PAGE_BYTES = 8_192  # a row above a quarter of a page needs an overflow page, and each page costs system calls
CACHED_STATEMENTS_MAX = 256
DATA_ERROR_CLASSES = ("22", "23", "54")  # SQLSTATE: data exception, constraint violation, limit exceeded
CONNECT_TIMEOUT_S = 5.0
WRITE_TIMEOUT_S = 60.0
MIGRATION_TIMEOUT_S = 3_600.0  # a migration may index all events
READ_TIMEOUT_S = 15.0
CLOSE_TIMEOUT_S = 2.0
RETRY_AFTER_MS = 1000
WRITER = "record writer"
READER = "record reader"
# The writer accesses rows by their primary key, so its query plans must use the indexes.
PLANNER_SETTINGS = "SET enable_seqscan = off; SET enable_hashjoin = off; SET enable_mergejoin = off; SET jit = off"
DAMAGED_CODES = frozenset({sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB})
DAMAGED_TEXT = "Could not decode to UTF-8"  # an error of the Python module, without a code

# Without an adapter, the driver searches for one at each value, which takes as long as to bind five other values.
sqlite3.register_adapter(bool, int)
sqlite3.register_adapter(type(None), dict[None, None]().get)  # like `lambda _: None`, but without a Python call


class WorkerThread:
    """A daemon thread, started on the first call. A function that hangs does not delay the exit of the process."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._jobs: SimpleQueue[tuple[Callable[[], Any], Future[Any]] | None] = SimpleQueue()
        self._thread: Thread | None = None

    async def run(self, work: Callable[[], T]) -> T:
        """Run a function after all earlier ones and return its result."""
        if self._thread is None:
            self._thread = Thread(target=self._run, name=self.name, daemon=True)
            self._thread.start()
        future: Future[T] = Future()
        self._jobs.put((work, future))
        return await asyncio.wrap_future(future)

    def stop(self) -> None:
        """End the thread after the queued functions."""
        self._jobs.put(None)

    def _run(self) -> None:
        while job := self._jobs.get():
            work, future = job
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(work())
                except BaseException as error:  # noqa: BLE001 - the caller of run() receives it
                    future.set_exception(error)
            del job, work, future  # free their data while the thread waits


@dataclass(frozen=True, slots=True)
class DatabaseAddress:
    """The location of the record: an SQLite file or a PostgreSQL URL."""

    file: Path | None = None
    url: str = ""

    @classmethod
    def from_settings(cls, database_url: str | None, data_dir: Path, *, embedded: bool) -> DatabaseAddress | None:
        """Parse `--database-url`. By default, an embedded store has an SQLite record and an external one has none.

        Raises:
            SettingsError: the value is neither a PostgreSQL URL nor `none`, or the PostgreSQL driver is not installed.
        """
        if database_url == DATABASE_NONE or (database_url is None and not embedded):
            return None
        if database_url is None:
            return cls(file=data_dir / DATABASE_FILE)
        try:
            parts = urlsplit(database_url)
            has_database = parts.path.strip("/") or "dbname=" in parts.query
            is_valid = parts.scheme in SCHEMES and parts.port != 0 and has_database
        except ValueError:
            is_valid = False
        if not is_valid:
            raise SettingsError(
                "--database-url must be none or look like postgresql://user:password@host:5432/database, with a "
                "percent-encoded password"
            )
        if not all(map(find_spec, DRIVER)):
            raise SettingsError(
                "--database-url needs the PostgreSQL driver; install it with: pip install 'claudebench[postgres]'"
            )
        return cls(url=database_url)

    def __str__(self) -> str:
        """Return the address without its password."""
        if self.file:
            return str(self.file)
        parts = urlsplit(self.url)
        return f"{parts.hostname or 'localhost'}:{parts.port or 5432}{parts.path}"


class RowRejected(ValueError):
    """The database rejected a value; the database itself works."""


class DamagedDatabase(Unavailable):
    """The SQLite file is damaged or is no database."""


def is_data_error(error: DBAPIError) -> bool:
    """Return whether an error concerns the data, not the database or the connection."""
    state = getattr(error.orig, "sqlstate", None) or ""
    return isinstance(error, DataError | IntegrityError) or state.startswith(DATA_ERROR_CLASSES)


class Database:
    """The database of the record. Connections are opened on the first call."""

    def __init__(
        self,
        address: DatabaseAddress,
        *,
        write_timeout_s: float = WRITE_TIMEOUT_S,
        read_timeout_s: float = READ_TIMEOUT_S,
    ) -> None:
        self.address = address
        self.is_migrated = False
        self.is_damaged = False
        self._is_replacing = False
        self._writer = _create_backend(address, WRITER, "IMMEDIATE", write_timeout_s)
        self._reader = _create_backend(address, READER, "DEFERRED", read_timeout_s)

    async def write(self, work: Callable[[Connection], T]) -> T:
        """Run a function in a transaction, after all earlier writes, and return its result.

        Raises:
            Unavailable: the database does not answer. With the outcome `unknown` the transaction may be committed.
            RowRejected: the database rejected a value.
        """
        return await self._run(self._writer, work)

    async def read(self, work: Callable[[Connection], T]) -> T:
        """Run a read-only function in a transaction, concurrently with writes, and return its result.

        Raises:
            Unavailable: the database does not answer.
        """
        return await self._run(self._reader, work)

    async def _run(self, backend: _Backend, work: Callable[[Connection], T]) -> T:
        """Run a function on the reader or the writer. Set `is_damaged` if the file turns out to be corrupt."""
        if self._is_replacing:
            raise database_unavailable("the damaged file is being replaced", outcome="not_done")
        try:
            return await backend.run(work)
        except DamagedDatabase:
            self.is_damaged = True
            raise

    async def set_aside(self) -> Path:
        """Rename a damaged SQLite file, and return its new path. The next call creates an empty database.

        SQLite must have closed the file before (https://sqlite.org/howtocorrupt.html, section 4.2), so calls fail until
        the file is renamed.
        """
        assert self.address.file, "only a file can be set aside"
        self._is_replacing = True
        try:
            await self.disconnect()
            new_path = _rename_database(self.address.file)
        finally:
            self._is_replacing = False
        self.is_damaged = False
        self.is_migrated = False
        return new_path

    async def disconnect(self) -> None:
        """Close the connections. The next call opens them again."""
        await self._reader.disconnect()
        await self._writer.disconnect()

    async def prepare(self) -> None:
        """Create or migrate the tables. Several servers may do so at the same time.

        Raises:
            IncompatibleStore: a newer version of ClaudeBench migrated the tables.
            Unavailable: the database does not answer.
        """
        if self.is_migrated:
            return
        if not self.address.file and await self.write(is_outdated):
            patient = Database(self.address, write_timeout_s=MIGRATION_TIMEOUT_S)
            try:
                await patient.write(migrate)
            finally:
                await patient.close()
        else:
            await self.write(migrate)
        self.is_migrated = True

    async def close(self) -> None:
        """Close the connections after the queued work, or leave them open if the database hangs.

        They are closed in turn. SQLite moves its write-ahead log into the file only if no other connection is open.
        """
        with suppress(ClaudeBenchError, TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await self._reader.close()
                await self._writer.close()


class _Backend(Protocol):
    """One database connection, with the thread that uses it."""

    async def run(self, work: Callable[[Connection], T]) -> T: ...

    async def disconnect(self) -> None: ...

    async def close(self) -> None: ...


def _create_backend(address: DatabaseAddress, name: str, begin: str, timeout_s: float) -> _Backend:
    thread = WorkerThread(name)
    if address.file:
        return _SqliteBackend(thread, address.file, begin)
    return _PostgresBackend(thread, address.url, name, timeout_s)


async def _run_in_thread(thread: WorkerThread, work: Callable[[], T]) -> T:
    """Run a function in a database thread, and translate the driver's errors into ours."""
    try:
        return await thread.run(work)
    except DBAPIError as error:
        message = str(error.orig).partition("\n")[0].partition(" with text ")[0]  # without the undecodable text
        primary_code = getattr(error.orig, "sqlite_errorcode", 0) & 0xFF  # the low byte of an extended result code
        if primary_code in DAMAGED_CODES or message.startswith(DAMAGED_TEXT):
            raise DamagedDatabase(f"the record's database: {message}", reason="record", outcome="not_done") from error
        if is_data_error(error):
            raise RowRejected(message) from error
        raise database_unavailable(
            message, outcome="unknown" if error.connection_invalidated else "not_done"
        ) from error
    except (OSError, TimeoutError) as error:
        raise database_unavailable(str(error) or "no answer in time", outcome="unknown") from error


def database_unavailable(message: str, **data: Any) -> Unavailable:
    """Return the error for a database that does not answer."""
    return Unavailable(f"the record's database: {message}", reason="record", retryAfterMs=RETRY_AFTER_MS, **data)


class _SqliteBackend:
    """A connection to an SQLite file. `begin` is the mode of its transactions, such as `IMMEDIATE`."""

    def __init__(self, thread: WorkerThread, path: Path, begin: str) -> None:
        self._thread = thread
        self._path = path
        self._begin = begin
        self._connection: Connection | None = None
        self._inode = 0

    async def run(self, work: Callable[[Connection], T]) -> T:
        return await _run_in_thread(self._thread, partial(self._run_in_transaction, work))

    async def disconnect(self) -> None:
        await _run_in_thread(self._thread, self._dispose)

    async def close(self) -> None:
        await self.disconnect()
        self._thread.stop()

    def _run_in_transaction(self, work: Callable[[Connection], T]) -> T:
        """Run `work` in a transaction, opening the database on first use. Fail if its file was removed or replaced."""
        if self._connection is None:
            self._connection = _sqlite_engine(self._path).connect()
            self._inode = self._path.stat().st_ino
        self._check_file()
        connection = self._connection
        try:
            with connection.begin():
                execute(connection, f"BEGIN {self._begin}")
                return work(connection)
        except DBAPIError:
            connection.connection.rollback()  # a failed COMMIT can leave the transaction open
            raise

    def _check_file(self) -> None:
        """Raise `OSError` if the database file was deleted or replaced after it was opened."""
        # Writes to a deleted file succeed, but are lost when the process ends.
        with suppress(FileNotFoundError):
            if self._path.stat().st_ino == self._inode:
                return
        raise OSError(
            f"{self._path} was removed or replaced while in use. Stop the server, restore the file if you can, and "
            "start again; without the file the record is rebuilt from the store."
        )

    def _dispose(self) -> None:
        if self._connection:
            self._connection.close()
            self._connection.engine.dispose()
        self._connection = None


def _rename_database(path: Path) -> Path:
    """Move a damaged SQLite database and its WAL files aside, and return the database's new path."""
    new_path = path.with_name(f"{path.name}.damaged-{datetime.now(UTC):%Y%m%d-%H%M%S}")
    for suffix in ("", "-wal", "-shm"):
        with suppress(FileNotFoundError):
            Path(f"{path}{suffix}").rename(f"{new_path}{suffix}")
    return new_path


def _sqlite_engine(path: Path) -> Engine:
    """Create the file if needed, and return an engine with one connection."""
    create_database_file(path)
    engine = sqlalchemy.create_engine(
        sqlalchemy.URL.create("sqlite", database=str(path)),
        poolclass=sqlalchemy.pool.StaticPool,
        connect_args={"timeout": SQLITE_BUSY_TIMEOUT_S, "cached_statements": CACHED_STATEMENTS_MAX},
    )

    @event.listens_for(engine, "connect")
    def prepare(connection: Any, _record: object) -> None:
        connection.isolation_level = None  # the driver must not begin transactions, because the backend does
        connection.execute(JOURNAL_MODE)
        connection.execute("PRAGMA synchronous = NORMAL")
        connection.execute("PRAGMA temp_store = MEMORY")  # else a statement with many rows writes a journal file

    return engine


def create_database_file(path: Path) -> None:
    """Create the file in WAL mode, readable by its owner only. An existing file is not opened.

    SQLite rejects some of several connections that set the journal mode at the same time. So the file is prepared under
    another name, and the first server to link it wins. Opening and closing an existing file would release the locks
    that this process has on it (https://sqlite.org/howtocorrupt.html, section 2.2).
    """
    if path.exists():
        return
    fd, name = tempfile.mkstemp(prefix=f"{path.name}-", dir=path.parent)
    os.close(fd)
    try:
        with closing(sqlite3.connect(name)) as connection:
            connection.execute(f"PRAGMA page_size = {PAGE_BYTES}")
            connection.execute("PRAGMA auto_vacuum = FULL")  # the file shrinks when rows are deleted
            connection.execute(JOURNAL_MODE)
        with suppress(FileExistsError):
            os.link(name, path)
    finally:
        Path(name).unlink()


class _PostgresBackend:
    """A connection to PostgreSQL, whose thread runs its own event loop for asyncpg."""

    def __init__(self, thread: WorkerThread, url: str, name: str, timeout_s: float) -> None:
        self._thread = thread
        self._url = url
        self._name = name
        self._timeout_s = timeout_s
        self._runner = asyncio.Runner()
        self._engine: AsyncEngine | None = None

    async def run(self, work: Callable[[Connection], T]) -> T:
        return await _run_in_thread(self._thread, lambda: self._runner.run(self._run_in_transaction(work)))

    async def disconnect(self) -> None:
        await _run_in_thread(self._thread, self._dispose)

    async def close(self) -> None:
        await self.disconnect()
        await _run_in_thread(self._thread, self._runner.close)
        self._thread.stop()

    async def _run_in_transaction(self, work: Callable[[Connection], T]) -> T:
        if self._engine is None:
            self._engine = _postgres_engine(self._url, self._name)
        async with asyncio.timeout(self._timeout_s), self._engine.begin() as connection:
            return await connection.run_sync(work)

    def _dispose(self) -> None:
        if self._engine:
            self._runner.run(self._engine.dispose())
        self._engine = None


def _postgres_engine(url: str, name: str) -> AsyncEngine:
    """Create an engine with a single connection. `name` is its role, `WRITER` or `READER`."""
    import asyncpg  # noqa: PLC0415 - an optional dependency
    from sqlalchemy.ext.asyncio import create_async_engine  # noqa: PLC0415

    async def connect() -> Any:
        settings = {"application_name": f"claudebench {name}"}
        connection = await asyncpg.connect(url, timeout=CONNECT_TIMEOUT_S, server_settings=settings)
        if name == WRITER:  # PgBouncer rejects these settings in the startup message
            await connection.execute(PLANNER_SETTINGS)
        return connection

    return create_async_engine(
        "postgresql+asyncpg://", async_creator=connect, pool_size=1, max_overflow=0, pool_pre_ping=True
    )
