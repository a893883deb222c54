"""The repositories in which the merge queue is tested."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
from tests.integration.repositories import git, scratch_repository
from tests.integration.work.merge_queue.landing_shop import FILES, Shop, Team, open_shop

from claudebench.client.async_client import AsyncClient

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import Server


@pytest.fixture
async def shop(shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Shop]:
    """A repository without a remote, in a new workspace."""
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    async with AsyncClient(shared.url, workspace=uuid4().hex, token=shared.operator_token) as client:
        yield await open_shop(scratch_repository(tmp_path / "my shop", FILES), client)


@pytest.fixture
async def team(shop: Shop, tmp_path: Path) -> Team:
    """Two clones that share a remote and a workspace."""
    git(tmp_path, "clone", "--quiet", "--bare", str(shop.path), "remote.git")
    clones = []
    for name in ("one", "two"):
        git(tmp_path, "clone", "--quiet", "-cuser.name=dev", "-cuser.email=dev@example.com", "remote.git", name)
        clones.append(await open_shop(tmp_path / name, shop.client, "origin"))
    return Team(tmp_path / "remote.git", *clones)
