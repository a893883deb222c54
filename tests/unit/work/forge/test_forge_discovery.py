"""Which forge a remote or a URL stands for, and which token it receives."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING
from unittest.mock import patch

import pytest
from tests.integration.repositories import git, scratch_repository
from tests.support.tables import for_each_row

from claudebench.base.machine.forge_tokens import TOKEN_VARIABLES
from claudebench.errors import SettingsError
from claudebench.work.forge.api.discovery import find_remote_login, open_issue_forge, parse_issue_url
from claudebench.work.forge.api.model import ForgeError, ForgeRepository
from claudebench.work.forge.api.renames import remember_repository
from claudebench.work.git.command import Git

if TYPE_CHECKING:
    from pathlib import Path

# Like the real gh, it prefers the variable to its logins, for any host, and has a token for subdomains.
GH = 'printenv GH_ENTERPRISE_TOKEN || case "$3" in *=known.example | *.github.com) echo gh; esac'
SSH = 'if [ "$3" = Work ]; then echo hostname github.com; else echo "hostname $3"; fi'
GITEA = {"GITEA_URL": "https://git.example.com:3000/code/"}


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A repository. Every token variable is set, with its name as its value."""
    for name, script in (("gh", GH), ("ssh", SSH)):
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    for name in TOKEN_VARIABLES:
        monkeypatch.setenv(name, name)
    for name in ("GH_HOST", "GITEA_URL"):
        monkeypatch.delenv(name, raising=False)
    folder = scratch_repository(tmp_path / "shop")
    git(folder, "config", "url.git@github.com:.insteadOf", "hub:")
    git(folder, "config", "url.https://mirror.example/.insteadOf", "https://www.github.com/")
    return folder


@for_each_row(
    ("url", "variables", "host", "token"),
    [
        ("https://me:password@GitHub.com:443/Acme/Shop.git/", {}, "github.com", "GH_TOKEN"),
        ("git@github.com:acme/shop.git", GITEA, "github.com", "GH_TOKEN"),
        ("ssh://git@ssh.github.com:443/acme/shop", {"GH_TOKEN": ""}, "github.com", "GITHUB_TOKEN"),
        ("Work:acme/shop.git", {}, "github.com", "GH_TOKEN"),
        ("hub:acme/shop", {}, "github.com", "GH_TOKEN"),
        ("https://www.github.com/acme/shop", {}, "github.com", "GH_TOKEN"),
        ("acme@acme.ghe.com:acme/shop.git", {"GH_HOST": "acme.ghe.com"}, "acme.ghe.com", "GH_TOKEN"),
        ("https://hub.example/acme/shop", {"GH_HOST": "hub.example"}, "hub.example", "GH_ENTERPRISE_TOKEN"),
        ("git@known.example:acme/shop", {}, "known.example", "gh"),
        ("https://git.example.com:3000/code/acme/shop.git", GITEA, "git.example.com:3000/code", "GITEA_TOKEN"),
        ("ssh://git@ssh.example.com:2222/acme/shop.git", GITEA, "git.example.com:3000/code", "GITEA_TOKEN"),
        ("git@codeberg.org:acme/shop", {"GITEA_URL": "codeberg.org"}, "codeberg.org", "GITEA_TOKEN"),
        ("http://[::1]:3000/acme/shop.git", {}, "[::1]:3000", "GITEA_TOKEN"),
    ],
)
async def test_a_remote_gets_its_hosts_token(
    shop: Path, url: str, variables: dict[str, str], host: str, token: str
) -> None:
    """All spellings of a remote have the same key."""
    git(shop, "config", "remote.origin.url", url)
    with patch.dict(os.environ, variables):
        login = await find_remote_login(Git(shop), "origin")
    assert (login.repository.key, login.token.secret) == (f"{host}/acme/shop", token)
    assert (login.kind == "gitea") == (token == "GITEA_TOKEN")


@for_each_row(
    ("url", "variables"),
    [
        ("https://me:password@evil.example/acme/shop", {}),
        ("https://github.com@evil.example/acme/shop", {"GH_HOST": "hub.example"}),
        ("https://github.com.evil.example/acme/shop", GITEA),
        ("https://evil.example/x.ghe.com/acme/shop", {}),
        ("https://evil.example/x.github.com/acme/shop", {}),
        ("https://evil.github.com/acme/shop", {}),
        ("git@evil.example:acme/shop", GITEA),
        ("https://evil.ghe.com/acme/shop", {}),
        ("https://github.com/acme/shop", {"GH_HOST": "acme.ghe.com"}),
        ("https://git.example.com:3000/other/acme/shop", GITEA),
        ("http://localhost:3000/acme/shop", GITEA),
        ("/srv/acme/shop.git", {}),
    ],
)
async def test_no_other_host_gets_a_token(shop: Path, url: str, variables: dict[str, str]) -> None:
    """A host that no setting names has no token, and the error does not quote the remote's password."""
    git(shop, "config", "remote.origin.url", url)
    with patch.dict(os.environ, variables), pytest.raises(ForgeError, match=r"no token|not a repository") as raised:
        await find_remote_login(Git(shop), "origin")
    assert "password" not in str(raised.value)


@for_each_row("site", ["https://evil.example", "http://localhost:8080"])
async def test_a_pasted_url_attracts_no_token(shop: Path, site: str) -> None:
    """An issue on an unknown host is refused, also on this machine."""
    git(shop, "config", "remote.origin.url", "http://localhost:3000/acme/shop")
    with pytest.raises(ForgeError, match="no token"):
        async with open_issue_forge(Git(shop), ForgeRepository(site, "acme", "shop")):
            pass


def test_an_issues_url_is_parsed() -> None:
    """A sub-path and a link to a comment are accepted, but no other page and no relative segment."""
    repository = ForgeRepository("https://example.com/git", "acme", "shop.js")
    assert parse_issue_url(f"{repository.url}/issues/31#issuecomment-5") == (repository, 31)
    for url in (f"{repository.url}/pull/31", "https://github.com/../user/issues/1", "docs/a/issues/1"):
        assert parse_issue_url(url) is None


async def test_a_rename_keeps_the_key_and_the_workspace(shop: Path) -> None:
    """A new name needs the former workspace, and then has the former key. Another repository has its own."""
    clone = Git(shop)
    old, new, other = (ForgeRepository("https://github.com", "acme", name) for name in ("old", "new", "other"))
    await remember_repository(clone, old, 7, "old-1")
    with pytest.raises(SettingsError, match="init --workspace old-1"):
        await remember_repository(clone, new, 7, "new-2")
    await remember_repository(clone, new, 7, "old-1")
    await remember_repository(clone, other, 8, "old-1")
    for repository, key in ((new, old.key), (other, other.key)):
        async with open_issue_forge(clone, repository) as forge:
            assert forge.repository.key == key
