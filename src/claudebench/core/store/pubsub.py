"""Subscriptions to channels of the store, over one socket for the whole process.

Messages that are published while the socket is down are lost; subscribers are notified by `on_lost`. A socket without
any reply for `SILENCE_MAX_S`, not even to a PING, is replaced.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, Any, Final, cast

import hiredis

from claudebench.base.retry import ExponentialBackoff
from claudebench.core.store.idle import align_pause
from claudebench.core.store.resp import RECONNECT_FIRST_S, RECONNECT_MAX_S, RETRY_AFTER_MS, StoreSocket
from claudebench.errors import ClaudeBenchError, Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.store.address import StoreAddress
    from claudebench.core.store.resp import CommandArguments

    MessageHandler = Callable[[bytes], None]

CONNECT_WITHIN_S: Final = 5.0
PING_EVERY_S: Final = 2.0
SILENCE_MAX_S: Final = 6.0
SUBSCRIBE_WITHIN_S: Final = 5.0
_pack = cast("Callable[[CommandArguments], bytes]", hiredis.pack_command)


class PubSub:
    """This process's channel subscriptions, which are renewed after a reconnect."""

    def __init__(self, address: StoreAddress) -> None:
        self._address = address
        self._handlers: dict[bytes, MessageHandler] = {}
        self._on_lost: dict[bytes, Callable[[], None]] = {}
        self._confirmed: dict[bytes, asyncio.Event] = {}
        self._has_subscriptions = asyncio.Event()
        self._socket: _PubSubProtocol | None = None

    async def subscribe(
        self, channel: str, on_message: MessageHandler, on_lost: Callable[[], None] = lambda: None
    ) -> None:
        """Subscribe to a channel. `on_lost` is called when messages may have been lost.

        Raises:
            Unavailable: the store did not confirm the subscription within 5 s; it stays pending.
            ValueError: there is a subscription to this channel.
        """
        name = channel.encode()
        if name in self._handlers:
            raise ValueError(f"there is already a subscription to the channel {channel}")
        self._handlers[name] = on_message
        self._on_lost[name] = on_lost
        self._confirmed[name] = asyncio.Event()
        self._has_subscriptions.set()
        if self._socket:
            self._socket.send("SUBSCRIBE", name)
        try:
            async with asyncio.timeout(SUBSCRIBE_WITHIN_S):
                await self._confirmed[name].wait()
        except TimeoutError:
            raise Unavailable("the store does not reply", retryAfterMs=RETRY_AFTER_MS, reason="store") from None

    def unsubscribe(self, channel: str) -> None:
        name = channel.encode()
        if self._handlers.pop(name, None) is None:
            return
        del self._on_lost[name], self._confirmed[name]
        if self._socket:
            self._socket.send("UNSUBSCRIBE", name)

    def is_subscribed(self, channel: str) -> bool:
        """Whether the store has confirmed the subscription and the socket is up."""
        confirmed = self._confirmed.get(channel.encode())
        return confirmed is not None and confirmed.is_set()

    async def run(self) -> None:
        """Connect with the first subscription, and stay connected until cancelled."""
        await self._has_subscriptions.wait()
        backoff = ExponentialBackoff(RECONNECT_FIRST_S, RECONNECT_MAX_S)
        while True:
            with suppress(OSError, TimeoutError, hiredis.HiredisError, ClaudeBenchError):
                await self._connect_and_receive()
                backoff.reset()
            await backoff.wait()

    async def _connect_and_receive(self) -> None:
        """Connect, subscribe, and receive messages until the socket is lost. Then notify the subscribers."""
        address = self._address
        socket = _PubSubProtocol(self._dispatch)
        try:
            async with asyncio.timeout(CONNECT_WITHIN_S):
                await address.connect(socket)
            for command in address.handshake_commands():
                socket.send(*command)
            for name in self._handlers:
                socket.send("SUBSCRIBE", name)
            self._socket = socket
            await self._keep_alive(socket)
        finally:
            self._socket = None
            socket.abort()
            for name in list(self._handlers):
                self._confirmed[name].clear()
                self._on_lost[name]()

    async def _keep_alive(self, socket: _PubSubProtocol) -> None:
        """Return when the socket is closed, or silent for too long."""
        while not socket.closed.done() and monotonic() - socket.last_received_s < SILENCE_MAX_S:
            socket.send("PING")
            await asyncio.wait((socket.closed,), timeout=align_pause(PING_EVERY_S))

    def _dispatch(self, reply: Any) -> None:
        """Pass a published message to its channel's handler, or mark a subscription as confirmed."""
        match reply:
            case [b"message", bytes(channel), bytes(data)]:
                if on_message := self._handlers.get(channel):
                    on_message(data)
            case [b"subscribe", bytes(channel), _]:
                if confirmed := self._confirmed.get(channel):
                    confirmed.set()


class _PubSubProtocol(StoreSocket):
    """A socket that passes each reply to `on_reply`, and closes itself after an error reply."""

    def __init__(self, on_reply: Callable[[Any], None]) -> None:
        super().__init__()
        self.last_received_s = monotonic()
        self._on_reply = on_reply

    def send(self, *command: str | bytes | int) -> None:
        if self._transport and not self._transport.is_closing():
            self._transport.write(_pack(command))

    def data_received(self, data: bytes) -> None:
        self.last_received_s = monotonic()
        self._reader.feed(data)
        try:
            while (reply := self._reader.gets()) is not False:  # False: no complete reply yet
                if isinstance(reply, hiredis.ReplyError):
                    self.abort()
                    return
                self._on_reply(reply)
        except hiredis.ProtocolError:
            self.abort()
