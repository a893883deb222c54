"""Finds the primary through Redis Sentinel, and notices when another one is chosen.

All Sentinels are asked, and the highest configuration epoch counts: for some seconds after a failover, only the
Sentinel that led the failover names the new primary, while the old one may still accept writes. The Sentinels are
polled, so no notification can get lost. See https://redis.io/docs/latest/develop/reference/sentinel-clients/.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import hiredis

from claudebench.errors import SettingsError, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable
    from ssl import SSLContext

    from claudebench.core.store.resp import StoreSocket

POLL_EVERY_S: Final = 0.25
REPLY_WITHIN_S: Final = 2.0
OTHERS_WITHIN_S: Final = 0.1  # after the first reply; a Sentinel often dies together with the primary
_ERRORS: Final = (OSError, hiredis.HiredisError, SettingsError)


class Sentinels(NamedTuple):
    """The addresses and credentials of a store's Sentinels. `service` is their name for the primary."""

    seeds: tuple[tuple[str, int], ...]
    service: str
    username: str
    password: str
    tls: SSLContext | None
    explain: Callable[[BaseException], str]  # turns a connection error into text for a message


class Primary(NamedTuple):
    """The primary that a Sentinel reports. A higher configuration `epoch` is newer."""

    epoch: int
    node: tuple[str, int]


async def follow_primary(sentinels: Sentinels, socket: StoreSocket) -> tuple[str, int]:
    """Return host and port of the primary, and close `socket` when a Sentinel names a newer one.

    Raises:
        Unavailable: no Sentinel replies.
        SettingsError: none names a primary, and one rejects the login or does not know the name.
    """
    primary = await _find_primary(sentinels)
    for seed in sentinels.seeds:
        watch = asyncio.create_task(_watch(sentinels, seed, primary, socket), name="sentinel")
        socket.closed.add_done_callback(lambda _, watch=watch: watch.cancel())  # type: ignore[misc]
    return primary.node


async def _find_primary(sentinels: Sentinels) -> Primary:
    """Query all Sentinels at once, and return the primary with the highest epoch among the first replies."""

    async def ask(seed: tuple[str, int]) -> Primary | Exception:
        """Return the primary that one Sentinel reports, or the error from asking it."""
        try:
            async with aclosing(_poll(sentinels, seed)) as replies:
                return await anext(replies)
        except _ERRORS as error:
            return error

    tasks = [asyncio.create_task(ask(seed)) for seed in sentinels.seeds]
    try:
        for reply in asyncio.as_completed(tasks):
            if isinstance(await reply, Primary):
                # The first reply may be outdated, so give the other Sentinels a moment to report a newer primary.
                await asyncio.wait(tasks, timeout=OTHERS_WITHIN_S)
                break
        results = [task.result() for task in tasks if task.done()]
    finally:
        for task in tasks:
            task.cancel()
    primaries = [result for result in results if isinstance(result, Primary)]
    if primaries:
        return max(primaries)
    errors = [result for result in results if isinstance(result, Exception)]
    for error in errors:
        if isinstance(error, SettingsError):
            raise error
    raise Unavailable(f"no Sentinel replies ({sentinels.explain(errors[0])})", reason="sentinel")


async def _watch(sentinels: Sentinels, seed: tuple[str, int], primary: Primary, socket: StoreSocket) -> None:
    """Poll one Sentinel until cancelled, and close `socket` when it reports a newer primary."""
    while True:
        with suppress(*_ERRORS):
            async with aclosing(_poll(sentinels, seed)) as replies:
                async for reported in replies:
                    if reported.epoch > primary.epoch and reported.node != primary.node:
                        socket.abort()
        await asyncio.sleep(POLL_EVERY_S)


async def _poll(sentinels: Sentinels, seed: tuple[str, int]) -> AsyncGenerator[Primary]:
    """Yield the primary that one Sentinel names, at once and then every `POLL_EVERY_S`."""
    async with asyncio.timeout(REPLY_WITHIN_S):
        reader, writer = await asyncio.open_connection(*seed, ssl=sentinels.tls)
    parser = hiredis.Reader(encoding="utf-8", errors="replace")

    async def send(*command: str) -> Any:
        writer.write(hiredis.pack_command(command))  # type: ignore[arg-type]
        async with asyncio.timeout(REPLY_WITHIN_S):
            while (reply := parser.gets()) is False:  # False: no complete reply yet
                if not (data := await reader.read(65_536)):
                    raise ConnectionResetError("the connection was closed")
                parser.feed(data)
        if isinstance(reply, hiredis.ReplyError):
            raise SettingsError(
                f"{seed[0]}:{seed[1]} does not name the primary {sentinels.service!r} ({reply}). Check that it is a "
                "Sentinel, and the name and ?sentinel_password= in --redis-url"
            )
        return reply

    try:
        if sentinels.password:
            await send("AUTH", sentinels.username or "default", sentinels.password)
        while True:
            # In this order, the address is never older than the epoch. The one in `fields` changes later.
            fields = await send("SENTINEL", "MASTER", sentinels.service)
            host, port = await send("SENTINEL", "GET-MASTER-ADDR-BY-NAME", sentinels.service)
            yield Primary(int(fields[fields.index("config-epoch") + 1]), (host, int(port)))
            await asyncio.sleep(POLL_EVERY_S)
    finally:
        writer.transport.abort()
