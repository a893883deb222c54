"""The fixture for the tests of `claudebench work`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.work.backlog import Backlog

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server


@pytest.fixture
def backlog(tmp_path: Path, shared: Server, asking: RawClient) -> Backlog:
    return Backlog(tmp_path, shared, asking)
