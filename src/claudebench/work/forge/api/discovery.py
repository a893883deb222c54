"""Finds the forge behind a git remote or an issue's URL, and the token that is meant for it.

No host is probed, since any host can pretend to be a forge. The user's own settings name the host of each token:
GH_HOST, GITEA_URL or a login of `gh`. They also determine which API the host has.
"""

from __future__ import annotations

import asyncio
import os
import re
import subprocess
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Literal
from urllib.parse import urlsplit

from claudebench.base.machine.forge_tokens import (
    ENTERPRISE_VARIABLES,
    GITHUB_VARIABLES,
    environment_without_tokens,
    read_tokens,
)
from claudebench.work.forge.api.gitea import GiteaForge
from claudebench.work.forge.api.github import GitHubForge, is_github_cloud
from claudebench.work.forge.api.http import ForgeToken
from claudebench.work.forge.api.model import ForgeError, ForgeRepository
from claudebench.work.forge.api.renames import with_former_key
from claudebench.work.forge.api.transport import is_loopback
from claudebench.work.git.command import GitError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from contextlib import AbstractAsyncContextManager

    from claudebench.work.forge.api.model import Forge
    from claudebench.work.git.command import Git

ForgeKind = Literal["github", "gitea"]

PROGRAM_TIMEOUT_S = 30.0
GITHUB_ALIASES = frozenset({"www.github.com", "ssh.github.com"})
DEFAULT_PORTS = {"http": ":80", "https": ":443"}
_HOST = r"(?P<host>\w[\w.-]*|\[[\d:a-fA-F]+\])"
_SEGMENT = r"(?!\.\.?(?:/|$))[\w.~-]+"
_FULL_NAME = rf"(?P<owner>{_SEGMENT})/(?P<name>{_SEGMENT}?)(?:\.git)?/?"
_SITE = re.compile(rf"(?P<scheme>https?)://(?:[^/?#]*@)?{_HOST}(?P<port>:\d+)?(?P<path>(?:/{_SEGMENT})*)", re.ASCII)
_WEB_URL = re.compile(rf"(?P<site>.+)/{_FULL_NAME}", re.ASCII)
_SSH_URL = re.compile(rf"(?:git\+)?ssh://(?:[^/]*@)?{_HOST}(?::\d+)?/{_FULL_NAME}", re.ASCII)
_SCP_URL = re.compile(rf"(?:[^/:]*@)?{_HOST}:/?{_FULL_NAME}", re.ASCII)
_ISSUE_URL = re.compile(r"(?P<repository>[^?#]+)/issues/(?P<number>[1-9][0-9]{0,9})/?(?:[?#].*)?")


@dataclass(frozen=True, slots=True)
class ForgeLogin:
    """A repository with the kind of its forge, and the token for it."""

    repository: ForgeRepository
    kind: ForgeKind
    token: ForgeToken


@asynccontextmanager
async def open_forge(git: Git, remote: str) -> AsyncIterator[Forge]:
    """Open the repository behind a remote. Nothing is sent yet: call `check_access` first."""
    login = await find_remote_login(git, remote)
    async with open_login(replace(login, repository=await with_former_key(git, login.repository))) as forge:
        yield forge


@asynccontextmanager
async def open_issue_forge(git: Git, repository: ForgeRepository) -> AsyncIterator[Forge]:
    """Open the repository of an issue's URL, which may come from anyone. `git` need not be in a checkout."""
    login = await find_issue_login(git, repository)
    if login is None:
        raise _missing_token(repository)
    async with open_login(replace(login, repository=await with_former_key(git, login.repository))) as forge:
        yield forge


async def find_issue_login(git: Git, repository: ForgeRepository) -> ForgeLogin | None:
    """Return the token for the repository of an issue's URL, or None if the user has none for its host."""
    remotes = await git.run("remote", codes=(0, 128))
    sites = {found.site for remote in remotes.split() for found in await _list_repositories(git, remote)}
    return await _find_login(repository, is_remote=repository.site in sites)


def parse_issue_url(url: str) -> tuple[ForgeRepository, int] | None:
    """Return the repository and the number in an issue's URL, or None if it is not such a URL."""
    match = _ISSUE_URL.fullmatch(url)
    if match is None:
        return None
    repository = _parse_web_url(match["repository"])
    return (repository, int(match["number"])) if repository else None


async def find_remote_login(git: Git, remote: str) -> ForgeLogin:
    """Return the repository behind a remote, with its token. Raise ForgeError if either is missing."""
    repositories = await _list_repositories(git, remote)
    if not repositories:
        name = remote.rpartition("@")[2]  # a URL in place of a name can contain a password
        raise ForgeError(f"The remote {name} is not a repository on GitHub, Gitea or Forgejo; name one with --remote.")
    for repository in repositories:
        if login := await _find_login(repository, is_remote=True):
            return login
    raise _missing_token(repositories[0])


def open_login(login: ForgeLogin) -> AbstractAsyncContextManager[Forge]:
    """Open the client for a login's kind of forge."""
    if login.kind == "github":
        return aclosing(GitHubForge(login.repository, login.token))
    return aclosing(GiteaForge(login.repository, login.token))


async def _list_repositories(git: Git, remote: str) -> list[ForgeRepository]:
    """Return the repositories that a remote may stand for, the likeliest first."""
    try:
        # `insteadOf` can expand an abbreviation into the forge's URL, or replace that URL with a mirror's.
        expanded = await git.run("ls-remote", "--get-url", "--", remote)
        configured = await git.read_setting(f"remote.{remote}.url")
    except GitError:
        return []
    repositories = []
    for url in dict.fromkeys((expanded, configured)):
        if repository := _parse_web_url(url):
            repositories.append(repository)
        elif match := _SSH_URL.fullmatch(url) or _SCP_URL.fullmatch(url):
            sites = await _list_ssh_sites(match["host"])
            repositories += [ForgeRepository(site, match["owner"], match["name"]) for site in sites]
    return repositories


async def _list_ssh_sites(host: str) -> list[str]:
    """Return the web addresses that an ssh host, or an alias in ssh's configuration, may have."""
    settings = await _read_output("ssh", "-G", "--", host)
    hosts = [name.lower() for name in (*re.findall(r"^hostname (\S+)$", settings, re.MULTILINE), host)]
    # An ssh URL lacks the site's port and sub-path, and its host can be a sibling such as ssh.example.com.
    sites = [_normalise_site(f"https://{name}") for name in hosts]
    gitea_site = _configured_site("GITEA_URL")
    if any(_shares_domain(gitea_site, name) for name in hosts):
        sites.append(gitea_site)
    return [site for site in dict.fromkeys(sites) if site]


def _shares_domain(site: str, host: str) -> bool:
    site_host = urlsplit(site).hostname or ""
    return site_host.split(".")[-2:] == host.split(".")[-2:]


def _parse_web_url(url: str) -> ForgeRepository | None:
    match = _WEB_URL.fullmatch(url)
    if match is None:
        return None
    site = _normalise_site(match["site"])
    return ForgeRepository(site, match["owner"], match["name"]) if site else None


def _normalise_site(url: str) -> str:
    """Return a site's address without a login or a default port, or '' if it is not valid."""
    match = _SITE.fullmatch(url.rstrip("/"))
    if match is None:
        return ""
    host = match["host"].lower()
    if host in GITHUB_ALIASES:
        host = "github.com"
    if is_github_cloud(host):
        return "" if match["path"] else f"https://{host}"
    port = (match["port"] or "").removesuffix(DEFAULT_PORTS[match["scheme"]])
    return f"{match['scheme']}://{host}{port}{match['path']}"


def _configured_site(variable: str) -> str:
    value = os.environ.get(variable, "").strip()
    if not value:
        return ""
    site = _normalise_site(value if "://" in value else f"https://{value}")
    if not site:
        raise ForgeError(f"{variable} must be a site's address, such as https://git.example.com.")
    return site


async def _find_login(repository: ForgeRepository, *, is_remote: bool) -> ForgeLogin | None:
    host = repository.site.partition("://")[2]
    if token := _read_variable(*_github_variables_for(host)):
        return ForgeLogin(repository, "github", token)
    site = _configured_site("GITEA_URL")
    if not site and is_remote and is_loopback(repository.site):
        site = repository.site
    token = _read_variable("GITEA_TOKEN")
    if token and site.partition("://")[2] == host:
        return ForgeLogin(replace(repository, site=site), "gitea", token)
    # gh returns github.com's token for every name that ends like that host, even for `example.com/x.github.com`.
    if "/" in host or host.endswith(".github.com"):
        return None
    if secret := await _read_output("gh", "auth", "token", f"--hostname={host}"):
        return ForgeLogin(repository, "github", ForgeToken(secret, "gh"))
    return None


def _github_variables_for(host: str) -> tuple[str, ...]:
    named_host = _configured_site("GH_HOST").partition("://")[2]
    cloud_host = named_host if is_github_cloud(named_host) else "github.com"
    if host == cloud_host:
        return GITHUB_VARIABLES
    return ENTERPRISE_VARIABLES if host == named_host else ()


def _read_variable(*names: str) -> ForgeToken | None:
    tokens = read_tokens()
    for name in names:
        if secret := tokens.get(name, "").strip():
            return ForgeToken(secret, name)
    return None


async def _read_output(*command: str) -> str:
    """Return a program's output, or '' if it is missing or fails."""
    try:
        output = await asyncio.to_thread(
            subprocess.check_output,
            command,
            stdin=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd="/",
            env=environment_without_tokens(),  # gh would return GH_ENTERPRISE_TOKEN for any host
            timeout=PROGRAM_TIMEOUT_S,
        )
    except (OSError, subprocess.SubprocessError):
        return ""
    return os.fsdecode(output).strip()


def _missing_token(repository: ForgeRepository) -> ForgeError:
    host = urlsplit(repository.site).netloc
    if host in {"gitlab.com", "bitbucket.org"}:
        return ForgeError(f"{host} is not supported; issues and pull requests need GitHub, Gitea or Forgejo.")
    advice = f"run `gh auth login --hostname {host}`"
    if host == "github.com":
        advice = "run `gh auth login`, or set GH_TOKEN"
    elif not is_github_cloud(host):
        advice = f"for Gitea or Forgejo set GITEA_URL={repository.site} and GITEA_TOKEN, for GitHub Enterprise {advice}"
    return ForgeError(f"There is no token for {host}; {advice}.")
