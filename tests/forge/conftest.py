"""Fixtures: one Gitea for all tests, and a repository on it for each test."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.forge.forge_workers import WORKSPACE, ForgeUser
from tests.support.gitea import GiteaServer, HostedRepository, running_gitea
from tests.support.github import GitHubEmulator, GitHubStandIn, running_emulator, running_stand_in

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

    from claudebench.testing import Server

pytest.register_assert_rewrite("tests.forge.ten_issues")


@pytest.fixture(scope="session")
def gitea(tmp_path_factory: pytest.TempPathFactory) -> Iterator[GiteaServer]:
    """The session's Gitea. A test that kills it starts it again."""
    with running_gitea(tmp_path_factory.mktemp("gitea")) as running:
        yield running


@pytest.fixture
def hosted(gitea: GiteaServer, tmp_path_factory: pytest.TempPathFactory) -> HostedRepository:
    """A repository whose protected `main` has the file `list`."""
    return HostedRepository(gitea, tmp_path_factory.mktemp("hosted"), {"list": "start\n"})


@pytest.fixture(scope="session")
def github_emulator(tmp_path_factory: pytest.TempPathFactory) -> Iterator[GitHubEmulator]:
    """The session's GitHub emulator."""
    with running_emulator(tmp_path_factory.mktemp("github")) as running:
        yield running


@pytest.fixture
def github(github_emulator: GitHubEmulator) -> Iterator[GitHubStandIn]:
    """A repository on the emulator, behind a stand-in that checks each request."""
    with running_stand_in(github_emulator) as stand_in:
        yield stand_in


@pytest.fixture
async def forge_user(tmp_path: Path, hosted: HostedRepository, server: Server) -> AsyncIterator[ForgeUser]:
    """A user with a server, who can start workers for the hosted repository."""
    async with server.client(workspace=WORKSPACE, token=server.operator_token) as client:
        with ForgeUser(tmp_path, hosted, server, client) as user:
            yield user
