"""The running servers of one store, and requests to all of them.

While several servers run, each renews its entry in the store every second, and an entry without renewal expires after
`LEASE_MS`. The entry of a server that is alone does not expire, so that server writes nothing and can become idle.

Requests and replies travel over Pub/Sub, so they can get lost: `request` returns the replies that arrived in time. A
server whose reply is missing can be dead, slow or cut off. A server with several processes has one entry, which its
main process writes. Each of these processes answers requests.
"""

from __future__ import annotations

import asyncio
import hmac
from contextlib import suppress
from dataclasses import dataclass, field
from hashlib import sha256
from itertools import count
from time import monotonic
from typing import TYPE_CHECKING, Literal, NamedTuple

import msgspec

from claudebench.core.background import every
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.errors import ClaudeBenchError, SettingsError, Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.core.store.connection import Connection
    from claudebench.core.store.pubsub import PubSub

ANNOUNCE = LuaScript(__package__, "announce")
LEAVE = LuaScript(__package__, "leave")
LOGIN_CODES = LuaScript(__package__, "login_codes")
SCRIPTS = (ANNOUNCE, LEAVE, LOGIN_CODES)
ANNOUNCE_EVERY_S = 1.0
LEASE_MS = 5_000
CONFIRM_WITHIN_S = 2.0
_log_failed = ThrottledLog.to_log("error")


class ServerInfo(msgspec.Struct, frozen=True):
    """A running server. `url` is '' until it accepts requests. `tokens` is a hash, see `Servers.check_tokens`."""

    name: str
    url: str = ""
    tokens: str = ""
    children: tuple[str, ...] = ()  # the names of its other processes


class ServerRequest(msgspec.Struct, array_like=True):
    """A Pub/Sub request to the servers. `number` is 0 if no reply is expected.

    A request to a single server has that server's name in front of its `topic`.
    """

    number: int
    sender: str
    topic: str
    data: bytes


class ServerReply(msgspec.Struct, array_like=True):
    number: int
    sender: str
    data: bytes


class Replies(NamedTuple):
    """The replies by process. `missing` are the processes that run, but did not reply in time."""

    received: dict[str, bytes]
    missing: list[str]


@dataclass(slots=True)
class PendingRequest:
    """A request that waits for the replies of the `expected` processes."""

    expected: set[str]
    received: dict[str, bytes] = field(default_factory=dict)
    is_complete: asyncio.Event = field(default_factory=asyncio.Event)


_encode = msgspec.msgpack.Encoder().encode
_decode_request = msgspec.msgpack.Decoder(ServerRequest).decode
_decode_reply = msgspec.msgpack.Decoder(ServerReply).decode


@dataclass(slots=True)
class Servers:
    """This process's list of the running servers, and its channel for requests to them.

    `name` is the name of this process. `known` has all running servers, including this one.
    """

    connection: Connection
    pubsub: PubSub
    name: str
    url: str = ""
    tokens: str = ""  # a hash, not the tokens themselves; see `check_tokens`
    children: set[str] = field(default_factory=set)  # the names of this server's other processes
    known: dict[str, ServerInfo] = field(default_factory=dict)
    read_at_s: float = field(default_factory=monotonic)
    _handlers: dict[str, Callable[[bytes], Awaitable[bytes]]] = field(default_factory=dict)
    _pending: dict[int, PendingRequest] = field(default_factory=dict)
    _numbers: count[int] = field(default_factory=lambda: count(1))
    _tasks: set[asyncio.Task[None]] = field(default_factory=set)

    @property
    def processes(self) -> list[str]:
        """The names of all processes of all running servers."""
        return [name for server in self.known.values() for name in (server.name, *server.children)]

    def handle(self, topic: str, handler: Callable[[bytes], Awaitable[bytes]]) -> None:
        """Let `handler` answer the requests of a topic, this server's requests included."""
        self._handlers[topic] = handler

    async def request(self, topic: str, data: bytes, timeout_s: float, server: str = "") -> Replies:
        """Send a request to all running servers or to one, and wait for the replies for up to `timeout_s` seconds.

        Raises:
            ClaudeBenchError: the store did not reply.
        """
        await self.refresh()
        expected = {name for name in self.processes if not server or server_of(name) == server}
        number = next(self._numbers)
        pending = PendingRequest(expected)
        self._pending[number] = pending
        try:
            request = _encode(ServerRequest(number, self.name, server + topic, data))
            await self.connection.command("PUBLISH", _channel("requests"), request)
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await pending.is_complete.wait()
        finally:
            del self._pending[number]
        return Replies(pending.received, sorted(pending.expected - set(pending.received)))

    async def confirm(self, topic: str) -> list[str]:
        """Let all servers read a stored change. Return the other servers that did not reply within two seconds."""
        try:
            missing = (await self.request(topic, data=b"", timeout_s=CONFIRM_WITHIN_S)).missing
        except ClaudeBenchError:  # the other servers poll for the change
            missing = list(self.known)
        names = sorted({server_of(name) for name in missing if name != self.name})
        urls = {name: server.url for name, server in self.known.items()}
        return [urls.get(name) or name for name in names]

    async def notify(self, topic: str, data: bytes) -> None:
        """Send a request to all running servers, this one included, without waiting for replies.

        Raises:
            ClaudeBenchError: the store did not reply.
        """
        await self.connection.command(
            "PUBLISH", _channel("requests"), _encode(ServerRequest(number=0, sender=self.name, topic=topic, data=data))
        )

    async def refresh(self) -> None:
        """Renew the entry of this server, and read the other servers' entries."""
        this_server = ServerInfo(self.name, self.url, self.tokens, tuple(sorted(self.children)))
        began_s = monotonic()
        is_main_process = self.name == server_of(self.name)
        document = msgspec.json.encode(this_server) if is_main_process else b""
        # The empty `given_ms` selects the store's clock.
        entries = await self.connection.run(ANNOUNCE, NO_WORKSPACE, "", self.name, document, LEASE_MS)
        infos = [msgspec.json.decode(entry, type=ServerInfo) for entry in entries]
        has_expired = monotonic() - self.read_at_s > LEASE_MS / 1000
        was_unlisted = bool(self.known) and self.name not in self.processes
        has_peers = max(len(self.known), len(infos)) > 1
        if has_peers and (has_expired or was_unlisted):
            # The others may have taken this server for dead, and removed it from the workspaces' lists of writers,
            # which the detection of lost writes relies on (`rollback/witness.py`).
            self.connection.witness.check_again()
        self.known = {info.name: info for info in infos}
        self.read_at_s = began_s

    def set_tokens(self, secret: bytes) -> None:
        """Set the hash by which servers check that they have the same tokens."""
        # HMAC hashes a long key first, so a plain hash of the secret could be used in place of the secret.
        self.tokens = hmac.digest(secret, b"tokens", "sha256").hex()

    async def check_tokens(self, secret: bytes) -> None:
        """Announce a hash of the tokens of this server, and raise SettingsError if a running server has another."""
        self.set_tokens(secret)
        await self.refresh()
        mismatched = [server for server in self.known.values() if server.tokens not in {"", self.tokens}]
        if mismatched:
            other = mismatched[0]
            await self.connection.run(LEAVE, NO_WORKSPACE, self.name)
            raise SettingsError(
                f"the server {other.url or other.name} uses this store with other tokens; copy the files token and "
                "hook-token from its data directory to this server's, and set the same CLAUDEBENCH_TOKEN"
            )

    async def change_login_codes(self, step: Literal["add", "take"], code: str) -> bool:
        """Add a login code of `claudebench open` for all servers, or redeem one. Return False if it is unknown."""
        return bool(await self.connection.run(LOGIN_CODES, NO_WORKSPACE, step, sha256(code.encode()).hexdigest()))

    async def forget_others(self) -> None:
        """Delete the entries of all other servers. One that runs announces itself again."""
        for name in self.known.keys() - {self.name}:
            await self.connection.run(LEAVE, NO_WORKSPACE, name)
        await self.refresh()

    async def run(self) -> None:
        """Announce this server and answer requests until cancelled."""
        with suppress(Unavailable):  # the subscriptions stay pending
            await self.pubsub.subscribe(_channel("requests"), self._on_request)
        with suppress(Unavailable):
            await self.pubsub.subscribe(_channel(self.name), self._on_reply)
        try:
            await every(ANNOUNCE_EVERY_S, self.refresh, self.connection.idle.sleep)
        finally:
            self.pubsub.unsubscribe(_channel("requests"))
            self.pubsub.unsubscribe(_channel(self.name))
            with suppress(ClaudeBenchError):
                await self.connection.run(LEAVE, NO_WORKSPACE, self.name)

    def _on_request(self, message: bytes) -> None:
        """Answer a published request in a background task, if it is for this server and its topic has a handler."""
        request = _decode_request(message)
        topic = request.topic.removeprefix(server_of(self.name))  # with another server's prefix, no handler matches
        if handler := self._handlers.get(topic):
            task = asyncio.create_task(self._answer(request, handler), name=f"answer {request.topic}")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _answer(self, request: ServerRequest, handler: Callable[[bytes], Awaitable[bytes]]) -> None:
        """Run a request's handler, and publish the result if the sender expects a reply."""
        try:
            data = await handler(request.data)
            if request.number:
                reply = _encode(ServerReply(request.number, self.name, data))
                await self.connection.command("PUBLISH", _channel(request.sender), reply)
        except ClaudeBenchError:
            pass  # the sender notices that the reply is missing
        except Exception:  # noqa: BLE001 - a bug in one handler must not end the others
            _log_failed("a request of another server failed", topic=request.topic, exc_info=True)

    def _on_reply(self, message: bytes) -> None:
        """Record a process's reply, and wake the waiting `request` once all expected processes have replied."""
        reply = _decode_reply(message)
        if pending := self._pending.get(reply.number):
            pending.received[reply.sender] = reply.data
            if pending.expected <= set(pending.received):
                pending.is_complete.set()


def server_of(process: str) -> str:
    """Return the name of the server of a process. A child has the name `SERVER.NUMBER`."""
    return process.partition(".")[0]


def _channel(name: str) -> str:
    return prefix(NO_WORKSPACE) + KEYS["between"].tail.format(name=name)
