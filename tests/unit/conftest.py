"""An empty record of each kind."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.postgres import DATABASE_KINDS

import claudebench.core.domains.instances.projection
import claudebench.core.domains.tasks.tables  # noqa: F401 - their tables
from claudebench.core.record.database import Database, DatabaseAddress

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.support.postgres import Postgres


@pytest.fixture(params=DATABASE_KINDS)
async def address(request: pytest.FixtureRequest, tmp_path: Path) -> DatabaseAddress:
    """An empty database of each kind."""
    if request.param == "sqlite":
        return DatabaseAddress(file=tmp_path / "record.db")
    running: Postgres = request.getfixturevalue("postgresql")
    return DatabaseAddress(url=await running.create_database())


@pytest.fixture
async def database(address: DatabaseAddress) -> AsyncIterator[Database]:
    """A database with its tables."""
    opened = Database(address)
    await opened.prepare()
    yield opened
    await opened.close()
