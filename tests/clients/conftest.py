"""Fixtures: a user whose agents are set up by `claudebench init`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import MODULES, OLDEST_MODULES, User
from tests.support.timeouts import PATIENT_BUDGETS

from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import Server


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run each test with the mark `both_releases` on the newest and on the oldest supported agents."""
    if metafunc.definition.get_closest_marker("both_releases"):
        metafunc.parametrize("modules", [MODULES, OLDEST_MODULES], ids=["newest", "oldest"])


@pytest.fixture
def modules() -> Path:
    """The folder with the agents' packages."""
    return MODULES


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    """A server that refuses calls at once if nobody has approved them."""
    waits = {"CLAUDEBENCH_APPROVAL_WAIT": "0", "CLAUDEBENCH_DIALOG_AFTER": "0"}
    async with serve(tmp_path / "data", env=waits | PATIENT_BUDGETS) as running:
        yield running


@pytest.fixture
async def user(tmp_path: Path, server: Server, modules: Path) -> AsyncIterator[User]:
    """A user who has typed `claudebench init`."""
    user = User(tmp_path / "user", server, modules)
    await user.claudebench("init", "--no-check")
    yield user
    await user.claudebench("stop")  # also a server that has started itself
