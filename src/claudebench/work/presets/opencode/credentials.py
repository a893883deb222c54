"""Copies the logins of OpenCode 2 into a sandbox.

They share a database with the conversations of all projects, so each task gets a database of its own. Nothing is read
back from it. It therefore gets no refresh tokens, whose use would end the user's login.
"""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing
from typing import TYPE_CHECKING

from claudebench.base.machine.files import erase

if TYPE_CHECKING:
    from pathlib import Path

DATABASE = "opencode.db"
STEPS_MAX = 1_000_000  # of one statement, which a trigger from the sandbox could make endless
VALUE_BYTES_MAX = 1_048_576


def copy_credentials(user_database: Path, folder: Path) -> None:
    """Put the user's logins into the database in a hostile folder, while no sandbox uses it.

    Raises:
        ValueError: one of the databases is damaged.
    """
    if not user_database.is_file():
        return
    for entry in folder.iterdir():
        if entry.is_symlink() or not entry.is_file() or entry.name.endswith("-journal"):  # a journal can name any file
            erase(entry)
    try:
        with (
            closing(sqlite3.connect(f"{user_database.as_uri()}?mode=ro", uri=True)) as source,
            closing(sqlite3.connect(folder / DATABASE)) as target,
        ):
            target.set_progress_handler(lambda: 1, STEPS_MAX)
            target.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX)
            source.row_factory = sqlite3.Row
            if _has_credentials(source):
                _copy(source, target)
    except sqlite3.Error as error:
        raise ValueError(f"the logins in {user_database} cannot be copied: {error}") from None


def _has_credentials(database: sqlite3.Connection) -> bool:
    return bool(database.execute("SELECT 1 FROM sqlite_master WHERE name = 'credential'").fetchone())


def _copy(source: sqlite3.Connection, target: sqlite3.Connection) -> None:
    """Replace the target's credentials. A new database first gets the source's schema."""
    target.execute("BEGIN")
    if not _has_credentials(target):
        for row in source.execute("SELECT sql FROM sqlite_master WHERE name NOT LIKE 'sqlite_%' ORDER BY rowid"):
            target.execute(row["sql"])
        for row in source.execute("SELECT * FROM migration"):
            _insert(target, "migration", dict(row))
    target.execute("DELETE FROM credential")
    for row in source.execute("SELECT * FROM credential WHERE integration_id NOT LIKE 'mcp%'"):
        login = json.loads(row["value"])
        if login.get("expires"):
            login["refresh"] = ""
        _insert(target, "credential", dict(row) | {"value": json.dumps(login)})
    target.commit()


def _insert(database: sqlite3.Connection, table: str, row: dict[str, object]) -> None:
    placeholders = ", ".join("?" * len(row))
    statement = f"INSERT INTO {table} ({', '.join(row)}) VALUES ({placeholders})"  # noqa: S608 - the user's schema
    database.execute(statement, list(row.values()))
