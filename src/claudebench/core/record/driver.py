"""Runs the statements of every batch directly on SQLite's driver.

For a small batch, SQLAlchemy's execution context and result objects cost more than the statement itself.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import msgspec
from sqlalchemy.exc import DBAPIError

if TYPE_CHECKING:
    from sqlalchemy import Connection


class StatementResult(msgspec.Struct):
    """The rows that a statement has returned, and the number of rows that it has changed."""

    rows: Sequence[Sequence[Any]]
    changed: int


def execute(connection: Connection, statement: str, values: Sequence[Any] = ()) -> StatementResult:
    """Run SQL whose parameters are `$1`, `$2` and so on.

    Raises:
        DBAPIError: as for any statement that SQLAlchemy runs.
    """
    driver = connection.connection.dbapi_connection
    if not isinstance(driver, sqlite3.Connection):
        result = connection.exec_driver_sql(statement, tuple(values))
        return StatementResult(result.all() if result.returns_rows else [], result.rowcount)
    try:
        cursor = driver.execute(statement.replace("$", "?"), values)
        return StatementResult(cursor.fetchall(), cursor.rowcount)
    except sqlite3.Error as error:
        raise DBAPIError.instance(None, None, error, sqlite3.Error) from error
