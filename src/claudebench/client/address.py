"""Finds the server, the workspace and the token of a client, and decides which servers receive the token.

On loopback any user can listen on the port of a server. Therefore a connection carries a token only after the server
has answered on it and the operating system has reported which user runs the server.
"""

from __future__ import annotations

import os
import pwd
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

from claudebench.base.machine.membership import find_membership
from claudebench.base.machine.peer_user import UNKNOWN_USER, find_server_user
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from claudebench.base.machine.peer_user import ConnectedSocket

TOKEN_CHARS_MAX = 4096
TOKEN_VARIABLE = "CLAUDEBENCH_TOKEN"  # noqa: S105 - the name of a variable
TOKEN_FILE_VARIABLE = "CLAUDEBENCH_TOKEN_FILE"  # noqa: S105 - the name of a variable
URL_VARIABLE = "CLAUDEBENCH_URL"
WORKSPACE_VARIABLE = "CLAUDEBENCH_WORKSPACE"
SERVER_USER_VARIABLE = "CLAUDEBENCH_SERVER_USER"
VARIABLES = frozenset({TOKEN_VARIABLE, TOKEN_FILE_VARIABLE, URL_VARIABLE, WORKSPACE_VARIABLE, SERVER_USER_VARIABLE})
DEFAULT_PORTS = {"http": 80, "https": 443}
ROOT = 0  # user id


class ServerAddress(NamedTuple):
    """The parts of the URL of a server. `path` is the part before `/rpc`, '' for most servers."""

    url: str
    authority: str
    host: str
    port: int
    path: str
    is_encrypted: bool
    ca_file: Path | None = None


def parse_url(url: str) -> ServerAddress:
    """Return the address in a URL.

    Raises:
        SettingsError: the URL is not valid.
    """
    parts = urlsplit(url)
    try:
        port = parts.port or DEFAULT_PORTS[parts.scheme]
    except (KeyError, ValueError):
        raise SettingsError(f"the URL {url[:100]!r} is not valid; use one such as http://127.0.0.1:7420") from None
    host = parts.hostname or "127.0.0.1"
    return ServerAddress(
        url.rstrip("/"), parts.netloc.rpartition("@")[2], host, port, parts.path.rstrip("/"), parts.scheme == "https"
    )


def check_environment() -> None:
    """Check the names of the variables that configure clients.

    Raises:
        SettingsError: a variable is not written in capitals.
    """
    for name in os.environ:
        if name != name.upper() and name.upper() in VARIABLES:
            raise SettingsError(f"{name} in the environment is ignored; write it in capitals: {name.upper()}")


def find_own_server() -> str:
    """Return the default URL: the server that the user has joined, else their running one, else the configured one."""
    if joined := find_membership():
        return joined.url
    from claudebench.base.machine.lock_file import read_remembered_port, read_server_url  # noqa: PLC0415 - not with a URL
    from claudebench.base.settings import load  # noqa: PLC0415 - slow to import

    settings = load()
    if url := read_server_url(settings.data_dir):
        return on_loopback(url)
    return f"http://127.0.0.1:{read_remembered_port(settings.data_dir) or settings.port}"


def on_loopback(url: str) -> str:
    """Replace a wildcard address in a URL by loopback, where the server's own user needs no token."""
    return url.replace("//0.0.0.0:", "//127.0.0.1:").replace("//[::]:", "//[::1]:")


def find_current_workspace(directory: Path | None = None) -> tuple[str, tuple[str, ...]]:
    """Return the workspace of the repository in this or the working directory, '' outside one, and notes about it.

    The notes contain text of the repository, which can hold control characters.
    """
    from claudebench.base.machine.workspace import find_workspace_and_notes  # noqa: PLC0415 - not needed with a workspace

    try:
        return find_workspace_and_notes(directory or Path.cwd())
    except FileNotFoundError:  # the working directory was deleted
        return "", ()


def check_workspace(name: str) -> str:
    """Validate a workspace name, and return it without the suffix `EXACT`. '' is the server's default workspace.

    Raises:
        SettingsError: it is not valid.
    """
    from claudebench.base.machine.workspace import EXACT, WORKSPACE_RULE, is_workspace  # noqa: PLC0415 - see above

    if name and not is_workspace(name.removesuffix(EXACT)):
        raise SettingsError(f"the workspace {name[:60]!r} is not valid; {WORKSPACE_RULE}")
    return name.removesuffix(EXACT)


def find_token(token_file: Path | str | None = None) -> str:
    """Return the token from `token_file`, else from the environment, else ''.

    Raises:
        SettingsError: the file cannot be read.
    """
    if path := token_file or os.environ.get(TOKEN_FILE_VARIABLE):
        return read_token_file(path)
    return os.environ.get(TOKEN_VARIABLE, "")


def read_token_file(path: Path | str) -> str:
    """Return the token in a file.

    Raises:
        SettingsError: the file cannot be read.
    """
    try:
        with Path(path).expanduser().open(encoding="utf-8") as file:
            return file.read(TOKEN_CHARS_MAX).strip()
    except (OSError, UnicodeDecodeError) as error:
        raise SettingsError(f"the token file {path} cannot be read: {getattr(error, 'strerror', error)}") from None


def check_token(token: str) -> str:
    """Return a token that can be sent in a header.

    Raises:
        SettingsError: it has more than one line, or characters outside ASCII.
    """
    if not token.isascii() or not token.isprintable():
        raise SettingsError(f"the token is not a single line of ASCII; check the token file or {TOKEN_VARIABLE}")
    return token


def check_server_user(url: str, connection: ConnectedSocket) -> None:
    """Check that a server may receive a token. It must have answered on this connection: before, its user is not known.

    Raises:
        SettingsError: the server belongs to another user.
    """
    if url.startswith("https:"):  # the certificate has identified the server
        return
    user = find_server_user(connection)
    if user in {None, ROOT, os.geteuid()}:
        return
    name = _user_name(user)
    if name == os.environ.get(SERVER_USER_VARIABLE):
        return
    raise SettingsError(
        f"the server at {url} belongs to {name}, another user of this machine, so the token was not sent; "
        f"if you trust this user, set {SERVER_USER_VARIABLE}={name}"
    )


def _user_name(user: int | None) -> str:
    try:
        return pwd.getpwuid(user or ROOT).pw_name
    except (KeyError, OverflowError):
        return "unknown" if user == UNKNOWN_USER else str(user)
