"""The fixtures for the tests of `claudebench work`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.work.backlog import Backlog
from tests.support.memory_folder import memory_folder

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from claudebench.testing import RawClient, Server


@pytest.fixture
def tmp_path(tmp_path: Path) -> Iterator[Path]:
    with memory_folder(fallback=tmp_path) as folder:
        yield folder


@pytest.fixture
def backlog(tmp_path: Path, shared: Server, asking: RawClient) -> Backlog:
    return Backlog(tmp_path, shared, asking)
