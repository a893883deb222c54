"""The Git repository of a directory.

A repository can be hostile. No git process is started, since it would run programs that the repository configures, and
every file is read up to a limit.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from hashlib import sha256
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from claudebench.base.machine.spelling import stored_path
from claudebench.errors import SettingsError

PROJECT_FILE = "claudebench.toml"
SMALL_FILE_BYTES = 4096
PRIVATE_SETTINGS = "private-settings"  # stands in for the shared git directory while a task's programs run
CONFIG_BYTES = 65_536  # `git clone` writes the origin at the start of the file
PARENTS = 100  # directory levels searched for a repository
ORIGIN_SECTION = re.compile(r'\[remote\s+"origin"\]', re.IGNORECASE)
URL_LINE = re.compile(r'url\s*=\s*("[^"]*"|[^#;]*)', re.IGNORECASE)
SSH_SETTING = re.compile(r"^[ \t]*(host|hostname|match)[ \t=]+([^#\n]*)", re.MULTILINE)
PUBLIC_HOST = re.compile(r"(?:www\.|ssh\.|altssh\.)?(github\.com|gitlab\.com|bitbucket\.org|dev\.azure\.com)")
OTHER_ADDRESSES = (
    (rf"{PUBLIC_HOST.pattern}/(.*)", r"\1/\2"),
    (r"(?:dev\.azure|vs-ssh\.visualstudio)\.com/v3/([^/]+/[^/]+)/([^/]+)", r"dev.azure.com/\1/_git/\2"),
    (r"([^./]+)\.visualstudio\.com/(?:defaultcollection/)?([^/]+/_git/[^/]+)", r"dev.azure.com/\1/\2"),
    (r"(?!gitlab\.com/)([^/]+)/scm/([^/]+/[^/]+)", r"\1/\2"),  # Bitbucket Server has /scm for HTTPS only
)
"""Patterns for the alternative addresses that hosting services offer, each with its canonical form."""


class FoundRepository(NamedTuple):
    """The identity and location of a repository.

    Args:
        identity: the host and path of its origin, or the path of its main directory.
        path: the path of its main directory.
        root: the top directory of this worktree, '' for a directory that has only a project file.
        project_file: the path of `claudebench.toml`, '' if there is none.
        address: the host and path of its origin as its URL has them, '' without an origin.
        git_directory: the directory that its worktrees share, '' for a directory that has only a project file.
    """

    identity: str
    path: str
    root: str
    project_file: str
    address: str = ""
    git_directory: str = ""

    @property
    def id(self) -> str:
        """A fixed-length hash of the identity."""
        return sha256(os.fsencode(self.identity)).hexdigest()[:32]

    @property
    def without_origin(self) -> FoundRepository:
        """The repository as it was before it got an origin."""
        return self._replace(identity=self.path)


def find_repository(directory: Path | str) -> FoundRepository | None:
    """Return the nearest repository from an absolute path upwards, with the nearest project file in it.

    It reads files, so an event loop should call it in a thread.
    """
    try:
        return _search_upwards(stored_path(str(directory))) if os.path.isabs(directory) else None
    except (OSError, ValueError):  # ValueError: a path contains a null character
        return None


def _search_upwards(path: str) -> FoundRepository | None:
    """Return the nearest repository at or above a path. Outside git, a project file's folder counts as one."""
    project_file = ""
    for folder in islice((path, *map(str, Path(path).parents)), PARENTS):
        if not project_file:
            candidate = os.path.join(folder, PROJECT_FILE)
            if os.path.isfile(candidate):
                project_file = candidate
        if git_directory := find_git_directory(folder):
            main_directory = _local_identity(git_directory)
            address = _read_origin(git_directory)
            # Clones of one origin share an identity. Without an origin, the local path identifies the repository.
            identity = _canonical_address(address) or main_directory
            return FoundRepository(identity, main_directory, folder, project_file, address, git_directory)
    if not project_file:
        return None
    folder = os.path.dirname(project_file)
    return FoundRepository(identity=folder, path=folder, root="", project_file=project_file)


def find_git_directory(folder: str) -> str:
    """Return the git directory that a repository's worktrees share, or '' if `folder` is not the top of a worktree."""
    path = os.path.join(folder, ".git")
    if os.path.isfile(path):  # in worktrees and submodules
        _, has_target, target = read_start(path).partition("gitdir:")
        path = os.path.join(folder, target.strip()) if has_target else ""
    if not os.path.isfile(os.path.join(path, "HEAD")):
        return ""
    common_dir = read_start(os.path.join(path, "commondir")).strip()  # '' except in a linked worktree
    if common_dir.startswith(PRIVATE_SETTINGS):
        common_dir = "../.."
    return os.path.realpath(os.path.join(path, common_dir))


def _read_origin(git_directory: str) -> str:
    """Return the address of the `origin` remote from a repository's config file, or ''."""
    in_origin = False
    config = read_start(os.path.join(git_directory, "config"), CONFIG_BYTES)
    for line in map(str.strip, config.split("\n")):
        if line.startswith("["):
            in_origin = ORIGIN_SECTION.match(line) is not None
        elif in_origin and len(line) < SMALL_FILE_BYTES:
            url_match = URL_LINE.match(line)
            if url_match:
                return _identify_origin(url_match[1].strip('" \t'), git_directory)
    return ""


def _identify_origin(url: str, git_directory: str) -> str:
    """Reduce a remote's URL to `host/path`, which is the same for SSH and HTTPS, or to a local repository's path."""
    scheme, is_url, rest = url.partition("://")
    if not is_url:
        host, is_remote, path = url.partition(":")  # git@example.com:acme/shop.git
        if is_remote and "/" not in host:
            scheme = "ssh"
            rest = f"{host}/{path}"
        else:
            scheme = "file"
            rest = url
    if scheme.lower() == "file":
        return _local_identity(os.path.join(os.path.dirname(git_directory), rest))
    # Git connects to evil.example for github.com#@evil.example:a/b and for ssh://github.com/@[evil.example]/../a/b
    if re.search(r"[#?\\]|/.*(\[|%5b)", rest, re.IGNORECASE):
        return url
    # As for git, evil.example is the host of https://evil.example/../github.com
    authority, _, path = rest.partition("/")
    user, _, host_and_port = authority.rpartition("@")
    # Git also connects to evil.example for ssh://evil.example%2f@github.com and ssh://[evil.example]@github.com
    if not scheme.lower().startswith("http") and re.search(r"\[|%2f|%5b", user, re.IGNORECASE):
        host_and_port = authority
    host = re.sub(r":\d*\Z", "", host_and_port)
    address = (host + os.path.normpath(f"/{path.lstrip('/')}")).lower()  # no large host distinguishes paths by case
    return address.removesuffix(".git").rstrip("/")


def _canonical_address(address: str) -> str:
    """Resolve SSH aliases and hosting services' alternative addresses, so that a repository has only one address."""
    host, slash, path = address.partition("/")
    if host and not PUBLIC_HOST.fullmatch(host):
        ssh_host = _read_ssh_host(host)
        # Follow only what looks like an alias, such as `work` or `github.com-work`. The SSH settings may also map a
        # real host name to an IP address or a gateway, which HTTPS URLs do not use.
        if ssh_host and ("." not in host or ssh_host in host or PUBLIC_HOST.fullmatch(ssh_host)):
            address = f"{ssh_host}{slash}{path}"
    for pattern, canonical in OTHER_ADDRESSES:
        if match := re.fullmatch(pattern, address):
            address = match.expand(canonical)
    return address


def _read_ssh_host(alias: str) -> str:
    """Return the `HostName` of an alias in `~/.ssh/config`, or ''. `ssh -G` would run the programs of `Match exec`."""
    in_matching_block = False
    with suppress(OSError):
        # Without a home directory, `~` stays relative. The /dev/null prefix makes such a path impossible.
        settings = read_start(os.path.join("/dev/null", os.path.expanduser("~/.ssh/config")), CONFIG_BYTES)
        for keyword, value in SSH_SETTING.findall(settings.lower().replace('"', "")):
            if keyword != "hostname":
                in_matching_block = keyword == "host" and alias in value.split()
            elif in_matching_block:
                return str(value).strip().replace("%h", alias)
    return ""


def _local_identity(path: str) -> str:
    """Return the same path for a repository and its `.git` directory, so that local clones share its workspace."""
    return stored_path(path).removesuffix(".git").rstrip("/") or "/"


def read_start(path: str, bytes_max: int = SMALL_FILE_BYTES) -> str:
    """Return the start of a file without null characters, or '' if the path is not a regular file."""
    if not os.path.isfile(path):
        return ""
    # Without O_NONBLOCK, this would wait for ever if a FIFO has just replaced the file.
    with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC), "rb") as file:
        return os.fsdecode(file.read(bytes_max)).replace("\0", "")  # no path may contain it


def find_root(directory: Path | str) -> Path:
    """Return the top directory of the Git repository of a directory.

    Raises:
        SettingsError: the directory is in no repository.
    """
    repository = find_repository(directory)
    if repository is None or not repository.root:
        raise SettingsError(f"{directory} is not in a Git repository; change to one, or leave out --project")
    return Path(repository.root)
