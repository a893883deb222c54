"""How sandboxes reach the worker's server, and which addresses would lead them past its access control."""

from __future__ import annotations

import json
import socket
import ssl
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from ipaddress import ip_address
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote

from claudebench.base.machine.peer_user import Endpoint, is_own_address
from claudebench.base.machine.sandbox_listener import is_own_listener, name_sandbox_listener
from claudebench.base.settings import ALL_ADDRESSES, load
from claudebench.client.address import find_own_server, parse_url
from claudebench.core.store.address import StoreAddress
from claudebench.errors import SettingsError
from claudebench.work.programs.sandbox.network.destinations import (
    Destination,
    list_spellings,
    normalise_host,
    resolve_host,
)
from claudebench.work.programs.sandbox.network.rules import ServerRoute
from claudebench.work.programs.sandbox.user_paths import hide_data_dir

if TYPE_CHECKING:
    from collections.abc import Iterable
    from email.message import Message

    from claudebench.client.address import ServerAddress

TIMEOUT_S = 30
RESPONSE_BYTES_MAX = 2**20
DATA_DIR_HEADER = "claudebench-data-dir"
STORE_HEADER = "claudebench-store-addresses"
OPEN_SERVER = (
    "the server at {} would accept requests from the sandbox without a token, so a program could leave the sandbox "
    "through it. If it is an older version, type: claudebench restart\n"
    "If you reach it through a tunnel or in a container, set CLAUDEBENCH_TOKEN for the server and for this command"
)
UNAVAILABLE_SERVER = "the server at {} is not available ({}); if it does not run, type: claudebench up --detach"


class ServerOpenToSandbox(SettingsError):
    """The server would take a sandbox for its user."""


class HealthReply(NamedTuple):
    """A response from `/health`, and the address that has sent it."""

    peer: Endpoint
    headers: Message
    body: bytes


_route: ServerRoute | None = None


def current_route() -> ServerRoute | None:
    """Return the route that `connect_sandboxes` has registered, if it was called."""
    return _route


def connect_sandboxes(url: str) -> None:
    """Register the route to a server for all sandboxes that this process starts, and hide its data directory.

    Raises:
        SettingsError: the server is not available, or would take a sandbox for its user.
    """
    global _route  # noqa: PLW0603 - a process works for one server
    server = parse_url(url)
    try:
        reply = _request_health(server, "?live")
        listener = "" if server.is_encrypted else _find_listener(reply.peer)
        if not listener:
            _require_token(server)
    except (OSError, HTTPException) as error:
        raise SettingsError(UNAVAILABLE_SERVER.format(url, error)) from None

    # The server states these two facts only to its own user.
    hide_data_dir(load().data_dir)
    if data_dir := reply.headers.get(DATA_DIR_HEADER):
        hide_data_dir(Path(unquote(data_dir)))
    stores = [(host, port) for host, port in json.loads(reply.headers.get(STORE_HEADER, "[]"))]

    own_host = "localhost" if is_own_address(reply.peer) else server.host
    closed = [(own_host, server.port), *stores, *list_closed_addresses()]
    _route = ServerRoute(server.host, server.port, listener, _spell_out(closed))


def list_closed_addresses() -> frozenset[Destination]:
    """Return the addresses of the user's default server and of the store in their settings. No server has to run."""
    settings = load()
    server = parse_url(find_own_server())
    addresses = [(server.host, server.port)]
    if settings.redis_url:
        addresses += StoreAddress.from_url(settings.redis_url).list_tcp_addresses()
    return _spell_out(addresses)


def _spell_out(addresses: Iterable[tuple[str, int]]) -> frozenset[Destination]:
    destinations = (Destination(normalise_host(host), port) for host, port in addresses)
    spellings = (list_spellings(destination, resolve_host(destination.host) or ()) for destination in destinations)
    return frozenset().union(*spellings)


def _find_listener(server: Endpoint) -> str:
    """Return the listener for sandboxes of this user's server at a TCP address, or ''."""
    if not is_own_address(server):
        return ""
    for bound_address in (str(server.address), *sorted(ALL_ADDRESSES)):
        name = name_sandbox_listener(bound_address, server.port)
        with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(TIMEOUT_S)
            connection.connect(name)
            if is_own_listener(connection):
                return name
    return ""


def _require_token(server: ServerAddress) -> None:
    """Raise `SettingsError` if this process needs no token, because a sandbox's connections come from the same user.

    `/health` returns only the status to a stranger, and records no security event.
    """
    reply = _request_health(server)
    fields = _read_fields(reply)
    if "services" not in fields and fields != ["status"]:
        raise SettingsError(UNAVAILABLE_SERVER.format(server.url, "it does not report its health"))
    # A server requires a token for any other name, but a hostile program chooses its Host header.
    with suppress(OSError, HTTPException):  # a reverse proxy can refuse the name in any way
        fields += _read_fields(_request_health(server, host="localhost"))
    if "services" in fields:
        raise ServerOpenToSandbox(OPEN_SERVER.format(server.url))


def _read_fields(reply: HealthReply) -> list[str]:
    try:
        health = json.loads(reply.body)
    except ValueError:
        return []
    return list(health) if isinstance(health, dict) else []


def _request_health(server: ServerAddress, query: str = "", *, host: str = "") -> HealthReply:
    connection = HTTPConnection(server.host, server.port, timeout=TIMEOUT_S)
    if server.is_encrypted:
        unverified = ssl._create_unverified_context()  # noqa: S323, SLF001 - no secret is sent
        connection = HTTPSConnection(server.host, server.port, timeout=TIMEOUT_S, context=unverified)
    with closing(connection):
        connection.connect()
        address, port, *_ = connection.sock.getpeername()
        connection.request("GET", f"{server.path}/health{query}", headers={"Host": host or server.authority})
        with connection.getresponse() as response:
            return HealthReply(Endpoint(ip_address(address), port), response.headers, response.read(RESPONSE_BYTES_MAX))
