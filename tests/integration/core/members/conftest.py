"""The fixture for tests of a shared server."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.team import Team, open_team

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing.server import Server


@pytest.fixture
async def team(shared: Server) -> AsyncIterator[Team]:
    """A team in a new workspace of the file's server."""
    async with open_team(shared) as opened:
        yield opened
