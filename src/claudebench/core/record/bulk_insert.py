"""Writes many rows with one statement, so that the driver holds the interpreter lock only briefly.

A template is SQL for both SQLite and PostgreSQL. `{columns}` stands for the column names and `{rows}` for a relation
`v` of the rows: VALUES on SQLite, unnested arrays on PostgreSQL. An INSERT takes its rows from `{values}`, which
spares SQLite a copy of each value.
"""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, Any

from claudebench.core.record.driver import execute

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from sqlalchemy import Column, Connection

ROWS_PER_STATEMENT = 256
RowValues = tuple[Any, ...]
_TYPES = {"TEXT": "text", "BIGINT": "bigint", "INTEGER": "integer", "BOOLEAN": "boolean"}


class BulkStatement:
    """An SQL statement that takes many rows at once, on SQLite and on PostgreSQL."""

    def __init__(self, template: str, columns: Iterable[Column[Any]]) -> None:
        """Create a statement. Each row has its values in the order of `columns`."""
        self._template = template
        self._columns = list(columns)
        self._names = ", ".join(column.name for column in self._columns)
        self._sqlite_statements: dict[int, str] = {}

    def run(self, connection: Connection, rows: Sequence[RowValues]) -> None:
        """Execute the statement for all rows, up to 256 at a time."""
        if connection.dialect.name != "sqlite":
            for start in range(0, len(rows), ROWS_PER_STATEMENT):
                chunk = rows[start : start + ROWS_PER_STATEMENT]
                arrays = tuple(map(list, zip(*chunk, strict=True)))  # one array for each column
                execute(connection, self._for_postgresql, arrays)
            return
        start = 0
        while remaining := len(rows) - start:
            # Powers of two keep the number of different statements, which the driver caches, small.
            largest_power_of_two = 1 << (remaining.bit_length() - 1)
            size = min(ROWS_PER_STATEMENT, largest_power_of_two)
            values: list[Any] = []
            for row in rows[start : start + size]:
                values += row
            execute(connection, self._for_sqlite(size), values)
            start += size

    def _for_sqlite(self, count: int) -> str:
        """Return the SQLite statement for `count` rows."""
        if count not in self._sqlite_statements:
            placeholders = f"({', '.join('?' * len(self._columns))})"
            names = ", ".join(f"column{number} AS {column.name}" for number, column in enumerate(self._columns, 1))
            values = f"VALUES {', '.join([placeholders] * count)}"
            rows = f"(SELECT {names} FROM ({values})) AS v"  # noqa: S608 - column names
            self._sqlite_statements[count] = self._template.format(columns=self._names, rows=rows, values=values)
        return self._sqlite_statements[count]

    @cached_property
    def _for_postgresql(self) -> str:
        """The PostgreSQL statement, which takes one array parameter for each column."""
        arrays = ", ".join(f"${number}::{_TYPES[str(column.type)]}[]" for number, column in enumerate(self._columns, 1))
        rows = f"unnest({arrays}) AS v({self._names})"
        return self._template.format(columns=self._names, rows=rows, values=f"SELECT * FROM {rows}")  # noqa: S608
