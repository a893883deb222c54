"""Fixtures: a workspace of the shared server for each test, and the row that the test is."""

from __future__ import annotations

from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
import pytest_asyncio
from tests.contract.contract_client import ContractClient
from tests.support.stores import ENGINE_MARKS, engine_folder, python_path

from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import Server


def _choose_engine(config: pytest.Config) -> str:
    return config.option.store or "redis"


def pytest_itemcollected(item: pytest.Item) -> None:
    """Mark the tests if they run on Redis. The first tier runs them on Valkey, and the second on Redis."""
    for mark in ENGINE_MARKS[_choose_engine(item.config)]:
        item.add_marker(mark)


@pytest.fixture(autouse=True)
def row(request: pytest.FixtureRequest) -> str:
    """The number of the contract row that the test covers."""
    found: str = getattr(request, "param", "")
    return found


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def shared(tmp_path_factory: pytest.TempPathFactory, pytestconfig: pytest.Config) -> AsyncIterator[Server]:
    """A server on Redis, unless `--store` names another engine."""
    env = python_path(engine_folder(_choose_engine(pytestconfig)))
    async with serve(tmp_path_factory.mktemp("contract") / "data", env=env) as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def api(shared: Server) -> AsyncIterator[ContractClient]:
    """A client in a new workspace, whose first task is t-1."""
    async with shared.client(workspace=uuid4().hex) as client:
        yield ContractClient(client)
