"""The name server of a sandbox (RFC 1035). It never forwards a query.

Each name gets an address of its own. A connection to that address thus tells the gate which name is meant, and the
gate has no need to read TLS or HTTP.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from enum import Enum, auto
from ipaddress import IPv4Address
from typing import TYPE_CHECKING

from claudebench.work.programs.sandbox.network.destinations import HOST_NAME
from claudebench.work.programs.sandbox.network.namespace import SANDBOX_ADDRESS

if TYPE_CHECKING:
    import socket
    from collections.abc import Awaitable, Callable

    from dns.message import Message

FIRST_ADDRESS = IPv4Address(SANDBOX_ADDRESS) + 1  # some programs refuse a public name with a loopback address
NAMES_MAX = 10_000
QUERIES_AT_ONCE = 64
QUERY_BYTES_MAX = 512
TTL_S = 60


class NameKind(Enum):
    """What a name means in a sandbox."""

    OUTSIDE = auto()
    LOOPBACK = auto()  # the sandbox's own
    MISSING = auto()  # it does not exist, or is refused
    UNKNOWN = auto()  # the machine's resolver has failed


class NameServer:
    """Answers queries for IPv4 addresses, and no others. `classify` receives a valid host name in lower case."""

    def __init__(self, classify: Callable[[str], Awaitable[NameKind]]) -> None:
        self._classify = classify
        self._addresses: dict[str, str] = {}  # by name
        self._names: dict[str, str] = {}  # by address

    def find_host(self, address: str) -> str:
        """Return the name that has an address, or else the address."""
        return self._names.get(address, address)

    async def serve(self, server: socket.socket) -> None:
        """Answer the queries on a UDP socket until this is cancelled."""
        loop = asyncio.get_running_loop()
        free = asyncio.Semaphore(QUERIES_AT_ONCE)
        async with asyncio.TaskGroup() as answers:
            while True:
                await free.acquire()
                query, client = await loop.sock_recvfrom(server, QUERY_BYTES_MAX)
                answers.create_task(self._answer(server, query, client)).add_done_callback(lambda _: free.release())

    async def _answer(self, server: socket.socket, wire: bytes, client: tuple[str, int]) -> None:
        import dns.exception  # noqa: PLC0415 - slow to import, and many checks look up no name
        import dns.message  # noqa: PLC0415

        with suppress(dns.exception.DNSException, OSError):
            query = dns.message.from_wire(wire, question_only=True)
            if len(query.question) == 1:
                response = dns.message.make_response(query, recursion_available=True)
                await self._fill(response)
                server.sendto(response.to_wire(), client)

    async def _fill(self, response: Message) -> None:
        from dns import rcode, rdatatype, rrset  # noqa: PLC0415 - see above

        question = response.question[0]
        name = question.name.to_text(omit_final_dot=True).lower()
        if question.rdtype not in {rdatatype.A, rdatatype.AAAA}:
            return
        kind = await self._classify(name) if HOST_NAME.fullmatch(name) else NameKind.MISSING
        is_full = len(self._addresses) >= NAMES_MAX and name not in self._addresses
        if kind is NameKind.MISSING:
            response.set_rcode(rcode.NXDOMAIN)
        elif kind is NameKind.UNKNOWN or is_full:
            response.set_rcode(rcode.SERVFAIL)
        elif question.rdtype == rdatatype.A:
            address = "127.0.0.1" if kind is NameKind.LOOPBACK else self._assign_address(name)
            response.answer.append(rrset.from_text(question.name, TTL_S, "IN", "A", address))

    def _assign_address(self, name: str) -> str:
        address = self._addresses.setdefault(name, str(FIRST_ADDRESS + len(self._addresses)))
        self._names[address] = name
        return address
