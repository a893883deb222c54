"""Ensures that a record belongs to one store: both keep the same id.

neither has an id        both take a new one
only the store has one   the record takes it
only the record has one  the store lost its data or is another store; it takes the id if `may_adopt` is set
the ids differ           the server does not start

The record is the copy of the event log in SQL, with the tables that are derived from it.
"""

from __future__ import annotations

import secrets
from dataclasses import dataclass
from typing import TYPE_CHECKING

from sqlalchemy import select, text

from claudebench.core.record.tables import STORE
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript
from claudebench.errors import IncompatibleStore

if TYPE_CHECKING:
    from sqlalchemy import Connection as Sql

    from claudebench.core.record.database import Database
    from claudebench.core.store.connection import Connection

IDENTITY = LuaScript(__package__, "identity")
SCRIPTS = (IDENTITY,)
_INSERT_ID = text("INSERT INTO store (one, id) VALUES (1, :id) ON CONFLICT DO NOTHING")


@dataclass(slots=True)
class StoreIdentity:
    """The ids of a store and its record.

    `may_adopt` lets a store without an id take the record's id. This is safe for a file in the store's own data
    directory.
    """

    store: Connection
    database: Database
    may_adopt: bool
    id: str = ""

    async def check(self) -> None:
        """Check that the store and the record have the same id, and set missing ids. Later calls do nothing.

        Raises:
            IncompatibleStore: the record belongs, or may belong, to another store.
            Unavailable: the store or the database does not answer.
        """
        if self.id:
            return
        record_id = await self.database.read(_recorded_id)
        store_id = await self._read_or_set_id(record_id if self.may_adopt else "")
        if record_id and store_id != record_id:
            raise IncompatibleStore(_wrong_store_message(store_id) if store_id else _empty_store_message())
        if not store_id:
            store_id = await self._read_or_set_id(secrets.token_hex(8))
        if not record_id:
            record_id = await self.database.write(lambda sql: _save_id(sql, store_id))
        self.id = record_id
        if record_id != store_id:  # a server of another store saved its id first
            raise IncompatibleStore(_wrong_store_message(store_id))

    async def restore(self) -> None:
        """Set the id of a store that has restarted empty."""
        await self._read_or_set_id(self.id)

    async def _read_or_set_id(self, offered: str) -> str:
        """Return the store's id, or ''. A store without an id first takes `offered`, unless that is ''."""
        store_id: bytes = await self.store.run(IDENTITY, NO_WORKSPACE, offered)
        return store_id.decode()


def _recorded_id(sql: Sql) -> str:
    return sql.scalar(select(STORE.c.id)) or ""


def _save_id(sql: Sql, offered: str) -> str:
    """Save an id in the record unless another server was faster, and return the id that the record has now."""
    sql.execute(_INSERT_ID, {"id": offered})
    return _recorded_id(sql)


def _wrong_store_message(store_id: str) -> str:
    return (
        f"the database is the record of another store, not of this one ({store_id}); "
        "choose another database with --database-url, or none"
    )


def _empty_store_message() -> str:
    return (
        "the store is empty, but the database has the record of a store. If that was another store, choose another "
        "database with --database-url. If this store lost its data, start once with CLAUDEBENCH_ADOPT_RECORD=true."
    )
