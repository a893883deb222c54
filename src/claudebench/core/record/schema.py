"""Creates or migrates the tables of the record at start.

Servers that start together take turns: by an advisory lock on PostgreSQL, by the write lock on SQLite. Alembic is
imported only for a migration. A test checks that direct creation and the migrations produce the same tables.

The record is the copy of the event log in SQL, with the tables that are derived from it.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from sqlalchemy import Column, MetaData, String, Table, inspect, text

from claudebench.core.record.tables import METADATA
from claudebench.core.record.views import view_statements
from claudebench.core.store.schema_version import TOO_OLD
from claudebench.errors import IncompatibleStore

if TYPE_CHECKING:
    from sqlalchemy import Connection

MIGRATIONS_DIR = Path(__file__).parent / "migrations"
ADVISORY_LOCK = 0x636C6175646562  # "claudeb" in ASCII; the same for every server
VERSION_TABLE = "record_version"
OLDEST_REVISION = "0009"


def newest_revision() -> str:
    """Return the revision of this version: the number in the name of the newest migration."""
    return max(path.name for path in (MIGRATIONS_DIR / "versions").glob("[0-9]*.py")).partition("_")[0]


def is_outdated(connection: Connection) -> bool:
    """Return whether the tables exist and need a migration."""
    revision = _revision(connection)
    return bool(revision) and revision < newest_revision()


def migrate(connection: Connection) -> None:
    """Create or migrate the tables in the transaction of `connection`.

    Raises:
        IncompatibleStore: a newer version of ClaudeBench migrated them, or they are too old.
    """
    if connection.dialect.name == "postgresql":
        connection.execute(text("SELECT pg_advisory_xact_lock(:lock)"), {"lock": ADVISORY_LOCK})
    revision = _revision(connection)
    if revision and revision > newest_revision():
        raise IncompatibleStore(
            f"the record was written by a newer version (revision {revision}, supported: {newest_revision()}); "
            "run: pip install --upgrade claudebench"
        )
    if not revision:
        _create_tables(connection)
    elif revision < OLDEST_REVISION:
        raise IncompatibleStore(TOO_OLD.format("record", "--data-dir or --database-url"))
    elif revision != newest_revision():
        upgrade(connection)


def _revision(connection: Connection) -> str:
    if not inspect(connection).has_table(VERSION_TABLE):
        return ""
    return str(connection.scalar(text(f"SELECT version_num FROM {VERSION_TABLE}")) or "")  # noqa: S608 - a constant


def _create_tables(connection: Connection) -> None:
    METADATA.create_all(connection)
    _create_missing_views(connection)
    Table(VERSION_TABLE, MetaData(), Column("version_num", String(32), primary_key=True)).create(connection)
    connection.execute(text(f"INSERT INTO {VERSION_TABLE} VALUES (:revision)"), {"revision": newest_revision()})  # noqa: S608


def upgrade(connection: Connection) -> None:
    """Run the missing migrations in the transaction of `connection`."""
    from alembic import command  # noqa: PLC0415 - uses 9 MB, which most starts do not need
    from alembic.config import Config  # noqa: PLC0415

    config = Config(attributes={"connection": connection, "version_table": VERSION_TABLE})
    config.set_main_option("script_location", str(MIGRATIONS_DIR).replace("%", "%%"))
    config.set_main_option("path_separator", "os")
    command.upgrade(config, "head")
    _create_missing_views(connection)


def _create_missing_views(connection: Connection) -> None:
    existing = inspect(connection).get_view_names()
    for name, statement in view_statements(connection.dialect.name).items():
        if name not in existing:
            connection.exec_driver_sql(statement)
