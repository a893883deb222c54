"""Checks the URLs of webhooks, to prevent server-side request forgery.

A URL must be `https://host[:port][/path][?query]`. The server resolves the host itself, checks all its addresses, and
connects to a checked address, so a later DNS change has no effect. Only public addresses are allowed, also inside IPv6
addresses that contain an IPv4 address. The setting `webhook_allowed_hosts` lists hosts and networks that are exempt;
only they can use `http://`.
"""

from __future__ import annotations

import asyncio
import re
import socket
import threading
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    IPAddress = IPv4Address | IPv6Address
    IPNetwork = IPv4Network | IPv6Network
    LookUp = Callable[[str], Awaitable[list[str]]]

PORTS = {"https": 443, "http": 80}
ALLOWED_HOSTS_MAX = 256
ADDRESSES_MAX = 32  # per host
LOOKUPS_MAX = 32  # at the same time
LOOKUP_TIMEOUT_S = 5.0
UNPRIVILEGED_PORT = 1024  # lower ports belong to other protocols, such as SMTP
_PRINTABLE = re.compile(r"[!-~]+\Z")
_FORBIDDEN = frozenset('\\"<>^`{|}')
_LABEL = r"(?!-)[a-z0-9_-]{1,63}(?<!-)"
_HOST_NAME = re.compile(rf"{_LABEL}(?:\.{_LABEL})*\Z")
_NUMERIC_HOST = re.compile(r"(?:.*\.)?(?:\d+|0x[0-9a-f]*)\Z")  # resolvers read these as IPv4 addresses
_HOST_PORT = re.compile(r"(?:\[(?P<v6>[0-9a-f:.]{2,45})\]|(?P<name>[^:\[\]]{1,254}))(?::(?P<port>\d{1,5}))?\Z")

DENIED_NETWORKS: tuple[tuple[IPNetwork, str], ...] = tuple(
    (ip_network(network), meaning)
    for network, meaning in (
        ("0.0.0.0/8", "an address of the local host"),
        ("10.0.0.0/8", "a private address"),
        ("100.64.0.0/10", "a carrier-grade NAT address"),
        ("127.0.0.0/8", "a loopback address"),
        ("168.63.129.16/32", "a cloud metadata service"),
        ("169.254.0.0/16", "a link-local address"),
        ("172.16.0.0/12", "a private address"),
        ("192.0.0.0/24", "a reserved address"),
        ("192.0.2.0/24", "a documentation address"),
        ("192.88.99.0/24", "a 6to4 relay"),
        ("192.168.0.0/16", "a private address"),
        ("198.18.0.0/15", "a benchmarking address"),
        ("198.51.100.0/24", "a documentation address"),
        ("203.0.113.0/24", "a documentation address"),
        ("224.0.0.0/4", "a multicast address"),
        ("240.0.0.0/4", "a reserved address"),
        ("::/128", "an address of the local host"),
        ("::1/128", "a loopback address"),
        ("2001::/23", "a reserved address"),
        ("2001:db8::/32", "a documentation address"),
        ("3fff::/20", "a documentation address"),
        ("fc00::/7", "a private address"),
        ("fe80::/10", "a link-local address"),
        ("ff00::/8", "a multicast address"),
    )
)
PUBLIC_V6 = IPv6Network("2000::/3")
NAT64 = IPv6Network("64:ff9b::/96")
ISATAP = 0x5EFE  # RFC 5214: marks an interface identifier that contains an IPv4 address


class TargetNotAllowed(Exception):
    """A URL is invalid, or its host is not allowed for webhooks."""


@dataclass(frozen=True, slots=True)
class WebhookTarget:
    """The parts of a URL. `path` includes the query."""

    scheme: str
    host: str
    port: int
    path: str

    @property
    def is_tls(self) -> bool:
        return self.scheme == "https"

    @property
    def authority(self) -> str:
        """The value of the Host header."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return host if self.port == PORTS[self.scheme] else f"{host}:{self.port}"

    @property
    def origin(self) -> str:
        """The URL without path and query, which can contain secrets."""
        return f"{self.scheme}://{self.authority}"


def parse_url(url: str) -> WebhookTarget:
    """Parse the URL of a webhook.

    Raises:
        TargetNotAllowed: the URL is invalid. The message contains no part of it except the host.
    """
    if not _PRINTABLE.match(url) or _FORBIDDEN & set(url):
        raise TargetNotAllowed(
            "the URL contains characters that are not allowed; percent-encode them, and use punycode for the host"
        )
    try:
        parts = urlsplit(url)
    except ValueError:
        raise TargetNotAllowed("the URL is not valid; use the form https://hooks.example.com/path") from None
    scheme = parts.scheme.lower()
    if scheme not in PORTS or not parts.netloc:
        raise TargetNotAllowed("the URL must start with https://, or http:// for a host in webhook_allowed_hosts")
    if "@" in parts.netloc:
        raise TargetNotAllowed("the URL must not contain a user name or password; receivers can verify the signature")
    if "#" in url:
        raise TargetNotAllowed("the URL must not contain a #fragment")
    host, port = _parse_host_port(parts.netloc.lower())
    path = parts.path or "/"
    if parts.query:
        path += f"?{parts.query}"
    return WebhookTarget(scheme, host, port or PORTS[scheme], path)


def _parse_host_port(text: str) -> tuple[str, int]:
    """Return the host and the port, which is 0 if the URL has none."""
    match = _HOST_PORT.match(text)
    if not match or (match["port"] and not 0 < int(match["port"]) < 65_536):  # noqa: PLR2004 - ports
        raise TargetNotAllowed("the host or port is not valid; use the form hooks.example.com:8443 or [2600::1]:8443")
    port = int(match["port"] or 0)
    if match["v6"]:
        with suppress(ValueError):
            return str(IPv6Address(match["v6"])), port
        raise TargetNotAllowed(f"[{match['v6']}] is not a valid IPv6 address")
    return _normalise_host(match["name"]), port


def _normalise_host(text: str) -> str:
    """Return a host name without its final dot, or an IPv4 address, which must have the form 93.184.215.14."""
    host = text.removesuffix(".")
    if _NUMERIC_HOST.match(host):
        with suppress(ValueError):
            return str(IPv4Address(host))
        raise TargetNotAllowed(f"{host} is not a valid IPv4 address; use the form 93.184.215.14")
    if not _HOST_NAME.match(host):
        raise TargetNotAllowed(f"{host[:80]!r} is not a valid host name")
    return host


# -- checking addresses


def denial_reason(address: IPAddress) -> str:
    """Return why an address is not allowed, or '' for a public address."""
    if isinstance(address, IPv6Address):
        if (embedded := _embedded_ipv4(address)) is not None:
            return denial_reason(embedded)
        if address not in PUBLIC_V6:
            return _network_meaning(address) or "a reserved address"
        # The last 64 bits of an ISATAP address are 0000:5efe or 0200:5efe, followed by the IPv4 address.
        marker = (int(address) >> 32) & 0xFDFFFFFF
        if marker == ISATAP:
            ipv4_address = IPv4Address(int(address) & 0xFFFFFFFF)
            return _network_meaning(address) or denial_reason(ipv4_address)
    return _network_meaning(address)


def _network_meaning(address: IPAddress) -> str:
    """Describe the denied network that contains an address, or return '' if there is none."""
    return next((meaning for network, meaning in DENIED_NETWORKS if address in network), "")


def _embedded_ipv4(address: IPv6Address) -> IPv4Address | None:
    """Return the IPv4 address that packets to an IPv4-mapped, 6to4 or NAT64 address reach."""
    if embedded := address.ipv4_mapped or address.sixtofour:
        return embedded
    return IPv4Address(int(address) & 0xFFFFFFFF) if address in NAT64 else None


@dataclass(frozen=True, slots=True)
class AllowedHosts:
    """The setting `webhook_allowed_hosts`: hosts and networks that are allowed although they are not public."""

    hosts: frozenset[str] = frozenset()
    networks: tuple[IPNetwork, ...] = ()

    @classmethod
    def parse(cls, text: str) -> AllowedHosts:
        """Parse the setting, such as `127.0.0.1,10.0.0.0/8,hooks.corp.example`.

        Raises:
            SettingsError: an entry is neither a host nor a network, or there are too many.
        """
        entries = [entry.strip().lower() for entry in text.split(",") if entry.strip()]
        if len(entries) > ALLOWED_HOSTS_MAX:
            raise SettingsError(
                f"--webhook-allowed-hosts has {len(entries)} entries; the maximum is {ALLOWED_HOSTS_MAX}"
            )
        hosts: set[str] = set()
        networks: list[IPNetwork] = []
        for entry in entries:
            try:
                networks.append(ip_network(entry.strip("[]"), strict=False))
            except ValueError:
                hosts.add(_parse_allowed_host(entry))
        return cls(frozenset(hosts), tuple(networks))

    def contains(self, host: str, address: IPAddress) -> bool:
        """Return whether a host is allowed, by its name or by its address."""
        if host in self.hosts:
            return True
        if any(address in network for network in self.networks):
            return True
        embedded = _embedded_ipv4(address) if isinstance(address, IPv6Address) else None
        return embedded is not None and any(embedded in network for network in self.networks)


def _parse_allowed_host(entry: str) -> str:
    try:
        return _normalise_host(entry)
    except TargetNotAllowed:
        raise SettingsError(
            f"--webhook-allowed-hosts contains {entry[:80]!r}, which is neither a host nor a network; valid entries "
            "are 127.0.0.1, 10.0.0.0/8 or hooks.corp.example"
        ) from None


def check_address(target: WebhookTarget, address: IPAddress, allowed: AllowedHosts) -> None:
    """Check one address of a target.

    Raises:
        TargetNotAllowed: the address, the port or plain HTTP is not allowed.
    """
    if allowed.contains(target.host, address):
        return
    host = target.host if target.host == str(address) else f"{target.host} ({address})"
    if reason := denial_reason(address):
        raise TargetNotAllowed(
            f"{host} is {reason}; to allow it, start the server with --webhook-allowed-hosts {address}"
        )
    if not target.is_tls:
        raise TargetNotAllowed(f"{host} needs https; http is only allowed for hosts in --webhook-allowed-hosts")
    if target.port < UNPRIVILEGED_PORT and target.port not in PORTS.values():
        raise TargetNotAllowed(f"port {target.port} is not allowed; use 443, 80, or {UNPRIVILEGED_PORT} and higher")


# -- resolving host names


@dataclass(slots=True)
class Resolver:
    """Resolves host names, each in its own daemon thread, so that a slow DNS server blocks no other lookup."""

    pending: dict[str, asyncio.Future[list[str]]] = field(default_factory=dict)  # running lookups, by host

    async def __call__(self, host: str) -> list[str]:
        """Return the addresses of a host. Simultaneous calls for one host share a lookup.

        Raises:
            TargetNotAllowed: the host has no address, or the lookup took longer than 5 s.
        """
        lookup = self.pending.get(host)
        if lookup is None:
            if len(self.pending) >= LOOKUPS_MAX:
                raise TargetNotAllowed(
                    f"{host} was not resolved, because {LOOKUPS_MAX} other lookups are still running"
                )
            lookup = asyncio.get_running_loop().create_future()
            self.pending[host] = lookup
            threading.Thread(target=self._run, args=(host, lookup), name=f"look up {host}", daemon=True).start()
        done, _ = await asyncio.wait((lookup,), timeout=LOOKUP_TIMEOUT_S)
        if not done:
            raise TargetNotAllowed(f"{host} was not resolved within {LOOKUP_TIMEOUT_S:g} s")
        addresses = lookup.result()
        if not addresses:
            raise TargetNotAllowed(f"{host} has no address")
        return addresses

    def _run(self, host: str, lookup: asyncio.Future[list[str]]) -> None:
        """Resolve a host in the current thread, and pass its addresses to the event loop."""
        addresses = list[str]()
        with suppress(OSError, UnicodeError):
            rows = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
            addresses = list(dict.fromkeys(str(socket_address[0]) for *_, socket_address in rows))
        with suppress(RuntimeError):  # the server has stopped and its event loop is closed
            lookup.get_loop().call_soon_threadsafe(self._finish, host, lookup, addresses)

    def _finish(self, host: str, lookup: asyncio.Future[list[str]], addresses: list[str]) -> None:
        del self.pending[host]
        lookup.set_result(addresses)


async def resolve_target(target: WebhookTarget, allowed: AllowedHosts, look_up: LookUp) -> list[str]:
    """Return the addresses of a target.

    Raises:
        TargetNotAllowed: the host has no address, or one of its addresses is not allowed.
    """
    try:
        addresses = [str(ip_address(target.host))]
    except ValueError:
        addresses = (await look_up(target.host))[:ADDRESSES_MAX]
    for address in addresses:
        check_address(target, _parse_address(target, address), allowed)
    return addresses


def _parse_address(target: WebhookTarget, text: str) -> IPAddress:
    try:
        return ip_address(text)
    except ValueError:
        raise TargetNotAllowed(f"the address of {target.host} is not valid: {text}") from None
