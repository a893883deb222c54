"""Fixtures: one Gitea for all tests, and a repository on it for each test."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.gitea import GiteaServer, HostedRepository, running_gitea

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="session")
def gitea(tmp_path_factory: pytest.TempPathFactory) -> Iterator[GiteaServer]:
    """The session's Gitea. A test that kills it starts it again."""
    with running_gitea(tmp_path_factory.mktemp("gitea")) as running:
        yield running


@pytest.fixture
def hosted(gitea: GiteaServer, tmp_path_factory: pytest.TempPathFactory) -> HostedRepository:
    """A repository whose protected `main` has the file `list`."""
    return HostedRepository(gitea, tmp_path_factory.mktemp("hosted"), {"list": "start\n"})
