"""What one run of a program may reach."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.machine.project import load_sandbox_settings, projects_file
from claudebench.errors import SettingsError
from claudebench.work.programs.sandbox.network.destinations import (
    LOCALHOST,
    Destination,
    is_loopback_host,
    is_own_address,
    is_private,
    list_spellings,
    normalise_host,
    parse_address,
    parse_entry,
)
from claudebench.work.programs.sandbox.network.refusals import NetworkRefusal, RefusalCause

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from pathlib import Path

    from claudebench.work.programs.sandbox.network.destinations import IpAddress
    from claudebench.work.programs.sandbox.network.proxy import HttpProxy


class ServerRoute(NamedTuple):
    """The way from a sandbox to the worker's server.

    Attributes:
        host: the host in the server's URL.
        port: the port in the server's URL.
        socket_path: the server's listener for sandboxes. It is an abstract socket, so it begins with a null character,
            and each connection must pass `is_own_listener`. It is '' if the server can only be reached at its URL.
        closed: the services that no sandbox may reach and that the user cannot name, as from `list_spellings`.
    """

    host: str
    port: int
    socket_path: str
    closed: frozenset[Destination]


def parse_valid_entries(texts: Iterable[str]) -> list[Destination]:
    """Return the destinations of a list, without its invalid entries."""
    entries = []
    for text in texts:
        with suppress(ValueError):
            entries.append(parse_entry(text))
    return entries


class SavedEntries:
    """The entries of a repository's `sandbox_hosts`. They follow the file, so allowing a host needs no restart."""

    def __init__(self, main_checkout: Path) -> None:
        self._main_checkout = main_checkout
        self._stamp: tuple[int, int] | None = None
        self._entries: list[Destination] = []

    def read(self) -> list[Destination]:
        """Return the entries. While the file is damaged, they stay as they were."""
        with suppress(OSError, SettingsError):
            status = projects_file().stat()
            if self._stamp != (status.st_ino, status.st_ctime_ns):
                self._stamp = status.st_ino, status.st_ctime_ns
                self._entries = parse_valid_entries(load_sandbox_settings(self._main_checkout).sandbox_hosts)
        return self._entries


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkRules:
    """The rules for one run.

    Args:
        is_strict: whether only the entries are open. Otherwise every public host is open too.
        configured: the entries that the user's other settings imply, such as a registry or the agent's model.
        quiet: entries whose refusal is not reported.
    """

    saved: SavedEntries
    is_strict: bool = False
    configured: Sequence[Destination] = ()
    quiet: Sequence[Destination] = ()
    proxy: HttpProxy | None = field(default=None, repr=False)
    server: ServerRoute | None = None

    @property
    def entries(self) -> list[Destination]:
        """The saved and the configured entries."""
        return [*self.saved.read(), *self.configured]

    @property
    def server_address(self) -> Destination | None:
        """The address at which programs expect our server."""
        return Destination(normalise_host(self.server.host), self.server.port) if self.server else None

    @property
    def own_services(self) -> list[Destination]:
        """The addresses of our server and of the proxy, which the gate treats specially."""
        proxy_address = self.proxy.address if self.proxy else None
        return [address for address in (self.server_address, proxy_address) if address]

    def is_listed(self, destination: Destination) -> bool:
        """Return whether an entry opens a destination."""
        return any(entry.covers(destination) for entry in self.entries)

    def is_named(self, destination: Destination) -> bool:
        """Return whether an entry has this very host. Anybody can give a name below their domain a private address."""
        return any(entry.covers(destination) for entry in self.entries if not entry.is_wildcard)

    def is_quiet(self, destination: Destination) -> bool:
        """Return whether nobody needs to know that a destination was refused."""
        return any(entry.covers(destination) for entry in self.quiet)

    def judge(self, destination: Destination, addresses: Sequence[IpAddress]) -> NetworkRefusal | None:
        """Return why a destination with these addresses is refused, or None. It must be listed if that is required."""
        if any(map(self.is_closed, list_spellings(destination, addresses))):
            return NetworkRefusal(destination, RefusalCause.CLOSED)
        if any(map(is_own_address, addresses)) and not self._names_this_machine(destination):
            port = Destination(LOCALHOST, destination.port)
            return None if self.is_named(port) else NetworkRefusal(port, RefusalCause.MACHINE_PORT)
        if not self.is_named(destination) and any(map(is_private, addresses)):
            return NetworkRefusal(destination, RefusalCause.PRIVATE)
        return None

    def _names_this_machine(self, destination: Destination) -> bool:
        """A saved name does not count: its owner can give it this machine's address at any time."""
        is_literal = is_loopback_host(destination.host) or parse_address(destination.host)
        is_configured = any(entry.covers(destination) for entry in self.configured)
        return bool(is_literal or is_configured) and self.is_named(destination)

    def is_closed(self, destination: Destination) -> bool:
        """Return whether a destination is the store, or a server's port for the user. No entry opens those."""
        return self.server is not None and destination in self.server.closed
