"""Opens the connections that a sandbox has asked for, as far as its rules allow them."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from ipaddress import ip_address
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.machine.sandbox_listener import is_own_listener
from claudebench.work.programs.sandbox.network.destinations import (
    LOCALHOST,
    WEB,
    WEB_PORTS,
    Destination,
    is_loopback_host,
    is_private,
    list_spellings,
    parse_address,
    resolve_host,
)
from claudebench.work.programs.sandbox.network.name_server import NAMES_MAX, NameKind
from claudebench.work.programs.sandbox.network.proxy import ProxyFailed
from claudebench.work.programs.sandbox.network.refusals import NetworkRefusal, RefusalCause
from claudebench.work.programs.sandbox.network.streams import BUFFER_BYTES, ByteStream

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.work.programs.sandbox.network.destinations import IpAddress
    from claudebench.work.programs.sandbox.network.proxy import HttpProxy
    from claudebench.work.programs.sandbox.network.rules import NetworkRules

LOOPBACK_ADDRESSES = ("127.0.0.1", "::1")
HTTPS_PORT = 443
LOOKUPS_AT_ONCE = 8
LOOKUP_KEPT_S = 30
LOOKUP_BEHIND_PROXY_S = 2  # there, the machine's resolver often has no answer for public names
CONNECT_TIMEOUT_S = 60
NEXT_ADDRESS_AFTER_S = 5


class DestinationRefused(Exception):
    """A sandbox does not get a connection, for a reason that the user should know."""

    def __init__(self, destination: Destination, cause: RefusalCause, detail: str = "") -> None:
        super().__init__(destination)
        self.refusal = NetworkRefusal(destination, cause, detail)


class NameLookup(NamedTuple):
    """A running or finished lookup. `began_s` is on the monotonic clock."""

    addresses: asyncio.Future[list[IpAddress] | None]
    began_s: float


class OutboundConnector:
    """Looks up names and opens connections for one sandbox. It connects to the very addresses that it has judged."""

    def __init__(self, rules: NetworkRules) -> None:
        self._rules = rules
        self._threads = ThreadPoolExecutor(LOOKUPS_AT_ONCE)  # slow lookups must not take the worker's own threads
        self._lookups: dict[str, NameLookup] = {}

    def close(self) -> None:
        """Give up the lookups that have not begun."""
        self._threads.shutdown(wait=False, cancel_futures=True)

    async def classify(self, name: str) -> NameKind:
        """Return what a name means in the sandbox. Raises `DestinationRefused` before any query leaves the machine."""
        rules = self._rules
        if is_loopback_host(name):
            return NameKind.LOOPBACK
        if any(service.host == name for service in rules.own_services):
            return NameKind.OUTSIDE
        is_listed = any(entry.covers_host(name) for entry in rules.entries)
        if rules.is_strict and not is_listed:
            raise DestinationRefused(Destination(name, WEB), RefusalCause.NOT_LISTED)
        addresses = await self._look_up(name)
        if not addresses:
            if rules.proxy and not rules.proxy.is_bypassed(Destination(name, WEB)):
                return NameKind.OUTSIDE
            return NameKind.UNKNOWN if addresses is None else NameKind.MISSING
        is_loopback = all(map(_is_loopback, addresses))
        return NameKind.LOOPBACK if is_loopback and not is_listed else NameKind.OUTSIDE

    async def connect(self, destination: Destination) -> ByteStream:
        """Return a connection to a destination. Raises `DestinationRefused`, or `OSError` if it cannot be reached."""
        rules = self._rules
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            if rules.server and destination == rules.server_address:
                if rules.server.socket_path:
                    return await _connect_to_listener(rules.server.socket_path)
                return await _connect_directly(await self._look_up(destination.host) or (), destination.port)
            if rules.is_strict and not rules.is_listed(destination) and destination not in rules.own_services:
                raise DestinationRefused(destination, RefusalCause.NOT_LISTED)
            addresses = await self._look_up(destination.host) or ()
            if await self._is_proxy(destination, addresses):  # it would open any further connection
                raise DestinationRefused(destination, RefusalCause.CLOSED)
            if refusal := rules.judge(destination, addresses):
                raise DestinationRefused(*refusal)
            if rules.proxy and _needs_proxy(rules.proxy, destination, addresses):
                return await self._connect_through(rules.proxy, destination, addresses)
            return await _connect_directly(addresses, destination.port)

    async def _is_proxy(self, destination: Destination, addresses: Sequence[IpAddress]) -> bool:
        proxy = self._rules.proxy
        if not proxy or proxy.address.port != destination.port:
            return False
        spellings = list_spellings(proxy.address, await self._look_up(proxy.address.host) or ())
        return not spellings.isdisjoint(list_spellings(destination, addresses))

    async def _connect_through(
        self, proxy: HttpProxy, destination: Destination, addresses: Sequence[IpAddress]
    ) -> ByteStream:
        target = destination
        # The proxy looks a name up again, and its owner can then answer with the address of a private service.
        if destination.port not in WEB_PORTS and not self._rules.is_named(destination):
            if not addresses:
                raise DestinationRefused(destination, RefusalCause.NOT_LISTED)
            target = Destination(str(addresses[0]), destination.port)
        try:
            return await proxy.open_tunnel(target)
        except ProxyFailed as failure:
            if destination.port != HTTPS_PORT:  # many proxies open tunnels only for HTTPS
                with suppress(OSError):
                    return await asyncio.wait_for(_connect_directly(addresses, destination.port), NEXT_ADDRESS_AFTER_S)
            raise DestinationRefused(destination, RefusalCause.PROXY, str(failure)) from None

    async def _look_up(self, host: str) -> list[IpAddress] | None:
        """Return a host's addresses, which are none if it does not exist. Return None if the resolver has failed."""
        if is_loopback_host(host) and host.endswith(LOCALHOST):
            return [ip_address(address) for address in LOOPBACK_ADDRESSES]
        if address := parse_address(host):
            return [address]
        lookup = self._lookups.get(host)
        if not lookup or monotonic() - lookup.began_s > LOOKUP_KEPT_S:
            if len(self._lookups) >= NAMES_MAX:
                self._lookups.clear()
            running = asyncio.get_running_loop().run_in_executor(self._threads, resolve_host, host)
            lookup = self._lookups[host] = NameLookup(running, monotonic())
        timeout_s = max(0, lookup.began_s + LOOKUP_BEHIND_PROXY_S - monotonic()) if self._rules.proxy else None
        await asyncio.wait([lookup.addresses], timeout=timeout_s)
        return lookup.addresses.result() if lookup.addresses.done() else None


async def _connect_to_listener(path: str) -> ByteStream:
    reader, writer = await asyncio.open_unix_connection(path, limit=BUFFER_BYTES)
    if not is_own_listener(writer.get_extra_info("socket")):  # another user has taken the name during a restart
        writer.transport.abort()
        raise ConnectionRefusedError
    return ByteStream(reader, writer)


def _is_loopback(address: IpAddress) -> bool:
    return address.is_loopback


def _needs_proxy(proxy: HttpProxy, destination: Destination, addresses: Sequence[IpAddress]) -> bool:
    """Return whether a connection goes through the proxy. Outside, a database's client would not use it either."""
    if proxy.is_bypassed(destination) or any(map(_is_loopback, addresses)):
        return False
    return destination.port in WEB_PORTS or not any(map(is_private, addresses))


async def _connect_directly(addresses: Sequence[IpAddress], port: int) -> ByteStream:
    """Try the addresses in turn. A machine can have an IPv6 route that leads nowhere."""
    for address in addresses:
        with suppress(OSError):
            async with asyncio.timeout(None if address == addresses[-1] else NEXT_ADDRESS_AFTER_S):
                return ByteStream(*await asyncio.open_connection(str(address), port, limit=BUFFER_BYTES))
    raise ConnectionRefusedError
