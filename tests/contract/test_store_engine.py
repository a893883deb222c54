"""The contract tests run on Redis, unless the option `--store` names another engine."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.scripts.server_load import engine_of, store_of

if TYPE_CHECKING:
    from claudebench.testing import Server


@pytest.mark.asyncio(loop_scope="module")
async def test_the_server_runs_the_chosen_engine(shared: Server, pytestconfig: pytest.Config) -> None:
    """The store behind the contract tests is the engine that the summary of the run names."""
    async with store_of(shared) as connection:
        assert await engine_of(connection) == (pytestconfig.option.store or "redis")
