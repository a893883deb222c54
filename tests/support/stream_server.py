"""A TCP server for the length of a block, which leaves no connection open."""

from __future__ import annotations

import asyncio
import socket
from contextlib import ExitStack, asynccontextmanager, suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    StreamHandler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


@asynccontextmanager
async def stream_server(handle: StreamHandler) -> AsyncIterator[int]:
    """Call `handle` for each connection to a free port of 127.0.0.1, and yield that port.

    A connection is closed when its handler ends. The end of the block cancels the handlers that still run, and raises
    the first error of a handler, except an `OSError` or `EOFError`, which a client causes by leaving.

    `asyncio.start_server` leaves connections open, and loses one that it accepts just before it closes. The garbage
    collector then warns of the socket, which fails whichever test runs at that time.
    """
    loop = asyncio.get_running_loop()
    handlers: list[asyncio.Task[None]] = []

    def accept() -> None:
        with suppress(BlockingIOError, ConnectionAbortedError):
            connection, _ = listener.accept()
            sockets.enter_context(connection)  # its task can be cancelled before it starts
            handlers.append(loop.create_task(_serve(handle, connection)))

    with socket.create_server(("127.0.0.1", 0)) as listener, ExitStack() as sockets:
        listener.setblocking(False)
        loop.add_reader(listener, accept)
        try:
            yield listener.getsockname()[1]
        finally:
            loop.remove_reader(listener)
            for handler in handlers:
                handler.cancel()
            for outcome in await asyncio.gather(*handlers, return_exceptions=True):
                if isinstance(outcome, Exception):
                    raise outcome


async def _serve(handle: StreamHandler, connection: socket.socket) -> None:
    """Run a handler, and send what it has written before closing the connection."""
    reader, writer = await asyncio.open_connection(sock=connection)
    try:
        with suppress(OSError, EOFError):
            await handle(reader, writer)
            writer.close()
            await writer.wait_closed()
    finally:
        if connection.fileno() != -1:  # on Python 3.11, `abort` fails once a transport has sent its rest and closed
            writer.transport.abort()
