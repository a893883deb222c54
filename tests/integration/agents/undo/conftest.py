"""A checkout, an agent in it, and the operator, in a workspace of their own on the shared server."""

from __future__ import annotations

from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
import pytest_asyncio
from tests.support.timeouts import PATIENT_SNAPSHOTS
from tests.support.undo import Developer, create_shop

from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import RawClient, Server


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def shared(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """The server of a file. Its calls wait long for their snapshots."""
    async with serve(tmp_path_factory.mktemp("shared") / "data", env=PATIENT_SNAPSHOTS) as running:
        yield running


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    """A server for one test."""
    async with serve(tmp_path / "data", env=PATIENT_SNAPSHOTS) as running:
        yield running


@pytest.fixture
def shop(tmp_path: Path) -> Path:
    """A checkout with uncommitted work."""
    return create_shop(tmp_path / "shop")


@pytest.fixture
def workspace() -> str:
    """The name of a new workspace."""
    return uuid4().hex


@pytest.fixture
async def agents(shared: Server, workspace: str) -> AsyncIterator[RawClient]:
    """The client of the agents."""
    async with shared.client(workspace=workspace) as client:
        yield client


@pytest.fixture
async def operator(shared: Server, workspace: str) -> AsyncIterator[RawClient]:
    """The user's client."""
    async with shared.client(workspace=workspace, token=shared.operator_token) as client:
        yield client


@pytest.fixture
async def ada(agents: RawClient, shop: Path) -> Developer:
    """A session of Claude Code in the checkout."""
    return await Developer(agents, shop).join()
