"""Reads the todo list of a Copilot session.

Copilot's model keeps its todos in a table of the session's SQLite database, and changes them with SQL. A hook event has
only the statement, so the list is read from the database.
"""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

QUERY = """
SELECT id, title AS content, description, replace(status, 'done', 'completed') AS status
FROM todos ORDER BY rowid LIMIT 1000
"""
BUSY_TIMEOUT_S = 1.0


def read_todos(database: str) -> list[dict[str, str]] | None:
    """Return the todos in the form of Claude Code's `TodoWrite`, or None if the database cannot be read."""
    try:
        uri = f"{Path(database).absolute().as_uri()}?mode=ro"
        with closing(sqlite3.connect(uri, uri=True, timeout=BUSY_TIMEOUT_S)) as connection:
            connection.row_factory = sqlite3.Row
            rows = [dict(row) for row in connection.execute(QUERY)]
    except (sqlite3.Error, ValueError):
        return None
    return [{name: value for name, value in row.items() if isinstance(value, str)} for row in rows]
