"""Fixtures: a workspace of the shared server for each test, and the row that the test is."""

from __future__ import annotations

from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
import pytest_asyncio
from tests.contract.contract_client import ContractClient
from tests.support.stores import engine_folder, python_path

from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import Server


@pytest.fixture(autouse=True)
def row(request: pytest.FixtureRequest) -> str:
    """The number of the contract row that the test covers."""
    found: str = getattr(request, "param", "")
    return found


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def shared(tmp_path_factory: pytest.TempPathFactory, pytestconfig: pytest.Config) -> AsyncIterator[Server]:
    """A server on Redis, unless `--store` names another engine. The integration tests cover Valkey."""
    env = python_path(engine_folder(pytestconfig.option.store or "redis"))
    async with serve(tmp_path_factory.mktemp("contract") / "data", env=env) as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def api(shared: Server) -> AsyncIterator[ContractClient]:
    """A client in a new workspace, whose first task is t-1."""
    async with shared.client(workspace=uuid4().hex) as client:
        yield ContractClient(client)
