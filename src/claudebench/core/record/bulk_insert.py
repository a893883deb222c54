"""Writes many rows with one statement, so that the driver holds the interpreter lock only briefly.

A template is SQL for both SQLite and PostgreSQL. `{columns}` stands for the column names and `{rows}` for a relation
`v` of the rows: VALUES on SQLite, unnested arrays on PostgreSQL.
"""

from __future__ import annotations

from functools import cached_property
from itertools import chain
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from sqlalchemy import Column, Connection
    from sqlalchemy.engine import CursorResult

ROWS_PER_STATEMENT = 256
RowValues = tuple[Any, ...]
_TYPES = {"TEXT": "text", "BIGINT": "bigint", "INTEGER": "integer", "BOOLEAN": "boolean"}


class BulkStatement:
    """An SQL statement that takes many rows at once, on SQLite and on PostgreSQL."""

    def __init__(self, template: str, columns: Iterable[Column[Any]]) -> None:
        """Create a statement. Each row has its values in the order of `columns`."""
        self._template = template
        self._columns = list(columns)
        self._sqlite_statements: dict[int, str] = {}

    def run(self, connection: Connection, rows: Sequence[RowValues]) -> None:
        """Execute the statement for all rows, and discard the results."""
        for _ in self.results(connection, rows):
            pass

    def results(self, connection: Connection, rows: Sequence[RowValues]) -> Iterator[CursorResult[Any]]:
        """Execute the statement for all rows, up to 256 at a time, and yield the result of each execution."""
        if connection.dialect.name != "sqlite":
            for start in range(0, len(rows), ROWS_PER_STATEMENT):
                chunk = rows[start : start + ROWS_PER_STATEMENT]
                arrays = tuple(map(list, zip(*chunk, strict=True)))  # one array for each column
                yield connection.exec_driver_sql(self._for_postgresql, arrays)
            return
        start = 0
        while remaining := len(rows) - start:
            # Powers of two keep the number of different statements, which the driver caches, small.
            largest_power_of_two = 1 << (remaining.bit_length() - 1)
            size = min(ROWS_PER_STATEMENT, largest_power_of_two)
            values = tuple(chain.from_iterable(rows[start : start + size]))
            yield connection.exec_driver_sql(self._for_sqlite(size), values)
            start += size

    def _for_sqlite(self, count: int) -> str:
        """Return the SQLite statement for `count` rows."""
        if count not in self._sqlite_statements:
            placeholders = f"({', '.join('?' * len(self._columns))})"
            names = ", ".join(f"column{number} AS {column.name}" for number, column in enumerate(self._columns, 1))
            rows = f"(SELECT {names} FROM (VALUES {', '.join([placeholders] * count)})) AS v"  # noqa: S608 - column names
            self._sqlite_statements[count] = self._fill_template(rows)
        return self._sqlite_statements[count]

    @cached_property
    def _for_postgresql(self) -> str:
        """The PostgreSQL statement, which takes one array parameter for each column."""
        arrays = ", ".join(f"${number}::{_TYPES[str(column.type)]}[]" for number, column in enumerate(self._columns, 1))
        return self._fill_template(f"unnest({arrays}) AS v({', '.join(column.name for column in self._columns)})")

    def _fill_template(self, rows: str) -> str:
        return self._template.format(columns=", ".join(column.name for column in self._columns), rows=rows)
