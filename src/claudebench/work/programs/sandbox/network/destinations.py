"""Hosts and ports, as the user writes them in `sandbox_hosts`, and which addresses count as private."""

from __future__ import annotations

import re
import socket
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

if TYPE_CHECKING:
    from collections.abc import Iterable

IpAddress = IPv4Address | IPv6Address
LOCALHOST = "localhost"
WEB = 0
"""Stands for the ports 80 and 443, which an entry without a port opens."""
WEB_PORTS = (80, 443)
PORT_MAX = 65_535
HOST_NAME = re.compile(r"(?=.{1,253}\Z)[a-z0-9_][a-z0-9_-]*(\.[a-z0-9_][a-z0-9_-]*)*")
ENTRY = re.compile(r"(?P<host>\[[^]]*]|[^:]*)(:(?P<port>[0-9]{1,5}))?")
FORMS = "write it as example.com, example.com:8443, *.example.com or localhost:5432"
USUAL_PORTS = {
    "http": 80, "https": 443, "ws": 80, "wss": 443, "postgres": 5432, "postgresql": 5432, "mysql": 3306,
    "mariadb": 3306, "redis": 6379, "rediss": 6379, "valkey": 6379, "mongodb": 27017, "amqp": 5672,
}  # fmt: skip
PRIVATE_NETWORKS = tuple(map(ip_network, (
    "0.0.0.0/8", "10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16", "172.16.0.0/12", "192.0.0.0/24",
    "192.168.0.0/16", "224.0.0.0/3", "::/96", "64:ff9b:1::/48", "fc00::/7", "fe80::/9", "ff00::/8",
)))  # fmt: skip
"""The ranges of local networks (RFC 6890).

`ipaddress` also counts the ranges for documentation and benchmarks. VPN clients and package caches give those to public
hosts.
"""
NAT64 = ip_network("64:ff9b::/96")


class Destination(NamedTuple):
    """A host and a TCP port. As an entry of a list, its host can begin with `*.`, and its port can be `WEB`."""

    host: str
    port: int

    def __str__(self) -> str:
        """Return the entry that allows this destination."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        is_web = self.port == WEB or (self.port in WEB_PORTS and not is_loopback_host(self.host))
        return host if is_web else f"{host}:{self.port}"

    @property
    def is_wildcard(self) -> bool:
        """Whether this entry stands for all names below a domain."""
        return self.host.startswith("*.")

    @property
    def ports(self) -> tuple[int, ...]:
        """The ports that this entry opens."""
        return WEB_PORTS if self.port == WEB else (self.port,)

    def covers_host(self, host: str) -> bool:
        """Return whether this entry opens some port of a host."""
        return host.endswith(self.host[1:]) if self.is_wildcard else host == self.host

    def covers(self, other: Destination) -> bool:
        """Return whether this entry opens a destination."""
        return self.covers_host(other.host) and set(other.ports) <= set(self.ports)


def parse_entry(text: str) -> Destination:
    """Return the destination that an entry names. Raises `ValueError` with the reason and the valid forms."""
    match = ENTRY.fullmatch(text)
    if not match:
        raise ValueError(f"{text!r} is not a host; {FORMS}")
    host = normalise_host(match["host"])
    if not parse_address(host) and not HOST_NAME.fullmatch(host.removeprefix("*.")):
        raise ValueError(f"{text!r} is not a host; {FORMS}")
    if host.startswith("*.") and host.count(".") == 1:
        raise ValueError(f"{text!r} would open every host of a top-level domain; name a domain, as in *.example.com")
    if host.isdigit():
        raise ValueError(f"{text!r} is not a host; for a port of this machine, write localhost:{host}")
    if not match["port"]:
        if is_loopback_host(host):
            raise ValueError(f"{text!r} needs a port, as in localhost:5432")
        return Destination(host, WEB)
    if not 0 < int(match["port"]) <= PORT_MAX:
        raise ValueError(f"{text!r} has no valid port; use 1 to {PORT_MAX}")
    return Destination(host, int(match["port"]))


def entry_of_url(url: str) -> str:
    """Return the entry that opens a URL's server, or '' if the URL names no TCP address."""
    try:
        parts = urlsplit(url.removeprefix("jdbc:"))
        # As in `postgresql+psycopg` and `sparse+https`, either part of a scheme can be the protocol.
        usual_ports = [USUAL_PORTS[name] for name in parts.scheme.split("+") if name in USUAL_PORTS]
        port = parts.port or next(iter(usual_ports), None)
        if not parts.hostname or not port or "*" in parts.hostname:
            return ""
        return str(parse_entry(str(Destination(parts.hostname, port))))
    except ValueError:
        return ""


def normalise_host(host: str) -> str:
    """Return the one spelling of a host that rules compare. The usual loopback addresses become `localhost`."""
    host = host.lower().removesuffix(".").removeprefix("[").removesuffix("]")
    if address := parse_address(host):
        return LOCALHOST if address.is_unspecified or str(address) in {"127.0.0.1", "::1"} else str(address)
    return host


def parse_address(host: str) -> IpAddress | None:
    """Return the address that a host is, or None for a name. An IPv4 address inside an IPv6 address is unwrapped."""
    with suppress(ValueError):
        address = ip_address(host.partition("%")[0])
        return getattr(address, "ipv4_mapped", None) or address
    return None


def is_loopback_host(host: str) -> bool:
    """Return whether a host is a loopback address, or a name that always has one (RFC 6761)."""
    if address := parse_address(host):
        return address.is_loopback
    return host.rpartition(".")[2] == LOCALHOST


def resolve_host(host: str) -> list[IpAddress] | None:
    """Return a host's addresses, which are none if it does not exist. Return None if the resolver has failed."""
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        return None if getattr(error, "errno", None) == socket.EAI_AGAIN else []
    addresses = (parse_address(str(address[0])) for *_, address in found)
    return [address for address in addresses if address]


def list_spellings(destination: Destination, addresses: Iterable[IpAddress]) -> set[Destination]:
    """Return a destination under its name and its addresses. Two such sets overlap if they mean the same service."""
    hosts = {LOCALHOST if is_own_address(address) else str(address) for address in addresses}
    return {Destination(host, port) for host in (destination.host, *hosts) for port in destination.ports}


def is_private(address: IpAddress) -> bool:
    """Return whether an address belongs to this machine or to a local network."""
    if address in NAT64:
        address = IPv4Address(address.packed[-4:])
    return any(address in network for network in PRIVATE_NETWORKS) or is_own_address(address)


def is_own_address(address: IpAddress) -> bool:
    """Return whether a connection to an address ends on this machine."""
    import psutil  # noqa: PLC0415 - slow to import

    own = (parse_address(entry.address) for interface in psutil.net_if_addrs().values() for entry in interface)
    return address.is_loopback or address.is_unspecified or address in own
