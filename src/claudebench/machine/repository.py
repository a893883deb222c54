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

from claudebench.errors import SettingsError
from claudebench.machine.spelling import stored_path

PROJECT_FILE = "claudebench.toml"
SMALL_FILE_BYTES = 4096
CONFIG_BYTES = 65_536  # `git clone` writes the origin at the start of the file
PARENTS = 100
ORIGIN_SECTION = re.compile(r'\[remote\s+"origin"\]', re.IGNORECASE)
URL_LINE = re.compile(r'url\s*=\s*("[^"]*"|[^#;]*)', re.IGNORECASE)
SSH_SETTING = re.compile(r"^[ \t]*(host|hostname|match)[ \t=]+([^#\n]*)", re.MULTILINE)
PUBLIC_HOST = re.compile(r"(?:www\.|ssh\.|altssh\.)?(github\.com|gitlab\.com|bitbucket\.org|dev\.azure\.com)")
OTHER_ADDRESSES = (
    (rf"{PUBLIC_HOST.pattern}/(.*)", r"\1/\2"),
    (r"(?:dev\.azure|vs-ssh\.visualstudio)\.com/v3/([^/]+/[^/]+)/([^/]+)", r"dev.azure.com/\1/_git/\2"),
    (r"([^./]+)\.visualstudio\.com/(?:defaultcollection/)?([^/]+/_git/[^/]+)", r"dev.azure.com/\1/\2"),
    (r"([^/]+)/scm/([^/]+/[^/]+)", r"\1/\2"),  # Bitbucket Server has /scm for HTTPS only
)
"""Addresses under which hosting services also offer a repository, and the one that stands for them."""


class Repository(NamedTuple):
    """A repository.

    Args:
        identity: the host and path of its origin, or the path of its main directory.
        path: the path of its main directory.
        root: the top directory of this worktree, '' for a directory that has only a project file.
        project_file: the path of `claudebench.toml`, '' if there is none.
        address: the host and path of its origin as its URL has them, '' without an origin.
    """

    identity: str
    path: str
    root: str
    project_file: str
    address: str = ""

    @property
    def id(self) -> str:
        """A hash, since the identity can be long."""
        return sha256(os.fsencode(self.identity)).hexdigest()[:32]

    @property
    def without_origin(self) -> Repository:
        """The repository as it was before it got an origin."""
        return self._replace(identity=self.path)


def find_repository(directory: Path | str) -> Repository | None:
    """Return the nearest repository from an absolute path upwards, with the nearest project file in it.

    It reads files, so an event loop should call it in a thread.
    """
    try:
        return _search_upwards(stored_path(str(directory))) if os.path.isabs(directory) else None
    except (OSError, ValueError):  # ValueError: a path contains a null character
        return None


def _search_upwards(path: str) -> Repository | None:
    project_file = ""
    for folder in islice((path, *map(str, Path(path).parents)), PARENTS):
        if not project_file and os.path.isfile(candidate := os.path.join(folder, PROJECT_FILE)):
            project_file = candidate
        if git_directory := find_git_directory(folder):
            main = _local_identity(git_directory)
            address = _read_origin(git_directory)
            return Repository(_usual_address(address) or main, main, folder, project_file, address)
    folder = os.path.dirname(project_file)
    return Repository(folder, folder, "", project_file) if project_file else None


def find_git_directory(folder: str) -> str:
    """Return the directory that all worktrees of a repository share, '' if the folder is not the top of one."""
    path = os.path.join(folder, ".git")
    if os.path.isfile(path):  # in worktrees and submodules
        _, found, target = read_start(path).partition("gitdir:")
        path = os.path.join(folder, target.strip()) if found else ""
    if not os.path.isfile(os.path.join(path, "HEAD")):
        return ""
    return os.path.realpath(os.path.join(path, read_start(os.path.join(path, "commondir")).strip()))


def _read_origin(git_directory: str) -> str:
    in_origin = False
    for line in map(str.strip, read_start(os.path.join(git_directory, "config"), CONFIG_BYTES).split("\n")):
        if line.startswith("["):
            in_origin = ORIGIN_SECTION.match(line) is not None
        elif in_origin and len(line) < SMALL_FILE_BYTES and (url := URL_LINE.match(line)):
            return _identify_origin(url[1].strip('" \t'), git_directory)
    return ""


def _identify_origin(url: str, git_directory: str) -> str:
    """Return host and path, which are the same for SSH and HTTPS, or the path of a repository on this machine."""
    scheme, is_url, rest = url.partition("://")
    if not is_url:
        host, is_remote, path = url.partition(":")  # git@example.com:acme/shop.git
        scheme, rest = ("ssh", f"{host}/{path}") if is_remote and "/" not in host else ("file", url)
    if scheme.lower() == "file":
        return _local_identity(os.path.join(os.path.dirname(git_directory), rest))
    authority, _, path = rest.partition("/")
    # As for git, evil.example is the host of https://evil.example#@github.com and of https://evil.example/../github.com
    host = re.sub(r":\d*\Z", "", re.split(r"[#?\\]", authority)[0].rpartition("@")[2])
    address = (host + os.path.normpath(f"/{path.lstrip('/')}")).lower()  # no large host distinguishes paths by case
    return address.removesuffix(".git").rstrip("/")


def _usual_address(address: str) -> str:
    """Return the same address for all URLs of a repository."""
    host, slash, path = address.partition("/")
    if host and not PUBLIC_HOST.fullmatch(host):
        real = _read_ssh_host(host)
        # The settings may also lead a real name to an IP address or a gateway, which HTTPS does not use.
        if real and ("." not in host or real in host or PUBLIC_HOST.fullmatch(real)):
            address = f"{real}{slash}{path}"
    for pattern, usual in OTHER_ADDRESSES:
        if found := re.fullmatch(pattern, address):
            address = found.expand(usual)
    return address


def _read_ssh_host(alias: str) -> str:
    """Return the `HostName` of an alias in `~/.ssh/config`, or ''. `ssh -G` would run the programs of `Match exec`."""
    applies = False
    with suppress(OSError):
        settings = read_start(os.path.join("/dev/null", os.path.expanduser("~/.ssh/config")), CONFIG_BYTES)
        for name, value in SSH_SETTING.findall(settings.lower().replace('"', "")):
            if name != "hostname":
                applies = name == "host" and alias in value.split()
            elif applies:
                return str(value).strip().replace("%h", alias)
    return ""


def _local_identity(path: str) -> str:
    """Return the same path for a repository and its `.git` directory, so that local clones share its workspace."""
    return stored_path(path).removesuffix(".git").rstrip("/") or "/"


def read_start(path: str, bytes_max: int = SMALL_FILE_BYTES) -> str:
    """Return the start of a file, or '' if the path is no regular file."""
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
