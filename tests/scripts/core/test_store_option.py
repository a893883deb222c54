"""The tests run on the engine that their name or the option `--store` states."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.scripts.server_load import engine_of, store_of

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection
    from claudebench.testing import Server


async def test_scripts_run_on_the_engine_in_their_name(connection: Connection, engine: str) -> None:
    """The store of a script test is the engine that its parameter names."""
    assert await engine_of(connection) == engine


@pytest.mark.asyncio(loop_scope="session")
async def test_a_server_runs_the_chosen_engine(shared: Server, pytestconfig: pytest.Config) -> None:
    """The store of a server is the engine of `--store`, and Valkey without that option."""
    async with store_of(shared) as connection:
        assert await engine_of(connection) == (pytestconfig.option.store or "valkey")
