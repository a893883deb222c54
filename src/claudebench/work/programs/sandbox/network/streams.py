"""Copies bytes between two connections, so that each end sees what a direct connection would show."""

from __future__ import annotations

import asyncio
import socket
import struct
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

BUFFER_BYTES = 131_072
RESET_ON_CLOSE = struct.pack("ii", 1, 0)  # for SO_LINGER


class ByteStream(NamedTuple):
    """Both directions of a connection."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter


@asynccontextmanager
async def closing_stream(stream: ByteStream) -> AsyncIterator[None]:
    """Close a connection after the block. After an exception it is reset, or a download would look complete."""
    try:
        yield
        stream.writer.close()
        await stream.writer.wait_closed()
    except BaseException:
        with suppress(OSError, AttributeError):  # it is closed already
            stream.writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
        stream.writer.transport.abort()
        raise


async def exchange(
    first: ByteStream, second: ByteStream, before_reply: Callable[[], Awaitable[None]] | None = None
) -> None:
    """Copy in both directions until both have ended. Raises `OSError` as soon as a connection breaks.

    `before_reply` can read from `second` before the copying from it begins.
    """

    async def copy_reply() -> None:
        if before_reply:
            await before_reply()
        await _copy(second, first)

    copies = [asyncio.create_task(_copy(first, second)), asyncio.create_task(copy_reply())]
    try:
        await asyncio.gather(*copies)
    finally:
        for copy in copies:
            copy.cancel()


async def _copy(source: ByteStream, target: ByteStream) -> None:
    while data := await source.reader.read(BUFFER_BYTES):
        target.writer.write(data)
        await target.writer.drain()
    if target.writer.can_write_eof():
        target.writer.write_eof()
