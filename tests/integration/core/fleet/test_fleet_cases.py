"""The multi-instance cases that the 2025 project failed pass, and fail with the old behaviour."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.integration.fleet_cases import CASES, CaseClient, find_scripts

from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import Server

    Runs = dict[str, asyncio.Task[None]]

pytestmark = pytest.mark.asyncio(loop_scope="session")


@asynccontextmanager
async def run_all(server: Server, patience_s: float) -> AsyncIterator[Runs]:
    """Run all cases at the same time, since some of them wait for deadlines."""
    runs = {name: asyncio.create_task(run(server, name, patience_s)) for name in CASES}
    try:
        yield runs
    finally:
        await asyncio.wait(runs.values())


async def run(server: Server, name: str, patience_s: float) -> None:
    async with server.client(workspace=name) as client:
        await CASES[name].run(CaseClient(client, patience_s))


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def runs(shared: Server) -> AsyncIterator[Runs]:
    async with run_all(shared, patience_s=15) as started:
        yield started


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def planted_runs(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Runs]:
    """The cases on a server with the old behaviour."""
    for name in CASES:
        find_scripts(name)
    folder = tmp_path_factory.mktemp("planted")
    env = {"PYTEST_PLANTED": "tests.integration.fleet_cases"}
    async with serve(folder / "data", env=env) as server, run_all(server, patience_s=4) as started:
        yield started


@pytest.mark.parametrize("name", CASES)
async def test_a_failed_case_of_2025_passes(runs: Runs, name: str) -> None:
    """Each case passes through the API."""
    await runs[name]


@pytest.mark.parametrize("name", CASES)
async def test_a_case_fails_with_the_old_behaviour(planted_runs: Runs, name: str) -> None:
    """Each case fails if our script behaves like the old one, so it tests what it names."""
    with pytest.raises((AssertionError, pytest.fail.Exception)):
        await planted_runs[name]
